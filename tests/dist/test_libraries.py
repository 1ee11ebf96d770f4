"""Runs the conformance suite on the self-contained libraries that ./dev dist has built."""

import contextlib
import os
import shutil
import subprocess
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

import conformance_runner
import runners
import stores
from cases import DIES_WITH_PARENT, SOURCE, await_true
from old_kernel import without_boot_timer
from secure_server import secure_server
from stores.etcd import Etcd
from stores.postgresql import PostgreSQL
from stores.redis import RedisServer

CASE_TIMEOUT_S = 120
ONE_CASE = "held_lock_is_busy_until_released"
GLIBC_LIBRARIES = "x86_64-conda-linux-gnu/sysroot/lib64"
ADD_WINDOWS_ROOT = """#include <windows.h>
int main(int argc, char **argv)
{
    HCERTSTORE roots = CertOpenSystemStoreA(0, "ROOT");
    const void *certificate;

    return !(CryptQueryObject(CERT_QUERY_OBJECT_FILE, L"server.crt", CERT_QUERY_CONTENT_FLAG_CERT,
                              CERT_QUERY_FORMAT_FLAG_ALL, 0, 0, 0, 0, 0, 0, &certificate) &&
             CertAddCertificateContextToStore(roots, certificate, CERT_STORE_ADD_ALWAYS, 0) &&
             CertCloseStore(roots, 0));
}"""

HOLD_OR_COUNT_WAITERS = """#include <pawl_admin.h>
#include <stdio.h>
#include <string.h>
int main(int argc, char **argv)
{
    struct pawl_lock_options options = { PAWL_SIZE, .lease_ms = 3600000, .wait_ms = PAWL_FOREVER };
    struct pawl_client *client;
    struct pawl_lock_info *info;
    struct pawl_lock *lock;

    if (pawl_client_open(argv[1], NULL, &client) != 0)
        return 1;
    if (strcmp(argv[2], "count") == 0)
        return pawl_inspect(client, "k", &info) != 0 || printf("%d", (int)info->n_waiters) < 0;
    if (pawl_lock_acquire(client, "k", &options, &lock) != 0)
        return 1;
    puts("held");
    fflush(stdout);
    getchar();
    return pawl_lock_release(lock) != 0;
}"""


def on_targets(condition):
    return pytest.mark.parametrize(
        "target", list(filter(condition, runners.RUNNABLE)), ids=lambda target: target.name
    )


@pytest.fixture(params=runners.RUNNABLE, ids=lambda target: target.name)
def target(request):
    return request.param


@pytest.fixture
def command(target, tmp_path):
    return [*DIES_WITH_PARENT, *runners.install_conformance(target, tmp_path)]


def list_cases(command, secure=False):
    """The cases that take any store, or those that need secure_server()."""
    output = subprocess.check_output(
        [*command, "URL"], text=True, env=dict(os.environ, PAWL_TEST_LIST="1")
    )
    cases = [line.removeprefix("case: ") for line in output.splitlines()]
    return [case for case in cases if case.startswith("secure_") == secure]


def redis_at(url, folder):
    """A store for conformance_runner, for a server that is started elsewhere."""
    store = stores.create("redis", folder)
    store.url = url
    return store


def assert_pass(command, store, cases, env=None):
    """Run the cases concurrently, and then those that need the whole store one by one."""
    outages = list(filter(conformance_runner.is_outage, cases))
    alone = list(filter(conformance_runner.runs_alone, cases))

    def run(case):
        code, output = conformance_runner.run(
            command, store, CASE_TIMEOUT_S, case, case in outages, env
        )
        return code, f"{case}: exit status {code}\n{output}"

    with ThreadPoolExecutor(6) as pool:
        results = list(pool.map(run, [case for case in cases if case not in alone]))
    results += map(run, [case for case in alone if store.members or case not in outages])
    results = [result for result in results if not conformance_runner.is_unsupported(*result)]
    failures = [output for code, output in results if code != 0 or "[       OK ]" not in output]
    assert results and not failures, "\n".join(failures)


def assert_fails(command, store, message):
    code, output = conformance_runner.run(command, store, CASE_TIMEOUT_S, ONE_CASE, False)
    assert code != 0 and message in output


def assert_secure_cases_pass(command, folder):
    with secure_server() as (url, env):
        shutil.copytree(env["PAWL_TEST_SECURE_FOLDER"], folder / "secure")
        env["PAWL_TEST_SECURE_FOLDER"] = "secure"
        assert_pass(command, redis_at(url, folder), list_cases(command, secure=True), env)


def test_store(target, command, store):
    if store.url.startswith("file:") and target.system == "windows":
        store.url = store.url.replace("file://", "file:///Z:")  # Wine's drive for /
    if store.url.startswith("zookeeper:") and not target.has_zookeeper:
        assert_fails(command, store, "ZooKeeper is not available on Windows")
    else:
        assert_pass(command, store, list_cases(command))


@on_targets(lambda target: target.system == "windows")
def test_file_store_skips_a_killed_waiter(target, tmp_path):
    runners.cache.use_toolchain()
    dll = shutil.copy(runners.library.DIST / target.name / target.library, tmp_path)
    (tmp_path / "hold.c").write_text(HOLD_OR_COUNT_WAITERS)
    runners.cache.run(*target.cc, f"-I{SOURCE}/include", "hold.c", dll, "-ohold.exe", cwd=tmp_path)
    program = [*runners.wine(), tmp_path / "hold.exe", f"file:///Z:{tmp_path}/locks"]

    def count_waiters():
        return subprocess.run([*program, "count"], capture_output=True, check=False).stdout

    with contextlib.ExitStack() as stack:

        def join(n_waiters):
            process = stack.enter_context(
                subprocess.Popen([*program, "hold"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            )
            stack.callback(process.kill)
            await_true(lambda: count_waiters() == b"%d" % n_waiters, "its entry")
            return process

        holder, victim, second, _ = map(join, range(4))
        victim.kill()
        victim.wait()
        assert count_waiters() == b"3"
        holder.communicate(b"\n")
        assert count_waiters() == b"1" and second.stdout.readline().strip() == b"held"


def test_memory_store(command):
    with conformance_runner.Memory() as store:
        assert_pass(command, store, list_cases(command))


def test_tls_and_secrets(command, tmp_path):
    assert_secure_cases_pass(command, tmp_path)


@on_targets(lambda target: target.name == "linux-x64")
def test_oldest_glibc(command, tmp_path):
    libraries = runners.cache.conda("glibc", "sysroot_linux-64=2.17") / GLIBC_LIBRARIES
    assert_secure_cases_pass(
        [
            "env",
            f"--chdir={tmp_path}",
            libraries / "ld-2.17.so",
            "--library-path",
            f"{libraries}:.",
            "./conformance.exe",
        ],
        tmp_path,
    )


@on_targets(lambda target: target.name == "linux-x64")
def test_kernel_of_centos_7(command):
    cases = [ONE_CASE, "holder_and_waiter_outlive_their_leases"]
    with stores.create("redis") as store:
        assert_pass([*without_boot_timer(), *command], store, cases)


def test_etcd_over_tls_with_an_rsa_certificate(command, tmp_path):
    runners.cache.run(
        "openssl",
        "req",
        "-x509",
        "-newkey",
        "rsa:2048",
        "-nodes",
        "-subj",
        "/CN=a",
        "-addext",
        "subjectAltName=IP:127.0.0.1",
        "-out",
        "cert",
        "-keyout",
        "key",
        cwd=tmp_path,
    )
    with Etcd(options=[f"--cert-file={tmp_path}/cert", f"--key-file={tmp_path}/key"]) as store:
        store.url += "?ca_file=cert"
        assert_pass(command, store, [ONE_CASE])


@on_targets(lambda target: target.system == "linux")
def test_certificate_bundle_of_the_distribution_is_found(command, tmp_path):
    with RedisServer("--tls-auth-clients", "no", tls=True) as server:
        store = redis_at(f"rediss://127.0.0.1:{server.tls_port}", tmp_path)
        assert_fails(command, store, "certificate is refused")
        (tmp_path / "etc/ssl/certs").mkdir(parents=True)
        shutil.copy(server.path("ca.crt"), tmp_path / "etc/ssl/certs/ca-certificates.crt")
        assert_pass(command, store, [ONE_CASE])


def add_system_root(target, folder):
    """Make the target's system trust the file server.crt in `folder`."""
    if target.system == "windows":
        (folder / "add.c").write_text(ADD_WINDOWS_ROOT)
        runners.cache.run(
            *target.cc, "-O1", "-s", folder / "add.c", "-lcrypt32", "-o", folder / "add.exe"
        )
        runners.cache.run(*runners.wine(), "add.exe", cwd=folder)
    else:
        (folder / "etc/ssl/certs").mkdir(parents=True)
        shutil.copy(folder / "server.crt", folder / "etc/ssl/certs/ca-certificates.crt")


def test_postgresql_verifies_with_the_roots_of_the_system(target, command, tmp_path):
    for name in "server", "other":
        runners.cache.run(
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "rsa:2048",
            "-nodes",
            "-days",
            "1",
            "-subj",
            f"/O={uuid.uuid4()}/CN=localhost",
            "-out",
            f"{name}.crt",
            "-keyout",
            f"{name}.key",
            cwd=tmp_path,
        )
    with PostgreSQL() as store:
        server, url = store.primary(), f"{store.url}?channel_binding=require"
        for name in "server.crt", "server.key":
            os.chown(shutil.copy(tmp_path / name, server.data), server.data.stat().st_uid, -1)
        store.sql("ALTER SYSTEM SET ssl = on")
        server.restart()

        def check(parameters, error=None):
            store.url = f"{url}&{parameters}"
            if error:
                assert_fails(command, store, error)
            else:
                assert_pass(command, store, [ONE_CASE])

        check("sslmode=require")
        check("sslmode=verify-ca&sslrootcert=server.crt")
        check("sslmode=verify-ca", "certificate verify failed")
        add_system_root(target, tmp_path)
        check("sslmode=verify-ca")
        check("sslmode=verify-full&server_name=localhost")
        check("sslmode=verify-full", "does not match")
        check("sslmode=verify-ca&sslrootcert=other.crt", "certificate verify failed")
        check("sslmode=verify-ca&sslrootcert=missing.crt", "does not exist")
