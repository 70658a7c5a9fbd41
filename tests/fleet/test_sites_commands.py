"""`apply`, `restart`, `history` and `undo` in a site, with the names that its author knows. Needs root."""

import re
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest
from fixture.fleet import request
from fixture.processes import run, wait_for
from fixture.sites import FAILED, MISTAKE, NOT_EMPTY, REFUSED, SiteFleet

HOSTS = ["w1", "w2"]
GENERATED = re.compile(r"/sites/production/(hooks|inventory|secrets|services)|/services/production|~2F|hooks-from")

# The check logs its host, waits while the file `gate` exists, and refuses the version `bad`.
CHECK = "hostname >>{0}/order; while test -e {0}/gate; do sleep 0.1; done; ! grep bad /srv/web.conf"


@pytest.fixture(scope="module")
def fleet(programs, shared_processes):
    fleet = SiteFleet(programs, shared_processes)
    fleet.start_site([*HOSTS, "w3"])
    files = {"/srv/web.conf.j2": "{{ version }}", "/srv/web.key.j2": "{{ password }}"}
    fleet.write_service("web", files, restart="web", check=CHECK.format(fleet.home), secrets=["password"])
    return fleet


@pytest.fixture
def site(fleet):
    """The service `web` in the version `one`. No command of a test may print a generated key."""
    shutil.rmtree(fleet.path / ".git", ignore_errors=True)
    write_version(fleet, "one")
    fleet.apply(secrets={"password": "s3cr3t-old"})
    take_steps(fleet)
    fleet.transcript.clear()

    yield fleet
    texts = [output for output in fleet.transcript if not output.startswith("$ etcdctl -o json")]
    assert [line for text in texts for line in text.splitlines() if GENERATED.search(line)] == []


def write_version(site, version, services=("web",)):
    web = {"hosts": HOSTS, "services": services, "vars": {"version": version}}
    site.write_groups({"web": web, "idle": {"hosts": ["w3"]}})


def take_steps(site):
    return [site.hosts[name].take_steps() for name in HOSTS]


def read_versions(site):
    return [site.hosts[name].read("/srv/web.conf") for name in HOSTS]


def find_last_change(site, service="web"):
    return str(site.read_json("history", service)["changes"][0]["id"])


def git(site, *arguments):
    return run("git", "-C", site.path, "-c", "user.name=a", "-c", "user.email=a@example.com", *arguments).strip()


def commit_version(site, version):
    write_version(site, version)
    git(site, "add", ".")
    git(site, "commit", "-m", version)
    return git(site, "rev-parse", "HEAD")[:12]


def test_a_variable_of_one_host_changes_only_that_host(site):
    file = site.write("host_vars/w2.yaml", {"version": "canary"})
    printed = site.ctl("apply", ".")
    misnamed = file.rename(file.with_name("w2.example.test.yml"))
    assert "host_vars/w2.example.test.yml" in site.ctl("apply", ".", status=MISTAKE)
    misnamed.unlink()

    assert "web on w2\n  ~ /srv/web.conf\n    -one\n" in printed and "  restart web\n" in printed
    assert "w1  unchanged\nw2  changed    web\nw3  unchanged\n" in printed
    assert take_steps(site) == [[], ["web restart"]]


def test_an_unchanged_site_prints_only_its_hosts(site):
    hosts = "w1  unchanged\nw2  unchanged\nw3  unchanged\n"
    assert site.ctl("apply", ".") == f"the cluster has this version of the site\n{hosts}The site is in force on all 3 hosts.\n"
    assert "etcdctl plan" in site.ctl("apply", ".", "--dry-run", status=MISTAKE)


def test_a_host_that_leaves_its_group_no_longer_serves(site):
    assert site.list_instances() == {("web", "w1"), ("web", "w2")}
    site.write_groups({"web": {"hosts": ["w1"], "services": ["web"], "vars": {"version": "one"}}})
    assert "web on w2 (retired)" in site.ctl("apply", ".")

    assert site.list_instances() == {("web", "w1")}
    assert read_versions(site) == ["one", None]
    assert take_steps(site) == [[], ["web stop"]]


def test_a_service_is_restarted_by_its_name(site):
    assert "w1: restarted\nw2: restarted\n" in site.ctl("restart", "web")
    assert take_steps(site) == [["web restart"], ["web restart"]]
    assert "restart web (site production)" in site.ctl("history", "--limit", "1")
    assert "runs a service or a hook wbe" in site.ctl("restart", "wbe", status=REFUSED)


def test_a_change_is_shown_without_its_secret_and_is_undone(site):
    write_version(site, "two")
    site.ctl("apply", ".", "-m", "Deploy two", secrets={"password": "s3cr3t-new"})
    change = find_last_change(site)
    row = rf"\n{change} .*admin.production.*web \(variables\), web \(secret password\) +Deploy two +succeeded\n"
    assert re.search(row, site.ctl("history", "web"))

    shown = site.ctl("history", "--show", change)
    assert '~ web (variables)\n    -version: "one"  (w1, w2)\n    +version: "two"  (w1, w2)\n' in shown
    assert "? web (secret password)\n" in shown and "s3cr3t" not in shown

    site.ctl("undo", change, "--wait")
    assert read_versions(site) == ["one", "one"]
    assert site.hosts["w1"].read("/srv/web.key") == "s3cr3t-old"
    assert "web (variables)" in site.ctl("undo", change, status=REFUSED)


def test_an_undo_removes_a_whole_service_only_with_force(site):
    site.write_service("cron", {"/srv/cron": "job\n"}, check="test -s /srv/cron")
    write_version(site, "one", services=["web", "cron"])
    site.ctl("apply", ".")
    shutil.rmtree(site.path / "services/cron")

    change = find_last_change(site, "cron")
    shown = site.ctl("history", "--show", change)
    for line in "+service cron  (w1, w2)", '+check: "test -s /srv/cron"  (w1, w2)', "+ cron/files/srv/cron":
        assert line in shown
    assert "would stop and remove cron on all hosts" in site.ctl("undo", change, status=REFUSED)
    site.ctl("undo", change, "--force", "--wait")
    assert [site.hosts[name].read("/srv/cron") for name in HOSTS] == [None, None]


@pytest.mark.parametrize("first", HOSTS)
def test_a_bad_change_reaches_only_the_chosen_host(site, first):
    write_version(site, "bad")
    assert "w3 has no service" in site.ctl("apply", ".", "--first", "w3", status=REFUSED)

    (site.home / "order").write_text("")
    printed = site.ctl("apply", ".", "--first", first, status=FAILED)
    assert f"web (site production): {first}: rejected (" in printed and "| bad" in printed and "was undone" in printed
    assert set((site.home / "order").read_text().split()) == {first}
    assert read_versions(site) == ["one", "one"]
    assert take_steps(site) == [[], []]


def test_an_older_commit_needs_consent(site):
    git(site, "init")
    older = commit_version(site, "one")
    newer = commit_version(site, "two")
    site.apply()
    assert f"commit {newer} " in site.ctl("history", "web")

    git(site, "checkout", older)
    assert f"{older} is older than the applied commit {newer}" in site.ctl("apply", ".", status=REFUSED)
    assert read_versions(site) == ["two", "two"]

    site.write("README.md", "Not committed.\n")
    site.ctl("apply", ".", "--allow-older")
    assert read_versions(site) == ["one", "one"]
    assert f"commit {older}+dirty" in site.ctl("history", "web")


def test_the_reboot_lock_is_that_of_the_site(site):
    site.ctl("reboot", "--max", "2")
    assert "Max: 2" in site.ctl("reboot", "--status")


def test_the_plan_names_a_pause_and_an_open_change(site):
    write_version(site, "two")
    site.ctl("rollout", "pause", "web")
    printed = site.ctl("plan", ".", status=NOT_EMPTY)
    assert "wait: web is paused; to continue: etcdctl rollout unpause production.web\n" in printed
    site.member.ctl("rollout", "unpause", "production.web")

    (site.home / "gate").touch()
    with ThreadPoolExecutor() as pool:
        job = pool.submit(site.apply)
        try:
            wait_for(lambda: "two" in read_versions(site), "a host checks the change")
            write_version(site, "three")
            assert f"change {find_last_change(site)} is still in progress, and goes first" in site.plan()["waits"]
        finally:
            (site.home / "gate").unlink()
        site.ctl("apply", ".")
        job.result()
    assert read_versions(site) == ["three", "three"]


def test_the_plan_of_an_urgent_apply_names_no_wait_for_an_open_change(site):
    write_version(site, "two")
    (site.home / "gate").touch()
    try:
        site.ctl("apply", ".", "--timeout", "2s", status=FAILED)
        wait_for(lambda: "two" in read_versions(site), "a host checks the change")
        open_change = find_last_change(site)

        write_version(site, "three")
        printed = site.ctl("apply", ".", "--now", "--timeout", "2s", status=FAILED)
    finally:
        (site.home / "gate").unlink()

    assert f"change {open_change} is still in progress; a new change does not wait for it" in printed
    assert "goes first" not in printed
    site.ctl("apply", ".")
    assert read_versions(site) == ["three", "three"]


def test_a_restore_keeps_the_rights_and_neither_restarts_nor_retires_a_service(site):
    site.member.ctl("snapshot", "save", site.home / "backup")
    site.write_service("late", {"/srv/late.conf": "kept"})
    write_version(site, "one", ["web", "late"])
    site.apply()
    site.fleet.restore(site.home / "backup")

    def read_secret(name):
        return request(site.daemons[name].as_root(), "GET", "/v2/keys/sites/production/secrets/web/password")[0]

    wait_for(lambda: [read_secret("w1"), read_secret("w3")] == [200, 401], "only a host of web reads its secret")
    wait_for(lambda: "late is kept" in site.member.ctl("host", "show", "w1"), "w1 has read the site", interval=0.5)
    assert site.hosts["w1"].read("/srv/late.conf") == "kept"

    shutil.rmtree(site.path / "services/late")
    write_version(site, "one")
    assert "hosts then retire the services that it lacks" in site.ctl("apply", ".")
    assert site.hosts["w1"].read("/srv/late.conf") is None
    assert take_steps(site) == [[], []]


def test_neither_the_apply_that_rebuilds_a_site_nor_its_undo_stops_a_service(site):
    site.member.stop()
    shutil.rmtree(site.member.data)
    site.fleet.start_member(site.member).wait_until_served()
    site.ctl("site", "login", "--name", "admin.production")
    assert set(site.apply(secrets={"password": "s3cr3t-old"}).values()) == {"unchanged"}

    assert "would stop and remove web on all hosts" in site.ctl("undo", find_last_change(site), status=REFUSED)
    site.ctl("plan", ".")
    assert take_steps(site) == [[], []]
