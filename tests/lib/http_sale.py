"""A flash sale of one product over HTTP, for both order examples."""

import asyncio
import collections
import json
import resource
import time

# Buyers per second, whatever the instances do. At 150, two new instances of the ASP.NET example can
# already exhaust two CPUs, because the JIT compiler takes a third of them.
RATE = 50
DURATION_S = 15  # three wait timeouts
REPLY_TIMEOUT_S = 60
HEALTH_TIMEOUT_S = 5  # longer than an orchestrator waits, because the machine may be busy


async def request(port, method, path, body=""):
    """Return the status."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(
            f"{method} {path} HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n"
            f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
        )
        return int((await reader.read()).split()[1])
    finally:
        writer.close()


async def buy(ports, rate=RATE):
    buyers, start_s = [], time.monotonic()
    for number in range(rate * DURATION_S):
        if (delay_s := start_s + number / rate - time.monotonic()) > 0:
            await asyncio.sleep(delay_s)
        body = json.dumps({"orderId": f"sale-{number}", "userId": f"u{number}"})
        port = ports[number % len(ports)]
        buyers.append(asyncio.create_task(request(port, "POST", "/api/order/submit", body)))
    return collections.Counter(await asyncio.wait_for(asyncio.gather(*buyers), REPLY_TIMEOUT_S))


async def sell_and_check_health(ports, rate):
    sale, slowest_s = asyncio.create_task(buy(ports, rate)), 0
    while not sale.done():
        for port in ports:
            start_s = time.monotonic()
            assert await asyncio.wait_for(request(port, "GET", "/readyz"), HEALTH_TIMEOUT_S) == 200
            slowest_s = max(slowest_s, time.monotonic() - start_s)
        await asyncio.sleep(0.2)
    print(f"statuses {dict(sale.result())}, slowest health check {slowest_s:.2f} s")
    return sale.result()


def run(ports, rate=RATE):
    """Return how many buyers got each status. Fails if an instance misses a health check."""
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    return asyncio.run(sell_and_check_health(ports, rate))
