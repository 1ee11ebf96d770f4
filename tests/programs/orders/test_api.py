"""Request parsing, replies and the OpenAPI document."""

import contextlib
import json
import re
import sqlite3
import urllib.parse

import jsonschema

from cases import await_true
from orders_harness import JSON, SUBMIT, read_reply

EXAMPLE_SALE = "5f1c0e7a9b3d2c48"  # the SKU that the examples of openapi.json give a sale


def test_accepts_what_aspnet_core_accepts(start):
    service = start()
    for body in [
        '{"OrderId":"1","UserId":"u"}',
        '{"orderId":"2","userId":"u","extra":[99999999999999999999,"\\u0000"]}',
        '{"orderId":"3","userId":"u","sku":null,"quantity":null}',
        '{"orderId":"订单4","userId":"a@example.com"}',
        '\ufeff{"orderId":"5","userId":"u"}',
        '{"orderId":"6","userId":"u","quantity":"2"}',
        json.dumps({"orderId": "{a}/b %s'+?", "userId": "长" * 42}),
    ]:
        reply = service.request("POST", SUBMIT, body.encode())
        assert reply.outcome == "created", body
        stored = service.get("/api/order/" + urllib.parse.quote(reply.json["orderId"], safe=""))
        assert stored.json.items() <= reply.json.items()
    assert service.stock() == 92
    for path, media in [
        ("/api/Order/Submit", "text/json"),
        (SUBMIT + "/", "application/x+json"),
        (SUBMIT + "?a=1", "Application/JSON; charset=utf-8"),
    ]:
        chunks = [b'{"orderId":"1",', b'"userId":"u"}']
        assert service.request("POST", path, chunks, {"Content-Type": media}).outcome == "duplicate"


def test_invalid_field_is_named(start):
    service = start()
    for field, values in {
        "orderId": [None, 1, "", "长" * 43, "a\nb", "a\0b"],
        "userId": [None, {}],
        "sku": ["", True],
        "quantity": [0, 1001, 1.5, "1x", 10**30, []],
    }.items():
        for value in values:
            reply = service.submit(1, **{field: value})
            assert (reply.outcome, reply.json["field"]) == ("400 bad_field", field), value
            assert "expected" in reply.json["detail"]
    assert service.stock() == 100


def test_every_accepted_id_can_be_read_back(start):
    service = start()
    for order in ["a/", "/", "submit", "SUBMIT", ".", "..", "a/../b", "a\u009b1m", "a\u0085"]:
        reply = service.submit(order)
        assert (reply.outcome, reply.json.get("field")) == ("400 bad_field", "orderId"), order
    for order in ["a", "/a", "submit/1", "submitted", "...", "a.b/c", "%2F", "£1", "订单/1"]:
        assert service.submit(order).outcome == "created"
        path = "/api/order/" + urllib.parse.quote(order, safe="")
        assert service.get(path).json["orderId"] == order


def test_stored_order_with_a_c1_control_stays_readable(start, tmp_path):
    service = start(f"--db={tmp_path}/old.db")
    with contextlib.closing(sqlite3.connect(tmp_path / "old.db")) as db, db:
        db.execute("INSERT INTO orders VALUES (?, 'u', 'default', 1, 1, 'old', 1)", ["a\u0085"])
    assert service.get("/api/order/a%C2%85").json["orderId"] == "a\u0085"


def test_log_has_no_line_separators_or_direction_marks(start):
    service = start()
    assert service.submit("订单\u2028a\u202eb").outcome == "created"
    await_true(lambda: "订单?a?b" in service.log.read_text(encoding="utf-8"), "the log line")


def test_replies_match_the_openapi_document(start, redis):
    service, deployed = start("--demo"), start("--wait-ms=0")
    document = service.get("/openapi.json").json
    components = document["components"]
    for schema in components["schemas"].values():
        schema["additionalProperties"] = False

    def check(path, reply):
        (operation,) = document["paths"][path].values()
        response = operation["responses"][str(reply.status)]
        if "$ref" in response:
            response = components["responses"][response["$ref"].split("/")[-1]]
        media = reply.headers.get_content_type()
        jsonschema.validate(
            reply.json if "json" in media else reply.body.decode(),
            {**response["content"][media]["schema"], "components": components},
        )
        return reply

    sku = service.request("POST", "/demo/sale", '{"stock":1}').json["sku"]
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            parameters = operation.get("parameters", [])
            values = {p["name"]: p["example"] for p in parameters if p.get("required")}
            body = operation.get("requestBody")
            body = body and json.dumps(body["content"]["application/json"]["example"])
            query = {
                p["name"]: p["example"]
                for p in parameters
                if p["in"] == "query" and p.get("required")
            }
            target = f"{path.format(**values)}?{urllib.parse.urlencode(query)}"
            target, body = (text and text.replace(EXAMPLE_SALE, sku) for text in (target, body))
            assert check(path, service.request(method.upper(), target, body)).status == 200
            if path.startswith("/demo/"):
                assert check(path, deployed.request(method.upper(), target, body)).status == 403
    for expected, reply in [
        ("duplicate", service.submit(1001)),
        ("409 order_conflict", service.submit(1001, userId="other")),
        ("409 order_conflict", service.submit(1001, quantity=2)),
        ("409 out_of_stock", service.submit(2, quantity=100)),
        ("409 sku_unknown", service.submit(2, sku="none")),
        ("400 bad_field", service.submit("")),
        ("400 bad_json", service.request("POST", SUBMIT, b'{"\xff')),
        ("400 bad_json", service.request("POST", SUBMIT)),
        ("413 body_too_large", service.submit("x" * 70000)),
        ("415 unsupported_media_type", service.request("POST", SUBMIT, "{}", {})),
    ]:
        assert check(SUBMIT, reply).outcome == expected
    for path, code in [("/api/order/{orderId}", "order"), ("/api/stock/{sku}", "sku")]:
        reply = service.get(path.format(orderId=2, sku="none"))
        assert check(path, reply).outcome == f"404 {code}_not_found"
    codes = set(re.findall(r'outcome="(\w+)"', service.get("/metrics").body.decode()))
    documented = components["schemas"]["Problem"]["properties"]["code"]["enum"]
    assert codes - set(documented) == {"created", "duplicate"}
    redis.kill()
    assert check(SUBMIT, deployed.submit(1001)).json["foundAfter"] == "lock_unavailable"
    assert check(SUBMIT, deployed.submit(3)).json["storeUnreachable"]


def test_headers_and_methods(start):
    service = start()
    for header, value, field, expected in [
        ("Accept-Language", "fr", "message", "提交成功"),
        ("Accept-Language", "en;q=0.5, zh-CN", "message", "提交成功"),
        ("Accept-Language", "fr, en-US;q=0.8, zh;q=0.5", "message", "Order submitted"),
        ("X-Request-Id", "abc-1", "requestId", "abc-1"),
        ("traceparent", f"00-{'a' * 32}-{'b' * 16}-01", "requestId", "a" * 32),
    ]:
        reply = service.request(
            "POST", SUBMIT, '{"orderId":"1","userId":"u"}', {**JSON, header: value}
        )
        assert reply.json[field] == expected
        assert reply.headers["X-Request-Id"] == reply.json["requestId"]
    assert service.get(SUBMIT).headers["Allow"] == "POST"
    assert service.get("/api/order/%ff").outcome == "404 not_found"
    assert service.request("HEAD", "/healthz").status == 200


def test_ambiguous_framing_is_rejected(start):
    service = start()
    for headers in [
        "Content-Length: 5\r\nContent-Length: 0",
        "Content-Length : 5",
        "Content-Length: 5\r\nTransfer-Encoding: chunked",
        "Content-Length: +5",
        "Transfer-Encoding: gzip",
        "Host: second",
    ]:
        sent = service.send_raw(f"POST {SUBMIT} HTTP/1.1\r\nHost: t\r\n{headers}\r\n\r\n0\r\n\r\n")
        # A newer libmicrohttpd refuses an unknown encoding itself, with 501 as RFC 9112 advises.
        assert read_reply(sent).status in ((400, 501) if "gzip" in headers else (400,)), headers
