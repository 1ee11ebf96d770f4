"""Which server the tests run on: PAWL_REDIS_SERVER, else redis-server, else valkey-server."""
import os
import shutil


def server_program():
    """The server's path, or None if none is installed."""
    return (os.environ.get("PAWL_REDIS_SERVER") or shutil.which("redis-server")
            or shutil.which("valkey-server"))


def client_program():
    """The path of redis-cli or valkey-cli."""
    return shutil.which("redis-cli") or shutil.which("valkey-cli") or "redis-cli"
