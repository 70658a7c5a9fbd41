"""What a revoked or forgotten host loses. The test plays the hooks and the reboots. Needs root."""

import json

from fixture.fleet import Fleet, Host, request
from fixture.processes import wait_for
from test_names import list_findings, start_fleet
from test_records import drain, list_records, set_key, take_step

LOCKS = "/coreos.com/updateengine/rebootlock"


def hold(member, holders, group=""):
    """Fill a reboot lock with machine ids, each with the name of a worker or, as locksmith does, with none."""
    for machine, name in holders.items():
        if name:
            member.ctl("set", f"{LOCKS}/hosts/{machine}", json.dumps({"name": name, "worker": True}))
    value = {"semaphore": 0, "max": len(holders), "holders": sorted(holders)}
    member.ctl("set", f"{LOCKS}{group}/semaphore", json.dumps(value))


def read_lock(member, group=""):
    lock = json.loads(member.ctl("get", f"{LOCKS}{group}/semaphore"))
    return lock["semaphore"], lock["holders"]


def test_a_revoked_host_holds_nothing(programs, processes):
    fleet, member = start_fleet(programs, processes)
    worker = fleet.start_worker("w1", fleet.make_token()).wait_until_served()
    index = set_key(member, 1)
    assert take_step(worker, "ask", index) == "accepted"
    assert take_step(member, "ask", index)["wait"]["kind"] == "busy"
    assert drain(worker.as_root(), "/v2/self/drain", "reboot", "kernel") == 503, "a reboot waits for the turn"
    # A broken host keeps its turn, and may reboot.
    take_step(worker, "failed", index, phase="failed", reason="exit 1")
    assert drain(worker.as_root(), "/v2/self/drain", "reboot", "kernel") == 200
    assert list_records(member)["rollouts"][0]["hosts"][1]["hasTurn"]
    hold(member, {"a1": "w1", "b2": "w2"})
    assert request(member.as_root(), "PUT", "/v2/hosts/w1/revoked")[0] == 204
    assert (read_lock(member), list_records(member)["drains"]) == ((1, ["b2"]), [])
    assert member.ctl("ls", f"{LOCKS}/hosts") == f"{LOCKS}/hosts/b2\n"
    index = set_key(member, 2)
    assert (take_step(member, "ask", index), take_step(member, "applied", index)) == ("accepted", "accepted")
    assert [(host["name"], host["appliedIndex"]) for host in list_records(member)["rollouts"][0]["hosts"]] == [("n1", index)]
    # A wait also needs each hook to confirm that it has read its keys again, which these steps never do.
    awaited = member.ctl("rollout", "wait", "/config/app", "--timeout", "0.5", status=5)
    assert "n1" in awaited and "w1" not in awaited
    hold(member, {"a1": "w1"})
    wait_for(lambda: read_lock(member) == (1, []), "the leader completes a revocation")


def test_a_forgotten_host_leaves_the_reboot_lock_of_each_group(programs, processes):
    fleet = Fleet(programs, processes, 1)
    member, worker = fleet.members[0].start().wait_until_served(), Host(fleet, "w1")
    machine = fleet.folder / "machine-id"
    machine.write_text("a1\n")
    enter = ["unshare", "--mount", "sh", "-ec", 'mount --bind "$0" /etc/machine-id; exec "$@"', machine]
    worker.process = processes.start("w1", *enter, *worker.command("-proxy", "on", "-peers", fleet.peers))
    wait_for(lambda: "w1 " in member.ctl("host", "list"), "the worker reports")
    hold(member, {"b2": "gone", "c3": "w3"})
    hold(member, {"a1": None, "d4": None}, "/groups/db")
    member.ctl("set", f"{LOCKS}/groups/broken/semaphore", "no lock")
    assert drain(member.as_root(), "/v2/hosts/w3/drain", "reboot", "kernel") == 200
    assert [one for one in list_findings(member) if "reboot lock" in one] == [
        "warning: d4 holds the reboot lock of the group db, and is unknown to the cluster",
        "warning: gone holds the reboot lock, and is unknown to the cluster",
        "warning: w3 holds the reboot lock, and is silent",
    ]
    worker.stop()
    for name, default, group in [
        ("w1", (0, ["b2", "c3"]), (1, ["d4"])),
        ("w3", (1, ["b2"]), (1, ["d4"])),
        ("gone", (2, []), (1, ["d4"])),
        ("d4", (2, []), (2, [])),
    ]:
        member.ctl("host", "forget", name)
        assert (read_lock(member), read_lock(member, "/groups/db")) == (default, group)
