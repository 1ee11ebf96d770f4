# Sourced by ./dev: configures, compiles and removes the build folders.
# shellcheck shell=sh disable=SC2154 # dev sets top

cpu_max=/sys/fs/cgroup/cpu.max

# require_writable PATH: explain the usual result of an earlier "sudo ./dev".
require_writable()
{
    path=$1
    blocked=''
    if [ -e "$path" ]; then
        # "sudo meson install" leaves install-log.txt behind, which is harmless.
        blocked=$(find "$path" ! -type l ! -writable ! -name install-log.txt -print -quit \
            2>/dev/null) || true
    else
        path=$(dirname -- "$path")
        [ ! -d "$path" ] || [ -w "$path" ] || blocked=$path
    fi
    [ -z "$blocked" ] || fail "cannot write $blocked: it belongs to $(stat -c %U -- "$blocked")" \
        "To fix it: sudo chown -R $(id -un) '$path'"
}

# The number of CPUs, limited by the container's quota. cpu.max is "QUOTA PERIOD" or "max PERIOD".
cpu_count()
{
    cpus=$(nproc 2>/dev/null || getconf _NPROCESSORS_ONLN)
    quota=$(awk '$1 != "max" { print int(($1 + $2 - 1) / $2) }' "$cpu_max" 2>/dev/null) || true
    echo $((${quota:-$cpus} < cpus ? ${quota:-$cpus} : cpus))
}

# Meson uses ccache if it is installed, and ccache fails if it cannot write its cache.
disable_unusable_ccache()
{
    for setting in cache_dir temporary_dir; do
        cache=$(ccache --get-config "$setting" 2>/dev/null) || return 0
        if ! mkdir -p "$cache" 2>/dev/null || [ ! -w "$cache" ]; then
            export CCACHE_DISABLE=1
        fi
    done
}

# Print the first meson in PATH that is new enough. The system's comes first, but may be too old.
find_meson()
(
    needed=$(sed -n "s/.*meson_version: '>= *\([0-9.]*\)'.*/\1/p" "$top/meson.build") || true
    IFS=:
    for bin in $PATH "${HOME:-}/.local/bin"; do
        version=$("$bin/meson" --version 2>/dev/null) || continue
        if printf '%s\n' "$needed" "$version" | sort -C -V; then
            echo "$bin/meson"
            return 0
        fi
    done
    fail "pawl needs Meson $needed or later; found: $(meson --version 2>/dev/null || echo none)" \
        "Install a newer one with 'pipx install meson', and run ./dev again." \
        "Or use Debian 12, Ubuntu 22.04 or later, or the dev container: see CONTRIBUTING.md."
)

# is_configured FOLDER OPTIONS: a newly installed package may provide an optional dependency, such
# as cmocka. Without apt, the time of the last installation is unknown.
is_configured()
{
    [ -f "$1/build.ninja" ] && [ "$(cat "$1/dev-options" 2>/dev/null)" = "$2" ] && has_apt &&
        [ -z "$(find /var/lib/dpkg/status -newer "$1/dev-options" 2>/dev/null)" ]
}

# configure FOLDER [MESON OPTION...]
configure()
{
    folder=$1
    shift
    werror=-Dwerror=false
    [ "${PAWL_WERROR:-}" != 1 ] || werror=-Dwerror=true
    stores=auto
    [ "${PAWL_REQUIRE_STORES:-}" != 1 ] || stores=enabled
    set -- "$werror" "-Dauto_features=$stores" "$@"
    # Meson itself reads this variable only for a new folder, and keeps it after it is unset.
    # It would take an empty value for the current folder.
    set -- "-Dpkg_config_path=$(echo "${PKG_CONFIG_PATH:-[]}" | tr : ,)" "$@"
    options=$*
    ! is_configured "$folder" "$options" || return 0
    meson=$(find_meson) || exit 1
    if [ -f "$folder/build.ninja" ]; then
        rm -f "$folder/dev-options"
        # Forget libraries that were removed. If the folder is broken, the setup reports that.
        "$meson" configure --clearcache "$folder" >/dev/null 2>&1 || true
        set -- --reconfigure "$@"
    else
        say "building in $folder for the first time"
        rm -rf "$folder"
        # Without dpkg-dev, Meson picks lib64, which Debian's pkg-config and ld.so do not search.
        multiarch=$("${CC:-cc}" -print-multiarch 2>/dev/null) || multiarch=''
        [ -z "$multiarch" ] || set -- "-Dlibdir=lib/$multiarch" "$@"
    fi
    if ! output=$("$meson" setup "$folder" "$top" "$@" 2>&1); then
        printf '%s\n' "$output" >&2
        fail "configuring $folder failed" "See 'Minimum versions' in docs/install.md."
    fi
    echo "$options" >"$folder/dev-options"
}

# compile FOLDER TARGET [MESON OPTION...]
compile()
{
    folder=$1
    target=$2
    shift 2
    exec 8<"$top"
    if ! flock -n 8; then
        say "waiting for another ./dev to finish building"
        flock 8
    fi
    disable_unusable_ccache
    require_writable "$folder"
    configure "$folder" "$@"
    # If a meson.build has changed, ninja runs Meson, whose report matters only when it fails.
    output=$(ninja -C "$folder" build.ninja 2>&1) || fail "configuring $folder failed" "$output"
    grep -s '^Message: building without ' "$folder/meson-logs/meson-log.txt" |
        sed 's/^Message/dev/' >&2
    set -- --quiet
    ninja --quiet --version >/dev/null 2>&1 || set -- # the option is new in ninja 1.11
    [ ! -t 2 ] || set -- # on a terminal, ninja shows its progress in one line
    (cd "$folder" && ninja -j "$JOBS" "$@" "$target") >&2 8<&- || fail "the build in $folder failed"
    exec 8<&-
}

clean()
{
    [ ! -e "$top/.run/lock" ] || flock -n "$top/.run/lock" true ||
        fail "the order services are still running" "Run ./dev stop first."
    for name in build build-address build-thread build-valgrind build-fuzz build-mutants \
        build-coverage build-pack build-package build-dist build-docs build-dotnet .run; do
        require_writable "$top/$name"
        rm -rf "${top:?}/$name"
    done
}
