"""The lines of ``monitor``."""

from unittest.mock import Mock

from cluster.admin.inspection.bus_monitor import Monitor, MonitorEntry


def test_a_broadcast_is_one_line_but_a_repetition_is_another():
    lines = []
    monitor = Monitor(Mock(console=Mock(line=lines.append, output_error=None)), with_heartbeats=False)
    for unix_us, sender, receiver in [(1, "a", "b"), (2, "b", "c"), (3, "a", "c"), (4, "a", "c"), (900_000, "a", "d")]:
        monitor.arrived.append(MonitorEntry(unix_us, sender, "sent", (receiver,), "PONG"))

    monitor._print(None)

    assert [" ".join(line.split()[1:-1]) for line in lines] == ["a -> b c", "b -> c", "a -> c", "a -> d"]
