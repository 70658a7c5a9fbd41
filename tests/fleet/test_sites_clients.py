"""A site's `clients` and `v3-port`, and the hook files that its services would hide. Needs root."""

import base64
import json
import re
import shutil
from datetime import datetime

import pytest
from fixture.fleet import connect, request, write_private
from fixture.manual import ROOT
from fixture.processes import kill_tree, run, wait_for
from fixture.sites import MISTAKE, NOT_EMPTY, REFUSED, SiteFleet

LOGIN = ("site", "login", "--name", "admin.production")
ROLE = "production.client.db"
DB = {"write": ["/service/*"], "certificate": "clients/db.cert"}


class ClientSite(SiteFleet):
    """A site with one worker, whose member has not opted in."""

    def __init__(self, programs, processes):
        super().__init__(programs, processes)
        self.start_site(["w1"])
        self.write_service("web", {"/srv/web.conf": "one\n"})
        self.declare()

    def declare(self, settings=(), **clients):
        groups = {"web": {"hosts": ["w1"], "services": ["web"]}}
        document = {"name": "production", "members": self.members, "groups": groups, "clients": clients}
        self.write("site.yaml", {**document, **dict(settings)})

    def add_db(self, *options):
        """Follow the manual's steps for a new client, and return the folder of its files."""
        self.declare(db={"write": DB["write"]})
        assert f"etcdctl host add db --role {ROLE}" in self.accept("db")

        files = self.fleet.folder / "db"
        self.ctl("host", "add", "db", "--role", ROLE, "--dir", files, *options)
        assert "has no `certificate`" in self.ctl("plan", status=NOT_EMPTY)

        self.copy_certificate(files, "db")
        self.declare(db=DB)
        return files

    def copy_certificate(self, files, name):
        self.write(f"clients/{name}.cert", (files / "etcd.cert").read_text())

    def accept(self, name, status=0):
        return self.ctl(*LOGIN, "--accept-client", name, status=status)

    def put(self, files, key):
        """Write a v3 key with the certificate in `files`, and return the status."""
        body = {"key": base64.b64encode(key.encode()).decode()}
        return request(connect(self.member.port, files), "POST", "/v3/kv/put", body)[0]

    def read_rights(self):
        roles = json.loads(request(self.member.as_root(), "GET", "/v2/auth/roles")[1])
        hosts = self.fleet.list_hosts()
        return roles, {name: (host["role"], host["keyDigest"], host["revoked"]) for name, host in hosts.items()}

    def list_checks(self):
        return sorted(finding["check"] for finding in self.plan()["findings"] if finding["check"])

    def rebuild(self):
        self.member.stop()
        shutil.rmtree(self.member.data)
        self.fleet.start_member(self.member).wait_until_served()
        self.ctl(*LOGIN)
        self.fleet.restart_worker(self.daemons["w1"], self.fleet.make_token(role="production.host"))
        wait_for(lambda: "w1" in self.list_joined("production"), "w1 joins again", interval=0.2)


@pytest.fixture
def site(programs, processes):
    return ClientSite(programs, processes)


def test_a_deployer_changes_no_right(site):
    files = site.add_db()
    site.apply()
    assert site.list_checks() == []
    deployer = site.add_client("ci", "production.apply")
    swapped, added = site.fleet.make_stranger("swapped"), site.fleet.make_stranger("added")
    before = site.read_rights()

    site.copy_certificate(swapped, "db")
    site.copy_certificate(added, "extra")
    site.declare(
        db={**DB, "write": ["/service/*", "/config/*"]},
        extra={"write": ["/extra/*"], "certificate": "clients/extra.cert"},
    )
    site.write("services/web/files/srv/web.conf", "two\n")
    output = deployer.ctl("apply", ".")
    assert site.hosts["w1"].read("/srv/web.conf") == "two\n"
    assert "etcdctl site login --accept-client extra" in output
    assert deployer.list_checks() == ["differing-client", "differing-client", "missing-client"]
    assert site.read_rights() == before

    site.ctl(*LOGIN)
    assert site.read_rights() == before
    assert "client db: it is enrolled with another key" in site.accept("db,extra", status=REFUSED)
    assert site.read_rights() == before

    # Even the administrator's consent does not widen the role.
    site.copy_certificate(files, "db")
    output = site.accept("db")
    assert f"{ROLE}: write /service/*\n" in output and "an existing role is never changed" in output
    assert site.read_rights() == before

    assert site.put(files, "/service/leader") == 200
    assert site.put(files, "/config/a") == 403
    assert site.put(swapped, "/service/leader") == 403
    assert site.put(added, "/extra/a") == 403


def test_a_group_cannot_have_the_role_of_a_client(site):
    files = site.add_db()
    site.member.ctl("host", "forget", "db")
    site.member.ctl("role", "remove", ROLE)
    before = site.read_rights()

    site.write_groups({"late": {"role": ROLE}})
    for command in LOGIN, ("site", "user-data", "--role", ROLE):
        assert "SITE.client.NAME" in site.ctl(*command, status=MISTAKE)
    assert site.read_rights() == before
    assert site.put(files, "/service/leader") == 403

    # Creating the role again would also give its grants to another holder.
    site.declare(db=DB)
    site.accept("db")
    site.fleet.add_client("other", ROLE, "--ttl", "1s")
    wait_for(lambda: site.fleet.list_hosts()["other"]["expired"], "the other holder expires")
    site.member.ctl("host", "forget", "db")
    site.member.ctl("role", "remove", ROLE)
    assert f"other also has the role {ROLE}" in site.accept("db", status=REFUSED)


def test_a_plan_warns_of_a_near_expiry_and_of_what_a_rebuild_would_lose(site):
    files = site.add_db("--ttl", "2d")
    assert site.list_checks() == ["expiring-client"]
    assert "the certificate of the client db expires in 2 days" in site.attempt("status", ".").stdout

    site.ctl("host", "add", "db", "--ttl", "90d", "--dir", files)
    assert "the client db was renewed" in site.ctl("plan", status=NOT_EMPTY)
    site.copy_certificate(files, "db")
    assert site.list_checks() == []

    site.member.ctl("role", "grant", ROLE, "--key", "/config/", "--prefix", "--read")
    assert "has v3 ranges that this entry lacks" in site.ctl("plan", status=NOT_EMPTY)


def test_a_client_without_the_current_ca_counts_as_missing(site):
    files = site.add_db()
    old, new = site.fleet.secret_file.read_text().strip(), site.ctl("secret", "new").strip()
    for secrets in f"{old}\n{new}\n", f"{new}\n":
        site.member.stop()
        write_private(site.fleet.secret_file, secrets)
        site.fleet.start_member(site.member).wait_until_served()

    site.ctl(*LOGIN, "--secret-file", site.fleet.secret_file)
    assert "the client db has no current CA" in site.attempt("status", ".").stdout
    assert site.put(files, "/service/leader") == 403

    site.ctl("host", "add", "db", "--dir", files)
    assert "client" not in site.attempt("status", ".").stdout
    assert site.put(files, "/service/leader") == 200


def test_a_replacement_of_the_secret_waits_for_the_client(site):
    files, replace = site.add_db(), ["site", "replace-secret", "--yes"]
    saved = site.home / ".config/etcdctl/sites/production"

    def read():
        return request(connect(site.member.port, files, files / "etcd.ca"), "GET", "/v2/keys/service/a")[0]

    assert "would be locked out: db" in site.ctl(*replace, status=REFUSED)
    assert not (saved / "fleet.secret.new").exists()

    site.ctl(*replace, "--add-only")
    assert "would be locked out: db" in site.ctl(*replace, status=REFUSED)

    # The client has not got the files of this renewal, and connects with its old ones.
    site.ctl("host", "add", "db", "--dir", site.fleet.folder / "undelivered")
    assert read() == 404
    assert "would be locked out: db" in site.ctl(*replace, status=REFUSED)

    site.ctl("host", "add", "db", "--dir", files)
    assert read() == 404
    assert "need the new CA" not in site.ctl(*replace)
    assert read() == 404
    assert "no current CA" not in site.attempt("status", ".").stdout
    assert "locked out" not in site.member.diagnose()


def test_a_client_that_a_forced_replacement_has_locked_out_is_reported(site):
    files = site.add_db("--ttl", "90d")
    expiry = site.fleet.list_hosts()["db"]["expiry"]

    assert "new secret: db." in site.ctl("site", "replace-secret", "--yes", "--force")
    assert "the client db has no current CA" in site.attempt("status", ".").stdout
    assert "locked out, since they have no current CA: db" in site.member.diagnose()
    assert site.fleet.list_hosts()["db"]["expiry"] == expiry

    site.ctl("host", "add", "db", "--dir", files)
    assert request(connect(site.member.port, files, files / "etcd.ca"), "GET", "/v2/keys/service/a")[0] == 404
    assert "no current CA" not in site.attempt("status", ".").stdout + site.member.diagnose()


def test_a_client_keeps_its_certificate_and_its_expiry_through_a_rebuild(site):
    files = site.add_db("--ttl", "90d")
    site.apply()
    expiry = datetime.fromisoformat(site.fleet.list_hosts()["db"]["expiry"])

    site.rebuild()
    assert site.put(files, "/service/leader") == 403
    assert "etcdctl site login --accept-client db [missing-client]" in site.ctl("apply", ".")
    assert re.search(r"warning: the cluster lacks the client db.*\n.*: etcdctl site login --accept-client db\n", site.ctl("status", "."))

    assert re.search(rf"\(until \d{{4}}-.*\) and the role {ROLE}: write /service/\*\n", site.accept("db"))
    assert site.put(files, "/service/leader") == 200
    assert site.put(files, "/config/a") == 403
    assert request(connect(site.member.port, files, files / "etcd.ca"), "PUT", "/v2/keys/service/a", "value=1")[0] == 201
    assert abs(datetime.fromisoformat(site.fleet.list_hosts()["db"]["expiry"]) - expiry).total_seconds() < 60
    assert site.list_checks() == []
    assert "client" not in site.ctl("status", ".")


def test_a_revoked_key_and_the_key_of_another_client_are_refused(site):
    files = site.add_db()
    site.member.ctl("host", "revoke", "db")
    assert "db is revoked; remove its entry" in site.ctl("plan", status=NOT_EMPTY)
    assert "was revoked" in site.accept("db", status=REFUSED)

    site.member.ctl("host", "forget", "db")
    site.copy_certificate(site.fleet.add_client("ci", "production.apply"), "ci")
    site.declare(db=DB, renamed=DB, copy={**DB, "certificate": "clients/ci.cert"}, ci={"read": ["/a"]})
    before = site.read_rights()

    for name, reason in [
        ("db", "was revoked"),
        ("renamed", "was revoked"),
        ("copy", "is enrolled as ci"),
        ("ci", "is enrolled with the role production.apply"),
    ]:
        assert reason in site.accept(name, status=REFUSED)
    assert site.read_rights() == before
    assert site.put(files, "/service/leader") == 403


def test_a_new_key_gets_no_existing_role_that_is_wider_than_its_entry(site):
    files = site.fleet.make_stranger("db")
    site.copy_certificate(files, "db")
    site.declare(db=DB)

    for grant, shown in [
        (("--path", "/config/*", "--read"), "(read /config/*)"),
        (("--key", "/config/", "--prefix", "--readwrite"), "(write the v3 keys [/config/, /config0)"),
    ]:
        site.member.ctl("role", "add", ROLE)
        site.member.ctl("role", "grant", ROLE, *grant)
        assert f"grants that its entry lacks {shown}" in site.accept("db", status=REFUSED)
        assert "db" not in site.fleet.list_hosts()
        site.member.ctl("role", "remove", ROLE)

    # A role that root has narrowed stays narrow.
    site.member.ctl("role", "add", ROLE)
    site.member.ctl("role", "grant", ROLE, "--path", "/service/*", "--read")
    assert f"{ROLE}: read /service/*\n" in site.accept("db")
    assert site.put(files, "/service/leader") == 403


def test_an_expired_certificate_and_a_shared_key_are_refused(site):
    files = site.add_db("--ttl", "1s")
    wait_for(lambda: "client db has expired" in site.ctl("plan", status=NOT_EMPTY), "the certificate expires", interval=0.5)
    assert "its enrolment has expired" in site.accept("db", status=REFUSED)
    site.member.ctl("host", "forget", "db")
    assert "its certificate has expired" in site.accept("db", status=REFUSED)
    assert site.put(files, "/service/leader") == 403

    site.copy_certificate(site.fleet.make_stranger("shared"), "db")
    site.declare(db=DB, copy=DB)
    output = site.accept("db,copy", status=REFUSED)
    assert "client copy: it has the same key as db" in output and "client db: it has the same key as copy" in output


def test_a_host_refuses_a_hook_whose_author_is_a_client(site):
    files = site.add_db()
    as_client = site.member.to_client_options(files)
    site.member.ctl("role", "grant", "production.host", "--path", "/service/hooks/*", "--read")
    site.member.ctl("history", "--track", "/service/hooks")

    def to_hook(name):
        return json.dumps({"key": "/service/hooks", "once": True, "command": f"touch /run/{name}"})

    def to_file(name):
        path = site.fleet.folder / f"{name}.yaml"
        path.write_text(json.dumps({"keys": {f"/service/hooks/{name}": {f"{name}.yaml": to_hook(name)}}}))
        return path

    def list_refused():
        [source] = [hook["hooksFrom"] for hook in read_report()["hooks"] if "hooksFrom" in hook]
        return sorted(hook["key"] for hook in source.get("rejected", []) if hook["kind"] == "refused")

    def read_report():
        hosts = json.loads(request(site.member.as_root(), "GET", "/v2/fleet")[1])["hosts"]
        return next(host for host in hosts if host["name"] == "w1")

    # No host has reported the prefix when the client is accepted, and when it writes.
    site.fleet.ctl(*as_client, "set", "/service/hooks/written.yaml", to_hook("written"))
    site.fleet.ctl(*as_client, "apply", to_file("applied"))

    host = site.hosts["w1"]
    write_private(host.root / "etc/etcd/hooks.d/hooks-from", "site: production\nprefixes: [/service/hooks]\n")
    kill_tree(host.process)
    kill_tree(host.announcers)
    host.start_services()

    refused = ["/service/hooks/applied/applied.yaml", "/service/hooks/written.yaml"]
    wait_for(lambda: list_refused() == refused, "the host refuses both hooks", interval=0.5)
    [found] = [found for found in json.loads(site.member.diagnose()) if ROLE in found["finding"]]
    assert found["level"] == "problem"

    site.member.ctl("apply", to_file("reviewed"))
    wait_for(lambda: host.read("/run/reviewed") is not None, "the administrator's hook runs")

    # The end of the grant does not make the client's hooks trusted.
    site.member.ctl("role", "revoke", ROLE, "--path", "/service/*", "--write")
    site.member.ctl("apply", to_file("later"))
    wait_for(lambda: host.read("/run/later") is not None, "the host has read its hooks again")
    assert list_refused() == refused
    assert [host.read("/run/written"), host.read("/run/applied")] == [None, None]


def test_a_site_may_still_allow_the_retired_check_of_clients(site):
    site.declare({"allow": ["privileged-client"]})
    assert site.list_checks() == []


def test_an_unusable_certificate_is_a_mistake_that_blocks_no_login(site):
    files = site.fleet.make_stranger("db")
    site.declare(db=DB)
    assert "did you mean db?" in site.accept("dbb", status=MISTAKE)

    both = (files / "etcd.cert").read_text() + (files / "etcd.key").read_text()
    ca = (site.home / ".config/etcdctl/sites/production/etcd.ca").read_text()
    for content, reason in [
        (None, "cannot read"),
        ("text\n", "expected a PEM certificate"),
        (both, "has a private key"),
        (ca, "the certificate of a CA"),
    ]:
        if content:
            site.write("clients/db.cert", content)
        for output in site.accept("db", status=MISTAKE), site.ctl("plan", status=MISTAKE):
            assert "clients/db.cert:1: error" in output and reason in output
    site.ctl(*LOGIN)


def test_doctor_names_a_refused_certificate_of_our_ca(site):
    files = site.fleet.add_client("grafana", "worker")
    site.member.ctl("host", "forget", "grafana")
    assert site.put(site.fleet.make_stranger("stranger"), "/services/a") == 403
    assert "refuses the certificate" not in site.member.diagnose()

    assert site.put(files, "/services/a") == 403
    wait_for(lambda: "refuses the certificate" in site.member.diagnose(), "doctor names the client", interval=0.2)
    [found] = [found for found in json.loads(site.member.diagnose()) if "refuses the certificate" in found["finding"]]
    assert found["level"] == "warning"
    assert "n1: refuses the certificate of grafana from 127.0.0.1: its key is not enrolled" in found["finding"]

    site.copy_certificate(files, "grafana")
    site.declare(grafana={"write": ["/grafana/*"], "certificate": "clients/grafana.cert"})
    site.accept("grafana")
    assert site.put(files, "/grafana/a") == 200
    wait_for(lambda: "refuses the certificate" not in site.member.diagnose(), "the warning ends", interval=0.2)


def test_the_v3_port_reaches_the_options_of_a_member(site):
    root = site.fleet.folder / "root"
    (root / "usr/lib/systemd/system").mkdir(parents=True)
    shutil.copy(f"{ROOT}/units/etcd.service", root / "usr/lib/systemd/system")
    site.members = {"n1": "10.0.0.1"}
    peers = ("env", f"ETCDCTL_PEERS=https://127.0.0.1:{site.member.port}")

    for port, expected in (2379, "10.0.0.1:2379"), (3379, "10.0.0.1:3379"), ("off", "off"):
        site.declare({"v3-port": port})
        document = site.ctl("site", "user-data", "n1", wrapper=peers)
        run(site.etcdctl.with_name("etcd-cloudinit"), "--join", "-", "--root", root, stdin=document)

        units = "".join(path.read_text() for path in root.glob("**/etcd.service.d/*.conf"))
        assert re.findall(r'ETCD_V3_ADDR=([^"\s]+)', units) == [expected]
        assert "v3-addr" not in site.ctl("site", "user-data", "w1", wrapper=peers)


def test_a_plan_names_a_pending_v3_port(site):
    site.apply()
    port = site.member.v3_port
    site.member.stop()
    site.fleet.start_member(site.member, "-v3-addr", f"127.0.0.1:{port}").wait_until_served()

    site.declare({"v3-port": port})
    wait_for(lambda: site.list_checks() == [], "the member records its address", interval=0.5)
    for wanted, effect in ("off", "close the v3 address"), (3379, "open the v3 address at port 3379"):
        site.declare({"v3-port": wanted})
        assert f"site join will {effect}" in site.ctl("plan")
        site.ctl("plan", "--strict", status=REFUSED)


def test_a_hidden_hook_is_refused_unless_hosts_already_have_it(site):
    site.apply()
    hook = "key: /sites/production/inventory/assignments\ncommand: 'true'\n"
    file = site.write("services/web/files/etc/etcd/hooks.d/web.yaml", hook)
    for verb in "plan", "apply":
        assert "never runs on w1" in site.ctl(verb, ".", status=MISTAKE)
    assert site.hosts["w1"].read("/etc/etcd/hooks.d/web.yaml") is None

    # The exemption stores the site as an earlier release did.
    site.declare({"allow": ["hidden-hook"]})
    site.apply()
    site.declare()
    assert "[applied-hidden-hook]" in site.ctl("plan", ".")

    # A service also hides the file of another service, but only on its own hosts.
    file.rename(file.with_name("other.yaml.j2"))
    site.write_service("other", {"/srv/other": "one\n"})
    web = {"hosts": ["w1"], "services": ["web"]}
    site.write_groups({"web": web, "spare": {"hosts": [], "services": ["other"]}})
    assert site.list_checks() == []
    site.write_groups({"web": {**web, "services": ["web", "other"]}})
    assert "other.yaml.j2:1: error" in site.ctl("plan", ".", status=MISTAKE)
