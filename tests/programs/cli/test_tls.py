"""CLI connections over TLS."""

import os
import socket
import ssl
import subprocess
from pathlib import Path

import pytest

from clitest import (
    DENIED,
    PAWL,
    UNREACHABLE,
    USAGE,
    Redis,
    await_renewals,
    await_true,
    environment,
    free_port,
    held,
    pawl,
    started,
)

# A permissive system configuration, so that only pawl can reject old protocols.
WEAK = """openssl_conf = main
[main]
ssl_conf = all
[all]
system_default = weak
[weak]
MinProtocol = TLSv1
CipherString = ALL:@SECLEVEL=0
"""


def certificate(top, name):
    """Create a self-signed certificate. Return its path without the extension."""
    path = os.path.join(top, name)
    subprocess.run(
        [
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "rsa:2048",
            "-nodes",
            "-days",
            "2",
            "-subj",
            "/CN=" + name,
            "-addext",
            f"subjectAltName=DNS:{name}",
            "-keyout",
            path + ".key",
            "-out",
            path + ".crt",
        ],
        check=True,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    return path


class TlsRedis(Redis):
    def __init__(self, cert, *words):
        super().__init__(*words)
        self.tls_port = free_port()
        self.argv += [
            "--tls-port",
            str(self.tls_port),
            "--tls-cert-file",
            cert + ".crt",
            "--tls-key-file",
            cert + ".key",
            "--tls-ca-cert-file",
            cert + ".crt",
            "--tls-auth-clients",
            "no",
        ]


def accepted(redis, *options, **env):
    """Return whether show and ls can connect. They must agree."""
    env = environment(f"rediss://localhost:{redis.tls_port}", **env)
    found = []
    for command in (["ls"], ["show", "k"]):
        done = subprocess.run(
            [PAWL, *command, "--connect-timeout", "2s", *options],
            env=env,
            capture_output=True,
            check=False,
        )
        found.append(done.returncode in (0, 1))
        assert found[-1] or b"TLS" in done.stderr or b"certificate" in done.stderr, done
    assert found[0] == found[1], (options, found)
    return found[0]


def test_only_a_valid_certificate_is_accepted(top):
    good, other = certificate(top, "localhost"), certificate(top, "elsewhere.example")
    with TlsRedis(good) as redis:
        assert accepted(redis, "--ca-file", good + ".crt")
        assert not accepted(redis)  # unknown CA
        assert not accepted(redis, "--ca-file", other + ".crt")
        assert accepted(redis, "--insecure")
        assert accepted(redis, "--ca-file", good + ".crt", "--server-name", "localhost.")
        half = pawl(f"rediss://localhost:{redis.tls_port}", "ls", "--cert-file", good + ".crt")
        assert half.code == USAGE and "--key-file" in half.err, half
    with TlsRedis(other) as redis:
        assert not accepted(redis, "--ca-file", other + ".crt")
        assert accepted(redis, "--ca-file", other + ".crt", "--server-name", "elsewhere.example")


def test_certificate_from_a_pipe_survives_a_reconnect(top):
    """--ca-file <(...) can be read only once."""
    cert = certificate(top, "localhost")
    with (
        TlsRedis(cert) as redis,
        subprocess.Popen(["cat", cert + ".crt"], stdout=subprocess.PIPE) as cat,
    ):
        pipe = cat.stdout.fileno()
        with started(
            f"rediss://localhost:{redis.tls_port}",
            "run",
            "--lease",
            "3s",
            "--ca-file",
            f"/dev/fd/{pipe}",
            "k",
            "--",
            "sleep",
            "60",
            pass_fds=[pipe],
        ):
            await_true(lambda: held(redis), "the lock")
            redis("CLIENT", "KILL", "TYPE", "normal")
            await_renewals(redis, 2)


def test_unusable_certificate_file_ends_the_wait_at_once(top):
    cert, other = certificate(top, "localhost"), certificate(top, "other")
    pem, saved = Path(cert + ".crt").read_text(encoding="ascii"), Path(top, "saved")
    good = {"--ca-file": cert + ".crt", "--cert-file": cert + ".crt", "--key-file": cert + ".key"}
    with TlsRedis(cert) as redis:

        def run(option, path, code):
            words = [f"{name}={value}" for name, value in {**good, option: path}.items()]
            url = f"rediss://localhost:{redis.tls_port}"
            return pawl(url, "run", *words, "k", "--", "true", code=code, seconds=20).err

        for data in (ssl.PEM_cert_to_DER_cert(pem), pem.encode("utf-16"), b"", pem[:300].encode()):
            saved.write_bytes(data)
            for option in good:
                assert "expected PEM" in run(option, saved, DENIED)
        for path in (top, saved / "below"):
            assert f"ca_file={path}" in run("--ca-file", path, DENIED)
        assert "does not belong" in run("--key-file", other + ".key", DENIED)
        saved.write_bytes(pem.replace("\n", "\r\n").encode("utf-8-sig"))
        run("--ca-file", saved, 0)


@pytest.mark.parametrize(
    "damage", [Path.unlink, lambda path: path.write_text("")], ids=["gone", "empty"]
)
def test_lock_survives_a_reconnect_after_its_files_became_unusable(top, damage):
    """A daemon that has dropped its privileges cannot read them either."""
    cert = certificate(top, "localhost")
    files = [f"--ca-file={cert}.crt", f"--cert-file={cert}.crt", f"--key-file={cert}.key"]
    with TlsRedis(cert) as redis:
        redis("CONFIG", "SET", "tls-auth-clients", "yes")
        url = f"rediss://localhost:{redis.tls_port}"
        with started(url, "run", "--lease", "3s", *files, "k", "--", "sleep", "60"):
            await_true(lambda: held(redis), "the lock")
            damage(Path(cert + ".crt"))
            damage(Path(cert + ".key"))
            redis("CLIENT", "KILL", "TYPE", "normal")
            await_renewals(redis, 3)


def test_handshake_timeout_is_reported():
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"rediss://127.0.0.1:{silent.getsockname()[1]}"
        done = pawl(url, "ls", "--connect-timeout", "200ms")
        assert done.code == UNREACHABLE and "TLS handshake: no reply" in done.err, done
        # The result is the same with a shorter timeout: the request was never sent.
        for wait in ("100ms", "2s"):
            done = pawl(url, "run", "--wait", wait, "k", "--", "true")
            assert done.code == UNREACHABLE and "TLS handshake" in done.err, done


def test_old_protocols_are_refused_though_the_system_allows_them(top):
    good = certificate(top, "localhost")
    config = os.path.join(top, "openssl.cnf")
    with open(config, "w", encoding="ascii") as out:
        out.write(WEAK)
    os.environ["OPENSSL_CONF"] = config
    try:
        with TlsRedis(good, "--tls-protocols", "TLSv1.1") as redis:
            plain = subprocess.run(
                ["openssl", "s_client", "-connect", f"localhost:{redis.tls_port}"],
                input=b"",
                check=False,
                capture_output=True,
            )
            assert b"TLSv1.1" in plain.stdout, plain
            assert not accepted(redis, "--ca-file", good + ".crt")
    finally:
        del os.environ["OPENSSL_CONF"]
