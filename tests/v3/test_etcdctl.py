"""Upstream's etcdctl, which speaks gRPC: at a follower, with TLS, and through a worker."""

import json
import re
import subprocess
import time
from functools import partial

import pytest
from fixture.members import ROOT
from fixture.processes import TIMEOUT, run, wait_for


class Etcdctl:
    def __init__(self, processes, *command):
        self.processes = processes
        self.command = [*command, f"--dial-timeout={TIMEOUT}s", f"--command-timeout={TIMEOUT}s"]

    def __call__(self, *arguments, **options):
        return run(*self.command, *map(str, arguments), **options)

    def json(self, *arguments):
        return json.loads(self(*arguments, "-w", "json"))

    def with_user(self, name, password):
        return Etcdctl(self.processes, *self.command, f"--user={name}:{password}")

    def start(self, name, *arguments, **options):
        return self.processes.start(name, *self.command, *map(str, arguments), **options)

    def wait_for_output(self, name, pattern):
        return wait_for(lambda: re.search(pattern, self.processes.read_log(name)), f"{name} prints {pattern!r}")


@pytest.fixture(scope="module", params=["follower", "tls", "worker"])
def route(request):
    return request.param


@pytest.fixture(scope="module")
def cluster(route, start_shared_cluster):
    """One cluster serves all commands, since it takes longer to start than they take."""
    cluster = start_shared_cluster(has_tls=route == "tls")
    yield cluster
    for member in cluster.members:
        member.kill()


@pytest.fixture(scope="module")
def endpoint(route, cluster):
    return cluster.start_worker() if route == "worker" else cluster.follower().url


@pytest.fixture
def connect(cluster, upstream, processes):
    return partial(Etcdctl, processes, upstream / "etcdctl", *(["--cacert", cluster.ca] if cluster.tls else []), "--endpoints")


@pytest.fixture
def ctl(connect, endpoint):
    return connect(endpoint)


def test_keys(ctl):
    first = ctl.json("put", "/k/a", "1")["header"]["revision"]
    assert ctl("put", "/k/a", "2", "--prev-kv") == "OK\n/k/a\n1\n"
    assert ctl("put", "/k/a/b", stdin="two\nlines") == "OK\n"
    assert ctl("get", "/k/", "--prefix") == "/k/a\n2\n/k/a/b\ntwo\nlines\n"
    assert ctl("get", "/k/a", "--rev", first, "--print-value-only") == "1\n"
    assert ctl("get", "/k/", "--prefix", "--keys-only", "--order=DESCEND").split() == ["/k/a/b", "/k/a"]
    page = ctl.json("get", "/k/", "--prefix", "--limit=1")
    assert (len(page["kvs"]), page["count"], page["more"]) == (1, 2, True)
    assert ctl("del", "/k/", "--prefix") == "2\n"
    assert ctl("get", "/k/a") == ""
    assert "required revision is a future revision" in ctl("get", "/k/a", "--rev", first + 100, status=1)


def test_transactions(ctl):
    create = 'version("/t/a") = "0"\n\nput /t/a 1\nput /t/b 2\n\nget /t/a\n\n'
    assert ctl("txn", stdin=create).split() == ["SUCCESS", "OK", "OK"]
    assert ctl("txn", stdin=create).split() == ["FAILURE", "/t/a", "1"]
    first, second = ctl.json("get", "/t/", "--prefix")["kvs"]
    assert first["mod_revision"] == second["mod_revision"]


def test_watches(ctl):
    first = ctl.json("put", "/w/a", "1")["header"]["revision"]
    watch = ctl.start("watch", "watch", "-i", stdin=subprocess.PIPE, text=True, bufsize=1)
    with watch.stdin as commands:
        commands.write(f"watch --prefix --prev-kv --rev {first} /w/\n")
        ctl.wait_for_output("watch", "PUT\n/w/a\n1\n")
        ctl("del", "/w/a")
        ctl.wait_for_output("watch", "DELETE\n/w/a\n1\n/w/a\n")
        commands.write("progress\n")
        ctl.wait_for_output("watch", f"progress notify: {first + 1}\n")
    assert ctl("compact", first + 1) == f"compacted revision {first + 1}\n"
    assert "required revision has been compacted" in ctl("watch", "/w/a", "--rev", first, status=5)


def test_leases(ctl):
    lease = ctl("lease", "grant", 600).split()[1]
    ctl("put", "/l/long", "1", "--lease", lease)
    assert lease in ctl("lease", "list").split()
    assert ctl("lease", "keep-alive", "--once", lease) == f"lease {lease} keepalived with TTL(600)\n"
    described = ctl("lease", "timetolive", "--keys", lease)
    assert re.search(r"TTL\(600s\), remaining\(\d+s\), attached keys\(\[/l/long]\)", described)
    assert ctl("lease", "revoke", lease) == f"lease {lease} revoked\n"
    assert ctl("get", "/l/long") == ""
    assert "requested lease not found" in ctl("put", "/l/long", "1", "--lease", lease, status=1)

    start = time.monotonic()
    lease = ctl("lease", "grant", 2).split()[1]
    wait_for(lambda: lease not in ctl("lease", "list").split(), "the lease expires")
    assert time.monotonic() - start >= 2
    assert ctl("lease", "timetolive", lease) == f"lease {lease} already expired\n"


def wait_for_waiters(ctl, name, count):
    wait_for(lambda: len(ctl("get", f"{name}/", "--prefix", "--keys-only").split()) == count, f"{name} has {count} keys")


def test_locks(ctl):
    holder = ctl.start("holder", "lock", "--ttl=60", "/lock")
    ctl.wait_for_output("holder", "/lock/")
    waiter = ctl.start("waiter", "lock", "--ttl=60", "/lock", "echo", "acquired")
    wait_for_waiters(ctl, "/lock", 2)
    assert "acquired" not in ctl.processes.read_log("waiter")
    holder.terminate()
    assert waiter.wait(TIMEOUT) == 0
    assert "acquired" in ctl.processes.read_log("waiter")
    wait_for_waiters(ctl, "/lock", 0)


def test_elections(ctl):
    first = ctl.start("first", "elect", "/election", "one")
    ctl.wait_for_output("first", "\none\n")
    ctl.start("second", "elect", "/election", "two")
    ctl.start("observer", "elect", "--listen", "/election")
    ctl.wait_for_output("observer", "\none\n")
    wait_for_waiters(ctl, "/election", 2)
    assert "two" not in ctl.processes.read_log("second").split()
    first.terminate()
    ctl.wait_for_output("second", "\ntwo\n")
    ctl.wait_for_output("observer", "\ntwo\n")


def test_cluster(ctl, cluster, route):
    expected = {member.name: [member.url] for member in cluster.members}

    def list_members():
        return {member["name"]: member.get("clientURLs") for member in ctl.json("member", "list")["members"]}

    if route == "worker":
        assert list_members().keys() == expected.keys()
    else:
        wait_for(lambda: list_members() == expected, "the member list has the addresses for v3")
    [status] = (endpoint["Status"] for endpoint in ctl.json("endpoint", "status"))
    assert re.fullmatch(r"3\.\d+\.\d+", status["version"])
    assert status["leader"] in [member["ID"] for member in ctl.json("member", "list")["members"]]
    assert [endpoint["health"] for endpoint in ctl.json("endpoint", "health")] == [True]
    assert ctl("alarm", "list") == ""


def test_administration_without_access_control(ctl, connect, cluster, route, programs, folder):
    if route == "worker":
        # Only a caller on the host of a member may administer it.
        assert "permission denied" in ctl("snapshot", "save", folder / "refused", status=5)
        assert "permission denied" in ctl("user", "add", "other:secret", status=1)
    check_snapshot(connect(cluster.follower().url), programs, folder / "open.snap")


def check_snapshot(ctl, programs, backup):
    assert "Snapshot saved" in ctl("snapshot", "save", backup)
    assert "m0" in run(programs / "etcdctl", "snapshot", "status", backup)


def enable_access_control(ctl):
    ctl("user", "add", ":".join(ROOT))
    ctl("user", "grant-role", "root", "root")
    ctl("user", "add", "app:app-secret")
    ctl("role", "add", "app")
    ctl("role", "grant-permission", "app", "--prefix", "readwrite", "/app/")
    ctl("role", "grant-permission", "app", "read", "/r/a")
    ctl("user", "grant-role", "app", "app")
    assert ctl("auth", "enable") == "Authentication Enabled\n"


def test_access_control(ctl, connect, cluster, programs, folder):
    ctl("put", "/r/a", "1")
    enable_access_control(connect(cluster.follower().url))
    root, app = ctl.with_user(*ROOT), ctl.with_user("app", "app-secret")
    assert "user name is empty" in ctl("member", "list", status=1)
    trust = ["--ca-file", cluster.ca] if cluster.tls else []
    as_guest = [programs / "etcdctl", "-C", cluster.members[0].client_url, *trust]
    assert "Insufficient credentials" in run(*as_guest, "set", "/v2", "forged", status=4)
    check_snapshot(root, programs, folder / "root.snap")
    assert root("user", "list").split() == ["app", "root"]
    assert "[/app/, /app0) (prefix /app/)" in root("role", "get", "app")

    assert app("put", "/app/a", "1") == "OK\n"
    assert app("get", "/r/a") == "/r/a\n1\n"
    for denied in (["put", "/r/a", "2"], ["get", "/r/", "--prefix"], ["user", "add", "other:secret"]):
        assert "permission denied" in app(*denied, status=1)
    assert "user name is empty" in ctl("get", "/app/a", status=1)
    assert "authentication failed" in ctl.with_user("app", "wrong")("get", "/app/a", status=2)
    root("user", "revoke-role", "app", "app")
    assert "permission denied" in app("get", "/app/a", status=1)
    assert root("auth", "disable") == "Authentication Disabled\n"
    assert ctl("get", "/app/a") == "/app/a\n1\n"


def test_a_watch_goes_on_after_its_password_is_set_again(start_cluster, upstream, processes):
    ctl = Etcdctl(processes, upstream / "etcdctl", "--endpoints", start_cluster(size=1).leader().url)
    ctl("put", "/app/before", "1")
    enable_access_control(ctl)
    root = ctl.with_user(*ROOT)
    watch = ctl.with_user("app", "app-secret").start("watch", "watch", "--prefix", "--rev=1", "/app/")
    ctl.wait_for_output("watch", "/app/before")
    root("user", "passwd", "app", "--interactive=false", stdin="app-secret\n")
    root("put", "/app/after", "1")
    ctl.wait_for_output("watch", "/app/after")
    assert watch.poll() is None
