"""Runs the images and the Compose files on a Docker engine, and prints the figures of checks/CHECKS.md. Needs root."""

from __future__ import annotations

import argparse
import os
import signal
import sys
import time
import traceback
from typing import Final

from checks.containers import backup, clusters, commands, full_shard, guide, limits, random_ports
from checks.containers.workspace import COMPOSE, docker, workspace
from checks.images.engines import IMAGES, TAG, Docker, docker_answers
from tests.support.fetch_servers import fetch
from tests.support.machines import machines_missing

NOT_RUN: Final = 77
PARTS: Final = {
    "contents": commands.contents_of_the_images,
    "commands": commands.official_commands,
    "mounts": commands.mounted_directory_of_root,
    "create": commands.cluster_made_by_redis_cli,
    "sentinels": commands.sentinels_with_one_mounted_file,
    "health": commands.health_check_on_any_port,
    "restrictions": limits.data_survives_under_restrictions,
    "memory": limits.save_under_a_memory_limit,
    "full-shard": full_shard.full_shard_through_faults,
    "guide": guide.documented_commands,
    "backup": backup.deleted_key_comes_back,
    "compose-1": guide.files_load_in_version_1,
    "testcontainers": random_ports.two_clusters_under_testcontainers,
    "later": random_ports.ports_listen_before_the_announcement,
    "cli": clusters.cli_through_published_ports,
    "upgrade": clusters.upgrade_of_the_durable_shard,
    "growth": clusters.growth_and_upgrade_of_six_nodes,
    "six-node": clusters.six_nodes_through_faults,
    "six-node-password": clusters.six_nodes_with_a_password_through_faults,
    "durable": clusters.durable_shard_through_faults,
}


def _passes(name: str, tag: str) -> bool:
    began = time.monotonic()
    try:
        with workspace(tag) as space:
            for line in PARTS[name](space):
                print(f"  {name}: {line}", flush=True)
    except Exception:
        traceback.print_exc()
        print(f"FAILED: {name}", flush=True)
        return False
    print(f"passed: {name} ({time.monotonic() - began:.0f} s, load {os.getloadavg()[0]:.1f})", flush=True)
    return True


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m checks.containers", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"some of: {', '.join(PARTS)} (default: all)")
    parser.add_argument("--tag", help="test the existing images with this tag, instead of building them")
    arguments = parser.parse_args()
    if unknown := set(arguments.parts).difference(PARTS):
        parser.error(f"no such part: {', '.join(sorted(unknown))}")
    if reason := machines_missing() if docker_answers() else "no Docker engine answers":
        print(f"Not run: {reason}.")
        return NOT_RUN
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # The workspace is then removed, too.
    fetch(COMPOSE)
    if not arguments.tag:
        engine = Docker()
        for target in IMAGES:
            engine.build(target)
    print(f"Docker {docker('version', '--format={{.Server.Version}}')}, Compose {COMPOSE.version}", flush=True)
    failed = [name for name in arguments.parts or PARTS if not _passes(name, arguments.tag or TAG)]
    print(f"Failed: {', '.join(failed)}" if failed else "All parts passed.")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
