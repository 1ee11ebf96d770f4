"""Far more buyers than items, for longer than the wait timeout."""

import pytest

import http_sale


@pytest.mark.overload
def test_flash_sale_sells_exactly_the_stock(start):
    instances = [start("--stock=default=100", "--work-ms=5") for _ in range(2)]
    statuses = http_sale.run([instance.port for instance in instances], rate=600)
    assert (statuses[200], instances[0].stock()) == (100, 0)
    assert set(statuses) == {200, 409}
