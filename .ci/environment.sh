# Functions that install what the tests beyond the quick tier need. `.ci/run` and `.ci/nightly` source this file.

# Create .venv-all with all libraries but TaskSprint, for the Python of .python-version. Tests import only a small part
# of them, so Python compiles them on demand.
install_libraries() {
    local libraries python
    python=python$(cat .python-version)
    mapfile -t libraries < <("$python" -c '
import tomllib
project = tomllib.load(open("pyproject.toml", "rb"))["project"]
extras = project["optional-dependencies"]
print(*project["dependencies"], *extras["test"], *extras["dev"], *extras["docs"], sep="\n")')
    "$python" -m venv --clear .venv-all
    .venv-all/bin/pip install --quiet --no-compile "${libraries[@]}"
}

# Install the Debian packages of those programs that are missing. Each argument has the form PROGRAM:PACKAGE.
install_programs() (
    missing=()
    for each in "$@"; do
        PATH=$PATH:/usr/sbin command -v "${each%:*}" >/dev/null || missing+=("${each#*:}")
    done
    [ ${#missing[@]} -gt 0 ] || return 0
    as_root=()
    [ "$(id -u)" = 0 ] || as_root=(sudo)
    # The tests start their own sshd, Slurm and Grid Engine, so the packages must not start any service.
    policy=/usr/sbin/policy-rc.d
    if [ ! -e $policy ]; then
        trap '"${as_root[@]}" rm -f $policy' EXIT
        printf '#!/bin/sh\nexit 101\n' | "${as_root[@]}" install -m 755 /dev/stdin $policy
    fi
    "${as_root[@]}" apt-get update -qq
    "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}"
)

# The programs that the integration tests compare with or run in.
PROGRAMS=(parallel:parallel bwrap:bubblewrap ip:iproute2 node:nodejs fish:fish tcsh:tcsh zsh:zsh shellcheck:shellcheck)
# Those that only the later tiers need.
LATER_PROGRAMS=(spin:spin nft:nftables rsync:rsync sshd:openssh-server slurmctld:slurmctld slurmd:slurmd
    sbatch:slurm-client sge_qmaster:gridengine-master sge_execd:gridengine-exec qconf:gridengine-client chromium:chromium)

install_all() {
    install_libraries
    install_programs "${PROGRAMS[@]}" "${LATER_PROGRAMS[@]}"
    .venv-all/bin/pip install --quiet --no-deps .
}

exec </dev/null # If standard input were closed, the next opened file would get descriptor 0.
unset PYTHONHASHSEED PYTHONPATH
