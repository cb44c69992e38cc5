"""Keys are grouped by their prefix, and those of a cached function by its name."""

import pytest

from dynacache.core.observability.prefixes import is_function, prefix_of_key


@pytest.mark.parametrize(
    ("key", "prefix"),
    [
        ("shop.page(7)", "shop.page("),
        ("shop.sales('2030-01-02T10:00',other.call(1))", "shop.sales("),
        (":1:shop.views.Cart.total(7)@shop.Gift#0a1b", "shop.views.Cart.total("),
        ("tenant:my-app.make.<locals>.größe()", "my-app.make.<locals>.größe("),
        ("search:shoes (red)", "search"),
        ("url:en.wikipedia.org/wiki/Mercury_(planet)", "url"),
        ("count(*)", ""),
        ("celery-task-meta-8c1f0e5a-7d42-4b1e-9a33-0f6d2c5b7e19", "celery-task-meta"),
        ("celery-task-meta-12345678-1234-4234-9234-123456789012", "celery-task-meta"),
        (":1:product_7", ":1:product"),
        ("report.2030-01-02", "report"),
        ("user-7:cart", "user-7"),
        ("home-page", ""),
        ("sha256", ""),
        (":1:product:7", ":1:product"),
        (":12:product:7:price", ":12:product"),
        (":1:settings", ""),
        ("user:1:cart:7", "user"),
        (":1:django.contrib.sessions.cachek3x9w2", ":1:django.contrib.sessions"),
        (":1:views.decorators.cache.cache_page..GET.0a1b.2c3d.en-us.UTC", ":1:views.decorators.cache"),
        ("shop:1:template.cache.sidebar.0a1b", "shop:1:template.cache"),
        ("a." * 200 + "b(1):x", "a." * 32),
    ],
)
def test_the_prefix_of_a_key(key, prefix):
    found = prefix_of_key(key.encode(), b":")
    assert (found.decode(), is_function(found)) == (prefix, prefix.endswith("("))


def test_a_function_is_named_whatever_the_delimiter():
    assert prefix_of_key(b"shop.page(7)", b".") == b"shop.page("
