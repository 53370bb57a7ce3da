"""The usual places of credentials. They stay behind when a directory is sent, at every depth, unless they are named."""

REPOSITORIES = (".git", ".hg", ".svn")  # Their settings and history may have passwords.
PLACES = (
    # Variables, and repositories.
    ".env", ".envrc", ".Renviron", ".secrets", ".streamlit/secrets.toml", *REPOSITORIES, ".git-credentials",
    ".dvc/config.local",
    # Keys and logins.
    ".ssh", ".gnupg", ".password-store", ".netrc", ".pgpass", ".my.cnf", ".vault-token", ".tasksprint",
    # Clouds and data services.
    ".aws", ".azure", ".boto", ".s3cfg", ".kube", ".oci", ".config/gcloud", ".config/rclone", ".databrickscfg",
    ".kaggle", ".cdsapirc", ".huggingface", ".cache/huggingface/token", ".cache/huggingface/stored_tokens",
    # Registries.
    ".pypirc", ".npmrc", ".docker/config.json", ".cargo/credentials.toml", ".config/gh",
)  # fmt: skip
TEMPLATES = (".example", ".sample", ".template", ".dist")  # The endings of those `.env.*` that have no real values.
_ENDINGS = tuple(f"/{place}" for place in PLACES)


def has_credential_place(path: str) -> bool:
    """Return whether a relative path is such a place, or lies below one."""
    names = path.split("/")
    return any(is_credential_place("/".join(names[: end + 1])) for end in range(len(names)))


def is_credential_place(path: str) -> bool:
    """Return whether a path ends in such a place."""
    if "/." not in (path := f"/{path}"):
        return False
    return path.endswith(_ENDINGS) or (path.rpartition("/")[2].startswith(".env.") and not path.endswith(TEMPLATES))
