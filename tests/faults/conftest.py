"""CI sets PAWL_REQUIRE_FAULTS, so that it cannot pass on a machine that cannot inject faults."""

import os

import pytest


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_runtest_makereport():
    report = (yield).get_result()
    if report.skipped and os.environ.get("PAWL_REQUIRE_FAULTS"):
        _, _, reason = report.longrepr
        report.outcome = "failed"
        report.longrepr = f"PAWL_REQUIRE_FAULTS is set, so this test must run. {reason}"
