"""Contend for locks until SIGTERM, and append each hold to a history: NUMBER URL HISTORY."""
import contextlib
import json
import logging
import os
import random
import signal
import sys
import threading
import traceback

from hold_checks import Hold, now

LEASE_S = 6


def workload(url):
    """Return (keys, longest hold in seconds, options) for each thread of a client.

    On Cluster, faults target the shard of the hash tag {k}.
    """
    callers = [(["{k}long1"], 9, {}), (["{k}long2"], 9, {}), (["{k}short"], 0.3, {}),
               (["{k}short", "other"], 0.3, {})]
    if not url.startswith("redlock"):
        callers += [(["{k}short"], 0.6, {"shared": True}), (["{k}permits"], 4, {"limit": 2})]
    if not url.startswith("zookeeper"):
        callers += [(["{k}cron"], 0.1, {"min_hold": 1.5})]
    return callers


def main(number, url, path):
    import pawl  # Only this process needs the library.

    def record(holds):
        os.write(history, "".join(json.dumps(vars(hold)) + "\n" for hold in holds).encode())

    def contend(keys, longest, options):
        while not stop.wait(random.uniform(0.1, 0.8)):
            called = now()
            try:
                handle = client.lock(*keys, lease=LEASE_S, wait=random.choice([0, 1, 3, 8]),
                                     **options).acquire()
            except pawl.LockBusy:
                continue
            except (pawl.StoreError, pawl.LockLost) as error:
                logging.warning("%s: %s", keys, error)
                continue
            start, deadline = now(), 0
            holds = [Hold(int(number), key, handle.token_for(key), called, start, **options)
                     for key in keys]
            record(holds)
            finish = start + random.uniform(0.2, 1) * longest
            # Reading the clock first means that a pause can only shorten the recorded validity.
            while (at := now()) < finish and (remaining := handle.remaining) > 0:
                deadline = max(deadline, at + remaining)
                if stop.wait(min(0.2, finish - at)):
                    break
            for hold in holds:
                hold.deadline, hold.released = deadline, now()
            record(holds)
            with contextlib.suppress(pawl.LockLost):
                handle.release()

    def crash(failure):
        traceback.print_exception(failure.exc_value)
        os._exit(1)

    threading.excepthook = crash
    logging.basicConfig(format="%(asctime)s %(message)s", level=logging.INFO)
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    history = os.open(path, os.O_WRONLY | os.O_APPEND)
    stop = threading.Event()
    with pawl.Client(url) as client:
        threads = [threading.Thread(target=contend, args=caller) for caller in workload(url)]
        for thread in threads:
            thread.start()
        signal.sigwait([signal.SIGTERM])
        stop.set()
        for thread in threads:
            thread.join()


if __name__ == "__main__":
    main(*sys.argv[1:])
