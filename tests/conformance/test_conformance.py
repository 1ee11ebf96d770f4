"""Runs each case of the conformance program against every store."""

import functools
import os
import re
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest

import conformance_runner
import envoy
import native
import sharding_proxy
import stores
from cases import BUILD, HANG_TIMEOUT_S, SOURCE
from conformance_runner import is_outage, runs_alone
from secure_server import secure_server
from stores.etcd import Etcd
from stores.postgresql import PostgreSQL

PROGRAM = os.path.join(BUILD, "tests/conformance/conformance")
DARWIN_PROGRAM = PROGRAM + "_darwin"  # macOS's platform code, built for Linux
STORES = {name: stores.store_class(name) for name in stores.names()}
STORES["memory"] = conformance_runner.Memory
STORES["etcd-proxy"] = functools.partial(Etcd, proxy=True)
STORES["postgresql-pgbouncer"] = functools.partial(PostgreSQL, pooler=True)
STORES["emulated-envoy"] = envoy.Redis
STORES["emulated-shards"] = sharding_proxy.Redis

ALL_CASES = sorted(native.list_cases([PROGRAM, "URL"]), key=runs_alone)
SECURE_CASES = [case for case in ALL_CASES if case.startswith("secure_")]
CASES = [case for case in ALL_CASES if case not in SECURE_CASES]
# A waiter keeps its place only if its heartbeats, which queue behind a burst of releases, are less
# than 1.5 s apart. On a busy machine, the proxy that is emulated in Python is too slow for that.
CROWD_CASES = [case for case in CASES if case.startswith("load_crowd_")]
# Beside other tests, a store can fall so far behind these crowds that a request times out.
OVERLOAD_CASES = [
    "load_crowd_keeps_the_permits_that_are_freed_at_once",
    "load_readers_of_a_free_lock_are_not_busy_after_the_shortest_wait",
]


def run_case(store, case, program=PROGRAM):
    return conformance_runner.run(
        [*native.WRAPPER, program], store, HANG_TIMEOUT_S, case, may_pause=is_outage(case)
    )


@pytest.fixture(
    scope="module",
    params=[pytest.param(name, marks=pytest.mark.xdist_group(name)) for name in STORES],
)
def result_of(request):
    """Starting a store is expensive and most cases sleep, so they share it and run concurrently."""
    selected = [
        item.callspec.params["case"]
        for item in request.session.items
        if getattr(item, "function", None) is test_store
        and item.callspec.params["result_of"] == request.param
    ]
    with STORES[request.param]() as store, ThreadPoolExecutor(8) as pool:
        started = {
            case: pool.submit(run_case, store, case) for case in selected if not runs_alone(case)
        }

        def result(case):
            if case in started:
                return started[case].result()
            if is_outage(case) and not store.members:
                pytest.skip("this store has no server to pause")
            if case in CROWD_CASES and isinstance(store, (envoy.Redis, sharding_proxy.Redis)):
                pytest.skip("the emulated proxy is too slow; see test_crowd_that_polls")
            if case.startswith("outage_is_known_after_one_try") and isinstance(store, envoy.Redis):
                pytest.skip("the proxy replies to part of the handshake, so it takes two tries")
            wait(started.values())
            return run_case(store, case)

        yield result
        pool.shutdown(cancel_futures=True)


@pytest.mark.parametrize(
    "case",
    [
        pytest.param(case, marks=pytest.mark.overload if case in OVERLOAD_CASES else ())
        for case in CASES
    ],
)
def test_store(result_of, case):
    code, output = result_of(case)
    print(output)
    if conformance_runner.is_unsupported(code, output):
        pytest.skip("the store lacks a capability that the case needs; see docs/backends/README.md")
    native.check_outcome([PROGRAM], case, code, output)


@pytest.mark.slow
@pytest.mark.parametrize("case", CROWD_CASES)
def test_crowd_that_polls(case):
    with STORES["redis"]() as store:
        store.members[0]("ACL", "SETUSER", "default", "-subscribe")
        code, output = run_case(store, case)
    print(output)
    native.check_outcome([PROGRAM], case, code, output)
    assert "waiters will poll" in output


@pytest.mark.slow
def test_macos_platform_code():
    with STORES["redis"]() as store, ThreadPoolExecutor(8) as pool:
        run = functools.partial(run_case, store, program=DARWIN_PROGRAM)
        results = list(pool.map(run, [case for case in CASES if not runs_alone(case)]))
        results += map(run, filter(runs_alone, CASES))
    assert [output for code, output in results if code != 0 or "PASSED" not in output] == []


@pytest.mark.parametrize("program", [PROGRAM, DARWIN_PROGRAM], ids=["linux", "macos"])
@pytest.mark.parametrize("case", SECURE_CASES)
def test_secure(program, case):
    with secure_server() as (url, env):
        native.run_program([program, url], case, env)


def test_program_is_built():
    assert CASES and SECURE_CASES


def test_every_result_is_expected_by_a_test_of_the_public_api():
    header = Path(SOURCE, "include/pawl.h").read_text("utf-8")
    results = re.findall(r"^    X\((\w+), -?\d+,", header, re.M)
    tests = "".join(
        path.read_text("utf-8")
        for folder in ("conformance", "backends", "platform")
        for path in Path(SOURCE, "tests", folder).rglob("*.c")
    )
    assert results
    assert set(results) - set(re.findall(r"PAWL_(\w+)", tests)) == set()
