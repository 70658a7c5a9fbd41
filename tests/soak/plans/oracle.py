"""Compares a plan with what a host has done."""

from collections import Counter


def list_effects(before, after, steps):
    """Return what has happened on a host, given its files before and after, and the commands that it has logged."""
    effects = Counter(steps)
    for path in before.keys() | after.keys():
        if path not in before:
            effects[f"add {path}"] = 1
        elif path not in after:
            effects[f"remove {path}"] = 1
        elif before[path] != after[path]:
            effects[f"change {path}"] = 1
    return effects


def list_changes(plan, host):
    return [change for change in plan["changes"] if host in change["hosts"]]


def to_step(change, command):
    """Return the line that a host logs for a planned command."""
    subject = command["text"] if command["kind"] in ("restart", "reload", "stop") else change["service"]
    return f"{subject} {command['kind']}"


def list_predictions(plan, host):
    """Return the effects on a host that a plan names as certain, and those that it marks as unknown."""
    certain = Counter()
    unknown = Counter()
    for change in list_changes(plan, host):
        named = [(f"{file['action']} {file['path']}", file) for file in change["files"]]
        named += [(to_step(change, command), command) for command in change["commands"]]

        # The host is up and all secrets are readable, so few marks have an excuse.
        has_other_paths = any(file["action"] != "change" for file in change["files"])
        # Only the host knows which packages it lacks. turns.py judges what follows from them.
        has_packages = any(command["kind"] == "packages" for command in change["commands"])
        for effect, item in named:
            reason = item["unknown"] or ""
            may_repeat_prepare = "undone" in reason
            is_unknown = reason and (has_other_paths or has_packages or may_repeat_prepare)
            (unknown if is_unknown else certain)[effect] += 1
    return certain, unknown


def alters_host(effect: str) -> bool:
    """Return whether an effect makes a host "changed". An announcer counts only if it replaces an earlier one."""
    if "etcd-announce@" in effect:
        return effect.startswith("change ")
    return not effect.endswith(" check")


def list_errors(plan, host, before, after, steps, has_crashed=False):
    effects = list_effects(before, after, steps)
    certain, unknown = list_predictions(plan, host)
    if has_crashed:
        # The host may repeat the interrupted turn once.
        unknown += certain + unknown

    errors = [f"planned but not done: {effect}" for effect in certain - effects]
    errors += [f"done but not planned: {effect}" for effect in effects - certain - unknown]

    for change in list_changes(plan, host):
        for file in change["files"]:
            path = file["path"]
            # The other files are binary or secret.
            has_diff = path.endswith("/conf") and path in before and path in after
            if has_diff and not is_diff_of(file["diff"] or "", before[path][0], after[path][0]):
                errors.append(f"wrong diff of {path}: {file['diff']!r}")
    return errors


def list_errors_of_silent_host(plan, host, verdict, is_affected):
    """Check that nothing was promised or claimed for a host that is off."""
    changes = list_changes(plan, host)
    errors = [f"{change['service']} is planned as certain" for change in changes if not change["unknown"]]
    if is_affected and not changes:
        errors.append("the plan omits the host")
    if verdict == "changed" or (is_affected and verdict != "unknown"):
        errors.append(f"apply calls the host {verdict}")
    return errors


def list_errors_of_return(plans, host, steps):
    """Check that a host has caught up with each command at most once, and only with commands of the missed plans."""
    changes = [change for plan in plans for change in list_changes(plan, host)]
    named = {to_step(change, command) for change in changes for command in change["commands"]}
    return [f"done but not planned: {step}" for step in Counter(steps) - Counter(named)]


def is_diff_of(diff, old, new):
    old_lines = set(old.decode().splitlines())
    new_lines = set(new.decode().splitlines())
    expected = {f"-{line}" for line in old_lines - new_lines} | {f"+{line}" for line in new_lines - old_lines}
    return expected == {line for line in diff.splitlines() if line.startswith(("-", "+"))}
