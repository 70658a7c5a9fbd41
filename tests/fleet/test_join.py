"""`etcd-cloudinit --join` on a root directory, beside the running daemon that owns the data in it."""

import json
import re

import pytest
from fixture.packaged_root import DOCUMENT, DROP_IN, PackagedRoot, embed, to_document
from fixture.processes import TIMEOUT

OTHERS = "[127.0.0.1:1, 127.0.0.1:2]"
MEMBER = f"name: a, peers: {OTHERS}"
WORKER = f"{MEMBER}, proxy: 'on'"


@pytest.fixture
def server(programs, processes):
    return PackagedRoot(programs, processes, "a")


@pytest.mark.parametrize("to_user_data", [str, embed])
def test_the_document_is_applied_kept_and_safe_to_repeat(server, to_user_data):
    server.start()
    document = to_document(f"{MEMBER}, addr: '$private_ipv4:4001'")

    printed = server.join(to_user_data(document), variables=["COREOS_PRIVATE_IPV4=192.0.2.7"])
    commands = [json.loads(line) for line in printed.splitlines()]
    assert {command[-1] for command in commands if "enable" in command} == {"etcd.service", "etcd-cloudinit.service"}
    assert commands[-1] == ["systemctl", "start", "--no-block", "etcd.service"]
    assert (server.root / DOCUMENT).read_text() == document
    assert (server.root / DOCUMENT).stat().st_mode & 0o777 == 0o600

    settings = server.read_settings()
    server.join(to_user_data(document))
    assert server.read_settings() == settings

    server.boot()
    assert "ETCD_ADDR=192.0.2.7:4001" in (server.root / DROP_IN).read_text()


@pytest.mark.parametrize(
    ("write", "contents"),
    [("set /k v", "1 key or directory"), ("v3 put k v", "1 key or directory"), ("role add app", "users, roles or leases")],
)
def test_a_host_with_data_of_its_own_is_refused(server, write, contents):
    server.start()
    server.ctl(*write.split())

    for options, change in [
        (MEMBER, "names another cluster"),
        ("name: a, discovery: 'http://127.0.0.1:1/token'", "names another cluster"),
        (WORKER, "makes the host a worker"),
        ("name: a, data-dir: /srv/etcd", "has another data-dir"),
    ]:
        assert f"with {contents}, and the document {change}" in server.refuse(to_document(options))
    assert "set name: a" in server.refuse(to_document("name: b"))

    server.daemon.kill()
    server.daemon.wait(TIMEOUT)
    assert "would lose its own data" in server.refuse(to_document(MEMBER))

    # Without peers, it keeps its data, and others can join it.
    server.join(to_document("name: a"))


def test_a_member_may_repeat_the_join_but_not_change_its_cluster(server, programs, processes):
    other = PackagedRoot(programs, processes, "b")
    server.start()
    other.start("-peers", server.peer)
    other.ctl("set", "/k", "v")

    for host in server, other:
        host.join(to_document(f"name: {host.name}, peers: [{server.peer}, {other.peer}]"))
        message = host.refuse(to_document(f"name: {host.name}, peers: [{host.peer}, 127.0.0.1:1]"))
        assert "a cluster of 2 members" in message and "names another cluster" in message


def test_a_document_that_would_not_take_effect_is_refused(server):
    for document, reason in [
        ("", "names no cluster"),
        ("#cloud-config\nhostname: a\n", "names no cluster"),
        (to_document("name: a, peerz: x"), "was rejected"),
        (to_document("name: a, addr: 192.0.2.7"), "etcd would not start"),
        (embed(to_document(MEMBER)) + "coreos: {etcd: {name: b}}\n", "keep only one of them"),
    ]:
        assert reason in server.refuse(document)

    server.write("etc/default/etcd", "ETCD_NAME=old\n")
    assert "ETCD_NAME in /etc/default/etcd would override" in server.refuse(to_document(MEMBER))

    server.write("etc/default/etcd", "ETCD_NAME=a\n")
    (server.root / "etc/systemd/system").mkdir(parents=True)
    (server.root / "etc/systemd/system/etcd-cloudinit.service").symlink_to("/dev/null")
    assert "systemctl unmask etcd-cloudinit.service" in server.refuse(to_document(MEMBER))


def test_hooks_from_follows_the_document(server):
    opt_in = server.root / "etc/etcd/hooks.d/hooks-from"
    plain = to_document(WORKER)

    # The hook service must not be stopped when hooks from keys replace the last local hook.
    server.join(f"{plain}  exec-watch: [{{name: app, key: /app, command: 'true'}}]\n")
    printed = server.join(f"{plain}  hooks-from: [/hooks/all, /hooks/web]\n")
    assert [json.loads(line)[1] for line in printed.splitlines() if "etcd-hooks.service" in line] == ["start"]
    assert opt_in.read_text().endswith('api: "v2"\nprefixes: ["/hooks/all","/hooks/web"]\n')

    server.join(f"{plain}  hooks-from: {{api: v3, prefixes: [/hooks/db]}}\n")
    assert opt_in.read_text().endswith('api: "v3"\nprefixes: ["/hooks/db"]\n')

    for mistake in ["  hooks-from: /a", "  hooks-from: {api: v4, prefixes: [/a]}", "  hooks-from: {apy: v3, prefixes: [/a]}", "hooks-from: [/a]"]:
        assert re.search(r":4(:\d+)?: error: .*hooks-from", server.refuse(f"{plain}{mistake}\n"))
    assert "coreos.hooks-from: expected a prefix" in server.refuse(f"{plain}  hooks-from: [/hooks/*]\n")

    server.join(plain)
    assert not opt_in.exists()

    # A file that an operator wrote stays.
    opt_in.write_text("prefixes: [/hooks/web]\n")
    server.join(plain)
    assert opt_in.exists()
