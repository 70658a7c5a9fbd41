"""What a site's failed change leaves on its hosts: their own files and announcers. Needs root."""

import json

import pytest
from fixture.balanced import BalancedSite
from fixture.fleet import write_private
from fixture.processes import wait_for
from fixture.sites import FAILED, UNIT, read_tree

HOSTS = ["w1", "w2"]
FAILS_ON_W2 = "test {{ inventory_hostname }} != w2"
OLD_ANNOUNCER = "/etc/etcd/announce.d/web.conf"


@pytest.fixture
def site(programs, processes):
    site = BalancedSite(programs, processes, HOSTS)
    site.place(web=HOSTS)
    return site


def fail_after_w1(site):
    printed = site.ctl("apply", ".", "--first", "w1", status=FAILED)
    assert "failed on w2" in printed and "was undone" in printed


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
    fail_after_w1(site)

    assert "stopped etcd-announce@web" in site.processes.read_log("w1-hooks")
    wait_for(lambda: set(w1.list_units()) == {"web", "etcd-announce@web"}, "only the old announcer runs")
    assert w1.list_units()["web"] == pid
    assert w1.read("/etc/systemd/system/etcd-announce@production.web.service") is None


def test_a_health_command_that_is_too_slow_for_the_announcer_withdraws_nothing(site):
    site.place(web=["w1"])
    site.write_service("web", {}, restart="web")
    site.apply()
    before = site.hosts["w1"].list_units()

    site.write_service("web", {}, restart="web", health="sleep 5", **{"health-timeout": 6})
    assert "3.3 s" in site.ctl("apply", ".", status=FAILED)
    assert site.hosts["w1"].list_units() == before
