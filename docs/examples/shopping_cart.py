"""A shopping cart that stays writable in a network partition.

At level "one", a single reachable node is enough.

Usage: python docs/examples/shopping_cart.py [host:port]
"""

import sys

import dynacache

MONTH_S = 30 * 24 * 3600


def put(cache: dynacache.Client, customer: str, article: str, count: int = 1) -> None:
    """Add articles to the cart. Concurrent additions add up."""
    cache.hash(f"cart:{customer}").increment(article, count, ttl=MONTH_S, level="one")


def take_out(cache: dynacache.Client, customer: str, article: str) -> None:
    """Remove an article. A concurrent addition wins."""
    cache.hash(f"cart:{customer}").remove(article, level="one")


def content(cache: dynacache.Client, customer: str) -> dict[str, int]:
    """Return the articles and their counts."""
    return cache.hash(f"cart:{customer}").get_all()


if __name__ == "__main__":
    with dynacache.Client(sys.argv[1:] or "127.0.0.1:7400") as cache:
        put(cache, "ada", "tea", 2)
        put(cache, "ada", "milk")
        take_out(cache, "ada", "milk")
        print(content(cache, "ada"))
