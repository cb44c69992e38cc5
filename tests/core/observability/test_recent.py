"""Recent counts cover about a minute, and keep their sums however many names there are."""

from dynacache.core.observability.recent import NAMES_LIMIT, OTHERS, Recent


def test_a_count_is_kept_for_a_minute():
    recent = Recent()
    recent.tick(100)
    recent.add("a", "hits", 3)
    for now_s in range(101, 170):
        recent.tick(now_s)
    assert (recent.rows(5)["a"], recent.seconds(169)) == ({"hits": 3}, 69)
    recent.tick(170)
    assert (recent.rows(5), recent.seconds(170)) == ({OTHERS: {}}, 60)


def test_a_frequent_name_keeps_its_row_among_too_many():
    recent = Recent()
    for number in range(10 * NAMES_LIMIT):
        recent.add(f"rare{number}", "misses", 1)
        if number >= NAMES_LIMIT and number % 8 == 0:
            recent.add("late", "misses", 1)
    rows = recent.rows(10 * NAMES_LIMIT)
    assert len(rows) <= NAMES_LIMIT + 1
    assert rows["late"] == {"misses": 9 * NAMES_LIMIT // 8}
    assert recent.rows(1) == {"late": rows["late"], OTHERS: {"misses": 10 * NAMES_LIMIT}}
