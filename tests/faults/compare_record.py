"""What compare.py shares with its clients. Only they may import pawl, which loads the library."""

from typing import NamedTuple

RECIPE = "setnx"
NEW_CLIENT_WAIT_S = 60


class Record(NamedTuple):
    """outcome: "granted", and later "done" or "aborted" with the times of the work; "timeout" if
    the lock stayed busy; "error" for any other failed acquire or release."""

    workload: str
    name: str
    outcome: str
    start: float
    end: float
    message: str
