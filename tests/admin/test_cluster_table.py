"""The layout of the cluster table."""

import pytest

from cluster.admin.cluster_table import FAILED, IN_SYNC, OK, Member, draw


def lines(members, width=80, further=()):
    return ["".join(text for text, _tone in line) for line in draw(members, width, further)]


def shards(count, host="10.0.0.{}"):
    members = []
    for number in range(count):
        ranges = [(16384 * number // count, 16384 * (number + 1) // count - 1)]
        members.append(
            Member(f"{host.format(count + number)}:6379", f"b{number:039}", f"a{number}", (), 12345678, IN_SYNC)
        )
        members.append(Member(f"{host.format(number)}:6379", f"a{number}", None, ranges, 12345678, OK))
    return members[::-1]


def test_table_has_each_replica_below_its_master_and_shards_in_the_order_of_slots():
    dead = Member("10.0.0.9:6379", "c" * 40, None, ((3, 3),), None, FAILED)
    orphan = Member("10.0.0.8:6379", "d" * 40, "unknown", (), 0, IN_SYNC)

    hosts = [line.partition(":")[0] for line in lines([orphan, dead, *shards(2)])[1:]]

    assert hosts == ["10.0.0.0", "  10.0.0.2", "10.0.0.9", "10.0.0.1", "  10.0.0.3", "  10.0.0.8"]


@pytest.mark.parametrize("host", ["10.100.200.{}", "2001:db8:85a3:1234:5678:8a2e:370:{}"])
def test_table_of_100_nodes_fits_80_columns_and_cuts_no_address(host):
    members = shards(50, host)
    drawn = lines(members)

    assert max(map(len, drawn)) <= 80
    assert {line.split()[0] for line in drawn[1:]} == {member.address for member in members}
    assert {"ID", "SLOTS", "KEYS", "STATE"} <= set(drawn[0].split())


def test_fragmented_slots_are_counted_instead_of_listed():
    member = Member("a:1", "a" * 40, None, [(slot, slot) for slot in range(0, 16384, 2)], 0, OK)

    assert "8192 ranges" in lines([member])[1]
