# Sourced by ./dev: installs the missing packages of packages.list, and logs apt's output.
# shellcheck shell=sh disable=SC2154 # dev sets top

packages_of()
{
    for group in "$@"; do
        sed -n "s/^$group  *//p" "$top/tools/packages.list"
    done | sort -u
}

has_apt()
{
    command -v dpkg-query >/dev/null && command -v apt-get >/dev/null
}

# Container images usually come without them.
has_package_lists()
{
    apt-get indextargets | grep -q '^Identifier: Packages'
}

is_installed()
{
    # dpkg prints one line per architecture.
    dpkg-query -W -f='${db:Status-Status}\n' "$1" 2>/dev/null | grep -qx installed
}

is_offered()
{
    # apt translates its output unless the locale is C.
    LC_ALL=C apt-cache policy "$1" 2>/dev/null | grep -q '^  Candidate: [^(]'
}

# choose A|B|C: print the first package that apt offers, if any.
choose()
{
    for name in $(echo "$1" | tr '|' ' '); do
        if is_offered "$name"; then
            echo "$name"
            return 0
        fi
    done
}

any_installed()
{
    for name in $(echo "$1" | tr '|' ' '); do
        is_installed "$name" && return 0
    done
    return 1
}

as_root()
{
    if [ "$(id -u)" -eq 0 ]; then
        "$@"
    else
        sudo "$@"
    fi
}

# logged COMMAND...: show the output only if the command fails.
logged()
{
    [ -w "$top/install.log" ] || rm -f "$top/install.log" # left by an earlier run as root
    "$@" </dev/null >>"$top/install.log" 2>&1 && return 0
    tail -n 15 "$top/install.log" >&2
    return 1
}

apt_update()
{
    [ -n "${apt_is_fresh:-}" ] && return 0
    say "apt-get update"
    logged as_root apt-get update -q ||
        fail "apt-get update failed; see $top/install.log" \
            "Check the network, the proxy and /etc/apt/sources.list, then try again."
    apt_is_fresh=1
}

# A temporary policy-rc.d keeps packages from starting their system services. ./dev starts its own
# private servers.
apt_install()
{
    policy=/usr/sbin/policy-rc.d
    guard=''
    if [ ! -e "$policy" ]; then
        guard=$policy
        # If it were left behind, it would block the services of later installations too.
        trap 'as_root rm -f "$policy"; exit 130' INT TERM HUP
        # shellcheck disable=SC2016 # the inner shell's $1
        as_root sh -c 'printf "#!/bin/sh\nexit 101\n" >"$1" && chmod 755 "$1"' sh "$policy"
    fi
    status=0
    logged as_root env DEBIAN_FRONTEND=noninteractive \
        apt-get -o DPkg::Lock::Timeout=120 install -q -y --no-install-recommends "$@" || status=$?
    [ -z "$guard" ] || as_root rm -f "$guard"
    trap - INT TERM HUP
    return "$status"
}

# Read lines of "PACKAGE[|...] [optional|CHECK]" and print the packages to install. Print "?NAMES"
# for a required package that apt does not offer, and for an optional one if apt cannot know yet.
resolve()
{
    while read -r names check; do
        any_installed "$names" && continue
        chosen=$(choose "$names")
        if [ -n "$chosen" ]; then
            echo "$chosen"
        elif [ "$check" != optional ] || ! has_package_lists; then
            echo "?$names"
        fi
    done
}

# passes KIND:NAME[|...]: see packages.list.
passes()
{
    for name in $(echo "${1#*:}" | tr '|' ' '); do
        case $1 in
        program:cc*) [ -n "${CC:-}" ] || command -v "$name" ;;
        program:redis-server*) command -v "${PAWL_REDIS_SERVER:-$name}" ;;
        program:*) command -v "$name" ;;
        library:*) pkg-config --exists "$name" ;;
        module:*) python3 -c "import $name" ;;
        esac >/dev/null 2>&1 && return 0
    done
    return 1
}

# check_groups GROUP...: for a system without apt. Fail with all that is missing.
check_groups()
{
    missing=$(packages_of "$@" | grep : | while read -r names check; do
        passes "$check" || echo "       $check (on Debian: $names)"
    done | sed 's/:/ /; s/|/ or /g; s/ module / Python module /' | sort)
    [ -z "$missing" ] ||
        fail "there is no apt. Install these with your package manager, and run ./dev again:
$missing" "A library counts as installed if pkg-config finds its development files." \
            "docs/install.md has the minimum versions, and the commands for Rocky Linux."
}

# install_groups GROUP...: see packages.list.
install_groups()
{
    if ! has_apt; then
        check_groups "$@"
        return 0
    fi
    missing=$(packages_of "$@" | resolve)
    [ -n "$missing" ] || return 0
    (install_missing "$@") && return 0
    [ $? -eq 1 ] || exit 130 # interrupted
    [ "${PAWL_REQUIRE_STORES:-}" != 1 ] || exit 1
    [ -z "$(packages_of "$@" | grep -v ' optional$' | resolve)" ] || exit 1
    say "continuing, because only optional packages are missing"
}

# install_missing GROUP...: install the packages in $missing.
install_missing()
{
    as_root true ||
        fail "installing packages needs root or sudo. Missing: $(echo "$missing" | tr '\n?' '  ')" \
            "Install them with apt as root, then try again."
    case $missing in
    *\?*)
        apt_update
        missing=$(packages_of "$@" | resolve)
        ;;
    esac
    case $missing in
    '') return 0 ;;
    *\?*)
        fail "apt offers none of: $(echo "$missing" | sed -n 's/^?//p' | tr '\n' ' ')" \
            "Check $top/install.log, the network and /etc/apt/sources.list." \
            "./dev needs Debian 12, Ubuntu 22.04 (with universe) or later." \
            "On another system install them by hand and list the names in tools/packages.list."
        ;;
    esac
    missing=$(echo "$missing" | tr '\n' ' ')
    say "installing $missing(log: $top/install.log)"
    # shellcheck disable=SC2086 # a list of words
    apt_install $missing && return 0
    # The usual cause is an outdated package index.
    apt_update
    # shellcheck disable=SC2086
    apt_install $missing && return 0
    # apt installs nothing if one package has a conflict, and that package may be optional.
    if packages_of "$@" | grep -q ' optional$'; then
        # shellcheck disable=SC2046
        apt_install $(packages_of "$@" | grep -v ' optional$' | resolve) &&
            for package in $(packages_of "$@" | resolve); do
                apt_install "$package" || say "cannot install $package"
            done
    fi
    fail "apt-get install failed; see $top/install.log" \
        "Check network and disk space; if apt says that dpkg was interrupted," \
        "run 'dpkg --configure -a' as root; then run ./dev again."
}

conda_prefix()
{
    echo "${XDG_CACHE_HOME:-$HOME/.cache}/pawl/$1"
}

# install_conda NAME ARGUMENT...: create a cached environment, and set prefix to its folder.
install_conda()
{
    prefix=$(conda_prefix "$1")
    shift
    [ ! -e "$prefix/.complete" ] || return 0
    command -v micromamba >/dev/null ||
        fail "this command needs micromamba to install its tools" \
            "Get it from https://mamba.readthedocs.io and put it in PATH."
    say "installing tools in $prefix"
    rm -rf "$prefix"
    logged micromamba create -y -p "$prefix" -c conda-forge "$@" ||
        fail "micromamba failed; see $top/install.log"
    touch "$prefix/.complete"
}

can_install_conda()
{
    command -v micromamba >/dev/null || [ -e "$(conda_prefix "$1")/.complete" ]
}

# install_npm PACKAGE@VERSION PROGRAM: add the package to a cached environment with Node.js, and set
# prefix to its folder.
install_npm()
{
    install_conda nodejs-26 nodejs=26
    ! PATH=$prefix/bin "$2" --version 2>/dev/null | grep -Fqw "${1##*@}" || return 0
    say "installing $1 in $prefix"
    logged env PATH="$prefix/bin:$PATH" npm install --global --prefix "$prefix" --ignore-scripts "$1" ||
        fail "npm failed; see $top/install.log"
}

# install_lint_tool NAME VERSION [NPM_PACKAGE]: put that version of the tool in PATH. Without
# micromamba nothing is installed, and lint skips the check unless PATH or the cache has the tool.
install_lint_tool()
{
    ! "$1" --version 2>/dev/null | grep -Fqw "$2" || return 0
    if [ $# -eq 3 ]; then
        can_install_conda nodejs-26 || return 0
        install_npm "$3@$2" "$1"
    else
        can_install_conda "$1-$2" || return 0
        install_conda "$1-$2" "$1==$2"
    fi
    # The environment may also have a python3, which must not hide Debian's.
    export PATH="/usr/bin:$prefix/bin:$PATH"
}

# lint_version NAME: print NAME_VERSION of lint.py.
lint_version()
{
    sed -n "s/^$1_VERSION = \"\(.*\)\"\$/\1/p" "$top/tools/lint.py"
}

# Debian packages neither ruff nor Prettier, and has clang-format 14 only up to Debian 12.
# Prettier and Biome come from npm, where their makers publish them first.
install_formatters()
{
    install_lint_tool ruff "$(sed -n 's/^required-version = "==\(.*\)"$/\1/p' "$top/ruff.toml")"
    install_lint_tool prettier "$(lint_version PRETTIER)" prettier
    command -v clang-format-14 >/dev/null || install_lint_tool clang-format-14 14.0.6
}

install_linters()
{
    install_formatters
    install_lint_tool actionlint "$(lint_version ACTIONLINT)"
    install_lint_tool biome "$(lint_version BIOME)" @biomejs/biome
}

# require_dotnet COMMAND: set dotnet to a program that has the SDK.
require_dotnet()
{
    dotnet=${DOTNET_ROOT:+$DOTNET_ROOT/}dotnet
    "$dotnet" --list-sdks 2>/dev/null | grep -q '^11\.' ||
        fail "$1: there is no .NET 11 SDK in DOTNET_ROOT or PATH" \
            "Get it from https://dot.net/download."
}

# Puts the site's tools first in PATH, including their own python3.
install_docs_tools()
{
    require_dotnet docs
    list=$top/tools/docs/conda.list
    install_conda "docs-$(sha256sum <"$list" | cut -c 1-12)" --file "$list"
    export PATH="$prefix/bin:${DOTNET_ROOT:+$DOTNET_ROOT:}$PATH"
}
