"""``rolling-restart``: runs the operator's command for one node at a time, and ends with the roles that it found.

Only a node without slots is restarted, and only while all others are in sync. The cluster is discovered anew for each
step, because a node can return at another address. A master whose only replica restarts syncs each write to an
append-only file meanwhile, so that its crash loses none.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import Mapping, Sequence
from typing import Final

import attrs

from cluster.admin.address import Address
from cluster.admin.cli_context import Context
from cluster.admin.connection import call
from cluster.admin.errors import Aborted, AdminError, NodeError, Refused, ReplyError, refusing_os_errors
from cluster.admin.interrupt import StopAtNextStep, interrupted_by_signals
from cluster.admin.membership import rolling_restart_plan as plan
from cluster.admin.membership import switchover
from cluster.admin.membership.data_checks import require_fit
from cluster.admin.membership.rolling_restart_plan import SAFE_SETTINGS, Progress, Step
from cluster.admin.membership.saved_progress import SavedProgress
from cluster.admin.membership.shutdown import read_report, refusal, wait_out
from cluster.admin.membership.shutdown_plan import Blocker, Report
from cluster.admin.membership.successors import wait_until_idle
from cluster.admin.nodes import absences
from cluster.admin.nodes.absences import Absence
from cluster.admin.nodes.members import show_cluster
from cluster.admin.nodes.node_config import (
    OF_ONE_NODE,
    read_matching,
    read_number,
    read_settings,
    read_users,
    unsaved_in,
)
from cluster.admin.nodes.replica_links import replica_pairs, require_no_obstacles, shard_pairs
from cluster.admin.nodes.versions import hashslot_release, is_hashslot
from cluster.admin.nodes.view import ClusterNode, ClusterView, load_view, read_nodes
from cluster.base.shell_commands import cli_command

_POLL_MS: Final = 250
_STOPPED: Final = "No further node can restart"
_OWN_DEFAULTS: Final = {("sanitize-dump-payload", "no", "clients"), ("databases", "1", "16")}
"""The settings whose default in Hashslot is not that of Redis, each with Redis's value and Hashslot's.

In cluster mode, ``databases`` has no effect, and Redis 8 reports it as 1.
"""


@attrs.define
class RollingRestart:
    context: Context
    command: str
    wait_ms: int  # The limit for each wait.
    allows_unsaved: bool
    _progress: Progress
    _view: ClusterView = attrs.field(init=False)
    _saved: SavedProgress = attrs.field(init=False)
    _reports: dict[str, Report] = attrs.field(factory=dict)  # By id, from the last time that the cluster was ready.

    def run(self, contact: Address, accept: bool, *, continues: bool = False) -> bool:
        """Restart all nodes, or those that an earlier run has left."""
        console = self.context.console
        self._view = load_view(self.context, contact)
        self._saved = SavedProgress(
            row.node_id for row in read_nodes(self._view.contact.link) if not row.is_in_handshake
        )
        if continues:
            self._progress = self._saved.read()
        elif not self._progress.masters and self._saved.exists():
            console.warn("*** WARNING: An earlier run has not finished. With --continue, this one would complete it.")
        console.step(">>> Checking the cluster")
        self._wait_until_ready(is_patient=bool(self._progress.masters))
        self._progress = self._progress._replace(masters=self._progress.masters or tuple(self._masters()))
        homes = self._homes()
        steps = self._plan(homes)
        if (
            steps
            and not accept
            and not console.confirm("Restart these nodes?" if console.is_brief else "Can I restart these nodes?")
        ):
            raise Aborted("*** Not accepted. Nothing was changed.")
        try:
            with interrupted_by_signals():
                self._execute(steps, set(homes.values()))
        except AdminError as error:
            with contextlib.suppress(AdminError):
                if self._progress.undo and not self._look(""):
                    self._restore_settings()
            error.hint = f"{error.hint}\n{self._resume_hint()}".lstrip()
            raise
        except KeyboardInterrupt:
            raise Aborted("*** Interrupted.", hint=self._resume_hint()) from None
        self._saved.delete()
        for node in self._view.nodes:
            if (home := homes.get(node.node_id)) not in (None, node.master_id or node.node_id):
                remedy = cli_command("replicate", node.address, home)
                console.left_out("node", str(node.address), f"it has migrated to another master. To undo: {remedy}")
        if not console.has_left_out:
            console.ok("[OK] The nodes have restarted, and have their former roles.")
        return True

    def _resume_hint(self) -> str:
        self.context.console.result({"resume": str(self._progress)})
        if self._save_progress():
            return "To restart the other nodes, and restore roles and settings, repeat the command with --continue."
        return f"To continue, and restore roles and settings, repeat the command with: --resume {self._progress}"

    def _save_progress(self) -> bool:
        """Save the progress for ``--continue``. A script gets it as a value instead, because it may run elsewhere."""
        return self.context.console.is_brief and self._saved.write(self._progress)

    def _masters(self) -> list[str]:
        return [node_id for node_id, report in self._reports.items() if report.myself.slot_ranges]

    def _homes(self) -> dict[str, str]:
        """Return the master with which each node of a shard with slots is to end."""
        shards = {node.node_id: node.master_id or node.node_id for node in self._view.nodes}
        firsts = {shard: node_id for node_id, shard in shards.items() if node_id.startswith(self._progress.masters)}
        if len(firsts) != len(self._progress.masters) or firsts.keys() != set(self._masters()):
            raise Refused(
                "[ERR] The masters of the earlier run do not fit the shards of this cluster. Start a new run."
            )
        return {node_id: firsts[shard] for node_id, shard in shards.items() if shard in firsts}

    def _plan(self, homes: Mapping[str, str]) -> list[Step]:
        """Choose the steps, and show them with their risks."""
        console, view = self.context.console, self._view
        pending, stand_ins, displaced = self._progress.pending(self._reports), {}, []
        for master in map(view.node, self._masters()):
            if (first_id := homes[master.node_id]) != master.node_id:
                displaced.append(first_id)
                stand_ins[first_id] = master.node_id
            elif first_id in pending:
                if not (replicas := switchover.eligible_replicas(self.context, view, master)):
                    raise Refused(f"[ERR] {master.address} has no replica that can take over. Nothing was changed.")
                stand_ins[first_id] = replicas[0].node_id
            if self._weaker_settings(master):
                console.line(f"The shard of {master.address} syncs each write to disk while it has no replica.")
            min_replicas = read_number(master.link, "min-replicas-to-write")
            if text := plan.caution(self._reports[master.node_id], master.replica_count, min_replicas):
                console.warn(f"*** WARNING: While one of its nodes restarts, the shard of {master.address} {text}.")
        steps = plan.plan_steps(pending, stand_ins, displaced)
        show_cluster(self.context, view)
        console.info(">>> The plan")
        for step in steps:
            console.line(f"    {step.action} {view.node(step.node_id).address}")
        return steps

    def _execute(self, steps: Sequence[Step], first_masters: set[str]) -> None:
        """Take the steps. The first Ctrl-C takes effect when the nodes have their first roles."""
        console, masters = self.context.console, set(self._masters())
        with StopAtNextStep(console, "node") as stop:
            for number, step in enumerate(steps, start=1):
                # Redis refuses to stop while it writes its first append-only file.
                wait_until_idle(self.context, self._view.node(step.node_id))
                self._require_masters(masters)
                if stop.is_requested and masters == first_masters:
                    raise Aborted("*** Stopped between two nodes. The cluster works.")
                node = self._view.node(step.node_id)
                master = self._view.node(node.master_id or node.node_id)
                if step.action == "restart" and (values := self._weaker_settings(master)):
                    run_id = self._reports[master.node_id].fields["run_id"]
                    self._progress = self._progress._replace(undo=(run_id[:8], *values))
                console.info(f">>> Step {number} of {len(steps)}: {step.action} {node.address}")
                if not self._save_progress():
                    console.line(f"If this run is killed, continue with: --resume {self._progress}")
                console.flush()
                if step.action == "restart":
                    if self._progress.undo:
                        self._protect(master)
                    self._restart(node)
                    self._progress = self._progress._replace(last_id=node.node_id)
                else:
                    self._promote(node, master, is_return=node.node_id in first_masters)
                    masters = masters - {node.master_id} | {node.node_id}
            self._require_masters(masters)

    def _require_masters(self, expected: set[str]) -> None:
        """Wait until the cluster is ready. Raises Refused if its masters are not those that the plan expects."""
        self._wait_until_ready()
        if others := [str(self._reports[node_id].address) for node_id in self._masters() if node_id not in expected]:
            raise Refused(f"[ERR] {', '.join(others)} has become a master in the meantime.")

    def _weaker_settings(self, master: ClusterNode) -> list[str]:
        """Return the master's own values if it needs SAFE_SETTINGS while a replica restarts, or else nothing."""
        if master.replica_count != 1 or not master.slots or self._reports[master.node_id].fields.get("durable_members"):
            return []
        values = read_matching(master.link, SAFE_SETTINGS)
        return [] if values == SAFE_SETTINGS else [values[name] for name in SAFE_SETTINGS]

    def _protect(self, master: ClusterNode) -> None:
        """Give a master SAFE_SETTINGS. They are not saved, because CONFIG REWRITE would undo the operator's edits."""
        fields = self._reports[master.node_id].fields
        if fields.get("aof_enabled") == "0" and hashslot_release(fields) < (0, 9):  # It would not load that file.
            self.context.console.line(f"If {master.address} crashes in this step, start it with --appendonly yes.")
        call(master.link, "CONFIG", "SET", "appendonly", "yes")
        info = wait_until_idle(self.context, master)
        if "err" in (info.get("aof_last_bgrewrite_status"), info.get("aof_last_write_status")):
            self._restore_settings()
            raise Refused(f"[ERR] {master.address} cannot write an append-only file.", hint="Its log says why.")
        call(master.link, "CONFIG", "SET", "appendfsync", "always")

    def _restore_settings(self) -> None:
        """Undo ``_protect``, also for an earlier run, unless a restart has done so."""
        run_id, *values = self._progress.undo
        for node in self._view.nodes:
            if self._reports[node.node_id].fields["run_id"].startswith(run_id):
                for name, value in zip(SAFE_SETTINGS, values, strict=True):
                    call(node.link, "CONFIG", "SET", name, value)
                self._reports[node.node_id] = read_report(node)
        self._progress = self._progress._replace(undo=())

    def _promote(self, node: ClusterNode, master: ClusterNode, *, is_return: bool) -> None:
        context = self.context
        if is_return:  # It may save less than its replica, as it did before.
            require_fit(master, node)
        else:
            timeout_ms = read_number(master.link, "cluster-node-timeout")
            if delay_s := plan.vote_delay_s(self._reports[master.node_id], list(self._reports.values()), timeout_ms):
                context.console.line(f"Waiting {delay_s} seconds, until the masters can vote again")
                context.sleep_s(delay_s)
            switchover.require_successor(context, master, node)
        switchover.promote(context, self._view, node, master)

    def _restart(self, node: ClusterNode) -> None:
        """Run the command, and wait for the node. Redis does not tell its unsaved settings, so they are compared."""
        compares = not self.allows_unsaved and unsaved_in(self._reports[node.node_id].fields) is None
        before = _configuration(node) if compares else {}
        # The operator's name for the contact may be that of a load balancer, so another node describes it.
        peer = next(report for node_id, report in self._reports.items() if node_id != node.node_id)
        row = next(row for row in peer.rows if row.node_id == node.node_id)
        host, port = row.address
        variables = {"HOST": host, "PORT": str(port), "NODE_ID": row.node_id, "NODE_HOSTNAME": row.announced_hostname}
        self.context.console.flush()
        if problem := run_in_shell(self.context, self.command, variables, self.wait_ms):
            raise Refused(f"[ERR] The command for {node.address} {problem}.", hint="Make sure that this node runs.")
        self._wait_until_ready(restarting=node.node_id)
        after = _configuration(self._view.node(node.node_id)) if compares else {}
        changed = [name for name, value in before.items() if after.get(name, value) != value]
        expected = _OWN_DEFAULTS if is_hashslot(self._reports[node.node_id].fields) else set()
        if names := [name for name in changed if (name, str(before[name]), str(after[name])) not in expected]:
            raise Refused(
                f"[ERR] The restart of {node.address} has changed its {', '.join(sorted(names))}.",
                hint="If you intend that, add --allow-unsaved. Otherwise save the other nodes' configuration, and\n"
                "correct this node with copy-config.",
            )

    def _wait_until_ready(self, restarting: str = "", *, is_patient: bool = True) -> None:
        """Wait until the cluster can spare a node, and ``restarting`` is a new process. Raises Refused.

        Unless ``is_patient``, a node that does not answer or an open slot ends the wait at once.
        """
        found = wait_out(self.context, lambda: self._look(restarting), self.wait_ms, is_patient=is_patient)
        if not found and self._progress.undo:
            self._restore_settings()
        if found := found or ([] if self.allows_unsaved else list(plan.unsaved_settings(list(self._reports.values())))):
            raise refusal(found, _STOPPED)

    def _look(self, restarting: str) -> list[Blocker]:
        """Ask all nodes, and return what is in the way. If nothing is, keep their reports."""
        try:
            view = self._view = self._discover(restarting)
            for row in view.absent:
                _require_login(row.name, view.errors.get(row.node_id))
            require_no_obstacles(shard_pairs(view), _STOPPED)
            reports = {node.node_id: read_report(node) for node in (*view.nodes, *view.failed_nodes)}
            found = self._processes(reports, restarting) or list(plan.obstacles(list(reports.values())))
            if view.failed_nodes and not found:  # The view is older than the reports, and lacks that node.
                found = [Blocker(f"{view.failed_nodes[0].address} is marked as failed", is_transient=True)]
            behind = {} if found else switchover.wait_for_sync(self.context, dict(replica_pairs(view)))
        except NodeError as error:
            _require_login(str(error.address), error)
            return [Blocker(str(error), is_transient=isinstance(error, ReplyError) and error.is_temporary)]
        found += [Blocker(f"{node.address} {cause}", is_transient=True) for node, cause in behind.items()]
        if not found:
            self._reports = reports
        return list(dict.fromkeys(found))

    def _discover(self, restarting: str) -> ClusterView:
        """Load the cluster through a node that should be running."""
        self.context.close()
        contact = next((node for node in self._view.nodes if node.node_id != restarting), self._view.contact)
        with self.context.console.muted():
            return load_view(self.context, contact.address)

    def _processes(self, reports: Mapping[str, Report], restarting: str) -> list[Blocker]:
        """Compare the processes with those of the last step. Raises Refused if another node has restarted."""
        found = []
        for node_id, former in self._reports.items():
            if node_id not in reports:
                state = "is loading its data" if node_id in self._view.loading_ids else "does not answer"
                found.append(Blocker(f"{former.address} {state}"))
            elif reports[node_id].fields.get("run_id") == former.fields.get("run_id"):
                if node_id == restarting:
                    found.append(Blocker(f"{former.address} has not restarted", "The command must restart that node."))
            elif node_id != restarting:
                raise Refused(f"[ERR] {former.address} has restarted, although it was not its turn.")
        return found


def _require_login(name: str, error: AdminError | None) -> None:
    """Raise Refused for a node that refuses the CLI's login, because no wait changes that."""
    if Absence.of(error) is Absence.LOGIN_REFUSED:
        raise Refused(
            f"[ERR] {_STOPPED}: {name} {absences.describe(error)}.",
            hint="Its password differs from that of the other nodes. Put the former one back into its files, and "
            "restart it.\nA password must be changed while the nodes run: see docs/how-to/security.md.",
        )


def run_in_shell(context: Context, command: str, variables: Mapping[str, str], wait_ms: int) -> str:
    """Run the operator's command. Return its failure as the end of a sentence, or nothing.

    It gets a session of its own and is never killed, because it may have stopped the node and not started it yet.
    """
    with refusing_os_errors("The command cannot run"):
        process = subprocess.Popen(
            command, shell=True, env=os.environ | variables, stdin=subprocess.DEVNULL, stdout=2, start_new_session=True
        )
    if not context.wait_until(lambda: process.poll() is not None, wait_ms, _POLL_MS):
        return f"is still running after {wait_ms // 1000} seconds (--wait), as process {process.pid}"
    return f"has failed with status {process.returncode}" if process.returncode else ""


def _configuration(node: ClusterNode) -> dict[str, object]:
    """Return the settings and the names of the users, as far as the node tells them."""
    values: dict[str, object] = {}
    with contextlib.suppress(ReplyError):
        values |= {name: value for name, value in read_settings(node.link).items() if not OF_ONE_NODE.fullmatch(name)}
    with contextlib.suppress(ReplyError):
        values["users"] = set(read_users(node.link))
    return values
