"""Restores ACL users.

Existing users never change, so a restore cannot lock out the operator, replicas or clients. If a target that has been
in use lacks a user, an operator has presumably deleted it, so it is restored only on request.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

import attrs

from cluster.admin.address import Address
from cluster.admin.connection import call
from cluster.admin.errors import NodeError, ReplyError
from cluster.admin.loading.key_loader import KeyLoader
from cluster.admin.nodes.databases import total_keys
from cluster.admin.nodes.node_config import read_users, users_of
from cluster.admin.nodes.saving import NOT_SAVED, ask_before_exposing, save_changes
from cluster.admin.nodes.user_export import why_inexact
from cluster.admin.nodes.user_rules import differ, has_salted_password, portable_rules
from cluster.admin.nodes.versions import is_hashslot
from cluster.admin.passwords import without_hashes
from cluster.admin.printable import printable_name

if TYPE_CHECKING:
    from cluster.admin.backups.manifest import Manifest


@attrs.define
class UserPlan:
    """The users of a backup, compared with those of each node."""

    rules: dict[bytes, str] = attrs.field(factory=dict)
    lacking: dict[Address, list[bytes]] = attrs.field(factory=dict)
    differing: set[bytes] = attrs.field(factory=set)
    withheld: set[bytes] = attrs.field(factory=set)

    @property
    def created(self) -> set[bytes]:
        return {name for names in self.lacking.values() for name in names}

    @property
    def has_own_users(self) -> bool:
        """Whether the backup has other users than the one that every node has."""
        return bool(self.rules.keys() - {b"default"})

    def leave_out(self, users: set[bytes]) -> None:
        rests = {address: sorted(set(names) - users) for address, names in self.lacking.items()}
        self.lacking = {address: names for address, names in rests.items() if names}


def plan_users(loader: KeyLoader, manifest: Manifest, lines: Sequence[bytes], *, is_forced: bool) -> UserPlan:
    """Compare the users of all nodes with ``lines`` of ACL LIST. Report the users that will be left out."""
    router, plan = loader.router, UserPlan(_by_name(users_of(lines)))
    console, shares_users = router.context.console, False
    for address in loader.all_infos if plan.rules else ():
        try:
            present = _by_name(read_users(router.link(address)))
        except ReplyError as error:
            if plan.has_own_users:
                console.left_out("node", str(address), f"It gets no users: {error.text}. Use --no-users to skip them.")
            continue
        shared = plan.rules.keys() & present.keys()
        shares_users |= bool(shared - {b"default"})
        plan.differing |= {name for name in shared if differ(name, present[name], plan.rules[name], {})}
        if names := [name for name in plan.rules if name not in present]:
            plan.lacking[address] = names
    if not is_forced and _was_in_use(loader, manifest, shares_users):
        # A user that all masters have is not deleted. ACL SETUSER does not reach their replicas.
        plan.withheld = {name for address in loader.infos for name in plan.lacking.get(address, ())}
        plan.leave_out(plan.withheld)
    for name in names_of(plan.withheld):
        console.left_out("user", name, "It may have been deleted since the backup. Give --users or --no-users.")
    for user in sorted(plan.created) if not manifest.has_exact_users else ():
        if reason := why_inexact("", plan.rules[user], None):
            console.left_out("user", printable_name(user), reason)
            plan.leave_out({user})
    for user in sorted(plan.created) if not all(map(is_hashslot, loader.all_infos.values())) else ():
        if has_salted_password(plan.rules[user]):
            console.left_out("user", printable_name(user), "Its password is salted, and works only on Hashslot.")
            plan.leave_out({user})
    return plan


def _was_in_use(loader: KeyLoader, manifest: Manifest, shares_users: bool) -> bool:
    """Return whether the target has a node of the backup, or keys and an address or a user of the backup."""
    if {shard.node_id for shard in manifest.shards} & {row.node_id for row in loader.router.rows.values()}:
        return True
    has_keys = any(map(total_keys, loader.infos.values()))
    shares_address = not {shard.address for shard in manifest.shards}.isdisjoint(map(str, loader.all_infos))
    return has_keys and (shares_address or shares_users)


def create_users(loader: KeyLoader, plan: UserPlan) -> None:
    """Create the users that each node lacks, and let the node save them."""
    router, console = loader.router, loader.router.context.console
    created: set[bytes] = set()
    failed: set[bytes] = set()
    unsaved: list[str] = []
    for address, names in plan.lacking.items():
        try:
            link = router.link(address)
            for name in names:
                try:
                    call(link, "ACL", "SETUSER", name, *portable_rules(plan.rules[name]))
                    created.add(name)
                except ReplyError as error:
                    failed.add(name)
                    reason = without_hashes(error.reason)
                    console.left_out("user", printable_name(name), f"{address} refuses it: {reason}")
            if ask_before_exposing(router.context, [link], has_users=True):
                console.left_out("node", str(address), f"It has not saved its new users: {NOT_SAVED}.")
            elif not save_changes(link, has_settings=False, has_users=True):
                unsaved.append(str(address))
        except ReplyError as error:
            console.left_out("node", str(address), f"It has not saved its new users: {without_hashes(error.reason)}")
        except NodeError as error:
            failed.update(names)
            console.left_out("node", str(address), f"It may lack users. {error}")
    outcome = {"created": created, "kept": plan.differing, "failed": failed, "withheld": plan.withheld}
    console.result({"users": {word: names_of(group) for word, group in outcome.items()} | {"unsaved_on": unsaved}})
    if created:
        console.line(f"Created users: {', '.join(names_of(created))}.")
    if unsaved:
        console.warn(f"*** WARNING: A restart drops the new users of nodes without a file: {', '.join(unsaved)}.")


def names_of(names: set[bytes]) -> list[str]:
    """Return names of users or libraries for a message."""
    return sorted(map(printable_name, names))


def _by_name(users: Mapping[str, str]) -> dict[bytes, str]:
    return {name.encode("utf-8", "surrogateescape"): rules for name, rules in users.items()}
