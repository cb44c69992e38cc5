"""The edges of a token's limits."""

import contextlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.namespaces.names import qualify, with_factor
from dynacache.common.wire import messages as m
from dynacache.common.wire.marker_names import FLUSH, PATTERN, TAG
from dynacache.common.wire.requests import REQUESTS
from dynacache.core.security.grants import parse_grant
from dynacache.core.security.rules import KINDS, authorize
from dynacache.errors import InvalidRequest, PermissionDenied
from tests.messages import PEER_MESSAGES


def grant(role="write", **fields):
    return parse_grant({"name": "app", "role": role, "hash": "ab" * 32, **fields})


def allowed(granted, kind, *fields):
    try:
        authorize(granted, [kind, 1, *fields], lambda *_: True)
    except PermissionDenied:
        return False
    return True


CART = grant(namespaces=["shop"], prefixes=["cart:"])
SHOP = grant("admin", namespaces=["shop"])
keys = st.lists(st.sampled_from([b"\0", b"{", b"cart:", b"c", b"\x04shop"]), max_size=3).map(b"".join)


def test_every_client_request_has_a_rule():
    assert REQUESTS.keys() - {m.REPORT, m.COMMAND} - KINDS.keys() == set()
    assert PEER_MESSAGES & KINDS.keys() == set()


@given(st.sampled_from(["", "shop", "sho", "shop2"]), keys, st.sampled_from([[], ["."], ["shop"]]), st.booleans())
def test_a_token_covers_exactly_its_namespaces_and_prefixes(namespace, key, namespaces, is_limited):
    granted = grant(namespaces=namespaces, prefixes=["cart:", "{c"] * is_limited)
    expected = (not namespaces or (namespace or ".") in namespaces) and (
        not is_limited or key.startswith((b"cart:", b"{c"))
    )
    assert allowed(granted, m.GET, qualify(namespace, key)) == expected


@pytest.mark.parametrize(
    "prefix", [b"", b"\0", b"\0\x04", b"\0\x04sho", b"\0\x05shop", with_factor(qualify("shop", b"k"), 2), "k"]
)
def test_a_partial_or_internal_namespace_prefix_is_not_covered(prefix):
    assert not allowed(SHOP, m.SCAN, b"", prefix)


@pytest.mark.parametrize(
    ("pattern", "expected"),
    [(b"cart:*", True), (rb"c\art:?", True), (b"cart*", False), (b"*cart:", False), (b"cart[:x]*", False)],
)
def test_a_pattern_counts_up_to_its_first_wildcard(pattern, expected):
    assert allowed(CART, m.INVALIDATE, PATTERN, b"shop", pattern) == expected
    assert allowed(CART, m.LISTEN, 7, qualify("shop", b""), [], [pattern]) == expected


@pytest.mark.parametrize(
    ("channels", "patterns", "expected"),
    [([b"cart:1"], [b"cart:*"], True), ([b"order:1"], [b"cart:*"], False), ([b"cart:1"], [b"*"], False)],
)
def test_a_late_subscriber_can_ask_only_for_the_messages_that_its_token_covers(channels, patterns, expected):
    late = [False, False, None, 7, [60_000, 60_000]]
    assert allowed(CART, m.LISTEN, 7, qualify("shop", b""), channels, patterns, *late) == expected


def test_tags_flushes_and_settings_need_the_whole_namespace():
    for fields in ((TAG, b"shop", b"cart:"), (FLUSH, b"shop", b"cart:")):
        assert (allowed(CART, m.INVALIDATE, *fields), allowed(SHOP, m.INVALIDATE, *fields)) == (False, True)
    assert not allowed(SHOP, m.INVALIDATE, FLUSH)
    assert allowed(SHOP, m.COMMAND, "namespace_set", {"name": "shop"})
    assert not allowed(SHOP, m.COMMAND, "token_create", {"name": "shop"})
    assert (allowed(CART, m.REPORT, "namespaces", "shop"), allowed(CART, m.REPORT, "namespaces")) == (True, False)


def test_every_key_of_a_batch_counts():
    own, foreign = ([m.DELETE, qualify("shop", key)] for key in (b"cart:1", b"order:1"))
    assert (allowed(CART, m.BATCH, [own]), allowed(CART, m.BATCH, [own, foreign])) == (True, False)


def test_an_export_of_records_is_for_operators():
    export = (b"", qualify("shop", b""), None, 0, 0, m.FLAG_ONE_PARTITION | 64)
    assert [allowed(each, m.SCAN, *export) for each in (SHOP, grant(), grant("admin"))] == [False, False, True]


values = st.recursive(st.none() | st.integers() | st.binary() | st.text() | st.floats(), st.lists, max_leaves=6)


@given(st.sampled_from(sorted(REQUESTS.keys())), st.lists(values, max_size=7))
def test_a_malformed_message_raises_nothing_but_a_denial(kind, fields):
    with contextlib.suppress(PermissionDenied):
        assert authorize(CART, [kind, *fields], lambda *_: True) is None


@pytest.mark.parametrize(
    ("fields", "named"),
    [
        ({"role": "root"}, "expected read, write or admin"),
        ({"prefix": ["a"]}, "got the field 'prefix'"),
        ({"prefixes": ["user:*"]}, r"without \*"),
        ({"prefixes": [""]}, "literal start"),
        ({"prefixes": ["a" * 4000]}, "bytes in total"),
        ({"namespaces": ["Shop"]}, "namespace: got 'Shop'"),
        ({"name": "two\nlines"}, "name: got"),
        ({"hash": "dct_secret"}, "hash: expected"),
    ],
)
def test_a_bad_token_definition_is_refused(fields, named):
    with pytest.raises(InvalidRequest, match=named) as raised:
        grant(**fields)
    assert "dct_secret" not in str(raised.value)
