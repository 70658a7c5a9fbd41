"""Replacing the fleet's secret of a site, and the copies of the old one. Needs root."""

import copy
import json
import shutil
from pathlib import Path

import pytest
from fixture.fleet import Host, connect, repeating, request, write_private
from fixture.processes import wait_for
from fixture.sites import MISTAKE, REFUSED, SiteFleet

UNAUTHENTICATED = 3
REPLACE = ["site", "replace-secret", "--yes"]
FORCE = [*REPLACE, "--force"]
DROPPED = "has only a dropped secret"


@pytest.fixture
def site(programs, processes):
    site = SiteFleet(programs, processes)
    site.start_site([])
    return site


@pytest.fixture
def site_of_three(programs, processes):
    return SiteFleet(programs, processes, size=3)


def locate_secret(laptop, name="production"):
    return laptop.home / ".config/etcdctl/sites" / name / "fleet.secret"


def add_laptop(site, name):
    """Return the checkout of another administrator, who has logged in with the members' first secret."""
    laptop = copy.copy(site)
    laptop.home = site.home.with_name(f"home-{name}")
    laptop.home.mkdir()
    laptop.ctl("site", "login", "--secret-file", site.fleet.secret_file, "--name", name)
    return laptop


def start_member(site, member, secret_file):
    options = ["-peers", site.fleet.peers, "-cluster-size", str(len(site.members))]
    files = ["-peer-secret-file", secret_file, "-roles-file", site.fleet.roles_file]
    return member.start("-tls", "managed", *files, *options)


def list_cas(site):
    """Return the ids of each member's CAs, and the dropped ones."""
    listed = json.loads(request(site.member.as_root(), "GET", "/v2/secrets")[1])
    return [member["cas"] for member in listed["members"]], listed["dropped"]


def check_login_is_refused(laptop, member, secret_file):
    login = ["site", "login", "--name", "intruder", "--secret-file", secret_file]
    return laptop.ctl("-C", f"https://127.0.0.1:{member.port}", *login, status=UNAUTHENTICATED)


def test_a_replacement_under_traffic_and_the_rebuild_after_it(site_of_three):
    site, fleet = site_of_three, site_of_three.fleet
    site.start_site(["w1", "w2"])
    site.write_groups({"web": {"hosts": ["w1", "w2"], "services": ["web"]}})
    site.write_service("web", {"/srv/page": "one\n"})
    site.apply()
    colleague = add_laptop(site, "colleague")
    site.power_off("w2")

    def read_as_worker():
        return request(site.daemons["w1"].as_root(), "GET", "/v2/keys/services/production.web/?quorum=true")[0]

    def write_as_laptop():
        return site.attempt("set", "/config/a", "1").returncode

    expected = read_as_worker()
    with repeating(read_as_worker) as reads, repeating(write_as_laptop) as writes:
        said = site.ctl("--debug", *FORCE)
        counts = len(reads), len(writes)
        wait_for(lambda: len(reads) > counts[0] + 1 and len(writes) > counts[1] + 1, "later requests")
    assert expected in (200, 404) and set(reads) == {expected} and set(writes) == {0}

    listed = [line.split()[:2] for line in said.splitlines()]
    for host in ["n1 member", "n2 member", "n3 member", "w1 worker", "w2 worker", "colleague client"]:
        assert host.split() in listed
    assert "get the new CA when they return: w2." in said and "new secret: colleague." in said
    findings = site.member.diagnose()
    assert "still trust a dropped secret: w2" in findings and "no current CA: colleague" in findings

    new_file = locate_secret(site)
    check_is_stored_nowhere(site, new_file.read_text().strip())
    check_the_old_secret_stays_dropped(site, colleague)

    [[ca], *_], _ = list_cas(site)
    site.power_on("w2")
    wait_for(lambda: fleet.list_hosts()["w2"]["cas"] == [ca], "w2 returns, and trusts only the new CA")
    assert "join token is superseded, since its secret was dropped: w1, w2" in site.member.diagnose()

    for member in fleet.members:
        member.process.kill()
        member.process.wait()
        shutil.rmtree(member.data)
    for member in fleet.members:
        start_member(site, member, new_file)
    site.ctl("site", "login", "--secret-file", new_file)
    wait_for(lambda: site.list_joined("production") == {"w1", "w2"}, "the workers enrol again", interval=0.2)
    site.write_service("web", {"/srv/page": "two\n"})
    assert site.apply() == {"w1": "changed", "w2": "changed"}


def check_is_stored_nowhere(site, secret):
    """Check the backups, the logs, the history, the output of commands, and all but one file of each member."""
    backup = site.fleet.folder / "backup"
    site.member.ctl("snapshot", "save", backup)
    history = site.member.ctl("history")
    assert "secret replace" in history

    contents = [backup.read_bytes(), history.encode(), "".join(site.transcript).encode()]
    for member in site.fleet.members:
        contents.append(site.processes.read_log(member.label).encode())
        contents += [path.read_bytes() for path in member.data.rglob("*") if path.is_file() and path.name != "secrets"]
        assert (member.data / "secrets").stat().st_mode & 0o777 == 0o600
    assert not any(secret.encode() in content or bytes.fromhex(secret) in content for content in contents)


def check_the_old_secret_stays_dropped(site, colleague):
    """The members' secret file still has the old secret."""
    fleet, old_file = site.fleet, site.fleet.secret_file
    fleet.members[2].stop()
    start_member(site, fleet.members[2], old_file).wait_until_served()
    for member in fleet.members:
        assert "this secret was replaced" in check_login_is_refused(colleague, member, old_file)

    joiner = start_member(site, Host(fleet, "joiner"), old_file)
    worker = fleet.start_worker("w3", fleet.make_token(role="production.host"))
    worker.wait_for_status("not made from a secret of this cluster")
    fleet.members[0].wait_for_log("request to join refused")
    for host in joiner, worker:
        host.process.kill()
    assert "joiner" not in site.ctl("member", "list") and not {"intruder", "w3"} & set(fleet.list_hosts())


def test_an_absent_member_or_a_missing_consent_changes_nothing(site_of_three):
    site = site_of_three
    site.start_site([])
    before = list_cas(site)

    assert "pass --yes" in site.ctl("site", "replace-secret", status=REFUSED)
    site.fleet.members[2].stop()
    assert "n3: it is unreachable" in site.ctl(*REPLACE, status=REFUSED)

    start_member(site, site.fleet.members[2], site.fleet.secret_file).wait_until_served()
    assert list_cas(site) == before
    assert [path.name for path in locate_secret(site).parent.glob("fleet.*")] == ["fleet.secret"]
    assert locate_secret(site).read_text() == site.fleet.secret
    assert not any((member.data / "secrets").exists() for member in site.fleet.members)


def test_another_run_completes_an_interrupted_one(site):
    saved, client = locate_secret(site), site.fleet.add_client("grafana", "reader")
    pending, before = saved.with_name("fleet.secret.new"), site.home / "before"

    def read_as_client():
        return request(connect(site.member.port, client, client / "etcd.ca"), "GET", "/v2/keys/config/a")[0]

    site.ctl(*REPLACE, "--add-only")
    new = pending.read_text()
    assert read_as_client() == 404 and saved.read_text() == site.fleet.secret
    site.ctl("host", "add", "grafana", "--dir", client)
    assert read_as_client() == 404
    shutil.copytree(saved.parent, before)

    site.member.stop()
    site.fleet.start_member(site.member).wait_until_served()
    assert "continues an earlier run" in site.ctl(*REPLACE)
    assert read_as_client() == 404

    # The laptop's files are now as after a crash just behind the drop.
    shutil.copytree(before, saved.parent, dirs_exist_ok=True)
    assert "run etcdctl site replace-secret again" in site.ctl("site", "user-data", "n1", status=UNAUTHENTICATED)
    site.ctl(*REPLACE)
    assert saved.read_text() == new and not pending.exists()
    assert new.strip() in site.ctl("site", "user-data", "n1")

    site.ctl(*FORCE)
    [cas], dropped = list_cas(site)
    assert saved.read_text() != new and (len(cas), len(dropped)) == (1, 2)


def test_an_interrupted_run_that_another_laptop_has_overtaken_asks_for_a_login(site):
    colleague = add_laptop(site, "colleague")
    write_private(locate_secret(colleague).with_name("fleet.secret.new"), site.fleet.ctl("secret", "new"))
    site.ctl(*FORCE)

    said = colleague.ctl(*REPLACE, status=UNAUTHENTICATED)
    assert "this secret was replaced" in said and "site login" in said and "replace-secret again" not in said
    colleague.ctl("site", "login", "--secret-file", locate_secret(site))
    colleague.ctl(*FORCE)


def test_a_stale_saved_secret_is_refused_or_replaced(site):
    colleague, old = add_laptop(site, "colleague"), site.fleet.secret
    staging = site.write_groups({"idle": {"hosts": []}}, "staging")
    site.ctl("site", "login", "--site", staging, "--secret-file", site.fleet.secret_file)
    site.ctl(*FORCE)
    new_file = locate_secret(site)
    assert locate_secret(site, "staging").read_text() == new_file.read_text() != old
    site.ctl("--site", staging, "member", "list")

    assert "if the fleet's secret was replaced" in colleague.ctl("member", "list", status=UNAUTHENTICATED)
    for command in ["user-data", "n1"], ["login"], ["replace-secret", "--yes"]:
        said = colleague.ctl("site", *command, status=UNAUTHENTICATED)
        assert "this secret was replaced" in said and old.strip() not in said

    assert "had another secret" in colleague.ctl("site", "login", "--secret-file", new_file)
    assert locate_secret(colleague).read_text() == new_file.read_text()
    assert [path.read_text() for path in locate_secret(colleague).parent.glob("fleet.secret.old-*")] == [old]
    colleague.ctl("member", "list")

    site.member.stop()
    assert "is used unchecked" in colleague.ctl("site", "user-data", "n1")
    write_private(locate_secret(colleague), old)
    assert "not the secret that the members had" in colleague.ctl("site", "user-data", "n1", status=MISTAKE)


def test_the_three_steps_drop_the_secret_for_a_member_that_missed_them(site_of_three):
    site, fleet = site_of_three, site_of_three.fleet
    site.start_site([])
    old, new = fleet.secret, fleet.ctl("secret", "new")
    old_file, stale = write_private(fleet.folder / "old", old), fleet.members.pop()
    stale.stop()

    fleet.set_secrets(old, new)
    recorded = "CAs of the secrets recorded count=2"
    wait_for(lambda: any(recorded in site.processes.read_log(name) for name in ["n1", "n2"]), "the first step")
    fleet.set_secrets(new, old)
    fleet.set_secrets(new)
    wait_for(lambda: list_cas(site)[1], "the old secret is dropped")
    site.ctl("site", "login", "--secret-file", fleet.secret_file)

    # The first start learns of the drop from the log, and the second from the data directory.
    for count in 1, 2:
        start_member(site, stale, old_file).wait_for_log(DROPPED, count)
        stale.wait_until_served()
        assert "the members have another secret" in check_login_is_refused(site, stale, old_file)
        for findings in site.attempt("doctor").stdout, site.member.diagnose(), stale.diagnose():
            assert f"n3: it runs, but {DROPPED}" in findings and "start its etcd" not in findings
        assert f"n3: it {DROPPED}" in site.ctl(*REPLACE, status=REFUSED)
        stale.stop()

    start_member(site, stale, fleet.secret_file).wait_until_served()
    assert "all members answer" in site.attempt("doctor").stdout


def test_a_restored_member_refuses_the_old_secret_of_its_file(site):
    fleet, backup = site.fleet, site.fleet.folder / "backup"
    site.ctl(*REPLACE)
    site.member.ctl("snapshot", "save", backup)

    fleet.restore(backup)
    check_login_is_refused(site, site.member, fleet.secret_file)
    assert DROPPED in site.member.diagnose()

    fleet.set_secrets(locate_secret(site).read_text())
    site.ctl("member", "list")


def test_a_forgotten_worker_stays_out_and_root_alone_cannot_add_a_secret(site):
    fleet = site.fleet
    worker = fleet.start_worker("w1", fleet.make_token()).wait_until_served()
    site.ctl(*REPLACE)
    site.ctl("host", "forget", "w1")
    fleet.restart_worker(worker, None).wait_for_status("this key is not enrolled")

    body = {"secret": fleet.ctl("secret", "new").strip(), "approval": "00" * 32}
    status, said = request(site.member.as_root(), "PUT", "/v2/secrets/next", body)
    assert status == 403 and "only a holder of the current secret" in said


def test_the_secret_of_a_restored_cluster_of_version_7_is_replaced(site):
    site.fleet.restore(Path(__file__).parents[1] / "data/cluster-version-7/backup.snap")
    site.ctl(*REPLACE)
