"""etcd's runbooks: a restore on each host, etcdutl, ETCDCTL_API=3, and a new name for a member. Needs root."""

import json
import os
import shutil
import signal
import socket
import subprocess
import time
from pathlib import Path

import pytest
from fixture.members import Cluster
from fixture.processes import TIMEOUT, run, wait_for

SNAPSHOT = Path(__file__).parent.parent / "data/etcd-snapshots/3.5-bumped.snap"
DATA_ERROR = 65


class Site(Cluster):
    """Our members with etcd's options. Without `is_listed` they start as in etcd's recovery guide."""

    def __init__(self, programs, processes, is_listed=True, **options):
        super().__init__(programs / "etcd", processes, **options)
        self.programs, self.is_listed = programs, is_listed
        self.everyone = ",".join(f"{one.name}={self.peer_url(one)}" for one in self.members)

    def peer_url(self, member):
        return f"{self.scheme}://{member.peer_address}"

    def socket(self, member):
        return self.folder / f"{member.peer_port}.sock"

    def to_options(self, member):
        options = [
            "--name", member.name, "--data-dir", member.directory, "--unix-socket", self.socket(member),
            "--listen-client-urls", member.url, "--advertise-client-urls", member.url, "--listen-peer-urls", self.peer_url(member),
        ]
        if self.is_listed:
            options += ["--initial-advertise-peer-urls", self.peer_url(member), "--initial-cluster", self.everyone]
        if self.tls:
            options += ["--cert-file", self.cert, "--key-file", self.key, "--peer-cert-file", self.cert, "--peer-key-file", self.key,
                        "--peer-trusted-ca-file", self.ca, "--peer-client-cert-auth"]
        return options

    def restore(self, member, snapshot, *flags, members=None, status=0):
        member.kill()
        shutil.rmtree(member.directory, ignore_errors=True)
        return run(self.programs / "etcdutl", "snapshot", "restore", snapshot, "--name", member.name, "--data-dir", member.directory,
                   "--initial-cluster", members or self.everyone, "--initial-advertise-peer-urls", self.peer_url(member), *flags, status=status)

    def ctl(self, member, *words):
        return run(self.programs / "etcdctl", "--peers", f"unix://{self.socket(member)}", *words)

    def read(self, member):
        return self.ctl(member, "v3", "get", "k", "--print-value-only").strip()

    def list_names(self, member):
        return sorted(one["name"] for one in member.gateway.call("cluster/member/list")["members"])

    def call(self, member, path, *options):
        return json.loads(run("curl", "-sf", "--unix-socket", self.socket(member), f"http://localhost{path}", *options))


def start(*members):
    for member in members:
        member.start()
    for member in members:
        wait_for(member.is_serving, f"{member.name} serves")
        member.wait_until_voting()


def start_until(member, text):
    member.start()
    wait_for(lambda: text in member.read_log(), text)


def start_failing(member):
    member.start()
    assert member.process.wait(TIMEOUT) == DATA_ERROR
    # Take the last error, because a running member of the same name writes to the same log.
    return [line for line in member.read_log().splitlines() if " ERROR " in line][-1]


def read_header(member):
    return member.gateway.call("maintenance/status")["header"]


@pytest.fixture(scope="module")
def backup(programs, shared_processes):
    site = Site(programs, shared_processes, size=1)
    (member,) = site.members
    start(member)
    site.ctl(member, "v3", "put", "k", "saved")
    site.ctl(member, "set", "k", "tree")
    site.ctl(member, "snapshot", "save", site.folder / "backup")
    member.stop()
    return site.folder / "backup"


def test_the_recovery_guide_with_a_snapshot_of_etcd_and_peer_tls(programs, processes, folder):
    site = Site(programs, processes, is_listed=False, has_tls=True)
    for member in site.members:
        member.options = ["--wal-dir", folder / f"{member.name}.wal"]
        site.restore(member, SNAPSHOT, "--initial-cluster-token=new", f"--bump-revision={10**15}", "--mark-compacted",
                     "--keep-expired", *member.options)
        assert member.options[1].is_dir()
    start(*site.members)
    assert all(sorted(os.listdir(member.directory / "member")) == ["oxetcd", "snap"] for member in site.members)
    (state,) = {(header["cluster_id"], int(header["revision"])) for header in map(read_header, site.members)}
    assert state[1] > 10**15 and site.list_names(site.members[2]) == ["m0", "m1", "m2"]
    saved = json.loads(run(programs / "etcdctl", "-o", "json", "snapshot", "status", SNAPSHOT))["keys"]
    assert int(site.members[2].gateway.call("kv/range", {"key": "AA==", "range_end": "AA=="})["count"]) == saved


def test_a_majority_of_restored_hosts_serves_and_the_last_joins_later(programs, processes, backup):
    site = Site(programs, processes)
    late, second, first = site.members
    for member in site.members:
        site.restore(member, backup)
    start_until(first, "waiting for a majority of 3 members")
    assert not first.is_serving()
    first.kill()
    start(first, second)
    assert (site.read(first), site.ctl(first, "get", "k")) == ("saved", "tree\n")
    site.ctl(first, "v3", "put", "k", "later")
    first.kill()
    second.kill()
    start(*site.members)
    assert site.read(late) == "later" and len(set(site.store_hashes())) == 1
    assert len({read_header(member)["cluster_id"] for member in site.members}) == 1


def start_until_admitted(site, member):
    """Start a restored host, and return the status that systemd gets at its admission."""
    path = site.folder / f"{member.name}.notify"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(path))
        manager.settimeout(TIMEOUT)
        member.process = site.processes.start(member.name, "env", f"NOTIFY_SOCKET={path}", site.program, *site.to_options(member))
        return wait_for(lambda: "receiving the data" in (status := manager.recv(4096).decode()) and status, "it is admitted")


def test_the_status_has_the_remedy_for_a_lost_founder(programs, processes, backup):
    site = Site(programs, processes)
    lost, voter, late = site.members
    for member in site.members:
        site.restore(member, backup)
    # No signal can hit the moment after the vote reliably.
    theirs, own = (member.directory / "member/oxetcd-restore/initial-cluster" for member in (lost, voter))
    own.write_text(json.dumps(json.loads(own.read_text()) | {"founder": json.loads(theirs.read_text())["own"]}))
    remedy = "Start etcd on m0. If m0 is lost and no host has served clients since the restore, do this on all other hosts"
    start_until(voter, "restored, ")
    assert remedy not in voter.read_log(), "the other two may have served"
    start_until(late, remedy)
    wait_for(lambda: remedy in voter.read_log(), "both hosts have the remedy")
    for member in voter, late:
        site.restore(member, backup)
    voter.start()
    assert "If m1 is lost and no host has served" in start_until_admitted(site, late)
    wait_for(late.is_serving, "the majority serves")
    site.ctl(late, "v3", "put", "k", "later")
    site.restore(lost, backup)
    assert "restore with" not in start_until_admitted(site, lost), "another restore would lose the write"
    wait_for(lost.is_serving, "the last host serves")
    assert site.read(lost) == "later"


def test_export_without_v2_warns_of_users(programs, processes, folder):
    site = Site(programs, processes, size=1)
    (member,) = site.members
    start(member)
    check_export_warns_of_users(programs, member, folder)


@pytest.mark.parametrize("has_v2", ["false", "true"])
def test_export_from_etcd_warns_of_v3_users(start_cluster, programs, folder, has_v2):
    cluster = start_cluster(is_upstream=True, size=1, election_ms=500, options=[f"--enable-v2={has_v2}"])
    check_export_warns_of_users(programs, cluster.members[0], folder)


def check_export_warns_of_users(programs, member, folder):
    def warns(*flags):
        words = [programs / "etcdctl", "-C", member.url, "export", folder / "keys.json", *flags]
        return "warning: users, roles" in subprocess.run(words, capture_output=True, text=True, check=True, timeout=TIMEOUT).stderr

    member.gateway.put("/a", "1")
    assert not warns()
    member.gateway.call("auth/role/add", {"name": "web"})
    assert warns()
    member.gateway.call("auth/role/delete", {"role": "web"})
    member.gateway.call("auth/user/add", {"name": "app", "options": {"no_password": True}})
    assert warns() and warns("--api=v3") and warns("--local") and not warns("--prefix=/a")


def test_different_restores_do_not_mix(programs, processes, backup):
    site = Site(programs, processes)
    odd, first, second = site.members
    for member in site.members:
        site.restore(member, SNAPSHOT if member is odd else backup)
    odd.start()
    start_until(first, f"m0 ({odd.peer_address}) was restored from another snapshot")
    assert not first.is_serving() and not odd.is_serving()
    start(second)
    assert odd.process.wait(TIMEOUT) == DATA_ERROR and site.read(second) == "saved"
    for flag in ("--initial-cluster-token", "--bump-revision"):
        site.restore(odd, backup, flag, "7")
        assert f"was restored with another {flag}:" in start_failing(odd)
    site.restore(odd, backup, "--keep-expired")
    assert "was restored with another choice of --keep-expired:" in start_failing(odd)
    site.restore(odd, backup)
    odd.name = "m1"
    assert "was restored for m0, not for m1" in start_failing(odd)
    odd.name = "m0"
    start(odd)
    assert site.read(odd) == "saved"


@pytest.mark.parametrize("was_restored", [False, True])
def test_old_members_that_still_run_do_not_mix_in(programs, processes, folder, backup, was_restored):
    # With a secret, the old cluster would admit the host in place of its namesake.
    (folder / "secret").touch(0o600)
    (folder / "secret").write_text(run(programs / "etcdctl", "secret", "new"))
    site = Site(programs, processes, options=["--peer-secret-file", folder / "secret"])
    old, first, second = site.members
    for member in site.members if was_restored else []:
        site.restore(member, backup)
    start(*site.members)
    site.ctl(old, "v3", "put", "k", "unwanted")
    cluster = read_header(old)["cluster_id"]
    site.restore(first, backup)
    wait_for(old.is_serving, "the old cluster has a leader")
    (folder / "m1.log").unlink()
    start_until(first, "had this member before" if was_restored else "not from this restore")
    site.restore(second, backup)
    start(second)
    assert site.read(second) == "saved"
    assert read_header(second)["cluster_id"] != cluster == read_header(old)["cluster_id"]


def test_a_runbook_may_move_only_the_folder_member(programs, processes, folder, backup):
    site = Site(programs, processes, size=1)
    (member,) = site.members
    start(member)
    member.stop()
    # In our own form of a restore, it is a file without keys.
    run(programs / "etcdctl", "snapshot", "restore", backup, "--data-dir", folder / "own", "--name", member.name)
    (member.directory / "member").rename(member.directory / "member.bak")
    run("mv", folder / "own/member", member.directory)
    start_failing(member)
    (member.directory / "member").unlink()
    (member.directory / "member.bak").rename(member.directory / "member")
    start(member)

    # A copy over the present folder mixes no files.
    site.ctl(member, "v3", "put", "k", "unwanted")
    member.stop()
    run(programs / "etcdutl", "snapshot", "restore", backup, "--data-dir", folder / "scratch")
    run("cp", "-r", folder / "scratch/member", member.directory)
    start(member)
    assert site.read(member) == "saved"
    assert len(list(member.directory.glob("oxetcd.before-*/member"))) == 1

    site.ctl(member, "v3", "put", "k", "later")
    member.stop()
    run("cp", "-r", folder / "scratch/member", member.directory)
    assert "has already run on the restore" in start_failing(member)
    shutil.rmtree(member.directory / "member/oxetcd-restore")
    start(member)
    assert site.read(member) == "later"


def test_an_invalid_list_restores_nothing(programs, processes):
    site = Site(programs, processes, size=1)
    (member,) = site.members
    for other, problem in [(f"b={site.peer_url(member)}", "duplicate url"), ("b", "NAME=URL"), ("b=127.0.0.1:1", "no scheme")]:
        assert problem in site.restore(member, SNAPSHOT, members=f"{site.everyone},{other}", status=1)
        assert not member.directory.exists()


def test_etcdutl_has_the_output_and_the_statuses_of_upstream(programs, upstream35, folder):
    def show(where, line):
        words = [SNAPSHOT if word == "FILE" else word for word in line.split()]
        variables = {"ETCDCTL_WRITE_OUT": "json", "ETCDCTL_API": "2"}
        done = subprocess.run([where / "etcdutl", *words], capture_output=True, text=True, cwd=folder, env=variables, check=False)
        return done.returncode or done.stdout

    # etcd 3.5 counts the entries of all buckets, and tells no version. test_etcd37_commands.py has the whole output.
    ours, theirs = (json.loads(show(where, "snapshot -w json status FILE")) for where in (programs, upstream35))
    assert ours == theirs | {"totalKey": ours["totalKey"], "version": ""}
    for line in [
        "snapshot status", "snapshot status missing", "snapshot status FILE --bogus", "snapshot restore FILE --name a",
        "defrag", "bogus",
    ]:
        assert show(programs, line) == show(upstream35, line), line
    assert show(programs, "version").startswith("etcdutl version: 3.")
    assert "restore" in show(programs, "snapshot")
    assert [show(programs, "--data-dir new snapshot restore FILE") for _ in range(2)] == ["", 1]
    assert [show(programs, f"defrag --data-dir {path}") for path in ("new", "missing", ".")] == ["", 1, 1]


def test_defrag_frees_compacted_versions_of_stopped_members(programs, processes):
    site = Site(programs, processes, size=2)
    first, second = site.members
    start(first, second)
    first.gateway.call("kv/put", {"key": "aw==", "value": "A" * 400_000})
    site.ctl(first, "defrag")
    site.ctl(first, "v3", "put", "k", "small")
    site.ctl(first, "v3", "compact", "--physical", read_header(first)["revision"])
    site.ctl(first, "v3", "put", "k", "last")
    assert "in use" in run(programs / "etcdutl", "--timeout=200ms", "defrag", "--data-dir", first.directory, status=1)
    for member in site.members:
        member.stop()
        before = max(member.directory.glob("member/oxetcd/snap/*.snap"))
        assert (before.stat().st_size > 300_000) == (member is first)
        assert run(programs / "etcdutl", "defrag", "--data-dir", member.directory) == ""
        after = max(member.directory.glob("member/oxetcd/snap/*.snap"))
        assert after > before and after.stat().st_size < 100_000
    start(first, second)
    assert site.read(second) == "last" and len(set(site.store_hashes())) == 1


def test_the_api_variable_selects_etcds_forms(programs, processes, folder):
    site = Site(programs, processes, size=1, has_tls=True)
    (member,) = site.members
    start(member)
    base = ["env", "ETCDCTL_DEFAULT_API=2", "ETCDCTL_API=3", f"ETCDCTL_CACERT={site.ca}", programs / "etcdctl"]
    remote, local = [*base, f"--endpoints=127.0.0.1:{member.v3_port}"], [*base, f"--endpoints=unix://{site.socket(member)}"]
    assert run(*remote, "snapshot", "save", folder / "s") == f"Snapshot saved at {folder}/s\nServer version 3.7.0\n"
    assert "TOTAL KEYS" in run(*base, "--write-out=table", "snapshot", "status", folder / "s")
    run(*base, "--data-dir", folder / "d", "snapshot", "restore", folder / "s", "--initial-cluster-token", "t")
    assert sorted(os.listdir(folder / "d")) == ["member"]
    assert "IS LEARNER" in run(*local, "member", "list", "-w", "table")
    added = run(*remote, "member", "add", "b", "--learner", "--peer-urls", f"https://127.0.0.1:{member.client_port}").split()[1]
    assert f"run: etcdctl member remove {added}" in run("env", "ETCDCTL_API=2", *local[4:], "member", "remove", "b", status=4)
    assert "removed from" in run(*remote, "member", "remove", added)


def test_a_renamed_member_keeps_its_id_its_drain_and_its_turn(programs, processes):
    site = Site(programs, processes)
    start(*site.members)
    other, member = site.leader(), site.follower()
    step = {"kind": "ask", "view": {"index": 1, "state": "s", "content": "c"}, "condition": "working",
            "isRetry": False, "isOverdue": False, "isNew": False}
    request = {"api": "v2", "key": "/app", "hook": "app", "seen": 0, "atOnce": 1, "recursive": True, "step": step}
    assert site.call(member, "/v2/self/rollout", "--json", json.dumps(request))["verdict"] == "accepted"
    site.ctl(other, "host", "drain", "--force", member.name)
    assert member.name in site.ctl(other, "host", "list")
    old, header = member.name, read_header(member)
    member.stop()
    member.name = "renamed"
    start(member)
    assert site.list_names(member) == sorted(one.name for one in site.members) and read_header(member)["member_id"] == header["member_id"]
    records = site.call(member, "/v2/rollouts")
    assert [one["host"] for one in records["drains"]] == [one["name"] for one in records["rollouts"][0]["hosts"]] == ["renamed"]
    wait_for(lambda: f"\n{old} " not in site.ctl(other, "host", "list"), "its old report is gone")
    assert len(set(site.store_hashes())) == 1

    member.stop()
    member.name = other.name
    assert f"another member is named {other.name}" in start_failing(member)
    member.name, member.peer_address = "copy", f"127.0.0.1:{member.client_port}"
    assert "this may be a copy" in start_failing(member)


def test_the_holder_of_the_reboot_lock_is_renamed_after_its_release(programs, processes):
    site = Site(programs, processes, size=1)
    (member,) = site.members
    start(member)
    site.ctl(member, "v3", "put", "k", "kept")
    note = "/coreos.com/updateengine/rebootlock/hosts/1"
    for change, name in [(["set", note, '{"name":"m0","worker":false}'], "m0"), (["rm", note], "renamed")]:
        site.ctl(member, *change)
        member.stop()
        member.name = "renamed"
        start(member)
        assert (site.list_names(member), site.read(member)) == ([name], "kept")
    assert "it holds the reboot lock" in member.read_log()


def admit_without_joining(site):
    """Let m1 found a cluster and admit m2, and wipe m2 before its promotion. Start again if the kill comes too late."""
    _, founder, applicant = site.members
    for _ in range(5):
        founder.start()
        known = len(founder.read_log())
        applicant.start()
        deadline = time.monotonic() + TIMEOUT
        while "member admitted" not in founder.read_log()[known:]:
            assert time.monotonic() < deadline
            time.sleep(0.001)
        applicant.kill()
        shutil.rmtree(applicant.directory)

        time.sleep(1)
        if "voters=2" not in founder.read_log()[known:]:
            return
        founder.kill()
        shutil.rmtree(founder.directory)
    pytest.fail("m2 was always promoted before the kill")


def test_a_second_founder_yields_although_it_has_admitted_a_host_that_joined_the_first(programs, processes):
    site = Site(programs, processes)
    first, second, applicant = site.members
    admit_without_joining(site)

    second.process.send_signal(signal.SIGSTOP)
    start(first, applicant)
    second.process.send_signal(signal.SIGCONT)

    wait_for(second.is_serving, "the second founder serves")
    assert len({read_header(member)["cluster_id"] for member in site.members}) == 1
