"""Tests of the ``sentinel`` lines in the configuration file."""

from __future__ import annotations

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.base.errors import ConfigError
from cluster.base.resp.parser import split_inline
from cluster.sentinel import directives
from cluster.sentinel.context import Context
from cluster.sentinel.state import SentinelState

ID = "a" * 40
FILE = f"""\
auth-pass "my master" "two words"
monitor "my master" 127.0.0.1 6379 2
monitor other ::1 6380 1
down-after-milliseconds other 5000
failover-timeout other 6000
parallel-syncs other 3
auth-user other somebody
config-epoch other 7
leader-epoch other 8
known-replica other 127.0.0.1 6381
known-slave other 127.0.0.1 6382
known-sentinel other 127.0.0.1 26379 {ID}
known-sentinel other 127.0.0.1 26380
known-sentinel "my master" 127.0.0.1 26379 {ID}
rename-command other CONFIG "GUESS ME"
master-reboot-down-after-period other 9
myid {"b" * 40}
current-epoch 3
announce-ip 1.2.3.4
announce-port 5
sentinel-user me
sentinel-pass secret
deny-scripts-reconfig no
resolve-hostnames no
"""


def load(text: str) -> Context:
    """Return the state for some lines, without the word ``sentinel``, applied in the three rounds of the adapter."""
    ctx = Context(SentinelState(), random.Random(0), 1000)
    words = [[word.decode() for word in split_inline(line.encode()) or []] for line in text.splitlines()]
    for number in range(3):
        for argv in words:
            if directives.read_round(argv[0]) == number:
                directives.apply(ctx, argv)
    return ctx


def written(ctx: Context) -> str:
    return "".join(f"{name} {value}\n" for name, value, _ in directives.lines(ctx.state))


def test_what_is_written_is_read_back() -> None:
    ctx = load(FILE)
    assert written(load(written(ctx))) == written(ctx)

    master = ctx.state.masters["my master"]
    assert master.auth_pass == "two words"
    other = ctx.state.masters["other"]
    assert (other.down_after_ms, other.parallel_syncs, other.config_epoch, other.leader_epoch) == (5000, 3, 7, 8)
    assert list(other.replicas) == ["127.0.0.1:6381", "127.0.0.1:6382"]
    assert other.replicas["127.0.0.1:6381"].down_after_ms == 5000
    assert ctx.state.current_epoch == 7, "no epoch is below that of a configuration"
    assert other.sentinels[ID].link is master.sentinels[ID].link, "one Sentinel, one link"


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("auth-pass nobody x", "No such master with specified name."),
        ("monitor other 127.0.0.1 1 1", "Duplicate master name."),
        ("nonsense", "Unrecognized sentinel configuration statement."),
        ("monitor", "Unrecognized sentinel configuration statement."),
    ],
)
def test_refusals(line: str, reason: str) -> None:
    with pytest.raises(ConfigError, match=reason):
        load(FILE.replace("myid", "sentinel-user") + line)  # A file that no Sentinel has written.


@pytest.mark.ci
@given(st.text(st.characters(codec="utf-8", exclude_characters="\0"), min_size=1, max_size=8))
def test_any_name_and_password_survives_the_file(text: str) -> None:
    ctx = load(FILE)
    master = ctx.state.masters["other"]
    master.name = master.auth_pass = text
    master.sentinels[ID].name = text
    lines = written(ctx)

    again = load(lines).state.masters[text]
    assert again.auth_pass == text
    assert list(again.sentinels) == [text]
