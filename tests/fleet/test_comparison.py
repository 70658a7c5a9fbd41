"""The documents that `--from-file` and `--join` refuse, because they would break a working host. Needs root."""

import fcntl
import json
import os
import shutil

import pytest
from fixture.fleet import Fleet, Host
from fixture.packaged_root import DOCUMENT, DROP_IN, KEPT_DROP_IN, PackagedRoot, embed, to_document
from fixture.processes import run
from fixture.sites import SiteFleet

ADDRESSES = "addr: 192.0.2.7:4001, peer-addr: 192.0.2.7:7001"
STORED_HOOKS = "var/lib/etcd-hooks/hooks-from.site.json"

by_hand_and_by_join = pytest.mark.parametrize("flag", ["--from-file", "--join"])


@pytest.fixture
def empty(programs, processes):
    return PackagedRoot(programs, processes, "a")


@pytest.fixture
def member(empty):
    empty.start()
    empty.ctl("set", "/k", "v")
    return empty


def make_secret(host):
    return run(host.programs / "etcdctl", "secret", "new").strip()


def make_token(host, secret):
    host.write("secret", secret)
    return run(host.programs / "etcdctl", "token", "new", "--role", "r", "--secret-file", host.root / "secret").strip()


def make_certificate(host, name):
    """Write the self-signed /etc/NAME.crt and its key, and return the options that name them."""
    host.write(f"etc/{name}.crt", "")
    files = ["-out", host.root / f"etc/{name}.crt", "-keyout", host.root / f"etc/{name}.key"]
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=a", *files)
    return f"cert-file: /etc/{name}.crt, key-file: /etc/{name}.key"


def add_file(document, path, content, **settings):
    return document + f"write_files: [{json.dumps({'path': path, 'content': content, **settings})}]\n"


@by_hand_and_by_join
def test_a_member_must_start_again(member, flag):
    member.write("etc/machine-id", "0123456789abcdef0123456789abcdef\n")
    member.give(flag, to_document("name: a"))
    make_certificate(member, "one")
    make_certificate(member, "two")

    for options, reason in [
        ("snapshot-count: 5000", "set name: a"),
        ("name: a, secret: '@SECRET@'", "would not start"),
        ("name: a, addr: 127.0.0.1:4001, peer-addr: 127.0.0.1:4001", "would not start"),
        ("name: a, bind-addr: '0.0.0.0:4001', peer-bind-addr: '127.0.0.1:4001'", "would use port 4001"),
        ("name: a, addr: 192.0.2.7:7001", "would use port 7001"),
        ("name: a, addr: 192.0.2.7", "would not start"),
        ("name: a, cert-file: /etc/none.crt, key-file: /etc/one.key", "/etc/none.crt does not exist"),
        ("name: a, cert-file: /etc/one.crt, key-file: /etc/two.key", "would not start again"),
        ("name: a, tls: managed", "needs the fleet's secret"),
        ("name: a, peers: [127.0.0.1:1]", "names another cluster"),
        ("name: a, proxy: 'on', peers: [127.0.0.1:1]", "makes the host a worker"),
        ("name: a, data-dir: /srv/etcd", "has another data-dir"),
    ]:
        assert reason in member.refuse(to_document(options), flag)

    # The document of another host gets no advice to move this member's data away.
    assert "mv " not in member.refuse(to_document("name: b, proxy: 'on', peers: [127.0.0.1:1]"), flag)
    member.give(flag, to_document("name: a, snapshot-count: 5000"))


def test_options_count_wherever_the_document_puts_them(member):
    member.join(to_document("name: a"))
    header = "#cloud-config\n"
    drop_in = {"name": "etcd.service", "drop-ins": [{"name": "50-name.conf", "content": "[Service]\nEnvironment=ETCD_NAME=b\n"}]}

    for document, reason in [
        (add_file(header, "/etc/default/etcd", "ETCD_NAME=b\n"), "set name: a"),
        (f"{header}coreos: {json.dumps({'units': [drop_in]})}\n", "set name: a"),
        (add_file(header, "/etc/etcd/etcd.conf", "addr = 4001\n"), "would not start again: /etc/etcd/etcd.conf"),
        (add_file(header, "/etc/credstore/etcd.peer-secret", "short\n", permissions="0600"), "etcd.peer-secret"),
    ]:
        assert reason in member.refuse(document, "--from-file")
    member.give("--from-file", add_file(header, "/etc/default/etcd", "ETCD_CORS=*\n"))


def test_the_data_counts_whichever_source_names_it(member):
    member.join(to_document("name: a"))
    header, drop_in = "#cloud-config\n", "/etc/systemd/system/etcd.service.d/50-own.conf"
    member.write("etc/etcd/peers", "127.0.0.1:1\n")

    for path, content, reason in [
        ("/etc/default/etcd", 'DAEMON_ARGS="-data-dir /srv/etcd"\n', "has another data-dir"),
        ("/etc/default/etcd", "DAEMON_ARGS=-force\n", "sets force"),
        ("/etc/etcd/etcd.conf", "proxy = 'on'\npeers = ['127.0.0.1:1']\n", "makes the host a worker"),
        ("/etc/etcd/etcd.conf", "peers = ['127.0.0.1:1']\n", "names another cluster"),
        ("/etc/etcd/etcd.conf", "peers_file = '/etc/etcd/peers'\n", "names another cluster"),
        (drop_in, "[Service]\nExecStart=\nExecStart=/usr/bin/etcd -data-dir /srv/etcd\n", "has another data-dir"),
    ]:
        assert reason in member.refuse(add_file(header, path, content), "--from-file")


def test_a_member_with_the_yaml_file_of_etcd_is_compared(member):
    options = "name: a\ndata-dir: /srv/etcd\n"
    member.write("etc/default/etcd", "ETCD_CONFIG_FILE=/etc/etcd/etcd.yaml\n")
    member.write("etc/etcd/etcd.yaml", options)
    shutil.copytree(member.root / "var/lib/etcd", member.root / "srv/etcd")
    member.daemon.kill()
    member.daemon.wait()
    shutil.rmtree(member.root / "var/lib/etcd")

    def to_change(content):
        return add_file("#cloud-config\n", "/etc/etcd/etcd.yaml", content)

    assert "would not start" in member.refuse(to_change(f"{options}heartbeat-interval: nonsense\n"), "--from-file")
    assert "has another data-dir" in member.refuse(to_change("name: a\n"), "--from-file")
    member.give("--from-file", to_change(f"{options}snapshot-count: 5000\n"))


def test_an_option_is_missed_wherever_it_was_set(member):
    member.write("etc/etcd/etcd.conf", "name = 'a'\naddr = '192.0.2.7:4001'\nbind_addr = '192.0.2.7'\n")
    opening = add_file("#cloud-config\n", "/etc/etcd/etcd.conf", "name = 'a'\naddr = '192.0.2.7:4001'\n")
    assert "leaves out bind-addr" in member.refuse(opening, "--from-file")


def test_the_next_boot_must_not_take_a_member_from_its_moved_data(member):
    member.join(to_document("name: a"))
    shutil.copytree(member.root / "var/lib/etcd", member.root / "srv/etcd")
    member.daemon.kill()
    member.daemon.wait()
    shutil.rmtree(member.root / "var/lib/etcd")

    moved = to_document("name: a, data-dir: /srv/etcd")
    assert "give it to --join" in member.refuse(moved, "--from-file")
    temporary = add_file("#cloud-config\n", "/run/systemd/system/etcd.service.d/50.conf", "[Service]\nEnvironment=ETCD_DATA_DIR=/srv/etcd\n")
    assert "at the next boot, this host would lose its own data" in member.refuse(temporary, "--from-file")
    member.join(moved)


def test_only_a_drop_in_that_provides_files_excuses_a_missing_one(member):
    for line in "[Unit]\nBindsTo=srv.mount", "[Service]\nUser=root", "[Service]\nLoadCredential=k:/etc/k", "[Service]\nExecStartPost=true":
        member.write("etc/systemd/system/etcd.service.d/50-own.conf", f"{line}\n")
        assert "/etc/a.crt does not exist" in member.refuse(to_document("name: a, cert-file: /etc/a.crt, key-file: /etc/a.key"))


def test_the_service_must_be_able_to_read_its_key(member):
    member.write("etc/passwd", "root:x:0:0::/root:\netcd:x:232:232::/var/lib/etcd:\n")
    member.give("--from-file", to_document("name: a"))
    document = to_document(f"name: a, {make_certificate(member, 'one')}")
    assert "the user etcd cannot read /etc/one.key" in member.refuse(document, "--from-file")

    # The group's permission helps only a group of the service.
    path = member.root / "etc/one.key"
    path.chmod(0o640)
    assert "the user etcd cannot read /etc/one.key" in member.refuse(document, "--from-file")
    assert "cannot read" in member.refuse(add_file(document, "/etc/one.key", path.read_text(), permissions="0640"), "--from-file")
    member.write("etc/group", "ssl-cert:x:110:www,etcd\n")
    for gid in 232, 110:
        os.chown(path, 0, gid)
        member.give("--from-file", document, "--dry-run")

    key = path.read_text()
    member.give("--from-file", add_file(document, "/etc/one.key", key, permissions="0600", owner="etcd"))


def test_a_new_host_name_must_not_rename_the_member_at_the_next_boot(member):
    member.write("etc/hostname", "a\n")
    renaming = "#cloud-config\nhostname: b\n"
    member.join(to_document("name: $hostname"))
    for document in renaming, add_file("#cloud-config\n", "/etc/hostname", "b\n"):
        message = member.refuse(document, "--from-file")
        assert "at the next boot" in message and "set name: a" in message

    member.join(to_document("name: a"))
    member.give("--from-file", renaming)


def test_a_document_that_replaces_the_kept_one_must_last_through_a_boot(member):
    options = f"name: a, tls: managed, secret: '{make_secret(member)}'"
    member.join(to_document(options))

    only_a_hook = "#cloud-config\ncoreos: {hooks: [{name: h, key: /k, command: 'true'}]}\n"
    assert "at the next boot, this host would lose managed TLS" in member.refuse(embed(only_a_hook), "--from-file")
    renaming = embed(to_document(options.replace("name: a", "name: b")))
    assert "set name: a" in member.give("--from-file", renaming, "--sections", "write_files", status=1)

    member.give("--from-file", embed(to_document(f"{options}, snapshot-count: 5000")))


def test_a_drop_in_may_provide_the_files(member):
    member.write("etc/passwd", "root:x:0:0::/root:\netcd:x:232:232::/var/lib/etcd:\n")
    member.give("--from-file", to_document("name: a"))
    certificate = make_certificate(member, "one")

    for line, key in ("User=root", "/etc/one.key"), ("LoadCredential=k:/etc/one.key", "/run/credentials/etcd.service/k"):
        unit = {"name": "etcd.service", "drop-ins": [{"name": "50-own.conf", "content": f"[Service]\n{line}\n"}]}
        member.give("--from-file", to_document(f"name: a, {certificate.replace('/etc/one.key', key)}") + f"  units: [{json.dumps(unit)}]\n")


@by_hand_and_by_join
def test_a_member_follows_its_copied_data(member, flag):
    member.give(flag, to_document("name: a"))
    shutil.copytree(member.root / "var/lib/etcd", member.root / "srv/etcd")
    member.give(flag, to_document("name: a, data-dir: /srv/etcd"))


@by_hand_and_by_join
def test_protection_and_addresses_end_only_by_a_stated_value(member, flag):
    certificate = make_certificate(member, "one")
    managed = f"tls: managed, secret: '{make_secret(member)}'"
    guarded = f"{ADDRESSES}, {certificate}, ca-file: /etc/one.crt"

    for before, omitted, stated, loss in [
        (ADDRESSES, "addr: 192.0.2.7:4001", "addr: 192.0.2.7:4001, peer-addr: 127.0.0.1:7001", "its address 192.0.2.7:7001"),
        ("addr: 192.0.2.7:4001", "", "addr: 127.0.0.1:4001", "its address 192.0.2.7:4001"),
        ("v3-addr: 192.0.2.7:2379", "", "v3-addr: 'off'", "leaves out v3-addr"),
        (f"{ADDRESSES}, bind-addr: 192.0.2.7", ADDRESSES, f"{ADDRESSES}, bind-addr: 0.0.0.0", "leaves out bind-addr"),
        (f"{certificate}, ca-file: /etc/one.crt", certificate, f"{certificate}, ca-file: ''", "clients' certificates"),
        (f"{guarded}, bind-addr: '0.0.0.0:14001'", guarded, f"{guarded}, bind-addr: '0.0.0.0:4001'", "leaves out bind-addr"),
        (f"{guarded}, peer-bind-addr: 192.0.2.7", guarded, f"{guarded}, peer-bind-addr: 0.0.0.0", "leaves out peer-bind-addr"),
        (certificate, "", "cert-file: ''", "TLS on its client port"),
        (certificate, "", managed, "TLS on its client port"),
        (managed, "", "tls: off", "managed TLS"),
    ]:
        for path in DROP_IN, KEPT_DROP_IN:
            (member.root / path).unlink(missing_ok=True)
        member.give(flag, to_document(f"name: a, {before}"))
        assert loss in member.refuse(to_document(f"name: a, {omitted}"), flag)
        member.give(flag, to_document(f"name: a, {stated}"))


@by_hand_and_by_join
def test_a_member_keeps_a_secret_that_its_fleet_knows(member, flag):
    old, new = make_secret(member), make_secret(member)

    def to_managed(*secrets):
        return to_document(f"name: a, tls: managed, secret: {json.dumps(secrets)}")

    member.write("var/lib/cloud/instance/user-data.txt", to_managed(old))
    run(member.programs / "etcd-cloudinit", "--from-cloud-init", "--root", member.root)
    assert "another secret" in member.refuse(to_managed(new), flag)
    assert "give it to --join" in member.refuse(to_managed(old, new), "--from-file")
    for secrets in [old, new], [new, old], [new]:
        member.join(to_managed(*secrets))


@by_hand_and_by_join
def test_a_worker_stays_one(empty, flag, programs, processes):
    other = PackagedRoot(programs, processes, "b")
    other.start()
    empty.start("-proxy", "on", "-peers", other.peer)
    empty.give(flag, to_document(f"name: a, proxy: 'on', peers: [{other.peer}]"))
    for options in "name: a", f"name: a, peer-addr: {empty.peer}", f"name: a, peers: [{other.peer}]":
        assert "whose worker it is" in empty.refuse(to_document(options), flag)
    assert "would not start" in empty.refuse(to_document("name: a, proxy: 'on', peers: [a]"), flag)

    # A peer address shows that the host is meant to become a member.
    empty.give(flag, to_document(f"name: a, peers: [{other.peer}], peer-addr: {empty.peer}"), "--dry-run")
    empty.give(flag, to_document("name: a, proxy: 'off'"))


def test_a_worker_takes_a_token_of_another_secret_only_if_its_members_have_that(empty, programs, processes):
    fleet = Fleet(programs, processes, 1)
    [member] = fleet.members
    fleet.start_member(member).wait_until_served()
    token, old, new = fleet.make_token(), fleet.secret, fleet.ctl("secret", "new")

    def to_worker(token):
        return to_document(f"name: a, proxy: 'on', peers: [{fleet.peers}], join-token: '{token}'")

    empty.join(to_worker(token))
    worker = Host(fleet, "a")
    worker.data = empty.root / "var/lib/etcd"
    worker.data.mkdir(parents=True)
    fleet.restart_worker(worker, token).wait_until_served().wait_for_enrolment()
    worker.stop()

    foreign = to_worker(fleet.make_token(secret=new))
    for flag in "--from-file", "--join":
        assert "this worker would lose its connection" in empty.refuse(foreign, flag)
    empty.give("--join", foreign, "--change-site", "--dry-run")
    empty.join(to_worker(fleet.make_token()))

    # The worker has missed a change of the secret.
    fleet.set_secrets(old, new)
    fleet.set_secrets(new, old)
    empty.give("--join", foreign, "--dry-run")

    # Nothing shows whose token it is.
    member.stop()
    assert "no host in `peers` confirms" in empty.refuse(foreign)


def test_another_etcd_is_not_renamed_while_it_runs(empty):
    empty.write("etc/hostname", "a\n")
    empty.write("usr/lib/systemd/system/etcd.service", "[Service]\nEnvironment=ETCD_NAME=%H ETCD_DATA_DIR=/var/lib/etcd/default\n")
    empty.write("var/lib/etcd/default/member/snap/db", "")

    with (empty.root / "var/lib/etcd/default/member/snap/db").open() as database:
        fcntl.flock(database, fcntl.LOCK_EX)
        assert "another etcd runs on /var/lib/etcd/default as a" in empty.refuse(to_document("name: b"), "--from-file")
        empty.give("--from-file", to_document("name: a, snapshot-count: 5000"))

        # The flag takes precedence, before and after the change.
        empty.write("etc/systemd/system/etcd.service.d/flag.conf", "[Service]\nEnvironment=DAEMON_ARGS=--name=c\n")
        empty.give("--from-file", to_document("name: c"))
        (empty.root / "etc/systemd/system/etcd.service.d/flag.conf").unlink()
    empty.give("--from-file", to_document("name: b"))


def test_a_boot_and_an_empty_host_refuse_nothing(member, programs, processes):
    member.join(to_document(f"name: a, {ADDRESSES}"))
    member.write(DOCUMENT, to_document("name: b"))
    credentials = f"CREDENTIALS_DIRECTORY={member.root}/etc/credstore"
    run("env", credentials, programs / "etcd-cloudinit", "--from-systemd-credentials", "--root", member.root)
    assert "ETCD_NAME=b" in (member.root / DROP_IN).read_text()

    PackagedRoot(programs, processes, "b").give("--from-file", to_document("name: b, addr: 192.0.2.7:4001"))


def test_a_host_with_services_keeps_its_name_and_its_fleet(empty, programs, processes):
    site = SiteFleet(programs, processes)
    [host] = site.start_site(["w1"])
    site.write_groups({"web": {"hosts": ["w1"], "services": ["web"]}})
    site.write_service("web", {"/srv/web.conf": "one\n"})
    site.apply()
    own, foreign = (make_token(empty, make_secret(empty)) for _ in range(2))

    def to_worker(name="w1", peer="192.0.2.1:4001", token=own):
        return to_document(f"name: {name}, proxy: 'on', peers: [{peer}], join-token: '{token}'") + "  site: production\n"

    # A host without services takes any name.
    empty.join(to_worker("w0"))
    empty.join(to_worker())
    (empty.root / STORED_HOOKS).parent.mkdir(parents=True)
    shutil.copy(host.root / STORED_HOOKS, empty.root / STORED_HOOKS)

    for flag in "--from-file", "--join":
        assert "as w1 and runs web there, but the document names it w2" in empty.refuse(to_worker("w2"), flag)
        assert "another fleet" in empty.refuse(to_worker(peer="192.0.2.9:4001", token=foreign), flag)
        assert "the site staging" in empty.refuse(to_worker().replace("production", "staging"), flag)

    as_member = f"name: w1, peer-addr: 192.0.2.8:7001, peers: [192.0.2.9:7001], tls: managed, secret: '{make_secret(empty)}'"
    assert "another fleet" in empty.refuse(to_document(as_member) + "  site: production\n")

    # The members may move, the secret may be replaced, and a second document keeps the site.
    empty.join(to_worker(peer="192.0.2.9:4001"))
    empty.join(to_worker(peer="192.0.2.9:4001", token=foreign))
    empty.give("--from-file", "#cloud-config\ncoreos: {hooks-from: [/hooks/web]}\n")
    assert "production" in (empty.root / "etc/etcd/hooks.d/hooks-from").read_text()

    empty.give("--join", to_worker("w2", token=foreign), "--change-site")
