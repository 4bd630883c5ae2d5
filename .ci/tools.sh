# shellcheck shell=bash disable=SC2034
# What the steps of the gate know about the programs of others.

# The commit from which a cluster is upgraded node by node, and whose frozen programs must keep working.
LAST_RELEASE=1c811672

# Where the gate keeps what it installs and what it builds of others, for all clones on this machine.
cache=${XDG_CACHE_HOME:-$HOME/.cache}/traitwire
mkdir -p "$cache"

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

need_venv() { python3 -c 'import ensurepip' 2>/dev/null || install_packages python3-venv; }

# Installs what a list names into a folder. The folder holds it already if it keeps a copy of that list.
install_python() {
    local list=$1 folder=$2
    cmp -s "$list" "$folder/requirements.txt" && return
    rm -rf "$folder"
    python3 -m venv "$folder"
    "$folder/bin/pip" install --quiet --requirement "$list"
    cp "$list" "$folder/requirements.txt"
}

install_typescript() {
    local package=$1 folder=$2
    cmp -s "$package/package-lock.json" "$folder/installed.json" && return
    rm -rf "$folder"
    mkdir -p "$folder"
    cp "$package/package.json" "$package/package-lock.json" "$folder/"
    (cd "$folder" && npm ci --no-audit --no-fund)
    cp "$package/package-lock.json" "$folder/installed.json"
}

# `install_from_conda PROGRAM VERSION` installs a program into `$cache/PROGRAM-VERSION/bin`, unless it is there already.
install_from_conda() {
    local program=$1
    local version=$2
    local prefix=$cache/$program-$version
    [ ! -x "$prefix/bin/$program" ] || return 0
    hash micromamba 2>/dev/null || return 1
    timeout 600 micromamba create --yes --quiet --prefix "$prefix" -c conda-forge "$program=$version"
}
