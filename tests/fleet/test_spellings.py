"""A bad value stops at one host and can be undone, however the write and the hook are spelled. Needs root."""

import json

import pytest
from fixture.fleet import request, write_private
from fixture.processes import run, wait_for
from test_command_units import Units, read_unit

KEY = "/units/app"
FILE = "/etc/app.conf"
# The unit notes each bad value that it loads, and crashes.
CRASH = f"grep -s bad {FILE} >>/run/loaded\n"

ACTIONS = {"setting": {"restart": "app"}, "command": {"command": "systemctl restart app"}}
DEFAULTS = {"implied": {}, "written": {"rollout": {"at-once": 1}, "on-failure": "rollback"}}


def write_by_txn(fleet, value):
    file = fleet.processes.folder / "txn.json"
    file.write_text(json.dumps({"then": [{"action": "set", "key": KEY, "value": value}]}))
    fleet.member.ctl("txn", file)


def write_by_apply(fleet, value):
    file = fleet.processes.folder / "keys.yaml"
    file.write_text(json.dumps({"keys": {"/units": {"app": value}}}))
    fleet.member.ctl("apply", file, "--yes", "--take-over")


def write_by_curl(fleet, value):
    run("curl", "-fsS", "--unix-socket", fleet.member.socket, "-XPUT", f"http://localhost/v2/keys{KEY}", "-d", f"value={value}")


def write_with_lease(fleet, value):
    fleet.member.ctl("v3", "put", KEY, value, "--lease", fleet.member.ctl("v3", "lease", "grant", "600").split()[1])


WRITES = {
    "v2": {
        "set": lambda fleet, value: fleet.member.ctl("set", KEY, value),
        "update": lambda fleet, value: fleet.member.ctl("update", KEY, value),
        "txn": write_by_txn,
        "curl": write_by_curl,
        "ttl": lambda fleet, value: fleet.member.ctl("set", KEY, value, "--ttl", "600"),
        "apply": write_by_apply,
    },
    "v3": {
        "put": lambda fleet, value: fleet.member.ctl("v3", "put", KEY, value),
        "lease": write_with_lease,
    },
}


def list_phases(fleet):
    [rollout] = json.loads(request(fleet.member.as_root(), "GET", "/v2/rollouts")[1])["rollouts"]
    return [host["phase"] for host in rollout["hosts"]]


@pytest.mark.parametrize("api", WRITES)
@pytest.mark.parametrize("defaults", DEFAULTS)
@pytest.mark.parametrize("action", ACTIONS)
def test_a_bad_value_reaches_one_of_three_hosts_and_an_undo_restores_the_key(programs, processes, action, defaults, api):
    fleet = Units(programs, processes, ["w1", "w2", "w3"])
    read = ["get", KEY]
    if api == "v3":
        read = ["v3", "get", KEY, "--print-value-only"]
        fleet.member.ctl("v3", "role", "grant-permission", "production.host", "--prefix", "read", "/units/")
        fleet.member.ctl("v3", "put", KEY, "one")

    for host in fleet.workers:
        write_private(host.root / "run/crashes.app.service", CRASH)
    fleet.start_unit()
    template = {"dest": FILE, "inline": f"{{{{ get('{KEY}') }}}}"}
    fleet.add_hook(api=api, templates=[template], **ACTIONS[action], **DEFAULTS[defaults], **{"healthy-for": 0})
    wait_for(lambda: KEY in fleet.member.ctl("history", "--tracked"), "the cluster records the hook's key", interval=0.2)

    for name, write in WRITES[api].items():
        value = f"bad-{name}"
        write(fleet, value)
        wait_for(lambda: "rolled-back" in list_phases(fleet), f"a host rolls {value} back", interval=0.2)
        assert [(host.read(FILE), read_unit(host)[0]) for host in fleet.workers] == [("one", True)] * 3, name

        change = json.loads(fleet.member.ctl("-o", "json", "history", KEY, "--api", api))["changes"][0]["id"]
        fleet.member.ctl("undo", str(change), "--wait")
        assert fleet.member.ctl(*read) == "one\n", name
        assert list_phases(fleet) == ["applied"] * 3, name
        assert [value in (host.read("/run/loaded") or "").split() for host in fleet.workers].count(True) == 1, name
