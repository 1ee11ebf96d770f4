"""Headless Chromium for the tests of web pages."""

import contextlib

import pytest

from stores.base import find_program


@contextlib.contextmanager
def chromium(language="en", size=(1200, 800)):
    """Yield a Selenium driver with a viewport of `size` pixels. Skips if it is not installed.

    An uncaught script error on any page fails the test. get_log() empties the browser's log, so a
    test that calls it must reject those errors itself.
    """
    webdriver = pytest.importorskip("selenium.webdriver")
    options = webdriver.ChromeOptions()
    options.binary_location = find_program("chromium", "chromium-browser")
    for flag in (
        "headless",
        "no-sandbox",
        "disable-gpu",
        "disable-dev-shm-usage",
        "no-proxy-server",
        "hide-scrollbars",
        f"accept-lang={language}",
        "host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
    ):
        options.add_argument("--" + flag)
    options.ignore_local_proxy_environment_variables()
    service = webdriver.chrome.service.Service(find_program("chromedriver"))
    with webdriver.Chrome(service=service, options=options) as driver:
        driver.execute_cdp_cmd(
            "Emulation.setDeviceMetricsOverride",
            {"width": size[0], "height": size[1], "deviceScaleFactor": 1, "mobile": False},
        )
        try:
            yield driver
        finally:
            errors = [
                line["message"]
                for line in driver.get_log("browser")
                if (line["source"], line["level"]) == ("javascript", "SEVERE")
            ]
            assert not errors, f"uncaught script errors: {errors}"
