# Sourced by ./dev: runs the tests, also with sanitizers or coverage, and the benchmarks.
# shellcheck shell=sh disable=SC2154 # dev sets top, build and command

# Tests create Unix sockets (short paths that appear in URLs) and run programs in TMPDIR.
choose_tmpdir()
{
    for candidate in "${TMPDIR:-/tmp}" /tmp /var/tmp "$build"; do
        echo "$candidate" | LC_ALL=C grep -Eqx '/[A-Za-z0-9/._-]{0,59}' || continue
        probe=$(mktemp "$candidate/pawl-probe.XXXXXX" 2>/dev/null) || continue
        chmod 700 "$probe"
        if "$probe" 2>/dev/null; then
            rm "$probe"
            export TMPDIR="$candidate"
            return 0
        fi
        rm "$probe"
    done
    say "some tests will fail: set TMPDIR to a short path that is not mounted noexec"
}

# install_for_tests [GROUP...]: each module in tests/lib/stores is also a package group.
install_for_tests()
{
    for module in "$top"/tests/lib/stores/*.py; do
        set -- "$@" "$(basename "$module" .py | tr _ -)"
    done
    # This comes first, so that nobody installs the test modules for the wrong Python.
    ! command -v python3 >/dev/null || { has_apt && ! is_installed python3; } ||
        python3 -c 'import sys; sys.exit(sys.version_info < (3, 10))' ||
        fail "the tests need Python 3.10 or later, but python3 is $(python3 --version)" \
            "On a system without apt, install a newer one and activate a venv of it."
    install_groups build test "$@"
    choose_tmpdir
}

build_for_tests()
{
    install_for_tests "$@"
    compile "$build" all
}

# isolated COMMAND...: run it in a PID namespace, where the system allows one. No test process can
# then outlive the run, and a bug in the way pawl run kills a process tree cannot reach unrelated
# processes. The shell is PID 1 and reaps orphans.
isolated()
{
    for user in '' --map-current-user; do
        unshare="unshare $user --fork --pid --mount-proc --kill-child"
        if $unshare true 2>/dev/null; then
            # tests/programs/cli/tree_probe.c requires the variable.
            PAWL_CLI_NAMESPACE=1 $unshare sh -c '"$@"; exit $?' sh "$@"
            return
        fi
    done
    "$@"
}

# extra_test_group TEST ARGUMENT...: print the package group that these tests need besides "test".
extra_test_group()
{
    case " $* " in
    *' --slow '* | *' --all '* | *' --overload '* | *' -m '*) echo slow ;;
    esac
}

# run_pytest BUILD [--slow|--all|--overload] [SUITE...] [PYTEST OPTION...]
run_pytest()
{
    export PAWL_BUILD="$1"
    shift
    fast='not slow and not overload'
    # The sanitizers and coverage run all fast tests. So does ./dev test with a suite or -k.
    usual=$fast
    [ "$command" != test ] || usual=core
    selection=''
    previous=''
    cd "$top" || exit
    for argument; do
        shift
        case "$previous $argument" in
        *' --slow' | *' --all' | *' --overload')
            selection=$argument
            ;;
        '--ignore '* | '--deselect '*)
            set -- "$@" "$argument"
            ;;
        '-k '* | *' -k'*)
            set -- "$@" "$argument"
            usual=$fast
            ;;
        *)
            [ ! -e "tests/${argument%%::*}" ] || argument=tests/$argument
            [ ! -e "${argument%%::*}" ] || usual=$fast
            set -- "$@" "$argument"
            ;;
        esac
        previous=$argument
    done
    case $selection in
    --slow) marker="not ($usual) and not overload" ;;
    --all) marker='not overload' ;;
    --overload) marker=overload TEST_JOBS=0 ;;
    *) marker=$usual ;;
    esac
    case " -n${TEST_JOBS:-} $* " in
    *' -n0 '* | *' -n 0 '*) distribution=no ;; # pytest-xdist 2 accepts no other without workers
    *) distribution=loadgroup ;;
    esac
    # Container images often set this. Every worker and every test program would compile its modules.
    unset PYTHONDONTWRITEBYTECODE
    # Most tests wait for timers, so several can share a CPU. loadgroup hands them out one by one.
    isolated python3 -m pytest -q -n "${TEST_JOBS:-$((JOBS < 4 ? 5 * JOBS : 16))}" \
        --dist "$distribution" -m "$marker" "$@" </dev/null
}

# The recovery rules depend on how each server reports restarts, flushes and evictions. ./dev test
# runs these tests on the system's server, which is Redis 7 on Debian 12. Likewise, Debian 12 has
# only Django 3.2 and SQLAlchemy 1.4 for the tests of transactions.
test_servers()
{
    marker='not overload'
    if [ "${1:-}" = --quick ]; then
        marker=new_server
        shift
    fi
    build_for_tests slow
    status=0
    for server in redis-server=8 valkey-server=9; do
        install_conda "${server%=*}-${server#*=}" "$server"
        export PAWL_REDIS_SERVER="$prefix/bin/${server%=*}"
        (run_pytest "$build" --all backends/redis/test_default_recovery.py \
            backends/redis/test_recovery_evidence.py backends/redis/test_eviction.py \
            backends/redis/scripts/test_recovery_scripts.py \
            bindings/python/test_unattended_holds.py \
            backends/cluster/test_marker_copies.py -m "$marker" "$@") ||
            status=1
    done
    install_conda orms-django-6-sqlalchemy-2.1 django=6 sqlalchemy=2.1 asyncpg \
        djangorestframework fastapi greenlet httpx mysqlclient psycopg2 pytest redis-py
    export PAWL_TEST_PYTHON="$prefix/bin/python"
    (run_pytest "$build" --all bindings/python/test_transactions.py \
        bindings/python/test_guide.py "$@") || status=1
    return "$status"
}

sanitize()
{
    case ${1:-} in
    address) sanitizers=address,undefined ;;
    thread) sanitizers=thread ;;
    valgrind) sanitizers=none ;;
    *) fail "sanitize: expected address, thread or valgrind, got '${1:-}'" ;;
    esac
    export PAWL_SANITIZE="$1"
    build=$top/build-$1
    shift
    install_for_tests sanitize "$(extra_test_group "$@")"
    compile "$build" all -Dbuildtype=debug "-Db_sanitize=$sanitizers"
    # Reports go to files, so that those from a test's child processes are seen too.
    reports=$build/reports
    rm -rf "$reports"
    mkdir "$reports"
    common=$(printf 'log_path="%s":exitcode=99' "$reports/report")
    suppressions=$(printf 'suppressions="%s"' "$top/tests/tsan.supp")
    export ASAN_OPTIONS="$common:detect_leaks=1:strict_string_checks=1"
    export UBSAN_OPTIONS="$common:halt_on_error=1:print_stacktrace=1"
    export TSAN_OPTIONS="$common:second_deadlock_stack=1:atexit_sleep_ms=0:$suppressions"
    TEST_JOBS=${TEST_JOBS:-$((2 * JOBS))}
    status=0
    run_pytest "$build" --ignore=tests/programs/packaging --ignore=tests/programs/docs \
        --timeout=1500 "$@" || status=1
    # ASan warns that the simulator's coroutines, and a jump within one, may cause false positives.
    if grep -rqv -e "doesn't fully support makecontext" -e 'ignoring requested __asan_handle_no_return' \
        -e '^False positive error reports may follow' -e '^For details see .*/issues/189$' "$reports"; then
        cat "$reports"/* >&2
        fail "the sanitizer found errors; the reports are in $reports"
    fi
    return "$status"
}

# Reports the coverage of the library and the command, also if a test fails.
coverage()
{
    build=$top/build-coverage
    install_for_tests coverage "$(extra_test_group "$@")"
    compile "$build" all -Dbuildtype=debug -Db_coverage=true
    find "$build" -name '*.gcda' -delete
    status=0
    (run_pytest "$build" -k 'not packaging and not docs' "$@") || status=1
    mkdir -p "$build/report"
    gcovr -j "$JOBS" --root "$top" --filter "$top/src/" --filter "$top/cli/" --print-summary \
        --gcov-ignore-parse-errors --html-details "$build/report/index.html" \
        --json "$build/report/coverage.json" "$build"
    say "the report is in $build/report/index.html"
    return "$status"
}

bench()
{
    if [ $# -eq 0 ]; then
        basename -s .py "$top"/bench/*.py
        return 0
    fi
    script=$top/bench/$1.py
    [ -f "$script" ] || fail "unknown benchmark '$1'" "Run ./dev bench for the list."
    shift
    build_for_tests slow bench
    exec python3 "$script" "$@"
}
