# shellcheck shell=bash
# What the steps of the gate know about the programs of others.

# The commit whose API `.ci/semver` compares with today's.
LAST_RELEASE=d3403db9
# The commits from which a cluster is upgraded under load.
UPGRADED_RELEASES=(e36efbb "$LAST_RELEASE")

# Where the gate keeps what it installs and what it builds of others, for all clones on this machine.
cache=${XDG_CACHE_HOME:-$HOME/.cache}/traitwire
mkdir -p "$cache"

# Prints the programs of those commits as a value for TRAITWIRE_RELEASE, and builds the missing ones.
release_programs() {
    local commit program programs=
    for commit in "${UPGRADED_RELEASES[@]}"; do
        program=$(.ci/release "$commit") || return
        programs+=${programs:+:}$program
    done
    echo "$programs"
}

# Installs Debian packages, if this is Debian and the user may.
install_packages() {
    local log=$cache/install.log
    command -v apt-get >/dev/null && [ "$(id -u)" = 0 ] || return 0
    echo "installing $*"
    # Another step may be installing too.
    DEBIAN_FRONTEND=noninteractive flock "$cache/install.lock" timeout 600 \
        sh -c 'apt-get update && apt-get install --yes --no-install-recommends "$@"' sh "$@" \
        >"$log" 2>&1 </dev/null || tail -n 5 "$log"
}

# `need PROGRAM[=PACKAGE]...` installs the Debian packages of the missing programs, and fails if one is still missing. It
# leaves the others alone: a program from another source can conflict with Debian's package of it.
need() {
    local it programs=() packages=()
    for it in "$@"; do
        hash "${it%=*}" 2>/dev/null && continue
        programs+=("${it%=*}")
        packages+=("${it#*=}")
    done
    [ ${#programs[@]} != 0 ] || return 0
    install_packages "${packages[@]}"
    hash "${programs[@]}" || { echo "install what is missing; on Debian, the packages are: ${packages[*]}" && return 1; }
}
