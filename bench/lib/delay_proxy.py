"""usage: delay_proxy.py PORT SERVER_PORT DELAY_MS. A TCP proxy that delays each reply."""

import asyncio
import contextlib
import selectors
import sys


async def forward(reader, writer, delay_s):
    with contextlib.suppress(ConnectionError):
        while data := await reader.read(65536):
            loop.call_later(delay_s, writer.write, data)
    loop.call_later(delay_s, writer.close)


async def serve(from_client, to_client):
    from_server, to_server = await asyncio.open_connection("127.0.0.1", sys.argv[2])
    await asyncio.gather(
        forward(from_client, to_server, 0),
        forward(from_server, to_client, float(sys.argv[3]) / 1000),
    )


# epoll would round each timeout up to a whole millisecond.
loop = asyncio.SelectorEventLoop(selectors.SelectSelector())
server = loop.run_until_complete(asyncio.start_server(serve, "127.0.0.1", sys.argv[1]))
loop.run_forever()
