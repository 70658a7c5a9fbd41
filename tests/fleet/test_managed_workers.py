"""Managed TLS: an enrolled worker with another token or another name. Needs root."""

import signal

import pytest
from fixture.fleet import Fleet, connect, request, send
from fixture.gateway import encode
from fixture.processes import kill_tree, run, wait_for


@pytest.fixture
def fleet(programs, processes):
    fleet = Fleet(programs, processes, 1)
    fleet.start_member(fleet.members[0]).wait_until_served()
    return fleet


@pytest.fixture
def token(fleet):
    return fleet.make_token()


@pytest.fixture
def worker(fleet, token):
    return fleet.start_worker("w1", token).wait_until_served()


def test_a_new_token_allows_a_new_name(fleet, worker):
    fleet.restart_worker(worker, fleet.make_token(), "-name", "renamed").wait_until_served()
    wait_for(lambda: worker.read_enrolment()["name"] == "renamed", "an accepted name is saved")
    fleet.restart_worker(worker, None, "-name", "renamed").wait_until_served()


def test_a_wrong_start_destroys_nothing(fleet, worker, token):
    before, foreign = worker.wait_for_enrolment(), fleet.make_token(secret=fleet.ctl("secret", "new"))
    fleet.restart_worker(worker, foreign).wait_for_status("the join token is of another cluster")
    fleet.restart_worker(worker, token, "-name", "n1").wait_for_status("n1 is a member")
    worker.stop()
    assert "is enrolled as w1" in run(*worker.command("-proxy", "on", "-peers", fleet.peers, "-name", "w2"), status=78)
    assert worker.read_enrolment() == before
    fleet.restart_worker(worker, None).wait_until_served()


def test_a_key_keeps_its_token_and_role(fleet, worker, token):
    worker.wait_for_enrolment()
    before, other = fleet.list_hosts(), fleet.make_token()
    reader = fleet.make_token(role="reader")
    fleet.restart_worker(worker, other).wait_until_served()
    wait_for(lambda: worker.read_enrolment()["token"] == other.split(".")[1], "a member has seen the token")
    fleet.restart_worker(worker, reader).wait_until_served()
    worker.wait_for_log("the new join token is not used: this host is enrolled with the role worker")
    before["w1"]["laterTokens"] = sorted(one.split(".")[1] for one in [other, reader])
    after = fleet.list_hosts()
    # The restarted worker has used its key again.
    assert after["w1"].pop("lastUsed") >= before["w1"].pop("lastUsed")
    assert after == before
    assert "stay enrolled: w1" in fleet.members[0].ctl("token", "revoke", token)
    fleet.members[0].ctl("host", "forget", "w1")
    wait_for(lambda: fleet.list_hosts().get("w1", {}).get("role") == "reader", "it enrols with the new role")


def test_a_host_has_its_own_rate(fleet):
    files, [ca] = fleet.add_client("restless", "reader"), fleet.list_hosts()["restless"]["cas"]

    def change_cas(number):
        body = {"name": "restless", "cas": [ca, f"{number:016x}"]}
        return request(connect(fleet.members[0].port, files), "POST", "/v2/enrolment", body)[0]

    # Far below the burst of enrolments.
    assert next((status for status in map(change_cas, range(100)) if status != 200), None) == 429


def test_a_client_keeps_its_role(fleet):
    [member], files = fleet.members, fleet.add_client("monitor", "reader")
    add = ["host", "add", "monitor", "--dir", files]
    assert "is enrolled with the role reader" in member.ctl(*add, "--role", "root", status=4)
    member.ctl(*add)
    assert fleet.list_hosts()["monitor"]["role"] == "reader"
    add = ["host", "add", "typo", "--dir", fleet.folder / "typo"]
    assert "--role is required" in member.ctl(*add, status=1)
    assert "does not exist" in member.ctl(*add, "--role", "raeder", status=4)
    assert not (fleet.folder / "typo").exists()
    for client, status in [(files, 401), (fleet.add_client("alice", "root"), 200)]:
        assert request(connect(member.peer_port, client), "PUT", "/v2/admin/config", {"activeSize": 5})[0] == status


def test_a_worker_has_no_warning_but_of_the_secret(fleet, worker):
    assert '{"level":"ok","check":"managed TLS"' in worker.diagnose()
    warning = "this worker has the secret of the cluster"
    assert warning not in fleet.processes.read_log(worker.label)
    fleet.restart_worker(worker, None, "-peer-secret-file", fleet.secret_file).wait_for_log(warning)


def test_the_role_of_an_enrolled_host_cannot_be_removed(fleet, worker):
    [member] = fleet.members
    fleet.add_client("app", "worker")
    assert "in use by app, w1" in member.ctl("role", "remove", "worker", status=1)
    assert "in use by app, w1" in request(member.as_root(), "POST", "/v3/auth/role/delete", {"role": "worker"})[1]
    assert worker.try_read()[0] == 404

    member.ctl("host", "revoke", "w1")
    member.ctl("host", "forget", "app")
    member.ctl("role", "remove", "worker")


@pytest.mark.usefixtures("worker")
def test_a_role_that_was_removed_without_managed_tls_is_reported(fleet):
    [member] = fleet.members
    member.stop()
    member.start("-tls", "off", "-peer-secret-file", fleet.secret_file).wait_until_served()
    member.ctl("role", "remove", "worker")

    member.stop()
    fleet.start_member(member).wait_until_served()
    assert "since their role worker does not exist: w1" in member.diagnose()


def test_revoking_the_token_of_a_running_worker_and_forgetting_it_are_warned_of(fleet):
    [member] = fleet.members
    tokens = {name: fleet.make_token() for name in ("w1", "w2")}
    for name, token in tokens.items():
        fleet.start_worker(name, token).wait_until_served()
    wait_for(lambda: member.ctl("-o", "json", "host", "list").count('"reporting"') == 3, "all hosts report")

    assert "w1 has just reported; if it still runs, it is listed again" in fleet.read_warnings("host", "forget", "w1")
    assert "give the hosts of this token a new one" in fleet.read_warnings("token", "revoke", tokens["w2"])
    assert "it is cut off until you give it a new join token" in fleet.read_warnings("host", "forget", "w2")

    fleet.add_client("ann", "reader")
    assert fleet.read_warnings("host", "forget", "ann") == ""


def test_a_v3_watch_is_resumed_unless_its_worker_was_revoked(fleet, worker, token):
    member, revoked = fleet.members[0], fleet.start_worker("w2", token).wait_until_served()
    creation = {"create_request": {"key": encode("/config/a")}}
    with send(worker.as_root(), "POST", "/v3/watch", creation) as resumed, send(revoked.as_root(), "POST", "/v3/watch", creation) as ended:
        assert b'"created":true' in resumed.readline() and b'"created":true' in ended.readline()

        # The worker loses its connection first, so no member ends the watch for it.
        revoked.process.send_signal(signal.SIGSTOP)
        kill_tree(member.process)
        fleet.start_member(member).wait_until_served()
        member.ctl("host", "revoke", "w2")
        revoked.process.send_signal(signal.SIGCONT)

        member.ctl("v3", "put", "/config/a", "1")
        assert b"the host w2 was revoked" in ended.read()
        assert b'"events"' in resumed.readline()


def test_the_v3_watch_of_a_revoked_worker_ends_although_its_member_is_dead(programs, processes):
    fleet = Fleet(programs, processes, 3, elections=())
    for member in fleet.members:
        fleet.start_member(member, "-peers", fleet.peers, "-cluster-size", "3")
    fleet.wait_for_voters()
    worker = fleet.start_worker("w1", fleet.make_token(), "-peers", f"127.0.0.1:{fleet.members[0].port}")
    worker.wait_until_served()

    creation = {"create_request": {"key": encode("/config/a")}}
    with send(worker.as_root(), "POST", "/v3/watch", creation) as watch:
        assert b'"created":true' in watch.readline()

        worker.process.send_signal(signal.SIGSTOP)
        kill_tree(fleet.members[0].process)
        survivor = fleet.members[1].wait_until_served()
        survivor.ctl("host", "revoke", "w1")
        fleet.members[2].wait_until_served()
        worker.process.send_signal(signal.SIGCONT)

        assert b"the host w1 was revoked" in watch.read()
