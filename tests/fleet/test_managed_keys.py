"""Managed TLS: the revocation, renewal, lifetime and listing of enrolled keys. Needs root."""

import contextlib
import hashlib
import json
import os
import re
import shutil
import ssl
import subprocess
import time
from datetime import datetime
from http.client import HTTPException
from pathlib import Path

import pytest
from fixture.fleet import NO_ELECTIONS, Fleet, connect, request, send, write_private
from fixture.gateway import encode
from fixture.processes import run, wait_for


@pytest.fixture
def fleet(programs, processes):
    fleet = Fleet(programs, processes, 1)
    fleet.start_member(fleet.members[0]).wait_until_served().ctl("set", "/config/a", "1")
    return fleet


def read(member, files):
    return request(connect(member.port, files, files / "etcd.ca"), "GET", "/v2/keys/config/a")


def export_public_key(files):
    return subprocess.check_output(["openssl", "pkey", "-in", files / "etcd.key", "-pubout", "-outform", "DER"])


def list_tokens(member):
    tokens = json.loads(member.ctl("-o", "json", "token", "list"))["tokens"]
    return {token["id"]: (token["role"], token["state"], token["hosts"]) for token in tokens}


def follow(fleet, heading, token_id="ID"):
    """Run the commands below a heading of access.md, as root on a member. Return their output."""
    section = (Path(__file__).parents[2] / "docs/security/access.md").read_text().split(f"### {heading}\n")[1]
    script = section.split("```")[1].removeprefix("text").replace("ID", token_id)
    variables = [f"PATH={fleet.programs}:{os.environ['PATH']}", f"ETCDCTL_PEERS=unix://{fleet.members[0].socket}"]
    return run("env", "-C", fleet.folder, *variables, "sh", "-ec", script)


def test_the_documented_procedures(fleet):
    [member], token, files = fleet.members, fleet.make_token(), fleet.add_client("alice", "root")
    kept, broken = (fleet.start_worker(name, token).wait_until_served() for name in ["w1", "w2"])
    copy, token_id = shutil.copytree(files, fleet.folder / "copy"), token.split(".")[1]
    assert read(member, copy)[0] == 200
    assert "Last used:   2" in follow(fleet, "A laptop was stolen")
    assert token_id in follow(fleet, "A worker was broken into", token_id).splitlines()[0]
    fleet.restore(fleet.folder / "revoked.snap")
    assert (read(member, files)[0], read(member, copy)[0]) == (200, 403)
    broken.wait_for_status("revoked for good")
    broken.stop()
    shutil.rmtree(broken.data)
    fleet.restart_worker(broken, token).wait_for_status(f"the join token {token_id} was revoked")
    for worker in [fleet.restart_worker(broken, fleet.make_token()), kept]:
        worker.wait_until_served()


def test_a_replaced_laptop_has_a_new_key(fleet):
    [member], files = fleet.members, fleet.add_client("adm", "root", "--browser")
    copy = shutil.copytree(files, fleet.folder / "copy")
    assert "enrolled as adm" in member.ctl("host", "add", "bob", "--role", "root", "--dir", files, status=4)
    member.ctl("host", "revoke", "adm")
    save = ["snapshot", "save", fleet.folder / "backup"]
    for command in [["get", "/a"], ["set", "/a", "1"], ["v3", "get", "/a"], ["host", "list"], save]:
        error = fleet.ctl(*member.to_client_options(copy), *command, status=4)
        # gRPC has a status of its own.
        status = "" if command[0] == "v3" else "refused with status 403: "
        assert f"{status}the host adm was revoked" in error
    member.ctl("host", "forget", "adm")
    member.ctl("host", "add", "adm", "--role", "typo", "--dir", files, status=4)
    assert export_public_key(files) == export_public_key(copy), "a refusal changes no file"
    fleet.add_client("adm", "root")
    assert (read(member, files)[0], read(member, copy)[0]) == (200, 403)
    assert (files / "etcd.p12.password").read_text() != (copy / "etcd.p12.password").read_text()
    # The request of an earlier etcdctl, which keeps the key that it finds.
    body = {"role": "root", "key": export_public_key(copy)[-65:].hex()}
    assert "revoked for good" in request(member.as_root(), "PUT", "/v2/hosts/bob", body)[1]


def test_tokens_are_listed_and_keep_a_revoked_worker_from_being_forgotten(fleet):
    [member], tokens = fleet.members, [fleet.make_token(), fleet.make_token(role="reader")]
    first, second = (token.split(".")[1] for token in tokens)
    for worker in [fleet.start_worker(f"w{number}", token) for number, token in enumerate(tokens, 1)]:
        member.ctl("host", "revoke", worker.wait_until_served().label)
    assert f"token revoke {first}" in member.ctl("host", "forget", "w1", status=4)
    assert list_tokens(member) == {first: ("worker", "valid", ["w1"]), second: ("reader", "valid", ["w2"])}
    assert fleet.read_warnings("token", "revoke", first) == ""
    assert "is unknown to this cluster" in fleet.read_warnings("token", "revoke", "0" * 16)
    member.ctl("host", "forget", "w1")
    fleet.set_secrets(fleet.ctl("secret", "new"))
    member.ctl("host", "forget", "w2")
    used = {first: ("worker", "revoked", []), second: ("reader", "superseded", [])}
    assert list_tokens(member) == {"0" * 16: (None, "revoked", []), **used}


def test_the_later_tokens_of_a_worker_keep_it_from_being_forgotten(fleet):
    [member], worker = fleet.members, fleet.start_worker("w1", fleet.make_token()).wait_until_served()
    worker.stop()
    fleet.set_secrets(fleet.ctl("secret", "new"))
    # The first enrols the key again, the second is only shown, and the third is not used because of its role.
    tokens = [fleet.make_token(role=role) for role in ["worker", "worker", "reader"]]
    ids = [token.split(".")[1] for token in tokens]
    for token, token_id in zip(tokens, ids, strict=True):
        fleet.restart_worker(worker, token)
        wait_for(lambda shown=token_id: worker.read_enrolment()["token"] == shown, "a member has seen the token")
    member.ctl("snapshot", "save", fleet.folder / "backup")
    fleet.restore(fleet.folder / "backup")
    advice = member.ctl("host", "revoke", "w1")
    for token_id in sorted(ids):
        assert f"token revoke {token_id}" in advice
        assert f"token revoke {token_id}" in member.ctl("host", "forget", "w1", status=4)
        assert fleet.read_warnings("token", "revoke", token_id) == ""
    member.ctl("host", "forget", "w1")


def test_a_backup_from_before_the_new_secret_locks_out_no_good_host(fleet):
    [member], backup, token = fleet.members, fleet.folder / "backup", fleet.make_token()
    worker, absent = (fleet.start_worker(name, token).wait_until_served() for name in ["w1", "w2"])
    absent.stop()
    good, left = fleet.add_client("good", "reader"), fleet.add_client("left", "reader")
    member.ctl("snapshot", "save", backup)
    new = fleet.ctl("secret", "new")
    fleet.set_secrets(fleet.secret, new)
    fleet.add_client("good", "reader")
    fleet.restart_worker(worker, token)
    wait_for(lambda: len(worker.read_enrolment()["cas"]) == 2, "the worker has the new CA")
    fleet.set_secrets(new)
    # Neither the public CA nor the proof of another key brings back a worker that has missed the new secret.
    copied = {field: worker.read_enrolment()[field] for field in ["cas", "endorsements"]}
    write_private(absent.data / "enrolment", json.dumps(absent.read_enrolment() | copied))
    refusal = "enrolment refused: the host w2 has no CA of the current secrets"
    fleet.restart_worker(absent, None).wait_for_status(refusal)
    (busy,) = member.ctl("snapshot", "restore", backup, "--data-dir", member.data, status=1).splitlines()
    assert busy.endswith("stop that process, or set another --data-dir")
    warnings = fleet.restore(backup)
    fleet.restart_worker(absent, None).wait_for_status(refusal)
    assert read(member, good)[0] == 200
    fleet.restart_worker(worker, None).wait_until_served()
    assert "later revocations are lost" in warnings
    assert [line.split()[0] for line in warnings.splitlines()[1:]] == ["HOST", "good", "left", "w1", "w2"]
    (left / "etcd.ca").write_text(worker.ctl("host", "ca"))
    assert "no CA of the current secrets" in read(member, left)[1]
    member.ctl("host", "add", "left", "--dir", fleet.folder / "renewed")
    assert read(member, left)[0] == 200


def test_a_renewal_needs_no_key_and_is_ready_once_delivered(fleet):
    [member], files, renewed = fleet.members, fleet.add_client("alice", "reader"), fleet.folder / "renewed"
    old, new = fleet.secret, fleet.ctl("secret", "new")
    fleet.set_secrets(old, new)
    for _ in range(2):
        member.ctl("host", "add", "alice", "--dir", renewed)
    assert sorted(file.name for file in renewed.iterdir()) == ["etcd.ca", "etcd.cert"]
    assert read(member, files)[0] == 200
    assert "not connected with their renewed files: alice" in member.diagnose()
    shutil.copytree(renewed, files, dirs_exist_ok=True)
    run("openssl", "verify", "-x509_strict", "-CAfile", files / "etcd.ca", files / "etcd.cert")
    assert read(member, files)[0] == 200
    wait_for(lambda: '{"level":"ok","check":"managed TLS"' in member.diagnose(), "the client is ready")
    fleet.set_secrets(new)
    assert read(member, files)[0] == 200


def test_the_end_of_a_lifetime_ends_connections_and_watches(fleet):
    [member], files = fleet.members, fleet.add_client("alice", "reader", "--ttl", "10d")
    listed = fleet.list_hosts()["alice"]
    start, end = (datetime.fromisoformat(listed[field]).timestamp() for field in ["enrolled", "expiry"])
    fleet.add_client("alice", "reader")
    not_after = run("openssl", "x509", "-noout", "-enddate", "-in", files / "etcd.cert").strip().split("=")[1]
    assert ssl.cert_time_to_seconds(not_after) == end == start + 10 * 86400, "a renewal keeps the expiry"
    assert "the client alice expires in 10 days" in member.diagnose()
    v2 = send(connect(member.port, files), "GET", "/v2/keys/config/a?wait=true&stream=true")
    v3 = send(connect(member.port, files), "POST", "/v3/watch", {"create_request": {"key": encode("/config/a")}})
    assert v2.status == 200 and b'"created":true' in v3.readline()
    # The client keeps its longer certificate: the record decides.
    renew = ["host", "add", "alice", "--dir", fleet.folder / "renewed"]
    member.ctl(*renew, "--ttl", "1s")
    for watch in [v2, v3]:
        with watch, contextlib.suppress(HTTPException, ConnectionError, ssl.SSLError):
            assert not watch.read().strip()
    assert "has expired" in read(member, files)[1]
    assert "expired" in member.ctl("host", "show", "alice")
    assert "--ttl" in member.ctl(*renew, status=4)
    assert "at most 100 years" in member.ctl(*renew, "--ttl", "40000d", status=4)
    member.ctl(*renew, "--ttl", "0")
    assert (read(member, files)[0], fleet.list_hosts()["alice"]["expiry"]) == (200, None)


def test_an_expiring_client_is_a_problem_until_it_is_renewed_or_forgotten(fleet):
    [member], files = fleet.members, fleet.folder / "app"
    add = ["host", "add", "app", "--dir", files]

    def list_findings():
        findings = json.loads(member.diagnose())
        return [(finding["level"], finding["finding"]) for finding in findings if finding["check"] == "certificates"]

    def is_alerting():
        return 'oxetcd_hosts_failing{check="certificate"} 1' in request(member.as_root(), "GET", "/metrics")[1]

    assert "20d for days" in member.ctl(*add, "--role", "reader", "--ttl", "20", status=1)
    assert "app" not in fleet.list_hosts()

    printed = re.search(r"it expires on (.*) UTC", member.ctl(*add, "--role", "reader", "--ttl", "2d"))[1]
    assert abs(datetime.fromisoformat(f"{printed}Z").timestamp() - (time.time() + 2 * 86400)) < 120
    [(level, text)] = list_findings()
    assert level == "problem" and "the client app expires in 2 days" in text and is_alerting()
    assert "it expires on" in member.ctl(*add)

    member.ctl(*add, "--ttl", "90d")
    assert list_findings() == [("ok", "no certificate expires within 30 days")] and not is_alerting()

    member.ctl(*add, "--ttl", "1s")
    wait_for(lambda: fleet.list_hosts()["app"]["expired"], "the client expires")
    [(level, text)] = list_findings()
    assert level == "problem" and "the client app has expired" in text and is_alerting()

    member.ctl("host", "forget", "app")
    assert not is_alerting()


def test_a_use_at_one_member_is_listed_at_another(programs, processes):
    fleet, start = Fleet(programs, processes, 2), int(time.time())
    first, second = fleet.members
    fleet.start_member(first, *NO_ELECTIONS).wait_until_served()
    fleet.start_member(second, "-peers", fleet.peers, *NO_ELECTIONS).wait_until_served()
    files = fleet.add_client("alice", "reader")
    shown = json.loads(first.ctl("-o", "json", "host", "show", "alice"))
    digest = hashlib.sha256(export_public_key(files)).hexdigest()
    assert [shown[field] for field in ["role", "keyDigest", "lastUsed", "expiry"]] == ["reader", digest, None, None]
    assert read(second, files)[0] == 404
    used = wait_for(lambda: fleet.list_hosts()["alice"]["lastUsed"], "the use is recorded")
    assert start <= datetime.fromisoformat(used).timestamp() <= time.time()


@pytest.mark.parametrize("is_credential", [False, True])
def test_an_enrolled_worker_starts_without_its_token(fleet, is_credential):
    worker = fleet.start_worker("w1", fleet.make_token()).wait_until_served()
    file = write_private(fleet.folder / "etcd.join-token", "")
    options = ["-proxy", "on", "-peers", fleet.peers, *([] if is_credential else ["-join-token-file", file])]
    environment = {"CREDENTIALS_DIRECTORY": str(fleet.folder)} if is_credential else {}
    for wipe in [file.touch, lambda: file.write_bytes(bytes(range(256)) * 16), lambda: file.chmod(0o644), file.unlink]:
        worker.stop()
        wipe()
        subprocess.run(worker.command(*options, "-check"), env=environment, check=True)
        worker.start(*options, **environment).wait_until_served()
    worker.wait_for_log("continues with the key of its enrolment", 3)
