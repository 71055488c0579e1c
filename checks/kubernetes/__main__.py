"""examples/containers/kubernetes.yaml under the real controllers of Kubernetes, while a client checks its writes.

    python -m checks.kubernetes                       the first start, and then all steps
    python -m checks.kubernetes update lost-zone      the first start, and then these steps, which may repeat

The commands come from docs/how-to/run-in-containers.md. After each step, all pods must form one cluster that has every
acknowledged write. The first fault, a step's deadline, SIGTERM or Ctrl-C prints the state of all pods, ends all
processes, and leaves only the directory with the logs.
The check needs what tests/support/containers.py needs, `bash`, `hostname` and `openssl`.
"""

from __future__ import annotations

import argparse
import shutil
import signal
import sys
import tempfile
import time
import traceback
from pathlib import Path

from checks.kubernetes.control_plane import control_plane, find_programs
from checks.kubernetes.deployment import Deployment
from checks.kubernetes.kubelet import Kubelet
from checks.kubernetes.pod import EXAMPLES, unknown_fields
from checks.kubernetes.steps import STEP_SECONDS_MAX, STEPS, first_start
from checks.kubernetes.terminal import Terminal
from checks.kubernetes.watchdog import deadline, report
from tests.support.containers import Containers
from tests.support.machines import Network, machines_missing


def play(deployment: Deployment, name: str) -> None:
    """Play a step while a client writes, and print its figures. A fault raises AssertionError."""
    step, began = STEPS[name], time.monotonic()
    with deployment.writing() as writer:
        step.play(deployment)
        deployment.wait_until_ready()
    deployment.settle()
    account, (lost, lost_in_windows) = writer.account, deployment.lost_writes()
    print(
        f"{name}: {time.monotonic() - began:.0f} s, {account.writes:,} writes, {len(account.failures)} repeated, "
        f"longest pause {account.longest_gap:.1f} s, {len(lost)} lost, {len(lost_in_windows)} lost just before a crash",
        flush=True,
    )
    assert not lost, f"acknowledged writes are lost: {lost[:10]}"
    errors = sorted({failure.text for failure in account.failures})
    assert account.longest_gap <= step.pause_max, f"writes have paused for more than {step.pause_max} s: {errors[:10]}"
    assert not deployment.site.faults


def run(names: list[str], programs: dict[str, str], directory: Path) -> None:
    """Start Kubernetes and the example, and play the steps."""
    with Network() as network:
        view = Containers(network, directory, password="")
        with (
            control_plane(programs, view.client, directory / "control-plane") as api,
            Kubelet(api, network, directory, spare_volumes=names.count("lost-volume")) as kubelet,
        ):
            deployment = Deployment(kubelet, Terminal(api, programs["kubectl"], directory), view)
            try:
                began = time.monotonic()
                with deadline("first start", STEP_SECONDS_MAX, kubelet.site.faults):
                    first_start(deployment)
                print(f"first start: {time.monotonic() - began:.0f} s", flush=True)
                for name in names:
                    with deadline(name, STEPS[name].seconds_max, kubelet.site.faults):
                        play(deployment, name)
            except (Exception, KeyboardInterrupt):
                state = report(deployment)
                (directory / "state.txt").write_text(state)
                print(state, file=sys.stderr)
                raise
            finally:
                for fault in kubelet.site.faults:
                    print(fault, file=sys.stderr)
    assert not kubelet.site.faults
    for log in directory.glob("volumes/*.log"):
        assert "Traceback" not in log.read_text(), f"{log} has an exception"


def main(arguments: list[str]) -> int:
    """Run the check. Return 1 after a fault."""
    parser = argparse.ArgumentParser(prog="python -m checks.kubernetes", description=__doc__.splitlines()[0])
    parser.add_argument("steps", nargs="*", metavar="STEP", help=f"some of: {', '.join(STEPS)} (default: all)")
    names = parser.parse_args(arguments).steps or list(STEPS)
    for position, name in enumerate(names):
        if name not in STEPS:
            parser.error(f"no such step: {name}")
        if STEPS[name].needs not in (None, *names[:position]):
            parser.error(f"{name} must follow {STEPS[name].needs}")
    if fields := unknown_fields((EXAMPLES / "kubernetes.yaml").read_text()):
        sys.exit(f"the fake kubelet cannot run a manifest with: {', '.join(fields)}")
    if reason := machines_missing():
        sys.exit(reason)
    programs = find_programs()
    directory = Path(tempfile.mkdtemp(prefix="hashslot-kubernetes-"))
    print(f"The logs go to {directory}", flush=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        run(names, programs, directory)
    except (Exception, KeyboardInterrupt):
        print(f"{traceback.format_exc()}The logs are in {directory}", file=sys.stderr)
        return 1
    shutil.rmtree(directory)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
