"""Managed TLS: replacing the secret, and restoring a backup. Needs root."""

import signal
import subprocess

from fixture.fleet import Fleet, Host, connect, repeating, request, write_private
from fixture.processes import TIMEOUT, wait_for


def test_replacing_the_secret_and_restoring(programs, processes):
    fleet = Fleet(programs, processes, 1)
    [member], old_token = fleet.members, fleet.make_token()
    fleet.start_member(member).wait_until_served().ctl("set", "/config/a", "1")
    running, stopped = [fleet.start_worker(name, old_token) for name in ["running", "stopped"]]
    running.wait_until_served()
    stopped.wait_until_served().stop()
    updated, forgotten = fleet.add_client("updated", "reader"), fleet.add_client("forgotten", "reader")
    old, new = fleet.secret, fleet.ctl("secret", "new")

    def reload(count, *secrets):
        write_private(fleet.secret_file, "".join(secrets))
        member.process.send_signal(signal.SIGHUP)
        member.wait_for_log("certificates and secrets reloaded", count)

    def read_as_client():
        return request(connect(member.port, updated, updated / "etcd.ca"), "GET", "/v2/keys/config/a")[0]

    def write_as_worker():
        return request(running.as_root(), "PUT", "/v2/keys/services/a", "value=1")[0]

    with repeating(read_as_client) as reads, repeating(write_as_worker) as writes:
        reload(1, old, new)
        fleet.add_client("updated", "reader")
        wait_for(lambda: 'lack the new CA: forgotten, stopped"' in member.diagnose(), "doctor names the others")
        reload(2, new, old)
        with_old_token = fleet.start_worker("between", old_token).wait_until_served()
        wait_for(lambda: len(fleet.list_hosts()["between"]["cas"]) == 2, "it gets the new CA")
        paused = fleet.start_worker("paused", old_token).wait_until_served()
        wait_for(lambda: len(fleet.list_hosts()["paused"]["cas"]) == 2, "it gets the new CA")
        paused.stop()
        reload(3, new)
        assert 'no current CA: forgotten, stopped"' in member.diagnose()
        assert "no CA of the current" in request(connect(member.port, forgotten), "GET", "/v2/keys/config/a")[1]
        check_in = {"name": "a", "token": old_token, "cas": ["0" * 16]}
        status, body = request(connect(member.port, forgotten), "POST", "/v2/enrolment", check_in)
        assert status == 403 and "not made from a secret" in body
        fleet.restart_worker(stopped, old_token).wait_for_status("its secret was replaced")
        fleet.restart_worker(stopped, fleet.make_token()).wait_until_served()
    assert set(reads) == {200} and set(writes) <= {200, 201}
    check_the_old_ca_stays_dropped(fleet, with_old_token)
    check_a_new_token_trusts_only_its_ca(fleet, paused, old)
    check_a_refused_secret_admits_nobody(fleet)
    check_restore(fleet, running)


def check_the_old_ca_stays_dropped(fleet, worker):
    def count_cas():
        return len(worker.read_enrolment()["cas"])

    wait_for(lambda: count_cas() == 1, "the worker drops the old CA")
    worker.stop()
    # No member is there to correct what the old token might add.
    options = ["-peers", f"127.0.0.1:{worker.peer_port}", "-join-token-file", fleet.folder / "between.token"]
    worker.start("-proxy", "on", *options)
    worker.wait_for_status("connection refused")
    assert count_cas() == 1


def check_a_new_token_trusts_only_its_ca(fleet, worker, old):
    """The worker has not heard that the old secret was dropped, and finds a server that has it."""
    other = Host(fleet, "other").start("-tls", "managed", "-peer-secret-file", write_private(fleet.folder / "old", old))
    other.wait_until_served()
    before, token = worker.read_enrolment(), fleet.make_token()
    fleet.members[0].stop()
    fleet.restart_worker(worker, token, "-peers", f"127.0.0.1:{other.peer_port}")
    worker.wait_for_status("it is no member with the CA of this worker")
    assert worker.read_enrolment() == before and len(before["cas"]) == 2
    other.stop()
    fleet.start_member(fleet.members[0]).wait_until_served()
    fleet.restart_worker(worker, token).wait_until_served()
    wait_for(lambda: len(worker.read_enrolment()["cas"]) == 1, "the worker drops the old CA")


def check_a_refused_secret_admits_nobody(fleet):
    [member], kept = fleet.members, fleet.secret_file.read_text()
    write_private(fleet.secret_file, kept + "ab" * 32)
    member.process.send_signal(signal.SIGHUP)
    member.wait_for_log("the secret is not random")
    write_private(fleet.secret_file, kept)
    file = write_private(fleet.folder / "patterned", "ab" * 32)
    joiner = Host(fleet, "joiner").start("-peer-secret-file", file, "-peers", fleet.peers)
    fleet.check_join_is_refused(joiner)


def check_restore(fleet, earlier):
    [member], backup = fleet.members, fleet.folder / "backup"
    member.ctl("role", "revoke", "reader", "--path", "/config/*", "--read")
    member.ctl("snapshot", "save", backup)
    later = fleet.start_worker("later", fleet.make_token()).wait_until_served()
    member.stop()
    member.data = fleet.folder / "restored"
    command = [fleet.programs / "etcdctl", "snapshot", "restore", backup, "--data-dir", member.data, "--name", "n1"]
    restored = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=True)
    assert "revoked after this backup are valid again" in restored.stderr
    for host in [fleet.start_member(member), earlier, later]:
        host.wait_until_served()
    assert {"running", "later", "updated"} <= set(fleet.list_hosts())
    status = request(connect(member.port, fleet.folder / "updated"), "GET", "/v2/keys/config/a")[0]
    assert status == 401, "the file of roles does not undo a later change"
