"""A leaderboard that many game servers update.

Usage: python docs/examples/leaderboard.py [host:port]
"""

import sys

import dynacache

BOARD = "board:today"
DAY_S = 24 * 3600


def won(cache: dynacache.Client, player: str, points: int) -> float:
    """Add points and return the player's total. Concurrent increments all count."""
    return cache.sorted_set(BOARD).increment(player, points, ttl=DAY_S)


def best(cache: dynacache.Client, count: int = 10) -> list[tuple[str, float]]:
    """Return the top players and their points, best first."""
    return cache.sorted_set(BOARD).range(0, count, reverse=True)


def place(cache: dynacache.Client, player: str) -> int | None:
    """Return the player's rank from 1, or None if the player has no points."""
    ahead = cache.sorted_set(BOARD).rank(player, reverse=True)
    return None if ahead is None else ahead + 1


if __name__ == "__main__":
    with dynacache.Client(sys.argv[1:] or "127.0.0.1:7400") as cache:
        won(cache, "ada", 30)
        won(cache, "bob", 20)
        won(cache, "bob", 15)
        for player, points in best(cache):
            print(f"{place(cache, player)}. {player}: {points:.0f}")
