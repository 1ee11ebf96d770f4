"""On both servers, a search matches what the page shows."""

from __future__ import annotations

import json
from pathlib import Path
from urllib.parse import urlencode

from dashboard_servers import job, on_both_servers, until

from pawl_cli import pawl
from stores.redis import RedisServer


@on_both_servers
def test_search_matches_names_labels_and_process_ids(
    server: type, redis: RedisServer, tmp_path: Path
) -> None:
    def search(text: str) -> list[str]:
        return [lock["name"] for lock in board.api(f"locks?{urlencode({'q': text})}")["locks"]]

    shop = f"{redis.url}?prefix=shop:"
    for name in ("order:x1", "order:x", "订单:7", "shop:old", "padded "):  # the oldest comes first
        pawl(shop, "acquire", "--lease=10m", name, code=0)
    with (
        job(shop, "report", "Export order:x") as holder,
        server(tmp_path, redis.url, prefix="shop:") as board,
    ):
        holder.stdout.readline()
        with job(shop, "report", "Rebuild"):
            until(lambda: board.api("locks")["totals"]["waiters"])
            for text in ("order:x", "ORDER:X", " order:x\t", "shop:order:x", "Shop:order:x\u00a0"):
                assert search(text)[:2] == ["order:x", "order:x1"], text
            assert search("order:x") == ["order:x", "order:x1", "report"]
            assert search("\u3000shop:订单:7\u3000") == search("单") == ["订单:7"]
            assert search("订单：7") == search("ｓｈｏｐ：订单：７") == ["订单:7"]
            assert search("shop:old") == search("shop:shop:old") == ["shop:old"]
            assert search("padded ") == search("padded") == ["padded "]
            assert len(search("\u3000 ")) == 6
            assert search("export") == search("rebuild") == ["report"]
            [shown] = json.loads(pawl(shop, "show", "--json", "report").out)["holders"]
            assert "report" in search(str(shown["pid"]))
            assert shown["pid"] != holder.pid and "report" in search(str(holder.pid))
            assert search(f"{shown['host']} · {shown['pid']}") == ["report"]
            assert search(shown["owner"]) == ["report"]
            assert search(shown["owner"][:8]) == []  # the page shows the label instead
            for lock in board.api("locks")["locks"]:
                assert search(lock["holders"][0]["owner"][8:32]) == []
            digits = "4242abcd" * 4
            pawl(shop, "acquire", "--lease=10m", f"--owner={digits}", "unlabeled", code=0)
            until(lambda: search(digits[:8]) == ["unlabeled"])
            assert search("4242a") == ["unlabeled"]
            assert search("42abc") == []
