"""Small documents, and paths that often find something in them."""

from __future__ import annotations

from hypothesis import strategies as st

TREES = st.recursive(
    st.sampled_from([None, True, 0, 7, -12, 2.5, "", "é\n"]),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from("abé"), inner, max_size=3),
    max_leaves=8,
)
_STATIC = [".a", ".b", "['é']", "[0]", "[-1]"]
_OTHERS = [".*", "..a", "..*", "[1:]", "[::-1]", "[0,'a',0]", "[?(@>0)]", "[?(@.a!=7&&!@.b)]", "[?(@[0]<=2.5||@.b)]"]
PATHS = st.lists(st.sampled_from(_STATIC) | st.sampled_from(_OTHERS), max_size=3).map(
    lambda parts: "$" + "".join(parts)
)
