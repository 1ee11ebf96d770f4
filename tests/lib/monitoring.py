"""Runs Prometheus with the shipped alert rules, whose durations are shortened."""

import contextlib
import json
import re
import time
import urllib.parse
import urllib.request
from pathlib import Path

from cases import BUILD, SOURCE
from stores.base import Member, find_program, free_port, is_listening

RULES = Path(SOURCE, "examples/prometheus/alerts.yml").read_text("utf-8")
MINUTE_S = 4  # how long a minute of the rules lasts here
DEADLINE_S = 200  # the example's job and the dashboard's checks run once per real minute
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def until(condition, describe):
    deadline = time.monotonic() + DEADLINE_S
    while not condition():
        assert time.monotonic() < deadline, describe()
        time.sleep(1)


class Monitoring(contextlib.ExitStack):
    def __init__(self, folder):
        super().__init__()
        self.folder, self.targets, self.prometheus = folder, [], find_program("prometheus")

    def start_dashboard(self, store, *options):
        port = free_port()
        self.targets.append(f"127.0.0.1:{port}")
        command = [f"{BUILD}/bin/pawl-dashboard", "--url", getattr(store, "url", store)]
        command += ["--port", port, *options]
        log = self.folder / f"dashboard{len(self.targets)}.log"
        return self.enter_context(Member(command, log, lambda: is_listening(port)))

    def start_prometheus(self):
        rules = re.sub(r"\b(\d+)m\b", lambda match: f"{int(match[1]) * MINUTE_S}s", RULES)
        (self.folder / "alerts.yml").write_text(rules)
        config = {
            "global": {"scrape_interval": "2s", "evaluation_interval": "1s"},
            "rule_files": ["alerts.yml"],
            "scrape_configs": [{"job_name": "shop", "static_configs": [{"targets": self.targets}]}],
        }
        (self.folder / "prometheus.yml").write_text(json.dumps(config))
        self.address = f"127.0.0.1:{free_port()}"
        command = [
            self.prometheus,
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=data",
            f"--web.listen-address={self.address}",
        ]
        log = self.folder / "prometheus.log"
        self.enter_context(Member(command, log, lambda: self.query("1"), cwd=self.folder))
        self.await_scrapes()

    def query(self, expression):
        url = f"http://{self.address}/api/v1/query?query={urllib.parse.quote(expression)}"
        with HTTP.open(url) as response:
            return json.load(response)["data"]["result"]

    def await_result(self, expression):
        until(lambda: self.query(expression), lambda: expression)

    def await_scrapes(self):
        self.await_result(f"sum(up and timestamp(up) > {time.time()}) == {len(self.targets)}")

    def alerts(self, expression='ALERTS{alertstate="firing"}'):
        return {series["metric"]["alertname"] for series in self.query(expression)}

    def ever_fired(self):
        return self.alerts('ALERTS{alertstate="firing"}[1h]')

    def await_firing(self, *names, traffic=lambda: None):
        def are_firing():
            traffic()
            return self.alerts() >= set(names)

        until(are_firing, self.alerts)

    def await_clear(self):
        """Wait until no alert is firing or pending."""
        until(lambda: not self.alerts("ALERTS"), lambda: self.alerts("ALERTS"))
