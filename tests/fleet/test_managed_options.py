"""Managed TLS: turning it on and off, and the options that it honours or refuses. Needs root."""

import ssl
from pathlib import Path

import pytest
from fixture.fleet import Fleet, Host, connect, request, write_private
from fixture.processes import run, wait_for


def test_a_member_keeps_its_protection(programs, processes):
    fleet = Fleet(programs, processes, 1)
    [member], service = fleet.members, Host(fleet, "service").start().wait_until_served()
    url = f"http://127.0.0.1:{service.port}/v2/keys/registry/token#{fleet.ctl('secret', 'new')[:32]}"
    fleet.start_member(member, "-discovery", url, "-tls-min-version", "TLS1.3").wait_until_served()
    with pytest.raises(ssl.SSLError, match="PROTOCOL_VERSION"):
        connect(member.port, newest=ssl.TLSVersion.TLSv1_2)
    # Workers have this URL.
    fleet.start_worker("w1", fleet.make_token(), "-peers=", "-discovery", url).wait_until_served()
    fleet.check_join_is_refused(Host(fleet, "joiner").start("-discovery", url))
    assert "cannot be disabled" in member.ctl("auth", "disable", status=1)
    assert "cannot be disabled" in request(member.as_root(), "POST", "/v3/auth/disable", {})[1]
    member.stop()

    secret = ["-peer-secret-file", fleet.secret_file]
    assert "this cluster uses managed TLS" in run(*member.command(*secret), status=78)
    member.start("-tls", "off", *secret).wait_until_served().wait_for_log("serves hosts that are not enrolled")
    joiner = Host(fleet, "unaware").command(*secret, "-peers", fleet.peers)
    assert "this cluster uses managed TLS" in run(*joiner, status=78)
    assert "unaware" not in member.ctl("member", "list")
    member.ctl("auth", "disable")
    member.stop()
    fleet.start_member(member, "-cipher-suites", "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256").wait_until_served()
    with connect(member.port, newest=ssl.TLSVersion.TLSv1_2) as stream:
        assert stream.cipher()[0] == "ECDHE-ECDSA-AES128-GCM-SHA256"
    assert '"enabled":true' in request(member.as_root(), "GET", "/v2/auth/enable")[1], "it is on again"
    assert '"ok","check":"managed TLS"' in member.diagnose()


def test_an_existing_cluster_turns_it_on(programs, processes):
    fleet = Fleet(programs, processes, 3)
    joining = ["-peers", fleet.peers, "-cluster-size", "3"]
    for member in fleet.members:
        member.start("-peer-secret-file", fleet.secret_file, *joining)
    for member in fleet.members:
        member.wait_until_served()
    first = fleet.members[0]
    wait_for(lambda: any("voters=3" in processes.read_log(member.label) for member in fleet.members), "three voters")
    assert request(first.wait_until_served().as_guest(), "PUT", "/v2/keys/config/a", "value=kept")[0] == 201
    early = fleet.start_worker("early", fleet.make_token())
    early.wait_for_status("do the members run with -tls managed?")
    early.stop()
    assert "does not use managed TLS" in first.ctl("host", "revoke", "w1", status=4)
    for member in fleet.members:
        member.stop()
        fleet.start_member(member, *joining).wait_until_served()
    worker = fleet.start_worker("w1", fleet.make_token()).wait_until_served()
    assert worker.ctl("get", "/config/a") == "kept\n"
    assert request(worker.as_guest(), "GET", "/v2/keys/config/a")[0] == 401
    fleet.start_worker("tokenless", None).wait_for_status("with -tls managed, give this worker a join token")
    wait_for(lambda: first.ctl("member", "list").count("https://") == 6, "all members advertise TLS")
    first.ctl("config", "set", "activeSize", "5")
    joiner = Host(fleet, "joiner").command("-peer-secret-file", fleet.secret_file, "-peers", fleet.peers)
    assert "this cluster uses managed TLS" in run(*joiner, status=78)
    assert "joiner" not in first.ctl("member", "list")
    declined = ["-tls", "off", "-peer-secret-file", fleet.secret_file, "-peers", fleet.peers]
    check_no_host_is_served_without_access_control(first, worker, Host(fleet, "declined").start(*declined))


def check_no_host_is_served_without_access_control(member, worker, declined):
    declined.wait_until_served().ctl("auth", "disable")
    worker.wait_for_status("access control is disabled, so a member with -tls managed serves no host")
    assert '"problem","check":"managed TLS","finding":"access control is disabled' in member.diagnose()
    late = member.fleet.start_worker("late", member.fleet.make_token())
    late.wait_for_status("access control is disabled")
    assert "late" not in member.fleet.list_hosts()
    member.ctl("auth", "enable")
    worker.wait_until_served()
    late.wait_until_served()


def test_a_restored_cluster_of_version_3_admits_a_managed_member(programs, processes):
    fleet = Fleet(programs, processes, 1)
    [member], secret = fleet.members, ["-peer-secret-file", fleet.secret_file]
    backup = Path(__file__).parents[1] / "data/cluster-version-3/backup.snap"
    fleet.ctl("snapshot", "restore", backup, "--data-dir", member.data, "--name", "n1")
    member.start(*secret).wait_until_served()
    joiner, options = Host(fleet, "joiner"), ["-tls", "managed", *secret, "-peers", fleet.peers]
    joiner.start(*options).wait_until_served()


def test_options_that_cannot_be_honoured_stop_the_start(programs, processes):
    fleet = Fleet(programs, processes, 1)
    token, count = fleet.make_token(), iter(range(100))

    def file(text):
        return write_private(fleet.folder / f"file{next(count)}", text)

    managed, worker = ["-tls", "managed", "-peer-secret-file"], ["-proxy", "on", "-peers", fleet.peers]
    member, readable = [*managed, fleet.secret_file], file(token)
    readable.chmod(0o644)
    cases = [
        (["-tls", "true"], "is not a mode of TLS"),
        (["-tls", "managed"], "there is no secret"),
        ([*managed, file("hunter2")], "is not a secret of 64 hex digits"),
        ([*managed, file("ab" * 32)], "the secret is not random"),
        ([*member, "-cert-file", "a", "-key-file", "b"], "cannot be combined with certificates"),
        ([*member, "-peer-open-join"], "cannot be combined with -peer-open-join"),
        ([*member, "-roles-file", file("worker: {reads: [/a]}")], "expected read or write"),
        ([*member, "-roles-file", file("worker: {read: /a}")], "a list"),
        ([*member, "-roles-file", file("worker: {read: [/a/*/b]}")], "is not a pattern"),
        ([*member, "-roles-file", file("worker: {read: ['/a/${host}*']}")], "w1 would get the keys of w10"),
        ([*member, "-roles-file", file("root: {read: [/a]}")], "the role root cannot be changed"),
        ([*member, "-roles-file", file("")], "no part may be wrong or ignored"),
        ([*member, "-tls-max-version", "TLS1.2"], "needs TLS 1.3"),
        ([*worker, "-join-token-file", file(token), "-tls-max-version", "TLS1.2"], "needs TLS 1.3"),
        ([*managed, fleet.secret.strip()], "is a secret"),
        ([*worker, "-join-token-file", token], "is a join token"),
        ([*worker, "-join-token-file", token[:80], "-print-config"], "is a join token"),
        ([token], "unexpected argument"),
        (["-tls", fleet.secret.strip()], "is not a mode of TLS"),
        (["-roles-file", fleet.roles_file], "is only for members with -tls managed"),
        (["-join-token-file", file(token)], "is only for workers"),
        ([*worker, "-tls", "managed"], "a worker needs -join-token-file"),
        ([*worker, "-join-token-file", file(token[:-3])], "is truncated or damaged"),
        ([*worker, "-join-token-file", file(fleet.secret)], "this is not a join token"),
        ([*worker, "-join-token-file", readable], "is open to all users"),
    ]
    for options, message in cases:
        errors = run(*fleet.members[0].command(*options), status=78)
        assert message in errors and token[30:60] not in errors and fleet.secret.strip() not in errors, options
    errors = fleet.ctl("token", "new", "--role", "worker", "--secret-file", fleet.secret.strip(), status=1)
    assert "not a secret" in errors and fleet.secret.strip() not in errors
