"""Judges the turns of a change by the manual's rules and the model. It reads no plan and no output of the programs."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from ..findings import Anomaly, Finding
from . import model
from .model import Service, Site

START_COMMANDS = ("before-start", "after-start")


class Step(NamedTuple):
    """A line of the script `step`: a command that has run, and what it has found on its host."""

    host: str
    service: str
    kind: str
    version: int
    has_failed: bool
    # The words of the service's configuration and password.
    files: list[str]
    users: list[str]
    packages: list[str]


def parse_step(line: str) -> Step:
    host, service, kind, version, status, *lists = line.split("|")
    return Step(host, service, kind, int(version), status != "0", *map(str.split, lists))


@dataclass
class Change:
    old: Site
    new: Site
    # The packages that each host had before. A host that is off has no entry.
    packages: dict[str, set[str]]
    journal: list[Step] = field(default_factory=list)
    # The lines of `SiteHost.take_steps`, which include the restarts.
    steps: dict[str, list[str]] = field(default_factory=dict)
    # The host that has crashed during the change.
    crashed: str | None = None

    def list_instances(self) -> list[tuple[str, str]]:
        return [(name, host) for name, service in self.new.items() for host in service.hosts if host in self.packages]

    def list_commands(self, name: str, host: str) -> list[Step]:
        return [step for step in self.journal if (step.service, step.host) == (name, host)]

    def list_actions(self, name: str, host: str) -> list[str]:
        """Return the commands of a service on a host, and the names of the units that it has restarted or reloaded."""
        pairs = [line.split() for line in self.steps[host]]
        own = [(subject, kind) for subject, kind in pairs if subject in (name, f"{name}-worker") and kind != "stop"]
        return [subject if kind in ("restart", "reload") else kind for subject, kind in own]

    def lacks_packages(self, name: str, host: str) -> bool:
        return not set(model.list_packages(name, self.new[name])) <= self.packages[host]

    def needs_turn(self, name: str, host: str) -> bool:
        old, new = self.old[name], self.new[name]
        has_new_files = model.list_own_files(name, old, host) != model.list_own_files(name, new, host)
        has_new_commands = old.release != new.release or new.start_commands not in (0, old.start_commands)
        return host not in old.hosts or has_new_files or has_new_commands or self.lacks_packages(name, host)

    def may_take_turn(self, name: str, host: str) -> bool:
        def to_essentials(service: Service) -> tuple[object, ...]:
            return service.verb, service.start_commands, service.has_shared_file

        # A host that has installed the package in a failed change still owes the restart that loads it.
        # No other host can have it, because each of these packages has a new random name.
        old, new = self.old[name], self.new[name]
        has_new_package = new.package not in (0, old.package)
        return self.needs_turn(name, host) or has_new_package or to_essentials(old) != to_essentials(new)

    def list_turn(self, name: str, host: str) -> list[str]:
        """Return the actions that a turn must have, in their order."""
        service = self.new[name]
        packages = ["packages"] if self.lacks_packages(name, host) else []
        before, after = (["before-start"], ["after-start"]) if service.start_commands else ([], [])
        return [*packages, "check", *before, *model.list_units(name, service), *after]


def has_files_of(step: Step, site: Site) -> bool:
    files = model.list_own_files(step.service, site[step.service], step.host)
    text = b"".join(files[f"/srv/{step.service}/{file}"][0] for file in ("conf", "password"))
    return step.files == text.decode().split()


def is_command_of(step: Step, site: Site) -> bool:
    return step.version == site[step.service].start_commands and has_files_of(step, site)


def is_subsequence(wanted: list[str], actions: list[str]) -> bool:
    remaining = iter(actions)
    return all(action in remaining for action in wanted)


def judge_success(change: Change) -> Iterator[Finding]:
    for name, host in change.list_instances():
        actions = change.list_actions(name, host)
        if change.needs_turn(name, host) and not is_subsequence(change.list_turn(name, host), actions):
            yield Finding(Anomaly.FALSE_STATUS, f"{name} on {host} ran {actions}, not {change.list_turn(name, host)}")
        if not change.may_take_turn(name, host) and set(actions) - {"check", "prepare"}:
            yield Finding(Anomaly.NEEDLESS_RESTART, f"{name} on {host} is unchanged, but ran {actions}")

    for step in change.journal:
        if step.kind in START_COMMANDS and step.host != change.crashed and not is_command_of(step, change.new):
            yield Finding(Anomaly.WRONG_STEP, f"`{step.kind}` of {step.service} on {step.host} lacked the change")
    yield from judge_prerequisites(change, change.journal)
    yield from judge_order(change)
    yield from judge_parallel_turns(change)


def judge_prerequisites(change: Change, steps: list[Step]) -> Iterator[Finding]:
    """Check that `prepare` and `before-start` of the change have found its package and its user."""
    for step in steps:
        service = change.new[step.service]
        if step.kind not in ("prepare", "before-start"):
            continue

        if service.package and f"{step.service}-{service.package}" not in step.packages:
            yield Finding(Anomaly.WRONG_STEP, f"`{step.kind}` of {step.service} on {step.host} lacked its package")
        if service.user and model.to_user(step.service, service) not in step.users:
            yield Finding(Anomaly.WRONG_STEP, f"`{step.kind}` of {step.service} on {step.host} lacked its user")


def judge_order(change: Change) -> Iterator[Finding]:
    """Check that a service begins only when those in its `after` have run their last command on each host."""
    turns = [(name, host) for name, host in change.list_instances() if change.needs_turn(name, host)]
    pending = {(name, host, "after-start" if change.new[name].start_commands else "check") for name, host in turns}

    for step in change.journal:
        pending.discard((step.service, step.host, step.kind))
        earlier = model.list_earlier(change.new, step.service) if (step.service, step.host) in turns else []
        if late := sorted(f"{name} on {host}" for name, host, _ in pending if name in earlier):
            yield Finding(Anomaly.WRONG_ORDER, f"`{step.kind}` of {step.service} on {step.host} preceded {late}")


def list_turn_spans(change: Change, name: str) -> list[tuple[str, int, int, int]]:
    """Return the host of each complete turn, and the positions of its `check` and its start commands in the journal."""
    spans = []
    for host in set(change.new[name].hosts) - {change.crashed}:
        positions = {}
        for position, step in enumerate(change.journal):
            if (step.service, step.host) == (name, host):
                positions[step.kind] = position
                if step.kind == "after-start" and {"check", "before-start"} <= positions.keys():
                    spans.append((host, positions["check"], positions["before-start"], position))
    return spans


def judge_parallel_turns(change: Change) -> Iterator[Finding]:
    """Check that one host at a time migrates, that the canary goes alone, and that `at-once` holds after it."""
    for name, service in change.new.items():
        spans = list_turn_spans(change, name)
        for _, _, migration, _ in spans:
            if len(hosts := [host for host, _, start, end in spans if start <= migration < end]) > 1:
                yield Finding(Anomaly.WRONG_ORDER, f"{sorted(hosts)} were between the start commands of {name} at once")

        # A host on which the service is new has nothing to interrupt.
        if service.hosts != change.old[name].hosts or change.crashed:
            continue

        for _, check, _, _ in spans:
            has_canary_passed = any(end < check for *_, end in spans)
            limit = model.count_turns_at_once(service) if has_canary_passed else 1
            if len(hosts := [host for host, start, _, end in spans if start <= check < end]) > limit:
                yield Finding(Anomaly.WRONG_ORDER, f"{sorted(hosts)} had their turns of {name} at once")


def judge_restart_counts(change: Change, name: str, counts: dict[str, range]) -> Iterator[Finding]:
    """Check how often each host has restarted or reloaded a service, and that no other service has had a turn."""
    for other, host in change.list_instances():
        actions = change.list_actions(other, host)
        if other != name and set(actions) - {"check"}:
            yield Finding(Anomaly.NEEDLESS_RESTART, f"{other} on {host} is unchanged, but ran {actions}")
        elif other == name and actions.count(name) not in counts[host]:
            kind = Anomaly.FALSE_STATUS if actions.count(name) < counts[host].start else Anomaly.NEEDLESS_RESTART
            yield Finding(kind, f"{name} on {host} ran {actions}, but needs {list(counts[host])} turns")


def judge_failure(change: Change) -> Iterator[Finding]:
    """Judge a change that has failed, and has been rolled back and undone."""
    bad = {name for name, service in change.new.items() if model.is_bad(service)}
    failed_hosts = {step.host for step in change.journal if step.has_failed} - {change.crashed}
    if len(failed_hosts) > 1:
        yield Finding(Anomaly.NEEDLESS_RESTART, f"the bad change has reached {sorted(failed_hosts)}")

    for name, host in change.list_instances():
        actions = change.list_actions(name, host)
        if actions and bad.intersection(model.list_earlier(change.new, name)):
            yield Finding(Anomaly.WRONG_ORDER, f"{name} on {host} comes after a failed service, but ran {actions}")
        if not change.may_take_turn(name, host) and set(actions) - {"check", "prepare"}:
            yield Finding(Anomaly.NEEDLESS_RESTART, f"{name} on {host} is unchanged, but ran {actions}")
        yield from judge_reversal(change, name, host)


def judge_reversal(change: Change, name: str, host: str) -> Iterator[Finding]:
    """Check that the way back has skipped `before-start`, and has ended with the old units and `after-start`."""
    commands = [step for step in change.list_commands(name, host) if step.kind in START_COMMANDS]
    migrations = [step for step in commands if step.kind == "before-start"]
    if not all(is_command_of(step, change.new) for step in migrations):
        yield Finding(Anomaly.WRONG_STEP, f"`before-start` of {name} ran on {host} with the restored files")
    yield from judge_prerequisites(change, migrations)

    old = change.old[name]
    if not commands or host not in old.hosts or not old.start_commands:
        return

    last = commands[-1]
    ending = [*model.list_units(name, old), "after-start"]
    actions = [action for action in change.list_actions(name, host) if action != "check"]
    if actions[-len(ending):] != ending or last.has_failed or not is_command_of(last, change.old):
        yield Finding(Anomaly.WRONG_STEP, f"{name} on {host} has not returned to its old version: {actions}")
