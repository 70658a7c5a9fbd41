"""What git says about a service, the keys that follow from it, and the kinds of edit."""

import json
from dataclasses import dataclass, field, replace
from pathlib import Path

from .paths import choose_paths, to_directory, to_items, to_listing
from .services import Response
from .witness import State

CONTROL = str(Path(__file__).with_name("control"))
SERVICES = ("web", "api")
BALANCER = "lb"


@dataclass(frozen=True)
class Defect:
    """The expected effect of a bad revision."""

    # The restarts that a host needs to try the revision and to recover.
    restarts: int
    # Whether it fails on every host, and must therefore stop at the first one.
    stops_at_canary: bool = True
    # If it is not certain to fail, the exit status of its job says which result the oracle demands.
    is_certain: bool = True


@dataclass(frozen=True)
class Revision:
    value: str = "v0"
    template: str = "t0"
    unused: str = "u0"
    comment: str = ""
    verb: str | None = None
    command_label: str = "c0"
    verify_label: str = "p0"
    paths: tuple = ()
    prunes: bool = False
    # The paths of the *companion*, a second hook that has only files. It exists only while it has paths.
    companion_paths: tuple = ()
    # The label of `prepare`.
    preparation: str | None = None
    after: str | None = None
    at_once: int = 1
    min_healthy: int | str | None = None
    # These override the settings of the hook.
    settings: dict = field(default_factory=dict)
    defect: Defect | None = None

    def to_state(self):
        """Return the state of an instance on which this revision is in force."""
        text = f"{self.value} {self.template}"
        listing = to_listing(self.paths)
        return State(text, Response(text, self.command_label, listing), listing, to_listing(self.companion_paths))

    def to_keys(self, name, destination, timers):
        prefix = f"/config/{name}"
        template = f"{{{{ get('{prefix}/value') }}}} {self.template}\n"
        if name == BALANCER:
            template += "".join(to_route_template(service) for service in SERVICES)
            hook = self.to_follower_hook(prefix)
        else:
            hook = self.to_rollout_hook(name, prefix)

        check = "read -r line <{{path}}; case $line in *invalid*) exit 1 ;; esac"
        hook["templates"] = [{"dest": f"{destination}/{name}.conf", "source-key": f"{prefix}/template", "check": check}]
        hook |= timers.hooks[name] | self.settings
        values = {"value": self.value, "template": template, "unused": self.unused}
        if self.prunes:
            items = to_items(self.paths, f"{destination}/{name}.d", f"{prefix}/paths")
            hook |= {"files": hook.pop("templates") + items, "prune": True}
            values["paths"] = to_directory(self.paths)

        hooks = {name: f"# {self.comment}\n{json.dumps(hook)}\n"}
        if self.companion_paths:
            items = to_items(self.companion_paths, f"{destination}/{name}-companion.d", f"{prefix}/companion")
            hooks[f"{name}-companion"] = json.dumps({"key": f"{prefix}/companion", "files": items, "prune": True})
            values["companion"] = to_directory(self.companion_paths)
        return {f"/hooks/{name}": hooks, prefix: values}

    def to_follower_hook(self, prefix):
        return {
            "key": [prefix, *(f"/services/{service}" for service in SERVICES)],
            "command": ["bash", CONTROL, self.verb or "reload", BALANCER, self.command_label],
        }

    def to_rollout_hook(self, name, prefix):
        hook = {
            "key": prefix,
            "services": [name],
            "command": ["bash", CONTROL, self.verb or "restart", name, self.command_label],
            "verify": ["bash", CONTROL, "verify", name, self.verify_label],
            "on-failure": "rollback",
            "rollout": {"at-once": self.at_once},
        }
        if self.preparation:
            hook["prepare"] = ["bash", CONTROL, "prepare", name, self.preparation]
        if self.after:
            hook["after"] = [self.after]
        if self.min_healthy:
            hook["min-healthy"] = self.min_healthy
        return hook


def to_route_template(service):
    return f"{service}{{% for backend in ls('/services/{service}') %}} {{{{ backend.value }}}}{{% endfor %}} \n"


# Each kind of edit maps a number, which is new for each edit, to the fields that it changes.
GOOD_EDITS = {
    "value": lambda n: {"value": f"v{n}"},
    "template": lambda n: {"template": f"t{n}"},
    "command": lambda n: {"command_label": f"c{n}"},
    "value and command": lambda n: {"value": f"v{n}", "command_label": f"c{n}"},
    "verify": lambda n: {"verify_label": f"p{n}"},
    "comment": lambda n: {"comment": str(n)},
    "unused key": lambda n: {"unused": f"u{n}"},
    "nothing": lambda n: {},
    "paths": lambda n: {"paths": choose_paths(n), "prunes": True},
    "prune": lambda n: {"prunes": True},
    "companion": lambda n: {"companion_paths": choose_paths(n)},
    "retirement": lambda n: {"companion_paths": ()},
    "value and prepare": lambda n: {"value": f"v{n}", "preparation": f"r{n}"},
}

BAD_EDITS = {
    "crashing value": lambda n: {"value": f"crash{n}", "defect": Defect(restarts=2)},
    "refused value": lambda n: {"value": f"refused{n}", "defect": Defect(restarts=2)},
    "short-lived value": lambda n: {"value": f"short-lived{n}", "defect": Defect(restarts=2)},
    "invalid value": lambda n: {"value": f"invalid{n}", "defect": Defect(restarts=0)},
    "value that one host rejects": lambda n: {
        "value": f"not-on-w{1 + n % 2}-{n}",
        "defect": Defect(restarts=2, stops_at_canary=False),
    },
    "crashing template": lambda n: {"template": f"crash{n}", "defect": Defect(restarts=2)},
    "failing template": lambda n: {"template": f"{{{{ fail(host.name ~ {n}) }}}}", "defect": Defect(restarts=0)},
    "missing command": lambda n: {"settings": {"command": f"missing-{n}"}, "defect": Defect(restarts=1)},
    "value and missing command": lambda n: {
        "value": f"v{n}",
        "settings": {"command": f"missing-{n}"},
        "defect": Defect(restarts=1),
    },
    "stopping command": lambda n: {"verb": "stop", "command_label": f"c{n}", "defect": Defect(restarts=1)},
    "failing verify": lambda n: {"settings": {"verify": f"false {n}"}, "defect": Defect(restarts=1)},
    "missing user": lambda n: {"settings": {"user": f"missing-{n}"}, "defect": Defect(restarts=0)},
    "bad paths": lambda n: GOOD_EDITS["paths"](n) | BAD_EDITS["refused value"](n),
    "failing prepare": lambda n: {"value": f"v{n}", "preparation": f"refused{n}", "defect": Defect(restarts=0)},
}


def edit(revision, kind, number):
    return replace(revision, **(GOOD_EDITS | BAD_EDITS)[kind](number))
