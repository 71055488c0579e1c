"""The live view of a Sentinel set, from answers that the test makes up."""

from __future__ import annotations

from cluster.admin.address import Address
from cluster.admin.watch.live_answers import Answer, Instance, Monitored
from cluster.admin.watch.live_sentinels import SentinelModel
from cluster.admin.watch.live_text import verdict

OLD, NEW, LEADER, OTHER = (Address("10.0.0.1", port) for port in (1, 2, 3, 4))
SERVER = Answer({"run_id": "1", "master_link_status": "up", "db0": "keys=1,expires=0", "db3": "keys=2,expires=0"}, 0)


def sentinel(own: Address, master: Address, epoch: int, *flags: str) -> Answer:
    replicas = tuple(Instance(address) for address in (OLD, NEW) if address != master)
    others = tuple(Instance(address, str(address)) for address in (LEADER, OTHER) if address != own)
    report = Monitored("shop", 2, epoch, Instance(master, flags=flags), replicas, others)
    return Answer({"sentinel_masters": "1"}, 0, sentinel_id=str(own), monitored=(report,))


def test_the_timeline_of_a_sentinel_set() -> None:
    model = SentinelModel(LEADER)

    def see(answers: dict[Address, Answer]) -> list[str]:
        model.events.clear()
        picture = model.update(answers, 0)
        return [verdict(picture)[0], *(event.text.replace("10.0.0.1:", "") for event in model.events)]

    see({LEADER: sentinel(LEADER, OLD, 0)})
    assert set(model.addresses()) == {OLD, NEW, LEADER, OTHER}
    answers = {OLD: SERVER, NEW: SERVER, LEADER: sentinel(LEADER, OLD, 0), OTHER: sentinel(OTHER, OLD, 0)}
    assert see(answers) == ["serving"]
    assert model.picture.totals().key_count == 3
    del answers[OLD]
    answers[LEADER] = sentinel(LEADER, OLD, 1, "s_down", "o_down", "failover_in_progress")
    assert see(answers) == ["no reachable master for shop", "1 does not answer", "1 has failed"]
    answers[OTHER] = sentinel(OTHER, NEW, 1)
    assert see(answers) == ["serving, 1 master without replica", "1 is a replica of 2", "2 took over from 1"]
    assert see({NEW: SERVER}) == ["no Sentinel answers", "Sentinel 3 does not answer", "Sentinel 4 does not answer"]
    assert "Sentinel 3 answers again" in see(answers)
    assert see({LEADER: Answer({"sentinel_masters": "0"}, 0, sentinel_id="3")})[0] == "no master is monitored"
