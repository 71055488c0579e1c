"""No text of a user becomes a field of INFO, a series of the metrics, or a word of nodes.conf."""

import sys

import pytest

from cluster.admin.connection import info_field, info_fields
from cluster.base.compat.table import COMPAT_MODES
from cluster.base.resp.info_text import safe_item, safe_name, safe_value
from cluster.base.settings import Settings
from cluster.gossip.nodes_conf.parser import parse
from cluster.gossip.nodes_conf.serializer import format_nodes_conf
from cluster.node.config.directives import BY_NAME
from cluster.node.config.value_types import Text
from cluster.node.metrics.exporter import add_exporter_metrics
from cluster.node.metrics.page import Page
from cluster.simulation.world import World

LINE_ENDS = ["\r\n", *"\n\r\v\f\x1c\x1d\x1e\x85\u2028\u2029"]
FORGERY = "".join(f"{end}forged:1" for end in LINE_ENDS) + ",forged=1"


@pytest.mark.slow
def test_the_line_ends_are_all_that_python_knows():
    text = "".join(map(chr, range(sys.maxunicode + 1)))
    assert len(text.splitlines()) == len(LINE_ENDS)
    assert [len(safe(text).splitlines()) for safe in (safe_value, safe_name, safe_item)] == [1, 1, 1]


@pytest.mark.ci
@pytest.mark.parametrize("compat_mode", list(COMPAT_MODES))
def test_no_directive_error_code_or_address_forges_a_field_of_info_or_a_metric(compat_mode):
    world = World(1, compatible_with=compat_mode)
    world.start_cluster(1, 1)
    master = next(node for node in world.nodes if node.is_master)
    server, page = master.server, Page()
    for end in LINE_ENDS:
        master.try_command("EVAL", "return redis.error_reply(ARGV[1])", 0, f"X{end}forged:1 text".encode())
    for directive in BY_NAME.values():
        if isinstance(directive.kind, Text):
            setattr(server.settings, directive.attribute, FORGERY)
    server.settings.bind = (FORGERY,)
    server.config.path = server.replication.state.master_host = FORGERY
    server.replication.feed.replicas[0].announced.ip = FORGERY
    info = master.inside(lambda: server.info({b"everything"})).decode()
    master.inside(lambda: add_exporter_metrics(page, server))

    assert {"slave0", "master_host", "config_file", "availability_zone", "errorstat_X_forged_1"} <= info_fields(
        info
    ).keys()
    assert not [line for line in (info + page.text()).splitlines() if line.startswith("forged")]
    assert not [line for line in info.splitlines() if line.startswith(("listener", "slave0")) and ",forged=" in line]


def test_the_cli_splits_info_only_at_crlf():
    info = "role:master\r\n" + "".join(f"errorstat_X{end}role:count=1\r\n" for end in LINE_ENDS[1:])
    assert info_fields(info)["role"] == "master"
    assert info_field(info.removeprefix("role:master\r\n"), "role") is None


def test_nodes_conf_keeps_its_lines_whatever_a_peer_announces():
    line = f"{'a' * 40} 127.0.0.1:1@2,,nodename=voil\xc3\xa0\xc2\x85 myself,master - 0 0 1 connected 0-9\n"
    for compat_mode in COMPAT_MODES:
        for text in (*(f"a{end}b" for end in LINE_ENDS), "a b", "a,shard-id=b", "a\xa0b"):
            state = parse(line, 0).state
            node = state.myself
            node.ip = node.hostname = text
            node.profile = node.profile._replace(
                **{name: text for name, old in node.profile._asdict().items() if isinstance(old, str)}
            )
            loaded = parse(format_nodes_conf(state, Settings(compatible_with=compat_mode)), 0)
            assert (loaded.state.myself.slot_count, loaded.state.myself.hostname, loaded.warnings) == (10, "", ())
