"""A shopping cart that takes additions in a network partition.

At level "one", any reachable node accepts an addition. A removal needs an owner of the cart.

Usage: python docs/examples/shopping_cart.py [host:port]
"""

import sys

import dynacache

MONTH_S = 30 * 24 * 3600


def put(cache: dynacache.Namespace, customer: str, article: str, count: int = 1) -> None:
    """Add articles to the cart. Concurrent additions add up."""
    cache.hash(f"cart:{customer}").increment(article, count, ttl=MONTH_S, level="one")


def take_out(cache: dynacache.Namespace, customer: str, article: str) -> None:
    """Remove an article. A concurrent addition can bring it back, and without an owner it raises UnavailableError."""
    cache.hash(f"cart:{customer}").remove(article, level="one")


def content(cache: dynacache.Namespace, customer: str) -> dict[str, int]:
    """Return the articles and their counts."""
    return cache.hash(f"cart:{customer}").get_all()


if __name__ == "__main__":
    with dynacache.Client(sys.argv[1:] or "127.0.0.1:7400") as cache:
        carts = cache.namespace("carts")
        carts.configure({"eviction": "noeviction"})  # or else a full node could evict a cart
        put(carts, "ada", "tea", 2)
        put(carts, "ada", "milk")
        take_out(carts, "ada", "milk")
        print(content(carts, "ada"))
