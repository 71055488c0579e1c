"""The table of chores: what an operator does. A chore begins in a calm world, and the faults come meanwhile."""

from __future__ import annotations

from typing import Final

from cluster.simulation.swarm.tables.row import Chore

CHORES: Final = {
    "no-chore": Chore("wait 300..800", weight=3),
    "reshard": Chore("reshard", needs="shards", weight=6),
    "failover": Chore(
        "hurry 300; wait 20..100; send any-replica CLUSTER FAILOVER; wait 400", needs="cluster", weight=2
    ),
    "failover-with-lag": Chore(
        "name replica-of-any-ordinary-master =heir; stall-links heir data 100..400; delay FAILOVER_AUTH_ACK 0|100;"
        "hurry 600 40; wait 20..100; send heir CLUSTER FAILOVER; until heir master 800",
        needs="cluster ordinary",
    ),
    "forced-failover": Chore(
        "name replica-of-any-ordinary-master =heir; hurry 300; wait 20..100; send heir CLUSTER FAILOVER FORCE|TAKEOVER;"
        "wait 400",
        needs="cluster ordinary",
    ),
    "other-master": Chore(
        "send replica-of-any-ordinary-master CLUSTER REPLICATE id:any-ordinary-master; hurry 200; wait 300",
        needs="two-ordinary",
        weight=0.5,
    ),
    # A spare replica moves to a master that has had no replica for five seconds.
    "replica-migration": Chore(
        "name replicas1 =gone; kill gone; wait 7000; start gone", needs="spare-replica !blow", weight=4
    ),
    "save": Chore("send masters|nodes BGSAVE; hurry 200; wait 300", moments="until {x} child|child-end 300"),
    "rewrite": Chore(
        "wait 20; send masters|nodes BGREWRITEAOF; hurry 200; wait 300",
        needs="aof",
        moments="wait 0..25",
        weight=2,
    ),
    "full-copy": Chore(
        "new-history masters; hurry 300; wait 500",
        moments="name any-replica =y; until y received|loading|in-step 600; name y|master-of-y ={x}",
        weight=2,
    ),
    "emptied-master": Chore(
        "name any-ordinary-master =m; name replicas-of-m =stale; lock-out|kill|stop stale; writes off; flush m;"
        "kill|stop|cut-power m; start m; wait 0|300; start stale; let-in stale; wait 1500; writes on",
        needs="!blow files ordinary",
        weight=1.5,
    ),
    "restore-snapshot": Chore("restore-snapshot any-ordinary-master 0|200", needs="!blow !absence files ordinary"),
    # Without cluster mode
    "promote": Chore(
        "hurry 400; wait 20..100; send any-replica REPLICAOF NO ONE; wait 0|300; end-faults; follow-latest",
        needs="replication",
        weight=4,
    ),
    "hand-over": Chore(
        "hurry 400; wait 20..100; send masters FAILOVER TIMEOUT 1000; wait 300; end-faults; follow-latest",
        needs="replication",
        weight=4,
    ),
    "sentinel-failover": Chore(
        "hurry 400; wait 20..100; send any-sentinel SENTINEL FAILOVER mymaster; wait 400", needs="sentinels", weight=3
    ),
    "coordinated-failover": Chore(
        "hurry 400; wait 20..100; send any-sentinel SENTINEL FAILOVER mymaster COORDINATED; wait 400",
        needs="sentinels",
        weight=4,
    ),
    "shared-changes": Chore("change-shared 300..900", needs="shared", weight=4),
    "new-library": Chore("load-library|delete-library masters 1..3; hurry 300; wait 400", needs="libraries", weight=2),
    "new-index": Chore(
        "send any-master FT.DROPINDEX indexed-hashes|indexed-json; hurry 500; wait 0..200; create-indexes any-master",
        needs="indexes",
        weight=2,
    ),
    "flush": Chore("flush any-master", needs="!blow", weight=0.7),
}
