#!/usr/bin/env python3
"""Settings, their order, and the metrics."""
import os
import re
import signal
import socket
import subprocess
import sys

import orders_harness as harness

# Words before a command that give it a terminal of its own.
ON_TERMINAL = (sys.executable, "-c", """
import os, sys
front, back = os.openpty()
os.set_inheritable(front, True)
os.open(os.ttyname(back), os.O_RDWR)
os.execvp(sys.argv[1], sys.argv[1:])
""")


def run(*args, env=None, **kwargs):
    return subprocess.run([harness.PROGRAM, *args], capture_output=True, text=True, timeout=20,
                          env=dict(os.environ, **(env or {})), check=False, **kwargs)


def settings(text):
    found = {}
    for line in text.splitlines():
        name, rest = line.split(" = ", 1)
        value, _, source = rest.rpartition("# ")
        found[name] = (value.strip(), source)
    return found


class Config(harness.Case):
    def file(self, text):
        path = os.path.join(self.folder, "orders.conf")
        with open(path, "w", encoding="utf-8") as config:
            config.write(text)
        return path

    def test_defaults(self):
        found = settings(run("--print-config").stdout)
        self.assertEqual(found["lease-ms"], ("30000", "default"))
        self.assertEqual(found["wait-ms"], ("5000", "default"))
        self.assertEqual(found["max-hold-ms"], ("180000", "default"))
        self.assertEqual(found["port"], ("5000", "default"))

    def test_instances_in_containers_have_names_of_their_own(self):
        # Not by /proc/sys, which is root's alone, nor by hostname, which refuses some of them.
        rename = "import os, socket, sys; socket.sethostname(sys.argv[1]); " \
                 "os.execv(sys.argv[2], sys.argv[2:])"
        names = set()
        for host in ("orders-7d9f8-x2k", "h" * 60 + "-x2k", "not_a host"):
            done = subprocess.run(
                ["unshare", "--map-root-user", "--uts", "--pid", "--fork", sys.executable, "-c",
                 rename, host, harness.PROGRAM, "--print-config"],
                capture_output=True, text=True, check=False)
            if "unshare" in done.stderr or "PermissionError" in done.stderr:
                self.skipTest(done.stderr)
            names.add(settings(done.stdout)["instance"][0])
        self.assertEqual(names, {"orders-7d9f8-x2k-1", "h" * 43 + "-x2k-1", "orders-1"})

    def test_file_environment_arguments_in_rising_weight(self):
        path = self.file("# a comment\n\nwork-ms = 1\nwait-ms=1\nlease-ms = 1000\n")
        found = settings(run("--config", path, "--work-ms=3", "--print-config",
                             env={"PAWL_ORDERS_WORK_MS": "2", "PAWL_ORDERS_WAIT_MS": "2"}).stdout)
        self.assertEqual(found["work-ms"], ("3", "argument"))
        self.assertEqual(found["wait-ms"], ("2", "environment"))
        self.assertEqual(found["lease-ms"], ("1000", "file"))
        self.assertEqual(found["grace-ms"], ("5000", "default"))
        again = settings(run("--print-config", env={"PAWL_ORDERS_CONFIG": path}).stdout)
        self.assertEqual(again["work-ms"], ("1", "file"))

    def test_an_environment_that_nobody_chose(self):
        path = self.file("wait-ms = 7\nlog-level = debug\n")
        links = {"PAWL_ORDERS_PORT": "tcp://10.0.0.1:5000", "PAWL_ORDERS_SERVICE_HOST": "10.0.0.1",
                 "PAWL_ORDERS_PORT_5000_TCP_PROTO": "tcp"}
        unset = dict.fromkeys(("PAWL_ORDERS_WAIT_MS", "PAWL_ORDERS_LOG_LEVEL",
                               "PAWL_ORDERS_STOCK", "PAWL_ORDERS_URL", "PAWL_ORDERS_UNSAFE"), "")
        done = run("--config", path, "--print-config", env=dict(links, **unset))
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        found = settings(done.stdout)
        self.assertEqual(found["port"], ("5000", "default"))
        self.assertEqual(found["wait-ms"], ("7", "file"))
        self.assertEqual(found["log-level"], ("debug", "file"))
        self.assertEqual(found["url"][1], "default")

    def test_file_from_another_system(self):
        path = self.file("\ufeffwork-ms = 1\r\nwait-ms = 7")
        found = settings(run("--config", path, "--print-config").stdout)
        self.assertEqual((found["work-ms"][0], found["wait-ms"][0]), ("1", "7"))

    def test_a_long_comment_is_one(self):
        for length in (1020, 1021, 1022, 1023, 5000):
            path = self.file(f"# {'x' * length}port = 1\nwait-ms = 7\n")
            found = settings(run("--config", path, "--print-config").stdout)
            self.assertEqual((found["port"][1], found["wait-ms"][0]), ("default", "7"), length)

    def test_bad_settings_name_the_value_and_the_range(self):
        rest = ["--port", "0", "--db", os.path.join(self.folder, "x.db")]
        for args, words in ((["--port", "70000"], "port .*70000.* 0 to 65535"),
                            (["--port", "x"], "port"), (["--port", ""], "port"),
                            (["--port"], "needs a value"), (["--nonsense"], "no option"),
                            (["nonsense"], "not an option"), (["--lease-ms", "99"], "100 to"),
                            (["--lease-ms", "1.5"], "lease-ms"),
                            (["--stock", "x"], "SKU=N"), (["--stock", "x=-1"], "SKU=N"),
                            (["--stock", "a b=1"], "SKU=N"), (["--log-level", "loud"], "log-level"),
                            (["--instance", "a b"], "instance"),
                            (["--lease-ms", "2000", "--max-hold-ms", "1000"], "below lease-ms"),
                            (["--config", "/nonexistent"], "/nonexistent"),
                            (["--config", self.folder], "directory"),
                            (["--config", self.file("nonsense = 1\n")], "line 1"),
                            (["--config", self.file("port\n")], "line 1"),
                            (["--db", "postgresql://x/y"], "driver"),
                            (["--url", "http://x"], "unknown scheme"),
                            (["--db", ""], "name a file"), (["--db", ":memory:"], "name a file"),
                            (["--db", "sqlite:"], "name a file"),
                            (["--db", "sqlite::memory:"], "name a file"),
                            (["--db", "file:x.db?mode=memory"], "name a file"),
                            (["--db", "x.db\n"], "line end"), (["--db", '"x.db"'], "in quotes"),
                            (["--bind", "shop.example", *rest], "shop.example.*not an IP"),
                            (["--bind", "127.0.0.1:1", *rest], "127.0.0.1:1.*not an IP"),
                            (["--bind", "[::1]:1", *rest], "::1.*not an IP")):
            with self.subTest(args=args):
                done = run(*args)
                self.assertIn(done.returncode, (1, 2))
                self.assertRegex(done.stderr, words)

    def test_help_names_every_setting(self):
        text = run("--help").stdout
        for name in settings(run("--print-config").stdout):
            self.assertIn("--" + name, text)
        self.assertRegex(run("--version").stdout, r"^pawl-orders \S+\n$")

    def test_unparsed_connection_strings_are_never_printed(self):
        for url in ("h:1,password=s3cret", "redis://h/0?password=s3cret", "postgres://u:s3cret@h",
                    "redis://h,password=s3cret"):
            for args in (["--url", url], ["--db", url], [url], ["--url " + url]):
                done = run(*args, "--print-config")
                self.assertNotIn("s3cret", done.stdout + done.stderr)

    def test_passwords_are_not_shown(self):
        url = "redis://joe:s3cret@127.0.0.1:1/0"
        done = run("--url", url, "--print-config")
        self.assertNotIn("s3cret", done.stdout + done.stderr)
        self.assertIn("redis://joe:***@127.0.0.1:1", done.stdout)
        one = self.instance("--url", url, "--wait-ms", "200")
        with open(f"/proc/{one.process.pid}/cmdline", "rb") as line:
            self.assertNotIn(b"s3cret", line.read())
        one.submit("1", timeout=30)
        self.assertNotIn("s3cret", one.log())

    def test_neither_password_nor_hold_id_leaves_the_process(self):
        """While all goes well, and while the store refuses and is gone."""
        self.redis.command("ACL", "SETUSER", "joe", "on", ">s3cret", "~*", "&*", "+@all")
        one = self.instance("--url", self.redis.url.replace("://", "://joe:s3cret@"),
                            "--log-level", "debug", "--work-ms", "1000", "--wait-ms", "300")
        said, ids = [], set()

        def look():
            ids.update(field[2:] for field in self.redis.command("HGETALL", "order:1") or []
                       if field.startswith("@h"))
            said.extend(one.get(path).body.decode() for path in ("/metrics", "/readyz"))
            return ids
        answers = harness.in_parallel([lambda: one.submit("1"),
                                       lambda: harness.await_true(look, "a hold id")])
        self.assertEqual(answers[0].status, 200)
        said.append(answers[0].body.decode())
        self.redis.command("ACL", "SETUSER", "joe", ">other", "<s3cret")
        self.redis.command("CLIENT", "KILL", "USER", "joe")
        said.append(repr(one.submit("2")))
        look()
        self.redis.kill()
        said.append(repr(one.submit("3")))
        text = "\n".join(said) + one.log()
        self.assertIn("lock_unavailable", text)
        for secret in ids | {"s3cret"}:
            self.assertEqual(len(secret), 32 if secret in ids else 6)
            self.assertNotIn(secret, text)

    def test_no_mistake_shows_a_password(self):
        for args in (["redis://joe:s3cret@h"], ["--url", "redis://joe:s3/cret@h", "--print-config"],
                     ["--url", "redis://s3cret@h", "--print-config"], ["--url=redis:/:s3cret@h"],
                     ["--url", "redis://:s3/cret@h"], ["--urll", "redis://:s3cret@h"]):
            with self.subTest(args=args):
                done = run(*args)
                self.assertNotRegex(done.stdout + done.stderr, "s3|cret")

    def test_printed_settings_are_a_file(self):
        args = ["--stock", "a=7", "--instance", "x", "--work-ms", "5", "--unsafe"]
        printed = run(*args, "--print-config").stdout
        again = run("--config", self.file(printed), "--print-config")
        first, second = settings(printed), settings(again.stdout)
        self.assertEqual({name: value for name, (value, _) in first.items()},
                         {name: second[name][0] for name in first}, again.stderr)

    def test_stock_is_set_at_the_start(self):
        one = self.instance("--stock", "a=7", "--stock", "b=8", "--stock", "a=9")
        self.assertEqual((one.stock("a"), one.stock("b"), one.stock()), (9, 8, 100))
        done = run("--stock", "a=1", "--db", "/nonexistent/x.db", "--port", "0")
        self.assertEqual(done.returncode, 1)
        self.assertIn("stock a", done.stderr)

    def test_a_taken_port_is_an_error(self):
        with socket.socket() as taken:
            taken.bind(("127.0.0.1", 0))
            taken.listen()
            done = run("--port", "0", "--own-port", str(taken.getsockname()[1]),
                       "--db", os.path.join(self.folder, "x.db"))
        self.assertEqual(done.returncode, 1)
        self.assertIn("own-port", done.stderr)

    def text(self, path):
        with open(path, encoding="utf-8") as file:
            return file.read()

    def test_log_file(self):
        path = os.path.join(self.folder, "some.log")
        one = self.instance("--log-file", path, "--log-level", "debug")
        one.submit("1")
        text = self.text(path)
        self.assertRegex(text, r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z us=\d+ INFO t1 enter "
                               r"order=1 ")
        self.assertIn("working -> storing", text)
        self.assertNotIn("enter", one.log())

    def test_a_log_file_that_was_moved_is_begun_again(self):
        path = os.path.join(self.folder, "some.log")
        one = self.instance("--log-file", path)
        one.submit("1")
        os.rename(path, path + ".1")
        one.submit("2")
        one.send_signal(signal.SIGHUP)
        harness.await_true(lambda: os.path.exists(path), "a new file")
        self.assertEqual(one.submit("3").status, 200)
        self.assertRegex(self.text(path + ".1"), "(?s)enter order=1.*enter order=2")
        self.assertRegex(self.text(path), "^[^\\n]*enter order=3")
        os.rename(path, path + ".2")
        os.mkdir(path)
        one.send_signal(signal.SIGHUP)
        harness.await_true(lambda: "directory; this one stays" in self.text(path + ".2"), "a word")
        self.assertEqual(one.submit("4").status, 200)

    def test_nohup_is_not_meant_for_logrotate(self):
        for name, within in (("alone", ()), ("terminal", ON_TERMINAL)):
            path = os.path.join(self.folder, name + ".log")
            one = self.instance("--log-file", path, within=(*within, "nohup"))
            os.rename(path, path + ".1")
            one.send_signal(signal.SIGHUP)
            harness.await_true(lambda path=path: os.path.exists(path), "a new file")


class Metrics(harness.Case):
    def test_text_format_and_values(self):
        one = self.instance("--work-ms", "20", "--expected-hold-ms", "1")
        one.submit("1")
        one.submit("1")
        one.submit("1", user="other")
        one.submit("")
        answer = one.get("/metrics")
        self.assertTrue(answer.headers["Content-Type"].startswith("text/plain; version=0.0.4"))
        text = answer.body.decode()
        seen = {}
        for line in text.splitlines():
            if line.startswith("#"):
                self.assertRegex(line, r"^# (HELP|TYPE) [a-z_]+ .+$")
                continue
            self.assertRegex(line, r'^[a-z_]+(\{[a-z_]+="[^"]*"(,[a-z_]+="[^"]*")*\})? [0-9.e+-]+$')
            name, value = line.rsplit(" ", 1)
            self.assertNotIn(name, seen, "a series once")
            seen[name] = float(value)
        self.assertEqual(seen['pawl_orders_submits_total{outcome="made"}'], 1)
        self.assertEqual(seen['pawl_orders_submits_total{outcome="duplicate"}'], 1)
        self.assertEqual(seen['pawl_orders_submits_total{outcome="order_conflict"}'], 1)
        self.assertEqual(seen['pawl_orders_submits_total{outcome="bad_field"}'], 1)
        self.assertEqual(seen["pawl_orders_hold_seconds_count"], 3)
        self.assertGreaterEqual(seen["pawl_orders_hold_seconds_sum"], 0.06)
        self.assertEqual(seen["pawl_orders_holds_past_expected_total"], 3)
        self.assertEqual(seen["pawl_client_acquires_total"], 6)
        self.assertEqual(seen["pawl_client_reentries_total"], 3)
        self.assertEqual(seen['pawl_orders_hold_seconds_bucket{le="+Inf"}'], 3)

    def test_the_first_of_its_kind_can_raise_an_alert(self):
        """Of a series that begins with 1, Prometheus sees no increase."""
        text = self.instance().get("/metrics").body.decode()
        for code in ("stale_token", "lock_unavailable", "database_unavailable", "outcome_unknown"):
            self.assertIn(f'pawl_orders_submits_total{{outcome="{code}"}} 0\n', text)
        self.assertIn('pawl_client_losses_total{reason="taken"} 0\n', text)

    def test_every_name_is_in_the_docs(self):
        one = self.instance()
        one.submit("1")
        names = set(re.findall(r"^# TYPE (\S+)", one.get("/metrics").body.decode(), re.M))
        with open(os.path.join(harness.SOURCE, "docs", "orders.md"), encoding="utf-8") as docs:
            text = docs.read()
        for name in names:
            self.assertIn("`" + name + "`", text)
