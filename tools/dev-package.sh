# Sourced by ./dev: builds the packages and the documentation site.
# shellcheck shell=sh disable=SC2154 # dev sets top and build

# report_extra_libraries LIBRARY: name what it needs besides glibc and OpenSSL 3. That can be the
# client of a store, or hiredis on a system that has no libhiredis.a.
report_extra_libraries()
{
    headers=$(objdump -p "$1")
    extra=$(echo "$headers" | awk '$1 == "NEEDED" &&
        $2 !~ /^(ld-|lib(c|m|dl|rt|pthread)\.so|lib(ssl|crypto)\.so\.3$)/ { printf " %s", $2 }')
    [ -n "$extra" ] || return 0
    say "warning: these packages also need:$extra"
    say "the standard ASP.NET image lacks those libraries. Install them where your application" \
        "runs, or build self-contained packages with Docker: see docs/install.md"
}

# The library leaves out PostgreSQL and etcd by default. Microsoft's images lack their client
# libraries, and libpawl would not load there even for another store.
pack()
{
    postgresql=disabled
    etcd=disabled
    for store; do
        case $store in
        postgresql) postgresql=enabled ;;
        etcd) etcd=enabled ;;
        *) fail "pack: expected postgresql or etcd, got '$store'" "The other stores are built in." ;;
        esac
    done
    require_dotnet pack
    install_groups build
    require_writable "$top/build-pack"
    build=$top/build-pack/postgresql-$postgresql-etcd-$etcd
    compile "$build" all -Dprograms=false -Ddebug=false "-Dpostgresql=$postgresql" "-Detcd=$etcd"
    # dotnet would keep a package that is newer than its inputs, even if it has other stores.
    rm -f "$top"/packages/Pawl.*.nupkg
    "$dotnet" pack "$top/bindings/dotnet" -o "$top/packages" --artifacts-path "$build/dotnet" \
        -c Release --disable-build-servers "-p:PawlLibrary=$(readlink -f "$build/src/libpawl.so")"
    report_extra_libraries "$build/src/libpawl.so"
}

# Builds in a copy, because dpkg-buildpackage writes into the source tree and its parent.
package()
{
    install_groups build package
    copy=$top/build-package/source
    rm -rf "$top/build-package"
    mkdir -p "$copy"
    tar -C "$top" --exclude='./build*' --exclude='./.*' -c . | tar -C "$copy" -x
    say "building the packages (log: $top/build-package/log)"
    (cd "$copy" && dpkg-buildpackage -b --no-sign "-j$JOBS" >../log 2>&1) ||
        fail "dpkg-buildpackage failed" "$(tail -n 20 "$top/build-package/log")"
    lintian --allow-root --fail-on error "$top"/build-package/*.changes
    ls "$top"/build-package/*.deb
}

dist()
{
    if [ "${1:-}" = --test ]; then
        shift
        dist "$@"
        build_for_tests slow dist-test # some stores are set up with the pawl command
        export PAWL_DIST_TARGETS="$*"
        TEST_JOBS=${TEST_JOBS:-$((2 * JOBS))} # each runs several emulated programs
        run_pytest "$build" dist
    else
        install_groups build dist
        python3 "$top/tools/dist/main.py" "$@"
    fi
}

docs()
{
    case $* in
    '' | --test) ;;
    *) fail "docs: expected --test or no argument, got '$*'" ;;
    esac
    require_writable "$top/build-docs"
    install_groups docs
    (install_docs_tools; python3 "$top/tools/docs/main.py")
    say "to read the site: python3 -m http.server -b 127.0.0.1 -d '$top/build-docs/site'"
    if [ $# -gt 0 ]; then
        install_for_tests slow
        TEST_JOBS=0
        run_pytest "$build" site
    fi
}
