"""The installed packages of a worker: installs an Executor's requirements, and the script's versions of the others.

The machine's own environment is never changed. What it lacks goes into a directory that precedes it in `sys.path`.

- The versions are those that the script has at the Executor's first call. The programs that a call starts get the same
  packages and their commands.
- A requirement and its dependencies get the script's versions, unless the requirements rule those out. A constraint
  applies only to them. A local `-e` line and a requirement for TaskSprint itself are skipped.
- If a machine cannot get all lines of a `pip freeze` file, those that only repeat the script's packages are left out,
  and each is installed or sent when a call imports it.
- A package from a URL is installed from that URL. A branch, URL or directory is installed again for each Executor,
  unless a commit or a hash fixes its content.
- Packages from a path or a repository, and edited ones, are sent in advance, up to 1 MiB in all, or 256 MiB with
  `requirements="environment"`.
- Installed files are write-protected, and the sandbox hides them from other users.
"""
