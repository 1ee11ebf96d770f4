#!/usr/bin/env python3
"""Odd, hostile and slow HTTP: bytes on a socket instead of a client library."""
import contextlib
import http.client
import json
import resource
import socket
import time

import orders_harness as harness

BODY = b'{"orderId":"1","userId":"u"}'


def request(*lines, body=b"", method=b"POST", target=b"/api/order/submit", host=b"Host: x"):
    head = [method + b" " + target + b" HTTP/1.1"] + ([host] if host else []) + list(lines)
    return b"\r\n".join(head) + b"\r\n\r\n" + body


def good(order=b"1", *lines):
    body = BODY.replace(b'"1"', b'"' + order + b'"')
    return request(b"Content-Type: application/json", b"Content-Length: %d" % len(body), *lines,
                   body=body)


class Raw(harness.Case):
    def setUp(self):
        super().setUp()
        self.one = self.instance("--request-ms", "600", "--idle-ms", "1500",
                                 "--max-header", "4096", "--max-body", "2048")

    def connect(self):
        s = socket.create_connection(("127.0.0.1", self.one.port), timeout=harness.PATIENCE)
        self.addCleanup(s.close)
        return s

    def read_all(self, s):
        data = b""
        try:
            while True:
                part = s.recv(65536)
                if not part:
                    return data
                data += part
        except ConnectionResetError:
            return data

    def send(self, data):
        """Send bytes, read to the end of the stream; (status, whole answer)."""
        s = self.connect()
        s.sendall(data)
        answer = self.read_all(s)
        status = int(answer.split(b" ", 2)[1]) if answer.startswith(b"HTTP/") else 0
        return status, answer

    def assert_refused(self, data, status, code):
        got, answer = self.send(data)
        self.assertEqual(got, status, answer[:400])
        self.assertIn(b'"code":"' + code.encode() + b'"', answer)
        self.assertIn(b"application/problem+json", answer)
        self.assertIn(b"Connection: close", answer)

    def alive(self):
        self.assertEqual(self.one.get("/healthz").status, 200)

    def test_framing_that_evhttp_would_take(self):
        kind = b"Content-Type: application/json"
        n = b"%d" % len(BODY)
        cases = {
            "plus sign": request(kind, b"Content-Length: +" + n, body=BODY),
            "minus": request(kind, b"Content-Length: -1", body=BODY),
            "hex": request(kind, b"Content-Length: 0x1c", body=BODY),
            "blank inside": request(kind, b"Content-Length: 2 8", body=BODY),
            "empty": request(kind, b"Content-Length:", body=BODY),
            "list": request(kind, b"Content-Length: " + n + b", " + n, body=BODY),
            "huge": request(kind, b"Content-Length: 99999999999999999999", body=BODY),
            "twice": request(kind, b"Content-Length: " + n, b"Content-Length: " + n, body=BODY),
            "no host": request(kind, b"Content-Length: " + n, host=None, body=BODY),
            "two hosts": request(kind, b"Host: y", b"Content-Length: " + n, body=BODY),
            "odd host": request(kind, host=b"Host: a b", body=BODY),
            "host with user": request(kind, host=b"Host: a@b", body=BODY),
            "blank before colon": request(kind, b"Content-Length : " + n, body=BODY),
            "tab before the value": request(kind, b"Transfer-Encoding:\tchunked",
                                            body=b"0\r\n\r\n"),
            "tab behind a blank": request(kind, b"Content-Length: \t" + n, body=BODY),
            "folded": request(kind, b"X-A: 1", b" 2", b"Content-Length: " + n, body=BODY),
            "no name": request(kind, b": x", body=BODY),
            "no colon": request(kind, b"nonsense", body=BODY),
            "bare line feed": good().replace(b"\r\n", b"\n", 1),
            "bare return": good().replace(b"Host: x", b"Host: x\rX: y"),
            "control character": good().replace(b"Host: x", b"Host: x\x01"),
            "NUL": good().replace(b"Host: x", b"Host: x\r\nX-A: \x00"),
            "first an empty line": b"\r\n" + good(),
            "body with a GET": request(b"Content-Length: 5", method=b"GET", target=b"/healthz",
                                       body=b"GET /"),
            "two words": b"GET /healthz\r\n\r\n",
            "tab": b"GET\t/healthz\tHTTP/1.1\r\nHost: x\r\n\r\n",
            "three blanks": b"GET /healthz x HTTP/1.1\r\nHost: x\r\n\r\n",
            "absolute target": request(method=b"GET", target=b"http://x/healthz"),
            "target without slash": request(method=b"GET", target=b"healthz"),
            "path that names a host": request(method=b"GET", target=b"//x/healthz"),
            "path that names no host": request(method=b"GET", target=b"//x:y/healthz"),
            "binary": bytes(range(128, 256)) + b"\r\n\r\n",
        }
        for name, data in cases.items():
            with self.subTest(name):
                self.assert_refused(data, 400, "bad_request")
        self.assertEqual(self.one.stock(), 100)

    def chunked(self, body, *lines):
        return request(b"Content-Type: application/json", b"Transfer-Encoding: chunked", *lines,
                       body=body)

    def test_a_body_in_chunks(self):
        """As many client libraries send JSON unless told otherwise."""
        def chunk(data):
            return b"%x\r\n%s\r\n" % (len(data), data)
        whole = chunk(BODY[:1]) + chunk(BODY[1:12]) + chunk(BODY[12:]) + b"0\r\n\r\n"
        self.assertEqual(self.send(self.chunked(whole, b"Connection: close"))[0], 200)
        s = self.connect()
        for byte in self.chunked(whole):
            s.sendall(bytes([byte]))
        self.assertIn(b'"duplicate":true', s.recv(4096))
        s.sendall(good(b"2", b"Connection: close"))
        self.assertIn(b'"orderId":"2"', self.read_all(s))
        self.assertEqual(self.one.stock(), 98)

    def test_odd_chunks_are_refused(self):
        for body in (b"+2\r\n{}\r\n0\r\n\r\n", b"0x2\r\n{}\r\n0\r\n\r\n", b"2 \r\n{}\r\n0\r\n\r\n",
                     b"2;a=b\r\n{}\r\n0\r\n\r\n", b"2\n{}\n0\n\n", b"2\r\n{}0\r\n\r\n", b"\r\n",
                     b"000000002\r\n{}\r\n", b"0\r\nContent-Length: 5\r\n\r\n", b"{}"):
            with self.subTest(body):
                self.assert_refused(self.chunked(body), 400, "bad_request")
        self.assert_refused(self.chunked(b"801\r\n"), 413, "body_too_large")
        self.assert_refused(self.chunked(b"ffffffff\r\n"), 413, "body_too_large")
        self.assert_refused(self.chunked(b"400\r\n" + b" " * 1024 + b"\r\n401\r\n"), 413,
                            "body_too_large")
        self.assert_refused(self.chunked(b"0\r\n\r\n", b"Content-Length: 5"), 400, "bad_request")
        self.assert_refused(request(b"Transfer-Encoding: chunked", method=b"GET",
                                    target=b"/healthz", body=b"0\r\n\r\n"), 400, "bad_request")

    def test_other_transfer_codings_are_refused(self):
        for value in (b"xchunked", b"identity", b"gzip, chunked", b"chunked, chunked", b""):
            with self.subTest(value):
                for more in ((), (b"Content-Length: 5",), (b"Transfer-Encoding: chunked",)):
                    self.assert_refused(request(b"Transfer-Encoding: " + value, *more,
                                                body=b"0\r\n\r\n"), 411, "length_required")
        self.assert_refused(self.chunked(b"0\r\n\r\n").replace(b"HTTP/1.1", b"HTTP/1.0"), 411,
                            "length_required")
        self.assert_refused(request(b"Content-Type: application/json"), 411, "length_required")

    def test_versions_and_methods(self):
        self.assert_refused(b"GET /healthz HTTP/2.0\r\n\r\n", 505, "version_not_supported")
        self.assert_refused(b"GET /healthz HTTP/0.9\r\n\r\n", 505, "version_not_supported")
        self.assert_refused(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 505, "version_not_supported")
        self.assert_refused(b"GET /healthz HTTX/1.1\r\n\r\n", 400, "bad_request")
        self.assert_refused(request(method=b"BREW"), 501, "method_unknown")
        self.assert_refused(request(method=b"CONNECT"), 501, "method_unknown")
        self.assert_refused(request(method=b"get"), 501, "method_unknown")
        status, answer = self.send(b"GET /healthz HTTP/1.0\r\n\r\n")
        self.assertEqual(status, 200, answer)
        self.assertIn(b"\r\nContent-Length: 18\r\n", answer, "one that is cut must not look whole")

    def test_limits(self):
        self.assert_refused(request(b"X-A: " + b"a" * 5000), 431, "headers_too_large")
        self.assert_refused(request(*[b"X: y"] * 101), 431, "headers_too_large")
        self.assert_refused(b"GET /" + b"a" * 5000, 414, "uri_too_long")
        self.assert_refused(request(b"Content-Length: 2049"), 413, "body_too_large")
        self.assert_refused(request(b"Content-Length: 1073741824"), 413, "body_too_large")
        self.assert_refused(request(b"Content-Length: 1073741824", b"Expect: 100-continue"), 413,
                            "body_too_large")
        self.assert_refused(request(b"Expect: magic", b"Content-Length: 1"), 417,
                            "expectation_failed")

    def test_limits_are_met_to_the_byte(self):
        def sized(order, head, body):
            """A good request with so many bytes of header and of body."""
            text = BODY.replace(b'"1"', b'"' + order + b'"').ljust(body)
            data = request(b"Content-Type: application/json", b"Connection: close",
                           b"Content-Length: %d" % len(text), b"X: ", body=text)
            return data.replace(b"X: ", b"X: " + b"a" * (head - len(data) + len(text)))
        self.assertEqual(self.send(sized(b"1", 4096, 2048))[0], 200)
        self.assert_refused(sized(b"2", 4097, 2048), 431, "headers_too_large")
        self.assert_refused(sized(b"3", 4096, 2049), 413, "body_too_large")
        self.assertEqual(self.one.stock(), 99)

    def test_refusals_speak_the_language_that_was_asked_for(self):
        asked = b"Accept-Language: en\r\n"
        for data, message in (
                (b"BREW / HTTP/1.1\r\n" + asked + b"\r\n", b"This method is not known."),
                (b"GET / HTTP/2.0\r\nHost: x\r\n" + asked + b"\r\n", b"Only HTTP/1.0 and"),
                (b"GET / HTTP/1.1\r\n" + asked + b"X: " + b"a" * 5000, b"The header section"),
                (b"GET / HTTP/1.1\r\n" + asked + b"X: a", b"The request took too long"),
                (request(asked.strip(), b"Content-Length: 9999"), b"The body is too large.")):
            with self.subTest(message):
                self.assertIn(b'"message":"' + message, self.send(data)[1])
        self.assertIn("未知的请求方法".encode(), self.send(b"BREW / HTTP/1.1\r\n\r\n")[1])

    def test_refusals_name_value_rule_and_request(self):
        for data, detail in (
                (request(method=b"BREW"), "BREW is none of GET, "),
                (request(b"Content-Length: +5"), 'Content-Length "+5" is not a number'),
                (request(b"Content-Length: 2049"), "Content-Length 2049; at most 2048 (max-body)"),
                (request(b"X: " + b"a" * 5000), "more than 4096 bytes (max-header)"),
                (request(b"Expect: magic"), "Expect: magic"),
                (request(b"na me: x"), '"na me" is not the name of a header line'),
                (request(target=b"/\xe8\xae\xa2\xe5"), "Content-Length is missing"),
                (request(target=b"x\xe8\xae\xa2\xe5"), 'the target "x订?" does not begin'),
                (b"POST / HTTP/1.1\r\n", "not whole after 600 ms (request-ms)")):
            with self.subTest(detail):
                line, rest = data.split(b"\r\n", 1)
                _, answer = self.send(line + b"\r\nX-Request-Id: id-7 \r\n" + rest)
                head, body = answer.split(b"\r\n\r\n", 1)
                self.assertIn(b"\r\nX-Request-Id: id-7\r\n", head)
                told = json.loads(body)
                self.assertEqual(told["requestId"], "id-7")
                self.assertIn(detail, told["detail"])

    def test_the_answer_arrives_though_the_client_goes_on_sending(self):
        s = self.connect()
        s.sendall(request(b"Content-Length: 1073741824"))
        try:
            for _ in range(200):
                s.sendall(b"x" * 65536)
        except OSError:
            pass
        self.assertIn(b" 413 ", self.read_all(s)[:40])
        self.alive()

    def test_expect_continue(self):
        s = self.connect()
        head, body = good(b"1", b"Expect: 100-continue", b"Connection: close").split(b"\r\n\r\n")
        s.sendall(head + b"\r\n\r\n")
        self.assertTrue(s.recv(100).startswith(b"HTTP/1.1 100 "))
        s.sendall(body)
        self.assertIn(b"HTTP/1.1 200 ", self.read_all(s))

    def test_head_is_answered_without_a_body(self):
        """A client library drops a body that comes all the same: so look at the bytes, and at the
        next answer on the same connection."""
        for path, status in ((b"/healthz", b"200"), (b"/metrics", b"200"), (b"/nowhere", b"404")):
            s = self.connect()
            s.sendall(request(method=b"HEAD", target=path))
            answer = s.recv(65536)
            self.assertTrue(answer.startswith(b"HTTP/1.1 " + status), answer)
            self.assertTrue(answer.endswith(b"\r\n\r\n"), answer)
            self.assertRegex(answer, rb"\r\nContent-Length: [1-9]")
            s.sendall(request(b"Connection: close", method=b"GET", target=b"/healthz"))
            self.assertTrue(self.read_all(s).startswith(b"HTTP/1.1 200 "))

    def test_bytes_one_by_one(self):
        s = self.connect()
        for byte in good(b"1", b"Connection: close"):
            s.sendall(bytes([byte]))
        self.assertIn(b"HTTP/1.1 200 ", self.read_all(s))

    def test_a_pipelined_request_is_answered_or_cut_never_mixed(self):
        status, answer = self.send(good(b"1") + good(b"2"))
        self.assertEqual(status, 200)
        self.assertIn(b'"orderId":"1"', answer)
        self.assertIn(b"Connection: close", answer)
        self.assertEqual(answer.count(b"HTTP/1.1"), 1)
        self.alive()

    def test_a_dripping_client_is_cut(self):
        """In the header and in the body, though each pause is short."""
        head = good()
        for stop in (len(head) - len(BODY) - 10, len(head) - 5):
            s = self.connect()
            s.sendall(head[:1])
            begun = time.monotonic()
            s.sendall(head[1:stop - 20])
            s.settimeout(0.1)
            answer = b""
            sent = stop - 20
            while time.monotonic() - begun < 10:
                try:
                    s.sendall(head[sent:sent + 1] if sent < stop else b"")
                    sent += 1
                except OSError:
                    break
                try:
                    answer += s.recv(4096)
                    break
                except socket.timeout:
                    pass
            self.assertIn(b" 408 ", answer)
            self.assertLess(time.monotonic() - begun, 3)

    def test_an_idle_connection_is_closed(self):
        s = self.connect()
        begun = time.monotonic()
        self.assertEqual(self.read_all(s), b"")
        self.assertGreater(time.monotonic() - begun, 1.0)

    def test_a_silent_flood_does_not_shut_others_out(self):
        sockets = [self.connect() for _ in range(300)]
        for s in sockets:
            s.sendall(b"POST /api/order/submit HTTP/1.1\r\nHo")
        self.assertEqual(self.one.submit("1").status, 200)
        self.assertGreater(self.one.metric("pawl_orders_connections"), 300)
        harness.await_true(lambda: self.one.metric("pawl_orders_connections") < 10,
                           "slow connections are cut")

    def test_random_bytes(self):
        import random
        dice = random.Random(7)
        for i in range(200):
            data = bytearray(good(b"r%d" % i))
            for _ in range(dice.randrange(1, 8)):
                data[dice.randrange(len(data))] = dice.randrange(256)
            s = self.connect()
            s.sendall(bytes(data[:dice.randrange(1, len(data) + 1)]))
            s.close()
        self.alive()


class Addresses(harness.Case):
    def test_localhost_is_both(self):
        """Node.js 17 to 19 and busybox wget ask ::1 alone where the name has it first."""
        try:
            with socket.socket(socket.AF_INET6) as probe:
                probe.bind(("::1", 0))
        except OSError:
            self.skipTest("no IPv6 here")
        one = self.instance()
        for port in (one.port, one.shared_port):
            for host in ("::1", "127.0.0.1"):
                client = http.client.HTTPConnection(host, port, timeout=harness.PATIENCE)
                self.addCleanup(client.close)
                client.request("GET", "/healthz")
                self.assertEqual(client.getresponse().status, 200)
        alone = self.instance("--bind", "127.0.0.1")
        with self.assertRaises(ConnectionRefusedError):
            socket.create_connection(("::1", alone.port))


class Limits(harness.Case):
    def test_connections_have_a_limit(self):
        one = self.instance("--max-connections", "20")
        port = one.shared_port
        held = [socket.create_connection(("127.0.0.1", port)) for _ in range(20)]
        harness.await_true(lambda: b" 503 " in self.once(port), "the limit")
        for s in held:
            s.close()
        harness.await_true(lambda: b" 200 " in self.once(port), "room again")

    def test_a_flood_leaves_room_for_checks(self):
        """The instance seemed dead; who restarts it for that lets its locks stay for a lease."""
        one = self.instance("--max-connections", "50", "--request-ms", "60000")
        with contextlib.ExitStack() as flood:
            for _ in range(200):
                s = flood.enter_context(socket.create_connection(("127.0.0.1", one.shared_port)))
                s.sendall(b"POST /api")
            harness.await_true(lambda: one.metric("pawl_orders_connections") > 80, "the flood")
            for path in ("/healthz", "/readyz", "/metrics") * 20:
                self.assertEqual(one.get(path).status, 200)
        harness.await_true(lambda: b" 200 " in self.once(one.shared_port), "room again")

    def test_who_takes_no_answer_fills_no_memory(self):
        """All that he sent on was kept."""
        if harness.is_sanitized():
            self.skipTest("a sanitizer keeps freed memory")
        one = self.instance()
        answers = 'pawl_orders_http_answers_total{route="metrics",status="200"}'

        def size():
            with open(f"/proc/{one.process.pid}/statm", encoding="ascii") as numbers:
                return int(numbers.read().split()[1]) * resource.getpagesize()
        with socket.socket() as s:
            s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            s.settimeout(harness.PATIENCE)
            s.connect(("127.0.0.1", one.port))
            before, after = 0, 2
            while after - before > 1:  # else only the question itself was answered
                before = one.metric(answers)
                s.sendall(request(method=b"GET", target=b"/metrics"))
                after = one.metric(answers)
            begun = size()
            s.sendall(b"x" * (64 << 20))
            self.assertLess(size() - begun, 16 << 20)

    def test_a_flood_takes_no_descriptor_of_the_store(self):
        """Few descriptors, more clients than that, and the store's connection breaks."""
        one = self.instance("--request-ms", "60000", nofile=256)
        early = http.client.HTTPConnection("127.0.0.1", one.port, timeout=harness.PATIENCE)
        self.addCleanup(early.close)

        def submit():
            early.request("POST", "/api/order/submit", BODY, harness.JSON)
            reply = early.getresponse()
            reply.read()
            return reply.status
        self.assertEqual(submit(), 200)
        flood = []
        for _ in range(400):
            s = socket.socket()
            s.settimeout(1)
            s.connect(("127.0.0.1", one.port))
            s.sendall(b"POST /api")
            flood.append(s)
        self.redis.kill()
        self.redis.start()
        harness.await_true(lambda: submit() == 200, "an order in the middle of the flood")
        for s in flood:
            s.close()
        harness.await_true(lambda: b" 200 " in self.once(one.port), "room again")
        harness.await_true(lambda: one.submit("2").status == 200, "an order after the flood")
        self.assertNotIn("accept", one.log())

    def test_a_lack_of_descriptors_fills_no_log(self):
        """As when the whole system has none left: a client waits, and cannot be accepted."""
        one = self.instance()
        limits = resource.prlimit(one.process.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(one.process.pid, resource.RLIMIT_NOFILE, (8, limits[1]))
        with socket.create_connection(("127.0.0.1", one.port)) as client:
            client.sendall(b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n")
            begun = time.monotonic()
            harness.await_true(lambda: one.log().count("cannot accept") > 2, "it is told")
            self.assertLess(one.log().count("cannot accept"), 4 + 8 * (time.monotonic() - begun))
            resource.prlimit(one.process.pid, resource.RLIMIT_NOFILE, limits)
            self.assertIn(b" 200 ", client.recv(100))

    def test_a_flood_costs_no_lock(self):
        """50 orders are held and renewed while slow and broken requests pour in."""
        one = self.instance("--lease-ms", "600", "--work-ms", "2000", "--request-ms", "1000")
        held = [lambda i=i: one.submit(f"h{i}") for i in range(50)]

        def flood():
            end = time.monotonic() + 2
            sockets = []
            while time.monotonic() < end:
                s = socket.create_connection(("127.0.0.1", one.port))
                s.sendall(b"POST /api/order/submit HTTP/1.1\r\n" + b"X: y\r\n" * 90)
                sockets.append(s)
                if len(sockets) > 500:
                    sockets.pop(0).close()
        answers = harness.in_parallel(held + [flood])
        self.assertEqual([a.status for a in answers[:50]], [200] * 50)
        self.assertEqual(one.stock(), 50)

    def once(self, port):
        with socket.create_connection(("127.0.0.1", port), timeout=5) as s:
            try:
                s.sendall(b"GET /healthz HTTP/1.0\r\n\r\n")
                return s.recv(100)
            except OSError:
                return b""
