"""Compares a machine's packages with the script's, and says how to install one that it lacks."""

from collections.abc import Collection, Iterable, Mapping

from tasksprint.worker.packages import file_digests
from tasksprint.worker.packages.distributions import Distribution, public
from tasksprint.worker.packages.plan import PackagePlan

# A worker imports these for its own use, before it could install another version.
OWN = frozenset(["cloudpickle", "msgpack", "msgspec", "psutil", "tasksprint", "xxhash"])


def is_lacking(name: str, plan: PackagePlan, present: Mapping[str, Distribution]) -> bool:
    if (here := present.get(name)) is None or public(here.version) != public(plan.versions[name]):
        return True
    if name in plan.digests:
        return file_digests.survey(here).digest != plan.digests[name]
    # Legacy: a plan of release 0.7 has no digests, and identifies only the packages from a path.
    if (copy := plan.copies.get(name)) is None or not copy.name.endswith("-any.whl"):
        return False
    return copy.record != here.record and copy.digest not in here.read("direct_url.json")


def lacking(plan: PackagePlan, present: Mapping[str, Distribution], exempt: Collection[str]) -> list[str]:
    """Return the script's packages that the machine does not have. The requirements decide about the `exempt` ones."""
    return [
        name for name in plan.contents if name not in OWN and name not in exempt and is_lacking(name, plan, present)
    ]


def exempt_from(plan: PackagePlan, ruled_out: Iterable[str], present: Mapping[str, Distribution]) -> list[str]:
    """Return the packages for which the requirements have chosen another version than the script's, or a file."""

    def has_scripts_version(name: str) -> bool:
        here, version = present.get(name), plan.versions.get(name, "")
        return here is not None and here.version in (version, public(version)) and not here.read("direct_url.json")

    return [name for name in ruled_out if not (name in plan.digests and has_scripts_version(name))]


def plan_for(name: str, plan: PackagePlan, present: Mapping[str, Distribution], exempt: Collection[str]) -> PackagePlan:
    """Return the plan that installs one of the script's packages."""
    kept = {each: present[each].version for each in present if each in OWN or each in exempt}
    versions = {each: it for each, it in plan.versions.items() if each not in OWN} | kept
    origins = {each: url for each, url in plan.origins.items() if each != name and each not in kept}
    digests = {each: it for each, it in plan.digests.items() if each not in kept and each not in OWN}
    found = PackagePlan(versions, is_exact=True, origins=origins, digests=digests)
    options = plan.index_lines
    if name in plan.copies:
        return found._replace(lines=options, files=[plan.copies[name]])
    line = f"{name} @ {plan.origins[name]}" if name in plan.origins else f"{name}=={public(plan.versions[name])}"
    return found._replace(lines=[*options, line])
