"""The servers and the files that the cases in secure.c use."""

import contextlib
import shutil

from stores.redis import RedisServer

PASSWORD = "pässwort-密码"


@contextlib.contextmanager
def secure_server():
    """Yield the store URL for the conformance program, and additions to its environment."""
    with (
        RedisServer(
            tcp=True,
            tls=True,
            appendonly=True,
            unix=None,
            users=[f"secure on >{PASSWORD} ~* +@all"],
        ) as server,
        RedisServer(tls=True) as stranger,
    ):
        for name, copy in [
            ("ca.crt", "根证书.crt"),
            ("client.crt", "证书.crt"),
            ("client.key", "schlüssel.key"),
        ]:
            shutil.copy(server.path(name), server.path(copy))
        with open(server.path("密码.txt"), "wb") as file:
            file.write(f"{PASSWORD}\r\n".encode())
        yield (
            server.url,
            {
                "PAWL_TEST_SECURE_URL": f"rediss://localhost:{server.tls_port}",
                "PAWL_TEST_STRANGER_URL": f"rediss://localhost:{stranger.tls_port}",
                "PAWL_TEST_SECURE_FOLDER": server.folder,
            },
        )
