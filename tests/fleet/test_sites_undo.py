"""What a site's failed change leaves on its hosts: their own files and announcers. Needs root."""

import json

import pytest
from fixture.balanced import BalancedSite, to_gate
from fixture.fleet import write_private
from fixture.processes import wait_for
from fixture.sites import FAILED, MISTAKE, UNIT, SiteFleet, read_tree

HOSTS = ["w1", "w2"]
FAILS_ON_W2 = "test {{ inventory_hostname }} != w2"
OLD_ANNOUNCER = "/etc/etcd/announce.d/web.conf"

# This passes until an undo has restored the file. It cannot count the third start, which a probe may precede.
UNTIL_RESTORED = "test $(wc -l </run/loaded) -lt 2 || grep -q git /srv/web.conf"
# After the undo, only the third probe passes.
SLOW_HEALTH = UNTIL_RESTORED + " || { echo >>/run/probes; test $(wc -l </run/probes) -ge 3; }"


@pytest.fixture
def site(programs, processes):
    site = BalancedSite(programs, processes, HOSTS)
    site.place(web=HOSTS)
    return site


def fail_after_w1(site):
    printed = site.ctl("apply", ".", "--first", "w1", status=FAILED)
    assert "(site production): w2: rejected" in printed and "was undone" in printed
    return printed


@pytest.mark.parametrize("stays", [False, True])
def test_an_undo_restores_overwritten_and_removed_files(site, stays):
    w1 = site.hosts["w1"]
    if stays:
        site.write_service("web", {"/srv/kept": "kept\n"})
        site.apply()
    write_private(w1.root / "srv/web.conf", "by hand\n")
    write_private(w1.root / "srv/default", "packaged\n")
    before = read_tree(w1.root, "srv/*")

    sources = {"/srv/web.conf": "from git\n", "/srv/new": "new\n"}
    site.write_service("web", sources, check=FAILS_ON_W2, overwrite=True, files={"/srv/default": {"absent": True}})
    fail_after_w1(site)

    assert "removed /srv/default" in site.processes.read_log("w1-hooks")
    assert read_tree(w1.root, "srv/*") == before


def test_the_file_of_a_package_is_replaced_only_until_someone_edits_it(site):
    install = "test -e /srv/web.conf || echo packaged >/srv/web.conf"
    site.write_service("web", {"/srv/web.conf": "from git\n"}, prepare=install, check=FAILS_ON_W2)
    fail_after_w1(site)
    w1, w2 = site.hosts.values()
    assert w1.read("/srv/web.conf") == w2.read("/srv/web.conf") == "packaged\n"

    (w2.root / "srv/web.conf").write_text("by hand\n")
    site.write_service("web", {}, prepare=install)
    fail_after_w1(site)
    assert w2.read("/srv/web.conf") == "by hand\n"

    # This apply needs a report of the new process.
    w2.crash_agent()
    site.write_service("other", {"/srv/other": "other\n"})
    site.place(web=["w1"], other=["w2"])
    site.apply()
    assert "-by hand" in site.ctl("site", "diff", "w2")

    # The file outlasts a retirement, and is no obstacle when the service returns.
    site.place(web=[], other=["w2"])
    site.apply()
    site.place(web=["w1"], other=["w2"])
    site.write("services/web/files/srv/web.conf", "newer\n")
    site.apply()
    assert w1.read("/srv/web.conf") == "newer\n"


@pytest.mark.parametrize("has_hook", [False, True])
def test_an_undone_adoption_leaves_only_the_old_announcer(site, has_hook):
    w1 = site.hosts["w1"]
    site.member.ctl("role", "grant", "production.host", "--path", "/services/web/*", "--readwrite")
    (w1.root / "etc/etcd/announce.d").mkdir()
    (w1.root / OLD_ANNOUNCER[1:]).write_text("ETCD_ANNOUNCE_VALUE=old\n")
    (w1.root / "etc/systemd/system/web.service").write_text(UNIT)
    if has_hook:
        site.member.ctl("role", "grant", "production.host", "--path", "/config/*", "--read")
        hook = {"key": "/config/web", "files": [{"dest": "/srv/web.conf", "inline": "one\n"}], "command": "systemctl restart web"}
        write_private(w1.root / "etc/etcd/hooks.d/web.yaml", json.dumps(hook))
    else:
        write_private(w1.root / "srv/web.conf", "one\n")
        w1.run("systemctl", "start", "web")
    pid = wait_for(lambda: w1.list_units().get("web"), "the service runs")
    w1.run("systemctl", "enable", "--now", "etcd-announce@web")

    site.write_service("web", {"/srv/web.conf": "one\n"}, restart="web", check=FAILS_ON_W2, files={OLD_ANNOUNCER: {"absent": True}})
    printed = fail_after_w1(site)

    assert "still runs on" not in printed
    assert "stopped etcd-announce@web" in site.processes.read_log("w1-hooks")
    wait_for(lambda: set(w1.list_units()) == {"web", "etcd-announce@web"}, "only the old announcer runs")

    # The apply does not wait for a hand-written hook, which deletes the unit only after it has stopped it.
    wait_for(lambda: w1.read("/etc/systemd/system/etcd-announce@production.web.service") is None, "the site's announcer is deleted")
    assert w1.list_units()["web"] == pid


def test_a_health_command_that_is_too_slow_for_the_announcer_withdraws_nothing(site):
    site.place(web=["w1"])
    site.write_service("web", {}, restart="web")
    site.apply()
    before = site.hosts["w1"].list_units()

    site.write_service("web", {}, restart="web", health="sleep 5", **{"health-timeout": 6})
    printed = site.ctl("apply", ".", status=FAILED)
    assert "3.3 s" in printed and "health check: " in printed and "verify" not in printed
    assert site.hosts["w1"].list_units() == before


def install_unit(host, command):
    """Provide the unit `web` as a package would."""
    text = UNIT.replace("/bin/sleep infinity", f"/bin/sh -c '{command}; exec sleep infinity'")
    (host.root / "etc/systemd/system/web.service").write_text(text)


def write_without_unit(site, sources, **settings):
    site.write_service("web", sources, restart="web", **settings)
    (site.path / "services/web/files/etc/systemd/system/web.service").unlink()


def undo_an_adoption(site, health):
    """Let a change restart the running unit on both hosts and then fail. Return the output of the apply."""
    w1, w2 = site.hosts.values()
    for host in (w1, w2):
        write_private(host.root / "srv/web.conf", "by hand\n")
        write_private(host.root / "run/health", health)
        install_unit(host, "cat /srv/web.conf >>/run/loaded")
        host.run("systemctl", "start", "web")

    # The change fails on a third host, once the service has passed on the other two.
    site.add_workers(["w3"])
    site.hosts["w3"].close_gate("late")
    settings = {"overwrite": True, "check": "grep git /srv/web.conf", "health": "sh /run/health", "health-timeout": 8}
    write_without_unit(site, {"/srv/web.conf": "from git\n"}, **settings)
    site.write_service("late", {"/srv/late": "late\n"}, check=f"{to_gate('late')}; false")
    site.place(web=HOSTS, late=["w3"])
    output = site.start_apply(status=FAILED)
    for host in (w1, w2):
        wait_for(lambda host=host: host.has_passed("web"), "the service passes")
    site.hosts["w3"].open_gate("late")
    return output.result()


def test_an_undo_restarts_an_adopted_unit_on_one_host_at_a_time(site):
    w1, w2 = site.hosts.values()
    assert "was undone" in undo_an_adoption(site, SLOW_HEALTH)

    assert w1.read("/run/loaded") == w2.read("/run/loaded") == "by hand\nfrom git\nby hand\n"
    assert (w1.root / "run/probes").stat().st_mtime < (w2.root / "run/loaded").stat().st_mtime


def test_a_manual_undo_restores_files_and_restarts_the_unit_that_ran_before(site):
    w1, w2 = site.hosts.values()
    for host in (w1, w2):
        write_private(host.root / "srv/web.conf", "by hand\n")
        write_private(host.root / "srv/default", "packaged\n")
        install_unit(host, "cat /srv/web.conf >>/run/loaded")
        host.run("systemctl", "start", "web")
    before = read_tree(w1.root, "srv/*")

    sources = {"/srv/web.conf": "from git\n", "/srv/new": "new\n"}
    write_without_unit(site, sources, overwrite=True, files={"/srv/default": {"absent": True}})
    change = site.read_json("apply", ".")["change"]["id"]
    printed = site.ctl("undo", str(change), "--force", "--wait")

    assert read_tree(w1.root, "srv/*") == read_tree(w2.root, "srv/*") == before
    wait_for(lambda: w1.read("/run/loaded") == "by hand\nfrom git\nby hand\n", "the unit loads its restored file")
    assert "warning" not in printed, printed


def test_an_undo_names_a_displaced_file_that_it_cannot_restore(site):
    w1 = site.hosts["w1"]
    site.place(web=["w1"])
    site.write_service("web", {"/srv/kept": "kept\n"})
    site.apply()

    write_private(w1.root / "srv/web.conf", "by hand\n")
    site.write_service("web", {"/srv/web.conf": "from git\n"}, overwrite=True)
    change = site.read_json("apply", ".")["change"]["id"]
    copy = "/var/lib/etcd-hooks/displaced/srv/web.conf~"
    (w1.root / copy[1:]).write_text("damaged\n")

    undone = site.read_json("undo", str(change), "--wait")
    assert undone["leftovers"] == [{"path": "/srv/web.conf", "original": copy, "hosts": ["w1"]}]
    assert w1.read("/srv/web.conf") == "from git\n"


def test_an_undo_does_not_name_a_file_that_an_earlier_change_has_left(site):
    w1 = site.hosts["w1"]
    site.place(web=["w1"])
    write_private(w1.root / "srv/web.conf", "by hand\n")
    site.write_service("web", {"/srv/kept": "kept\n", "/srv/web.conf": "by hand\n"})
    site.apply()
    (site.path / "services/web/files/srv/web.conf").unlink()
    site.apply()

    site.write_service("web", {"/srv/kept": "edited\n"})
    change = site.read_json("apply", ".")["change"]["id"]
    assert "leftovers" not in site.read_json("undo", str(change), "--wait")
    assert w1.read("/srv/web.conf") == "by hand\n"


def test_an_undo_that_fails_on_one_host_names_the_leftovers_of_the_other(site):
    w1, w2 = site.hosts.values()
    check = "test ! -e /run/broken"
    site.write_service("web", {"/srv/kept": "kept\n"}, check=check)
    site.apply()
    site.write_service("web", {"/srv/kept": "edited\n"}, check=check, files={"/srv/data": {"directory": True}})
    change = site.read_json("apply", ".")["change"]["id"]

    (w1.root / "srv/data/row").touch()
    (w2.root / "run/broken").touch()
    undone = site.read_json("undo", str(change), "--wait", statuses=(FAILED,))
    assert w1.read("/srv/kept") == "kept\n"
    assert undone["leftovers"] == [{"path": "/srv/data", "original": None, "hosts": ["w1"]}]


def test_an_undo_stops_at_a_unit_that_stays_unhealthy(site):
    w1, w2 = site.hosts.values()
    printed = undo_an_adoption(site, UNTIL_RESTORED)
    assert "is unhealthy with its restored files" in printed
    wait_for(lambda: "has failed to leave w1" in site.ctl("host", "show", "w2"), "w2 waits for w1", interval=0.5)
    assert w2.read("/run/loaded") == "by hand\nfrom git\n"

    for host in (w2, w1):
        (host.root / "run/health").write_text("true")
    wait_for(lambda: not w2.has_passed("web"), "the undo ends")
    for host in (w1, w2):
        wait_for(lambda host=host: host.read("/run/loaded") == "by hand\nfrom git\nby hand\n", "the unit loads its restored file")


@pytest.mark.parametrize("cause", [{}, {"prepare": "systemctl stop web; false"}], ids=["file", "prepare"])
def test_an_undo_starts_a_unit_that_the_change_has_taken_down(site, cause):
    w1 = site.hosts["w1"]
    install_unit(w1, "test ! -e /srv/bad || exit; echo up >>/run/loaded")
    w1.run("systemctl", "start", "web")
    site.place(web=["w1"])
    write_without_unit(site, {"/srv/bad": "bad\n"}, health="test ! -e /srv/bad", **{"health-timeout": 4}, **cause)

    assert "was undone" in site.ctl("apply", ".", status=FAILED)
    assert set(w1.list_units()) == {"web"}
    wait_for(lambda: w1.read("/run/loaded") == "up\nup\n", "the started unit runs its first command")


def test_a_new_service_without_files_starts_only_a_stopped_unit(site):
    w1, w2 = site.hosts.values()
    for host in (w1, w2):
        install_unit(host, "true")
    w2.run("systemctl", "start", "web")
    pid = w2.list_units()["web"]

    write_without_unit(site, {})
    assert site.apply()["w1"] == "changed"
    assert "web" in w1.list_units()
    assert w2.list_units()["web"] == pid

    change = site.read_json("status", ".")["services"][0]["applied"]["change"]
    printed = site.ctl("undo", str(change), "--force", "--wait")
    assert "web.service still runs on w1, where the undone change has started it; to stop it there" in printed
    assert "web" in w1.list_units() and "web" in w2.list_units()


@pytest.mark.parametrize("remedy", ["stop", "check"])
def test_a_retirement_fails_while_the_check_of_a_remaining_unit_needs_the_files(site, remedy):
    w1 = site.hosts["w1"]
    install_unit(w1, "true")
    site.place(web=["w1"])
    write_without_unit(site, {"/srv/web.conf": "one\n"}, check="test -e /srv/web.conf")
    site.apply()

    site.place(web=[])
    printed = site.ctl("apply", ".", status=FAILED)
    assert "web.service keeps running; first apply the service with a `check`" in printed and "stop web" not in printed
    assert "web" in w1.list_units()
    assert w1.read("/srv/web.conf") == "one\n"

    if remedy == "stop":
        w1.run("systemctl", "stop", "web")
        # The site's last hook ends while an apply waits for it.
        wait_for(lambda: "hosts" in site.read_json("apply", ".", statuses=(0, FAILED)), "a retry finishes the retirement")
        assert not w1.has_passed("web")
    else:
        site.place(web=["w1"])
        write_without_unit(site, {}, check="true")
        site.apply()
        site.place(web=[])
        site.apply()
    assert w1.read("/srv/web.conf") is None


def test_a_renamed_service_without_files_keeps_running(site):
    w1 = site.hosts["w1"]
    install_unit(w1, "true")
    site.place(web=["w1"])
    write_without_unit(site, {}, prepare="echo ran >>/run/prepared")
    site.apply()
    pid = w1.list_units()["web"]

    (site.path / "services/web").rename(site.path / "services/www")
    site.place(www=["w1"])
    assert "still runs on" not in site.ctl("apply", ".")

    assert w1.read("/run/prepared") == "ran\n"
    assert w1.list_units()["web"] == pid


def test_an_undo_returns_a_moved_file_to_its_service(site):
    w1 = site.hosts["w1"]
    install_unit(w1, "true")
    site.place(web=["w1"], extra=["w1"])
    write_without_unit(site, {"/srv/own": ""}, health="sleep 1; ! grep bad /srv/moved", **{"health-timeout": 6})
    site.write_service("extra", {"/srv/moved": "good\n"})
    site.apply()

    site.place(web=["w1"], extra=[])
    site.write("services/web/files/srv/moved", "bad\n")
    printed = site.ctl("apply", ".", status=FAILED)
    assert "was undone" in printed
    assert "also written" not in printed + site.processes.read_log("w1-hooks")
    assert w1.read("/srv/moved") == "good\n"


def test_a_merge_of_two_services_of_one_unit_takes_two_applies(site):
    install_unit(site.hosts["w1"], "true")
    site.hosts["w1"].run("systemctl", "start", "web")
    site.place(web=["w1"], extra=["w1"])
    write_without_unit(site, {})
    site.write("services/extra/service.yaml", {"restart": "web", "healthy-for": 0})
    site.apply()

    site.write("services/web/files/srv/web.conf", "one\n")
    site.place(web=["w1"], extra=[])
    assert "remove it in a later apply" in site.ctl("plan", ".", status=MISTAKE)

    for hosts in (["w1"], []):
        site.place(web=["w1"], extra=hosts)
        site.apply()
    assert set(site.hosts["w1"].list_units()) == {"web", "etcd-announce@production.web"}


def test_a_predicted_harm_blocks_neither_an_unchanged_site_nor_an_undo(programs, processes):
    site = SiteFleet(programs, processes)
    [host] = site.start_site(["w1"])
    site.write_groups({"web": {"hosts": ["w1"], "services": ["web"]}})
    site.write("group_vars/web.yml", "tag: 1.10\n")
    site.write_service("web", {"/srv/tag.j2": "app:{{ tag }}\n"})
    assert "[doubtful-number]" in site.ctl("apply", ".", status=MISTAKE)
    assert host.read("/srv/tag") is None

    # The exemption stores the site as an earlier release did.
    site.replace("site.yaml", '"groups"', '"allow": ["doubtful-number"], "groups"')
    site.apply()
    site.write_groups({"web": {"hosts": ["w1"], "services": ["web"]}})
    assert site.apply() == {"w1": "unchanged"}

    site.write("group_vars/web.yml", "tag: '1.10'\n")
    change = site.read_json("apply", ".")["change"]["id"]
    assert host.read("/srv/tag") == "app:1.10\n"
    site.write("group_vars/web.yml", "tag: 1.10\n")
    site.ctl("undo", str(change), "--wait")
    assert host.read("/srv/tag") == "app:1.1\n"
