#!/usr/bin/env python3
"""The store or the database is away: no order is made, and everybody is told why."""
import concurrent.futures
import contextlib
import http.client
import json
import os
import resource
import shutil
import socket
import sqlite3
import subprocess
import time

import orders_harness as harness


class Repeated(harness.Case):
    """An order whose answer was lost is repeated when nothing new can be made. Who was told then
    that there is no order ordered anew, under another id."""

    def assert_found(self, one):
        again = one.submit("1")
        self.assertEqual((again.status, again.json.get("duplicate")), (200, True), again)
        self.assert_problem(one.submit("1", user="another"), 409, "order_conflict")
        self.assertGreaterEqual(one.submit("2").status, 409)
        self.assertEqual(one.get("/api/order/2").status, 404)

    def test_while_the_store_is_down(self):
        one = self.instance("--wait-ms", "200")
        self.assertEqual(one.submit("1").status, 200)
        self.redis.kill()
        self.assert_found(one)
        self.assertIn(" found order=1 ", one.log())

    def test_as_the_store_goes_down(self):
        """Between the outer and the inner lock nobody looked."""
        one = self.instance("--wait-ms", "200", "--stock", "default=1000")

        def repeat(order):
            last = one.submit(order)
            while self.redis.is_up and last.status == 200:
                last = one.submit(order)
            return last

        def stop():
            harness.await_true(lambda: one.metric("pawl_client_reentries_total") > 500, "a crowd")
            self.redis.kill()
            self.redis.is_up = False
        self.redis.is_up = True
        answers = harness.in_parallel([lambda i=i: repeat(str(i)) for i in range(40)] + [stop])
        self.assertEqual([answer.status for answer in answers[:40]], [200] * 40, answers)

    def test_while_the_lock_of_a_dead_instance_stays(self):
        one = self.instance("--wait-ms", "200")
        self.assertEqual(one.submit("1").status, 200)
        for key in ("order:1", "order:2"):
            self.redis.command("HSET", key, "somebody", 1)
            self.redis.command("PEXPIRE", key, 60000)
        self.assert_found(one)
        self.assertEqual(one.metric("pawl_orders_waiting"), 0)

    def test_while_the_database_takes_no_writes(self):
        one = self.instance("--db-busy-ms", "200")
        self.assertEqual(one.submit("1").status, 200)
        with contextlib.closing(sqlite3.connect(one.db, isolation_level=None)) as other:
            other.execute("BEGIN IMMEDIATE")
            self.assert_found(one)
        limits = resource.prlimit(one.process.pid, resource.RLIMIT_FSIZE)
        resource.prlimit(one.process.pid, resource.RLIMIT_FSIZE, (4096, limits[1]))
        self.assertTrue(one.submit("1").json["duplicate"], "as on a full disk")


class LockStore(harness.Case):
    def test_down_means_no_order_and_back_means_orders(self):
        one = self.instance("--wait-ms", "500")
        self.assertEqual(one.submit("1").status, 200)
        self.redis.kill()
        self.assert_problem(one.submit("2"), 503, "lock_unavailable")
        self.assert_problem(one.get("/readyz"), 503, "lock_unavailable")
        self.assertIn("database: fine", one.get("/readyz").json["detail"])
        self.assertEqual(one.get("/healthz").status, 200)
        self.assertEqual(one.get("/api/order/2").status, 404)
        self.assertEqual(one.stock(), 99)
        self.redis.start()
        harness.await_true(lambda: one.get("/readyz").status == 200, "ready again")
        self.assertEqual(one.submit("2").status, 200)

    def test_down_at_the_start(self):
        self.redis.kill()
        one = self.instance("--wait-ms", "300")
        self.assert_problem(one.submit("1"), 503, "lock_unavailable")
        self.redis.start()
        harness.await_true(lambda: one.submit("1").status == 200, "the first order")

    def test_frozen_is_down(self):
        one = self.instance("--wait-ms", "500")
        self.assertEqual(one.submit("1").status, 200)
        self.redis.pause()
        begun = time.monotonic()
        self.assert_problem(one.submit("2"), 503, "lock_unavailable")
        self.assertLess(time.monotonic() - begun, 4)
        self.assert_problem(one.get("/readyz"), 503, "lock_unavailable")
        self.redis.resume()
        harness.await_true(lambda: one.submit("2").status == 200, "the order after all")
        self.assertEqual(one.stock(), 98)

    def test_a_key_of_another_kind(self):
        one = self.instance("--wait-ms", "300")
        self.redis.command("RPUSH", "order:1", "x")
        answer = one.submit("1")
        self.assert_problem(answer, 503, "lock_unavailable")
        self.assertEqual(one.get("/api/order/1").status, 404)

    def test_refused_writes(self):
        one = self.instance("--wait-ms", "300")
        self.assertEqual(one.submit("1").status, 200)
        self.redis.command("CONFIG", "SET", "maxmemory", "1")
        self.assert_problem(one.submit("2"), 503, "lock_unavailable")
        self.assert_problem(one.get("/readyz"), 503, "lock_unavailable")
        self.assertIn("memory", one.get("/readyz").json["detail"])
        self.redis.command("CONFIG", "SET", "maxmemory", "0")
        harness.await_true(lambda: one.submit("2").status == 200, "memory again")


class Database(harness.Case):
    def test_locked_database(self):
        one = self.instance("--db-busy-ms", "200")
        self.assertEqual(one.submit("1").status, 200)
        other = sqlite3.connect(one.db, isolation_level=None)
        other.execute("BEGIN IMMEDIATE")
        answer = one.submit("2")
        self.assert_problem(answer, 503, "database_unavailable")
        self.assertIn("locked", answer.json["detail"])
        self.assert_problem(one.get("/readyz"), 503, "database_unavailable")
        other.execute("ROLLBACK")
        other.close()
        self.assertEqual(one.submit("2").status, 200)
        self.assertEqual(one.stock(), 98)

    def test_a_locked_database_keeps_everybody_waiting_once(self):
        """Each of those in the queue used to wait for as long again, and readers behind them."""
        one = self.instance("--db-busy-ms", "500")
        with contextlib.closing(sqlite3.connect(one.db, isolation_level=None)) as other:
            other.execute("BEGIN IMMEDIATE")
            begun = time.monotonic()

            def probe():
                """It goes before the orders, but may not wait for longer than they."""
                while time.monotonic() - begun < 6 and len(refused) < 80:
                    one.get("/readyz")

            def submit(order):
                refused.append(one.submit(order))
            refused = []
            harness.in_parallel([lambda i=i: submit(f"q{i}") for i in range(80)] + [probe] * 4)
            self.assertEqual(one.stock(), 100)
            took = time.monotonic() - begun
        self.assertEqual(len(refused), 80)
        for answer in refused:
            self.assert_problem(answer, 503, "database_unavailable")
        self.assertGreater(took, 0.49)
        self.assertLess(took, 5)

    def test_a_long_queue_is_no_outage(self):
        """The probe stood behind all orders, and the busiest instances were out of service."""
        one = self.instance("--stock", "default=1000", "--db-busy-ms", "60000")

        def queued(n):
            harness.await_true(lambda: one.metric("pawl_orders_database_queue") >= n, f"{n} wait")
        with contextlib.closing(sqlite3.connect(one.db, isolation_level=None)) as other:
            other.execute("BEGIN IMMEDIATE")
            with concurrent.futures.ThreadPoolExecutor(201) as crowd:
                orders = [crowd.submit(one.submit, f"q{i}") for i in range(200)]
                queued(199)
                probe = crowd.submit(one.get, "/readyz")
                queued(200)
                other.execute("ROLLBACK")
                self.assertEqual(probe.result().status, 200)
                self.assertLess(one.log().count(" leave "), 100)
        self.assertEqual({order.result().status for order in orders}, {200})

    def test_a_long_reader_costs_no_disk_for_ever(self):
        one = self.instance("--stock", "default=1000", "--db-sync", "normal")
        client = http.client.HTTPConnection("127.0.0.1", one.port, timeout=harness.PATIENCE)
        self.addCleanup(client.close)

        def submit(first, last):
            for i in range(first, last):
                client.request("POST", "/api/order/submit",
                               json.dumps({"orderId": str(i), "userId": "u"}), harness.JSON)
                self.assertEqual(json.load(client.getresponse())["orderId"], str(i))
            return os.path.getsize(one.db + "-wal")
        with contextlib.closing(sqlite3.connect(one.db, isolation_level=None)) as reader:
            reader.execute("BEGIN")
            reader.execute("SELECT count(*) FROM orders").fetchall()
            self.assertGreater(submit(0, 600), 9 << 20, "it holds nothing up")
        self.assertLessEqual(submit(600, 610), 8 << 20)

    def test_moved_away_and_back(self):
        one = self.instance()
        self.assertEqual(one.submit("1").status, 200)
        os.rename(one.db, one.db + ".away")
        self.assert_problem(one.submit("2"), 503, "database_unavailable")
        self.assert_problem(one.get("/readyz"), 503, "database_unavailable")
        self.assert_problem(one.get("/api/order/1"), 503, "database_unavailable")
        self.assertFalse(os.path.exists(one.db), "no empty one is begun")
        os.rename(one.db + ".away", one.db)
        harness.await_true(lambda: one.get("/readyz").status == 200, "ready again")
        self.assertEqual(one.submit("2").status, 200)
        self.assertEqual(one.get("/api/order/1").status, 200)
        self.assertEqual(one.stock(), 98)

    def test_an_empty_file_in_its_place(self):
        """Whoever looks with sqlite3 for a database that is away leaves one: a new shop began,
        and took all orders again."""
        one = self.instance()
        self.assertEqual(one.submit("1").status, 200)
        files = [one.db + ending for ending in ("-wal", "-shm", "")]
        for file in files:
            os.rename(file, file + ".away")
        for statement in ("SELECT 1", "PRAGMA user_version = 1"):
            with contextlib.closing(sqlite3.connect(one.db)) as curious:
                curious.execute(statement)
            for _ in range(3):
                self.assert_problem(one.submit("1"), 503, "database_unavailable")
        for file in files:
            os.rename(file + ".away", file)
        harness.await_true(lambda: one.get("/readyz").status == 200, "ready again")
        self.assertTrue(one.submit("1").json["duplicate"])
        self.assertEqual(one.stock(), 99)

    def test_a_backup_is_not_mixed_with_what_it_replaces(self):
        """By the old -wal: the stock of today with the orders of yesterday."""
        both = [self.instance(), self.instance()]
        db = both[0].db
        for i in range(20):
            self.assertEqual(both[i % 2].submit(f"old-{i}").status, 200)
        with contextlib.closing(sqlite3.connect(db)) as connection:
            connection.execute("VACUUM INTO ?", (db + ".backup",))
        for i in range(20):
            self.assertEqual(both[i % 2].submit(f"new-{i}").status, 200)
        os.rename(db + ".backup", db)
        for one in both * 2:
            self.assertIn("another database", one.submit("new-0").json["detail"])
            self.assert_problem(one.get("/readyz"), 503, "database_unavailable")
        for one in both:
            one.end()
        for ending in ("-wal", "-shm"):
            os.unlink(db + ending)
        for one in both:
            one.start()
            self.assertEqual(one.stock(), 80)
        self.assertTrue(both[0].submit("old-0").json["duplicate"])
        self.assertFalse(both[1].submit("new-0").json["duplicate"])
        self.assertEqual(both[0].stock(), 79)

    def test_another_disk_in_its_place(self):
        """A snapshot that is mounted over it, say: there the file has the same number."""
        before = self.instance()
        self.assertEqual(before.submit("1").status, 200)
        before.end()
        disk = os.path.join(self.folder, "disk")
        os.mkdir(disk)
        mount = f"mount -t tmpfs disk {disk} && cp {before.db} {disk}"
        alone = ["unshare", "--user", "--map-root-user", "--mount", "sh", "-c"]
        done = subprocess.run([*alone, mount], capture_output=True, text=True, check=False)
        if done.returncode != 0:
            self.skipTest(done.stderr)
        one = self.instance("--db", disk + "/orders.db",
                            within=[*alone, mount + ' && exec "$@"', "-"])
        self.assertEqual(one.submit("2").status, 200)
        subprocess.run(["nsenter", "--target", str(one.process.pid), "--user", "--mount",
                        "--preserve-credentials", "sh", "-c", mount], check=True)
        self.assert_problem(one.submit("2"), 503, "database_unavailable")
        self.assertFalse(one.submit("2").json["duplicate"])
        self.assertTrue(one.submit("1").json["duplicate"])

    def test_a_file_without_its_folder(self):
        """As containers often get it: each had a -wal of its own, and took the same order."""
        before = self.instance()
        self.assertEqual(before.submit("1").status, 200)
        before.end()
        alone = ["unshare", "--user", "--map-root-user", "--mount", "sh", "-c",
                 'mount --bind "$0" "$0" && exec "$@"', before.db]
        done = subprocess.run([*alone, "true"], capture_output=True, text=True, check=False)
        if done.returncode != 0:
            self.skipTest(done.stderr)
        one = self.instance(within=alone)
        answer = one.submit("2")
        self.assert_problem(answer, 503, "database_unavailable")
        self.assertIn("mount its folder", answer.json["detail"])

    def test_without_what_belongs_to_it(self):
        """Somebody tidied up. An instance that began now would take the last orders again."""
        both = [self.instance(), self.instance()]
        for i in range(4):
            self.assertEqual(both[i % 2].submit(str(i)).status, 200)
        for ending in ("-wal", "-shm"):
            os.unlink(both[0].db + ending)
        for one in both:
            self.assertIn("-wal", one.submit("4").json["detail"])
        for one in both:
            one.end()
        for one in both:
            one.start()
        self.assertTrue(both[0].submit("3").json["duplicate"])
        self.assertEqual(both[1].stock(), 96)

    def test_a_new_database_is_told_of(self):
        """A disk that was not mounted would else pass for a shop that opens."""
        both = [self.instance() for _ in range(2)]
        self.assertEqual([one.log().count("a new database was begun") for one in both], [1, 0])
        for one in both:
            self.assertIn("database open: " + os.path.realpath(one.db), one.log())

    def test_instances_that_meet_at_a_new_database(self):
        """The ones that came too late to begin it reported an outage."""
        one = self.instance()
        for i in range(5):
            command = one.command + ["--db", os.path.join(self.folder, f"new{i}.db")]
            met = [subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                                    text=True, preexec_fn=one.prepare) for _ in range(4)]
            for instance in met:
                self.assertIn(" ready ", instance.stdout.readline())
                instance.terminate()
                self.assertNotIn("database down", instance.communicate()[1])

    def test_missing_at_the_start(self):
        folder = os.path.join(self.folder, "later")
        one = self.instance("--db", os.path.join(folder, "o.db"))
        harness.await_true(lambda: "database down: opening" in one.log(), "the log tells of it")
        self.assert_problem(one.submit("1"), 503, "database_unavailable")
        self.assert_problem(one.get("/readyz"), 503, "database_unavailable")
        os.mkdir(folder)
        harness.await_true(lambda: one.get("/readyz").status == 200, "ready")
        self.assertEqual(one.submit("1").status, 200)

    def test_a_file_that_cannot_grow(self):
        """As on a full disk."""
        one = self.instance()
        self.assertEqual(one.submit("1").status, 200)
        limits = resource.prlimit(one.process.pid, resource.RLIMIT_FSIZE)
        resource.prlimit(one.process.pid, resource.RLIMIT_FSIZE, (4096, limits[1]))
        self.assert_problem(one.submit("2"), 503, "database_unavailable")
        self.assert_problem(one.get("/readyz"), 503, "database_unavailable")
        resource.prlimit(one.process.pid, resource.RLIMIT_FSIZE, limits)
        harness.await_true(lambda: one.get("/readyz").status == 200, "ready again")
        self.assertEqual(one.submit("2").status, 200)
        self.assertEqual(one.stock(), 98)

    def test_tables_of_another_program(self):
        """Or of another version: an order met a statement that could not be prepared."""
        for table in ("orders (id INTEGER)", "orders (order_id, user_id, sku, quantity, token,"
                      " instance, created_us)"):
            path = os.path.join(self.folder, f"other-{len(table)}.db")
            with contextlib.closing(sqlite3.connect(path)) as other:
                other.execute("CREATE TABLE " + table)
            one = self.instance("--db", path)
            answer = one.submit("1")
            self.assert_problem(answer, 503, "database_unavailable")
            self.assertIn("checking the tables: no such ", answer.json["detail"])
            self.assert_problem(one.get("/api/order/1"), 503, "database_unavailable")
            self.assertTrue(one.is_running())

    def test_a_reason_that_was_cut_in_mid_character(self):
        """It made the answer a 500 without a word."""
        for i in range(3):
            path = os.path.join(self.folder, "none", "x" * i + "订" * 40)
            answer = self.instance("--db", path).submit("1")
            self.assert_problem(answer, 503, "database_unavailable")
            self.assertIn("订订", answer.json["detail"])

    def test_not_a_database(self):
        path = os.path.join(self.folder, "text.db")
        with open(path, "w", encoding="ascii") as text:
            text.write("this is not a database, however often one looks at it\n" * 100)
        one = self.instance("--db", path)
        self.assert_problem(one.submit("1"), 503, "database_unavailable")

    def test_both_down(self):
        one = self.instance("--db", "/nonexistent/o.db", "--wait-ms", "200")
        self.redis.kill()
        answer = one.get("/readyz")
        self.assertEqual(answer.status, 503)
        self.assertNotIn("fine", answer.json["detail"])


class Disk(harness.Case):
    def test_a_commit_that_fails_late_is_not_denied(self):
        """The answer was that no order was made, and GET found it."""
        if harness.is_sanitized():
            self.skipTest("nothing can be preloaded before a sanitizer")
        # LD_PRELOAD ends a path at a blank, which the project's may have.
        shim = shutil.copy(os.path.join(harness.BUILD, "tests", "orders", "libsync_shim.so"),
                           self.folder)
        broken = os.path.join(self.folder, "broken")
        one = self.instance(env={"LD_PRELOAD": shim, "PAWL_SYNC_FAILS": broken})
        with open(broken, "w", encoding="ascii"):
            self.assert_problem(one.submit("1"), 503, "outcome_unknown")
        found = one.get("/api/order/1").status
        os.remove(broken)
        harness.await_true(lambda: one.get("/readyz").status == 200, "ready again")
        again = one.submit("1")
        self.assertEqual((again.status, again.json["duplicate"]), (200, found == 200))
        self.assertEqual(one.stock(), 99)


class Memory(harness.Case):
    def test_without_memory_it_ends_and_says_so(self):
        """It crashed, or stood still for ever."""
        if harness.is_sanitized():
            self.skipTest("a sanitizer needs all the address space")
        one = self.instance()
        self.assertEqual(one.submit("1").status, 200)
        with open(f"/proc/{one.process.pid}/statm", encoding="ascii") as pages:
            size = int(pages.read().split()[0]) * resource.getpagesize()
        resource.prlimit(one.process.pid, resource.RLIMIT_AS, (size, size))
        with contextlib.ExitStack() as flood:
            for _ in range(1000):
                s = flood.enter_context(socket.socket())
                if s.connect_ex(("127.0.0.1", one.port)) != 0:
                    break
                with contextlib.suppress(OSError):
                    s.sendall(b"GET / HTTP/1.1\r\nX: " + b"x" * 10000)
            self.assertEqual(one.process.wait(harness.PATIENCE), 1)
        self.assertIn("out of memory: ending", one.log())


class Log(harness.Case):
    def test_a_log_that_cannot_grow(self):
        one = self.instance()
        size = os.path.getsize(one.log_path)
        resource.prlimit(one.process.pid, resource.RLIMIT_FSIZE, (size, resource.RLIM_INFINITY))
        self.assertIn(one.submit("1").status, (200, 503))
        resource.prlimit(one.process.pid, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY,) * 2)
        harness.await_true(lambda: one.submit("1").status == 200, "an order")

    def test_a_log_that_nobody_reads(self):
        path = os.path.join(self.folder, "log")
        os.mkfifo(path)
        reader = os.open(path, os.O_RDWR | os.O_NONBLOCK)
        self.addCleanup(os.close, reader)
        with self.assertRaises(BlockingIOError):
            while True:
                os.write(reader, b"." * 4096)
        one = self.instance("--log-file", path)
        self.assertEqual(one.submit("unread").status, 200)
        os.read(reader, 65536)
        self.assertEqual(one.submit("read").status, 200)
        self.assertRegex(os.read(reader, 65536).decode(),
                         r"^\S+ us=\d+ WARN t1 \d+ log lines were dropped.*\n.* enter order=read ")
