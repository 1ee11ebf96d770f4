"""Gives a private store the round trip of a network."""

import socket
import sys
from pathlib import Path

from stores.base import Member, free_port
from stores.cluster import Cluster
from stores.sentinel import Sentinel

PROXY = Path(__file__).with_name("delay_proxy.py")


def delayed_port(stack, store, server_port, round_trip_ms):
    port = free_port()
    stack.enter_context(
        Member(
            [sys.executable, PROXY, port, server_port, round_trip_ms],
            Path(store.folder, "proxy.log"),
            lambda: socket.create_connection(("127.0.0.1", port)),
        )
    )
    return port


def delayed_url(stack, store, round_trip_ms):
    """Return a URL that reaches each server through a proxy, which ends with the ExitStack."""
    url, mappings = store.url, []
    for member in store.members:
        direct = f"127.0.0.1:{member.port}"
        delayed = f"127.0.0.1:{delayed_port(stack, store, member.port, round_trip_ms)}"
        url = url.replace(direct, delayed)
        mappings.append(f"{direct}={delayed}")
    if isinstance(store, (Cluster, Sentinel)):
        url += f"?address_map={';'.join(mappings)}"
    return url
