"""The fleet of 0.2.0 opens whole: enrolments, rollout records and hook state. tests/data/releases/make recorded it."""

import json
import shutil
from pathlib import Path

import pytest
from fixture.fleet import Fleet, Host, request
from fixture.processes import run, wait_for

ARCHIVE = Path(__file__).parents[1] / "data/releases/65ddf17c.tar.gz"
CLIENT, PEER = "127.33.0.4:10410", "127.33.0.4:10710"


def narrow(actual, recorded):
    """Return `actual` without the fields that later releases have added."""
    if isinstance(recorded, dict):
        return {name: narrow(actual[name], value) for name, value in recorded.items()}
    if isinstance(recorded, list):
        return [narrow(*pair) for pair in zip(actual, recorded, strict=True)]
    return actual


@pytest.fixture
def fleet(programs, processes):
    fleet = Fleet(programs, processes, 1)
    run("tar", "-xf", ARCHIVE, "-C", fleet.folder, "--strip-components=1", "fleet")
    fleet.peers = PEER
    return fleet


def start_member(fleet):
    return fleet.start_member(fleet.members[0], "-addr", CLIENT, "-peer-addr", PEER).wait_until_served()


def check_access(fleet):
    [member] = fleet.members
    recorded = json.loads((fleet.folder / "enrolled.json").read_text())
    assert narrow(json.loads(member.ctl("-o", "json", "host", "list", "--enrolled")), recorded) == recorded
    assert "new disk" in member.ctl("host", "show", "n1")

    def as_client(name, *arguments, status=0):
        files = [f"--{kind}-file={fleet.folder}/{name}/etcd.{kind}" for kind in ("ca", "cert", "key")]
        return fleet.ctl("-C", f"https://{CLIENT}", *files, *arguments, status=status)

    assert as_client("laptop", "get", "/config/app/value") == "bad\n"
    assert as_client("laptop", "v3", "get", "/config/app/value") == "/config/app/value\nbad\n"
    as_client("laptop", "set", "/config/app/value", "x", status=4)
    assert "access is refused" in as_client("stolen", "get", "/config/app/value", status=2)


def read_rollouts(member):
    return json.loads(request(member.as_root(), "GET", "/v2/rollouts")[1])["rollouts"]


def test_enrolments_and_records_survive_a_raise_and_a_restart(fleet):
    recorded = json.loads((fleet.folder / "rollouts.json").read_text())["rollouts"]
    for is_raised in (False, True):
        member = start_member(fleet)
        assert (member.ctl("cluster-version") != "4\n") == is_raised
        check_access(fleet)
        assert narrow(read_rollouts(member), recorded) == recorded
        member.ctl("cluster-version", "raise")
        member.stop()


def test_the_backup_is_restored(fleet):
    shutil.rmtree(fleet.folder / "n1")
    fleet.ctl("snapshot", "restore", fleet.folder / "backup.snap", "--name", "n1", "--data-dir", fleet.folder / "n1")
    member = start_member(fleet)
    check_access(fleet)
    assert [[host["name"] for host in one["hosts"]] for one in read_rollouts(member)] == [["w1"], ["w1"]]
    fleet.restart_worker(Host(fleet, "w1"), None).wait_until_served()
    fleet.restart_worker(Host(fleet, "w2"), None).wait_for_status("revoked")


@pytest.mark.parametrize("is_raised", [False, True])
def test_hooks_repeat_nothing_and_roll_back_to_their_last_good_files(fleet, is_raised):
    member = start_member(fleet)
    if is_raised:
        member.ctl("cluster-version", "raise")
    worker = fleet.restart_worker(Host(fleet, "w1"), None).wait_until_served()
    script = 'mount --bind . /mnt && exec "$0" -C "$1" hook run --all --dir /mnt/hooks.d --state-dir /mnt/hooks'
    etcdctl = fleet.programs / "etcdctl"
    fleet.processes.start("hooks", "unshare", "--mount", "sh", "-c", script, etcdctl, f"unix://{worker.socket}")
    states = ["app-v2: rolled back", "app-v3: rolled back", "plain: up to date"]
    wait_for(lambda: all(state in member.ctl("host", "list") for state in states), "the hooks report")

    commands = fleet.folder / "commands"
    commands.touch()
    member.ctl("set", "/config/app/value", "bad again")
    member.ctl("v3", "put", "/config/app/value", "bad again")
    expected = [f"/mnt/rendered/app-{api}.conf:{value}" for api in ("v2", "v3") for value in ("bad again", "good")]
    expected.append("/mnt/rendered/plain.conf:bad again")
    wait_for(lambda: set(expected) <= set(commands.read_text().splitlines()), "both rollbacks")
    assert sorted(commands.read_text().splitlines()) == expected
