"""One name, one host: copies of a worker, hosts that want the same name, and clients in rollouts. Needs root."""

import json
import shutil

import pytest
from fixture.fleet import Fleet, Host, request
from fixture.hook_group import HookGroup
from fixture.hooks import COMMAND, HookHost
from fixture.processes import TIMEOUT, wait_for
from test_records import call, drain, list_records, post_step, take_step


def start_fleet(programs, processes):
    fleet = Fleet(programs, processes, 1)
    return fleet, fleet.start_member(fleet.members[0]).wait_until_served()


def make_hook(host, api="v2"):
    hook = HookHost(host.fleet.programs, host.fleet.processes, host.label, f"unix://{host.socket}", api)
    return hook.configure(rollout={"at-once": 1})


def list_findings(member):
    return [f"{one['level']}: {one['finding']}" for one in json.loads(member.diagnose())]


def wait_for_finding(member, start):
    wait_for(lambda: any(one.startswith(start) for one in list_findings(member)), f"doctor says {start!r}")


def test_copies_take_turns_and_a_host_gets_its_turn_back_after_a_reboot(programs, processes):
    fleet, member = start_fleet(programs, processes)
    worker, copy = fleet.start_worker("w1", fleet.make_token()).wait_until_served(), Host(fleet, "copy")
    worker.wait_for_enrolment()
    shutil.copytree(worker.data, copy.data)
    fleet.restart_worker(copy, None, "-name", "w1").wait_until_served()
    member.ctl("set", "/config/app/value", "one")
    hooks = {make_hook(host).start(): host for host in (worker, copy)}
    for hook in hooks:
        hook.wait_until_settled("one")
    holds = [hook.flag("hold-two") for hook in hooks]
    member.ctl("set", "/config/app/value", "two")
    first = wait_for(lambda: next((hook for hook in hooks if hook.count("begins", "two")), None), "one begins")
    [second] = set(hooks) - {first}
    wait_for(lambda: second.read() == "two" or "another daemon named w1" in second.read_log(), "the other has asked")
    assert second.read() == "one"
    wait_for_finding(member, "problem: w1: two daemons report under this name")
    assert drain(copy.as_root(), "/v2/self/drain", "reboot", "kernel") == 409
    check_a_copy_cannot_end_or_claim_the_turn(member, hooks[second])

    first.kill()
    for hold in holds:
        hold.unlink()
    # Both daemons are now younger than the holder's silence.
    for hook in first, second:
        fleet.restart_worker(hooks[hook], None, "-name", "w1").wait_until_served()
    first.start()
    second.wait_until_settled("two")
    order = [host for host, _, value in first.read_journal() if value == "two"]
    assert order == [first.name] * 3 + [second.name] * 2


def check_a_copy_cannot_end_or_claim_the_turn(member, copy):
    before, view = list_records(member), {"index": 1, "state": "s", "content": "c"}
    for step in {"kind": "applied", "view": view}, {"kind": "leave"}:
        assert post_step(copy.as_root(), step, before["revision"])[1]["verdict"] == "outdated"
    # A disk that was copied during the turn has an unfinished change too.
    for condition in "unfinished", "new":
        assert take_step(copy, "ask", 1, condition=condition)["wait"]["namesake"]
    assert list_records(member) == before


def test_the_second_user_of_a_name_is_refused(programs, processes):
    fleet, member = start_fleet(programs, processes)
    token = fleet.make_token()
    worker = fleet.start_worker("w1", token).wait_until_served()
    assert request(member.as_root(), "PUT", "/v2/admin/config", {"activeSize": 3})[0] == 200

    def join(label, name):
        return fleet.start_member(Host(fleet, label), "-peers", fleet.peers, "-name", name)

    def check_join_is_refused(label):
        assert join(label, "w1").process.wait(TIMEOUT) != 0
        assert "the name w1 belongs to an enrolled host" in processes.read_log(label)

    check_join_is_refused("as-member")
    follower, _, standby = (join(name, name).wait_until_served() for name in ("n2", "n3", "s1"))
    check_join_is_refused("as-standby")
    wait_for(lambda: "standby" in member.ctl("host", "list"), "the standby reports")
    for name in "s1", "w1":
        second = fleet.start_worker(f"second-{name}", token, "-name", name, "-peers", f"127.0.0.1:{follower.port}")
        second.wait_for_status(f"the name {name} is in use")
        assert f"refuses the enrolment of {name} from 127.0.0.1: the name {name} is in use" in member.diagnose()
    add = ["host", "add", "s1", "--role", "reader", "--dir", fleet.folder / "client"]
    assert "the name s1 is in use" in member.ctl(*add, status=4)
    assert [call(host.as_root(), "GET", "/v2/self")[1]["host"] for host in (standby, worker)] == ["s1", "w1"]
    assert call(standby.as_root(), "GET", "/v2/self/name?address=true")[1] == {"host": "s1", "address": "127.0.0.1"}
    assert set(fleet.list_hosts()) == {"w1"}


def test_a_worker_cannot_act_as_a_member_that_has_its_name(programs, processes):
    fleet, member = start_fleet(programs, processes)
    worker = fleet.start_worker("w1", fleet.make_token()).wait_until_served()
    assert drain(worker.as_root(), "/v2/self/drain", "reboot", "kernel") == 200
    member.ctl("snapshot", "save", fleet.folder / "backup")
    member.stop()
    shutil.rmtree(member.data)
    fleet.ctl("snapshot", "restore", fleet.folder / "backup", "--data-dir", member.data, "--name", "w1")
    fleet.start_member(member, "-name", "w1").wait_until_served()
    assert drain(worker.wait_until_served().as_root(), "/v2/self/drain", "reboot", "again") == 421
    wait_for_finding(member, "problem: w1: an enrolled host has the name of this member")
    assert take_step(member, "applied", 1) == "accepted"
    member.ctl("host", "forget", "w1")
    records = list_records(member)
    assert (len(records["rollouts"]), records["drains"], fleet.list_hosts()) == (1, [], {})


@pytest.mark.parametrize("settings", [{"rollout": {"at-once": 1}}, {"rollout": None, "verify": "true"}], ids=["written", "implied"])
def test_a_client_gets_its_files_and_stops_nobody(programs, processes, settings):
    fleet, member = start_fleet(programs, processes)
    files, host = fleet.add_client("grafana", "reader"), make_hook(member, "v3")
    client = HookHost(programs, processes, "grafana", f"https://127.0.0.1:{member.port}", "v3")
    client.etcdctl += [f"--{kind}-file={files}/etcd.{kind}" for kind in ("ca", "cert", "key")]
    host.put("one")
    client.configure(**settings).start().wait_until_settled("one")
    wait_for(lambda: "takes no turns" in client.hook("status"), "the status says so")
    failure = client.flag("fail-two")
    host.put("two")
    client.wait_for("rolled back", "one")
    assert list_records(member)["rollouts"] == []
    host.start().wait_until_settled("two")
    assert "applied on 1 host" in host.ctl("rollout", "wait", "/config/app", "--api", "v3")
    wait_for(lambda: "'is_reported': True" in str(client.read_progress()), "the client has reported")
    assert client.count("begins", "two") == 1
    client.kill()
    failure.unlink()
    client.start().wait_until_settled("two")
    client.kill()
    host.put("bad")
    host.wait_for("rolled back", "two")
    client.start().wait_for("halted", "two", "failed on n1")


def test_a_client_with_a_hook_file_obeys_the_halt_of_the_same_hook_from_a_key(programs, processes):
    group = HookGroup(programs, processes, "v2")
    hook = json.loads(group.to_hook()) | {"command": COMMAND, "templates": [group.to_template("")]}
    group.change(json.dumps(hook), "one")
    files = group.fleet.add_client("grafana", "worker")
    client = HookHost(programs, processes, "grafana", f"https://127.0.0.1:{group.member.port}")
    client.etcdctl += [f"--{kind}-file={files}/etcd.{kind}" for kind in ("ca", "cert", "key")]
    client.configure(rollout={"at-once": 1}).start().wait_until_settled("one")
    client.kill()

    group.member.ctl("set", "/config/app/value", "bad")
    wait_for(lambda: "halted" in json.dumps(list_records(group.member)), "the rollout halts")
    group.member.ctl("set", "/unrelated", "1")
    client.start().wait_for("halted", "one", "failed on w1")

    group.member.ctl("set", "/config/app/value", "two")
    client.wait_until_settled("two")
    assert client.count("begins", "bad") == 0
