"""The parsers of text files: nodes.conf, redis.conf, sentinel.conf and ACL files."""

from __future__ import annotations

import random
import re
from typing import Any, Final

from cluster.base.errors import ConfigError
from cluster.base.settings import Settings, decode_text, encode_text
from cluster.gossip.nodes_conf import parser, serializer
from cluster.node.config import file as config_file
from cluster.node.config.directives import BY_NAME, Directive
from cluster.node.config.live import Config
from cluster.node.config.user_lines import UserLines
from cluster.node.monitoring.log import Log
from cluster.sentinel import directives as sentinel
from cluster.sentinel.context import Context
from cluster.sentinel.state import SentinelState
from cluster.store.acl.access import AccessControl
from cluster.store.acl.errors import DefinitionError
from cluster.store.acl.file import parse_users, users_text
from cluster.store.sessions.key_positions import key_positions_or_none
from cluster.store.sessions.registry import read_records
from tests.fuzz.target import MANY, NOW_MS, Target

# Text files -----------------------------------------------------------------------------------------------------------


def nodes_target() -> Target:
    def again(text: str) -> str:
        return serializer.format_nodes_conf(parser.parse(text, NOW_MS).state)

    def parse(data: bytes) -> object:
        parsed = parser.parse(data.decode("latin-1"), NOW_MS)
        return min(len(parsed.state.nodes), MANY), min(len(parsed.warnings), MANY)

    def compare(data: bytes) -> None:
        try:
            parsed = parser.parse(data.decode("latin-1"), NOW_MS)
        except ConfigError:
            return
        text = again(serializer.format_nodes_conf(parsed.state))  # Unprintable names of peers are not written.
        assert sorted(again(text).splitlines()) == sorted(text.splitlines())

    me, other, third = b"a" * 40, b"b" * 40, b"c" * 40
    samples = (
        me + b" :1@2 myself - 0 0 7 x 9",
        me + b" 10.0.0.1:1@2 myself,master - 0 0 7 connected 0-60 62\nvars currentEpoch 9 lastVoteEpoch 6\n",
        me + b" 10.0.0.1:1@2,a.example myself,master - 0 0 7 connected 9 [9->-" + other + b"] [7-<-" + other + b"]\n",
        me + b" :1@2 myself,slave " + other + b" 0 0 0 connected\n" + other + b" ::1:1 master,fail? - 1 2 3 x 7\n",
        other + b" 127.0.0.1:7001@17001,two.example master - 0 1763649000123 2 connected 5461-5470\n"
        + third + b" 127.0.0.1:7002@17002 slave,fail " + other + b" 1763649000001 1763648999000 2 disconnected\n"
        + me + b" 127.0.0.1:7000@17000 myself,master - 0 1763649000000 7 connected 0-5460 10923 [93->-" + other
        + b"] [5461-<-" + other + b"]\nvars currentEpoch 9 lastVoteEpoch 6\n",
        me + b" :0@0 myself,slave " + other + b" 0 0 0 connected\n" + other + b" ::1:1 noaddr - 0 0 1 connected 7\n",
    )  # fmt: skip
    tokens = (
        *(b" ", b"\n", b"-", b",", b"@", b":", me, other, third, b"myself", b"master", b"slave", b"0-99", b"16384"),
        *(b"[7->-" + third + b"]", b"[8-<-" + me + b"]", b"vars currentEpoch 18446744073709551615", b"\0", b"fail?"),
    )
    return Target("nodes", samples, tokens, parse, (ConfigError,), compare)


_USER_LINES: Final = UserLines(Settings())
"""The check of all ``user`` lines, because its catalog of commands takes long to build."""


class _Config(Config):
    """A configuration that touches no file and no directory, and that can return to its default values."""

    def __init__(self) -> None:
        super().__init__(Settings(), Log(Settings(logfile="/dev/null")))
        self.assigned: list[Directive] = []
        self.reset()

    def reset(self) -> None:
        """Return to the default values. A new configuration would take longer than a line."""
        for row in self.assigned:
            setattr(self.settings, row.attribute, getattr(self._defaults, row.attribute))
        for lines in (self.assigned, self.settings.rename_command, self.settings.user, self.settings.loadmodule):
            lines.clear()
        self.module_settings.clear()
        self._user_lines = _USER_LINES
        _USER_LINES._settings = self.settings
        _USER_LINES.in_main_file.clear()
        _USER_LINES.external.clear()
        self._save_seen = self._in_file = False
        self._include_depth = self._includes = 0

    def _check_whole(self) -> None:
        pass

    def _file_text(self, name: str) -> bytes:
        return b"save 7 7\n" if name else b""

    def _assign(self, row: Directive, arguments: Any) -> None:
        if row.name != "dir":
            self.assigned.append(row)
            super()._assign(row, arguments)


def config_target() -> Target:
    reused = _Config()

    def load(text: bytes) -> _Config:
        config = _Config()
        config.read(overrides=text)
        return config

    def parse(data: bytes) -> object:
        reused.reset()
        reused.read(overrides=data)
        return reused.assigned[-1].name if reused.assigned else None

    def compare(data: bytes) -> None:
        try:
            config = load(data)
        except ConfigError:
            return
        values = config.get([b"*"])
        parse(data)
        assert reused.get([b"*"]) == values
        # A negative number of changes is written as 0, which means the same.
        values = [(name, re.sub(rb" -\d+", b" 0", value) if name == b"save" else value) for name, value in values]
        assert load(config._rewritten(force_all=False)).get([b"*"]) == values

    samples = (
        *(b"port 7000", b"bind 127.0.0.1 -::1", b"save 900 1", b"maxmemory 100mb", b"loglevel verbose", b"timeout 5"),
        *(b"client-output-buffer-limit pubsub 32mb 8mb 60", b"notify-keyspace-events KEA", b"appendonly yes"),
        *(b"rename-command config a", b"user a on >b ~c* +get", b"replicaof 10.0.0.1 1", b"proc-title-template 'a b'"),
        b"port 7000\nbind 127.0.0.1 -::1\nsave 900 1\nsave 60 10000\nmaxmemory 100mb\n",
        b"client-output-buffer-limit pubsub 32mb 8mb 60\nnotify-keyspace-events KEA\nloglevel verbose\n",
        b"# comment\nuser alice on >secret ~a* +@all\nrename-command config \"\"\nrequirepass 'it\\'s'\n",
        b'include other.conf\nreplicaof 10.0.0.1 6379\ntimeout 5\noom-score-adj-values 0 200 800\nhz "10"\n',
        b"cluster-enabled yes\ncluster-config-file nodes.conf\nlatency-tracking-info-percentiles 50 99.9\n",
    )
    names = [name + b" " for name in BY_NAME]
    tokens = (
        *(*names, b"\n", b'"', b"'", b"\\x00", b" ", b"yes", b"no", b"-1", b"0", b"99999999999999999999", b"1gb"),
        *(b"50%", b"\0", b"\xff"),
    )
    return Target("config", samples, tokens, parse, (ConfigError,), compare)


def sentinel_target() -> Target:
    rng = random.Random(0)

    def load(text: bytes) -> tuple[Context, str]:
        """Return the state, and the name of the last directive."""
        ctx = Context(SentinelState(my_id="f" * 40), rng, NOW_MS)
        lines = [line.arguments for line in config_file.directives(text)]
        words = [[decode_text(word) for word in line[1:]] for line in lines if line[0] == b"sentinel" and line[1:]]
        for number in range(3):
            for argv in words:
                if sentinel.read_round(argv[0].lower()) == number:
                    sentinel.apply(ctx, argv)
        return ctx, words[-1][0].lower() if words else ""

    def written(ctx: Context) -> bytes:
        return b"".join(encode_text(f"sentinel {name} {value}\n") for name, value, _ in sentinel.lines(ctx.state))

    def parse(data: bytes) -> object:
        return load(data)[1]

    def compare(data: bytes) -> None:
        try:
            text = written(load(data)[0])
        except ConfigError:
            return
        assert written(load(text)[0]) == text

    run_id = b"a" * 40
    of_master = (
        *(b"down-after-milliseconds m 5000", b"auth-pass m 'a b'", b"known-replica m 10.0.0.1 2", b"config-epoch m 7"),
        *(b"known-sentinel m 10.0.0.1 3 " + run_id, b"rename-command m config a"),
    )
    samples = (
        *(b"sentinel monitor m ::1 1 2\nsentinel " + line for line in of_master),
        *(b"sentinel announce-ip 1.2.3.4", b"sentinel resolve-hostnames no", b"sentinel current-epoch 3"),
        *(b"sentinel monitor m ::1 1 2", b"sentinel myid " + run_id),
        b"sentinel monitor m 127.0.0.1 6379 2\nsentinel down-after-milliseconds m 5000\nsentinel auth-pass m 'a b'\n"
        b"sentinel known-replica m 127.0.0.1 6380\nsentinel known-sentinel m 127.0.0.1 26379 " + run_id + b"\n",
        b'sentinel monitor "my master" ::1 6379 1\nsentinel rename-command "my master" CONFIG "GUESS ME"\n'
        b'sentinel config-epoch "my master" 7\nsentinel myid ' + run_id + b"\nsentinel current-epoch 3\n",
        b"sentinel announce-ip 1.2.3.4\nsentinel announce-port 5\nsentinel resolve-hostnames no\n",
    )
    names = [b"\nsentinel " + name.encode() + b" " for name in (*sentinel._GLOBAL, *sentinel._OF_MASTER, "monitor")]
    tokens = (
        *(*names, b" m ", b"\n", b'"', b"'", b"\\x00", b"-1", b"99999999999999999999", b"127.0.0.1", b"\0", b"\xff"),
    )
    return Target("sentinel", samples, tokens, parse, (ConfigError,), compare)


def acl_target() -> Target:
    acl = AccessControl(Settings(), read_records, key_positions_or_none)

    def again(text: bytes) -> bytes:
        return users_text(parse_users(acl, text, b"f"))

    def parse(data: bytes) -> object:
        users = parse_users(acl, data, b"f")
        return min(len(users), MANY), len(users) > 0 and min(len(users[-1].selectors), MANY)

    def compare(data: bytes) -> None:
        try:
            users = parse_users(acl, data, b"f")
        except DefinitionError:
            return
        text = users_text(users)
        assert again(text) == text

    samples = (
        *(
            b"user a ~c*",
            b"user a +get",
            b"user a &b on",
            b"user a %R~a*",
            b"user a >b",
            b"user a >b <b",
            b"user a reset",
        ),
        *(
            b"user a (~c +set)",
            b"user a (~))",
            b"user a +@read -get",
            b"user a +config|get",
            b"user a +select|0",
            b"user a -@all",
        ),
        *(b"user a #" + b"0" * 64, b"user a on nopass\nuser b"),
        b"user default on nopass sanitize-payload ~* &* +@all\nuser alice on #"
        + b"0" * 64
        + b" ~a* %R~b* +@read -get\n",
        b"user bob off >secret resetchannels &news.* +select|0 +config|get (~c +set) (%W~d +@write)\n",
    )
    tokens = (
        *(b" ", b"\n", b"(", b")", b"+", b"-", b"@all", b"@read", b"~", b"&", b"%RW~", b"allkeys", b"reset"),
        *(b"nopass", b"+config|set", b"+get|x", b"\0", b"\t", b"'", b'"', b"user "),
    )
    return Target("acl", samples, tokens, parse, (DefinitionError,), compare)
