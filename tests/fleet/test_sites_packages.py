"""A service's packages, users and defaults, with the real apt, dpkg and systemd-sysusers. Needs root."""

import os
import shutil

import pytest
from fixture.packages import PackagedSite
from fixture.sites import FAILED, UNIT, to_step

pytestmark = pytest.mark.skipif(not (shutil.which("apt-get") and shutil.which("systemd-sysusers")), reason="needs Debian with systemd")


@pytest.fixture
def site(programs, processes):
    return PackagedSite(programs, processes, ["w1"])


def list_installed(host):
    return host.run("dpkg-query", "--show", "--showformat=${Package}=${Version} ${db:Status-Status}\n").splitlines()


def test_daemons_start_after_the_files_and_only_a_missing_package_restarts(site):
    host = site.hosts["w1"]
    site.publish_daemon("helper")
    site.publish_daemon("web", "echo generated >/etc/web.conf; useradd --system web", depends="helper")
    site.publish("base", version=2)
    site.publish("tool")
    site.publish("plugin", depends="base (>= 2)")

    def write(packages):
        settings = {"restart": "web", "check": "echo web check >>/run/steps", "files": {"/etc/web.conf": {"owner": "web"}}}
        site.write("services/web/service.yaml", {"packages": packages, "healthy-for": 0, **settings})

    site.write("services/web/files/etc/web.conf", "from git\n")
    write(["web"])
    assert "\n  ? packages web  (those that the host lacks)\n" in site.ctl("apply", ".")
    assert host.take_steps() == ["web check", "helper restart", "web restart"]
    assert host.read("/etc/web.conf") == "from git\n"

    write(["web", "base"])
    assert site.apply() == {"w1": "unchanged"}
    assert host.take_steps() == ["web check"]

    write(["web", "base", "tool"])
    site.apply()
    assert host.take_steps() == ["web check", "web restart"]

    # The dependency would upgrade a listed package.
    write(["web", "base", "tool", "plugin"])
    assert "error: `packages` failed on w1" in site.ctl("apply", ".", status=FAILED)
    assert list_installed(host) == ["base=1 installed", "helper=1 installed", "tool=1 installed", "web=1 installed"]


def test_a_held_daemon_starts_once_after_an_undo_if_its_package_is_still_needed(site):
    host = site.hosts["w1"]
    site.publish_daemon("helper")
    site.publish_daemon("cron", depends="absent | helper (>= 1)")
    site.publish_daemon("dropped")
    site.write_service("web", {"/srv/page": "1"}, packages=["cron", "dropped"], check="exit 1")
    assert "was undone" in site.ctl("apply", ".", status=FAILED)
    assert host.take_steps() == []

    site.write_service("web", {}, packages="cron")
    site.apply()
    assert host.take_steps() == ["cron restart", "helper restart"]

    host.run("systemctl", "stop", "cron")
    site.write_service("web", {"/srv/page": "2"}, packages="cron")
    site.apply()
    assert host.take_steps() == ["cron stop"]


@pytest.mark.parametrize("is_state_of_0_6", [False, True])
def test_a_held_daemon_follows_its_package_to_another_service(site, is_state_of_0_6):
    host = site.hosts["w1"]
    site.publish_daemon("redis")
    site.write_service("web", {}, packages="redis", prepare="systemctl is-active redis")
    printed = site.ctl("apply", ".", status=FAILED)
    if is_state_of_0_6:
        host.run("sh", "-ec", "cd /var/lib/etcd-hooks/.packages; rm -rf owed; echo redis.service >web.held")

    site.write_service("cache", {}, packages="redis")
    site.write_service("web", {}, after=["cache"], prepare="systemctl is-active redis")
    site.write_groups({"web": {"hosts": ["w1"], "services": ["web", "cache"]}})
    site.apply()
    assert host.take_steps() == ["redis restart"]
    assert "move the package to a service of its own" in printed


def test_a_refusal_names_its_cause_and_a_way_that_works(site):
    site.publish("timesyncd")
    site.publish("chrony", conflicts="timesyncd")
    site.publish("base", version=2)
    site.publish("plugin", depends="base (= 2)")
    site.publish("orphan", depends="absent")
    site.hosts["w1"].run("dpkg", "--install", site.repository / "timesyncd_1.deb")

    site.write_service("web", {}, packages=["base", "orphan"])
    assert "forbids" not in site.ctl("apply", ".", status=FAILED)

    for package, effect in [("chrony", "remove timesyncd"), ("plugin", "upgrade base")]:
        site.write_service("web", {}, packages=["base", package])
        printed = site.ctl("apply", ".", status=FAILED)
        assert f"oxetcd forbids this installation, because it would {effect}" in printed
        assert f"run `apt-get install -y {package}` in `prepare`" in printed

        site.write_service("web", {}, packages="base", prepare=f"apt-get install -y {package}")
        site.apply()
        assert f"{package}=1 installed" in list_installed(site.hosts["w1"])


@pytest.mark.skipif(not os.environ.get("SLOW_TESTS"), reason="outlasts the default limit of 300 s; set SLOW_TESTS=1")
@pytest.mark.parametrize("obstacle", ["slow", "silent", "locked"])
def test_the_default_limit_counts_only_time_without_progress(site, processes, obstacle):
    host = site.hosts["w1"]
    step = "echo working" if obstacle == "slow" else "test ! -e /run/gate || break"
    site.publish("web", postinst=f"for step in $(seq 72); do {step}; sleep 5; done")
    if obstacle == "locked":
        holder = "import fcntl, signal; lock = open('/var/lib/dpkg/lock-frontend', 'w'); fcntl.lockf(lock, fcntl.LOCK_EX); signal.pause()"
        processes.start("holder", *host.enter, "python3", "-c", holder)

    site.write_service("web", {}, packages="web")
    site.timeout = 480
    printed = site.ctl("apply", ".", status=0 if obstacle == "slow" else FAILED)
    assert ("no progress for 300 s" in printed) == (obstacle != "slow")
    host.run("sh", "-c", "touch /run/gate; flock /var/lib/etcd-hooks/.packages/lock true")


def test_a_package_that_needs_its_daemon_gets_it_until_it_is_configured(site):
    host = site.hosts["w1"]
    site.publish_daemon("db", "systemctl is-active db")
    site.write_service("web", {}, packages="db", check="! systemctl is-active db")

    site.apply()
    assert host.take_steps() == ["db restart", "db stop", "db restart"]


def test_an_unrelated_broken_package_starts_no_daemon_early(site):
    host = site.hosts["w1"]
    site.publish("broken", postinst="false")
    host.run("sh", "-c", '! dpkg --install "$0"', site.repository / "broken_1.deb")
    site.publish_daemon("web")
    site.write_service("web", {}, packages="web", check=to_step("web", "check"))

    site.apply()
    assert host.take_steps() == ["web check", "web restart"]


def test_an_installation_neither_restarts_nor_upgrades_a_running_daemon(site):
    host = site.hosts["w1"]
    site.publish_daemon("web")
    site.publish("module", depends="web", postinst="systemctl restart web; systemctl try-restart web.service")
    site.publish("stack", depends="web")

    def write(*packages):
        site.write("services/web/service.yaml", {"packages": packages, "restart": "web", "check": to_step("web", "check"), "healthy-for": 0})

    write("stack")
    site.apply()
    host.take_steps()

    write("stack", "module")
    site.apply()
    assert host.take_steps() == ["web check", "web restart"]

    site.publish_daemon("web", version=2)
    site.publish("plugin", depends="web (>= 2)")
    write("stack", "module", "plugin")
    assert "error: `packages` failed on w1" in site.ctl("apply", ".", status=FAILED)
    assert "web=1 installed" in list_installed(host)


def test_a_restart_that_a_package_asks_for_replaces_one_reload(site):
    host = site.hosts["w1"]
    site.publish_daemon("web")
    site.publish("module", depends="web", postinst="systemctl restart web")
    site.publish("tool")

    def apply(*packages):
        site.write("services/web/service.yaml", {"packages": packages, "reload": "web", "healthy-for": 0})
        site.apply()
        return host.take_steps()

    apply("web")
    assert apply("web", "module") == ["web restart"]
    assert apply("web", "module", "tool") == ["web reload"]


def test_a_new_service_installs_packages_beside_a_running_one_on_one_host_at_a_time(programs, processes, tmp_path):
    names = ["w1", "w2", "w3", "w4"]
    site = PackagedSite(programs, processes, names)
    site.write_service("web", {}, restart="web")
    site.apply()

    # `mkdir` fails if another host is restarting its daemon.
    site.publish("module", postinst=f"mkdir {tmp_path}/lock; systemctl restart web; sleep 2; rmdir {tmp_path}/lock")
    site.write_service("module", {}, packages="module")
    site.write_groups({"web": {"hosts": names, "services": ["web", "module"]}})
    assert "except where it installs packages beside a running service" in site.ctl("apply", ".")
    assert all("module=1 installed" in list_installed(host) for host in site.hosts.values())


def test_no_alias_or_other_unit_starts_a_daemon_ahead_of_before_start(site):
    host = site.hosts["w1"]
    (host.root / "run/alias.service.properties").write_text("Id=web.service\n")
    (host.root / "run/umbrella.service.properties").write_text("Wants=other.service web.service\n")
    units = {f"/etc/systemd/system/{name}.service": UNIT for name in ("alias", "umbrella", "helper")}
    site.publish("web", postinst="systemctl enable --now alias umbrella helper", files=units)
    steps = {step: to_step("web", step) for step in ("before-start", "after-start")}
    site.write_service("web", {}, packages="web", restart="web", **steps)

    site.apply()
    assert host.take_steps() == ["helper restart", "web before-start", "web restart", "umbrella restart", "web after-start"]


def test_the_files_and_links_of_a_killed_transaction_are_defaults(site):
    host = site.hosts["w1"]
    site.publish("first")
    site.publish("second")
    site.write_service("web", {}, packages="first")
    site.apply()

    # The transaction kills its worker, as a power cut would.
    transaction = "echo generated >/etc/made.conf; ln -s base.conf /etc/made.link; kill -KILL $PPID"
    worker = 'cd /var/lib/etcd-hooks/.packages; touch environment; ! setsid --wait sh ./packages.sh work sh -c "$0"'
    host.run("sh", "-c", worker, transaction)
    assert host.read("/var/lib/etcd-hooks/.packages/baseline")
    site.write_service("web", {}, packages=["first", "second"])
    site.apply()

    site.write_service("web", {"/etc/made.conf": "from git\n", "/etc/made.link": "from git\n"}, packages=["first", "second"])
    site.apply()
    assert host.read("/etc/made.conf") == host.read("/etc/made.link") == "from git\n"
    assert host.read("/etc/base.conf") == "default\n"


def test_dpkg_outlasts_the_time_limit_and_its_generated_file_is_no_obstacle(site):
    host = site.hosts["w1"]
    site.publish("slow", postinst="touch /run/begun; until test -e /run/gate; do sleep 0.1; done; echo generated >/etc/web.conf")

    # The limit must expire during dpkg, so it has to leave a busy machine time for apt.
    site.write_service("web", {"/etc/web.conf": "from git\n"}, packages="slow", timeout=40)
    assert "raise `timeout`" in site.ctl("apply", ".", status=FAILED)
    assert host.read("/run/begun") is not None

    host.run("touch", "/run/gate")
    host.run("flock", "/var/lib/etcd-hooks/.packages/lock", "true")
    assert "slow=1 installed" in list_installed(host)

    site.write_service("web", {}, packages="slow")
    site.apply()
    assert host.read("/etc/web.conf") == "from git\n"


def test_an_edited_default_is_refused_before_any_host_changes(programs, processes):
    site = PackagedSite(programs, processes, ["w1", "w2"])
    w1, w2 = site.hosts.values()
    (w2.root / "etc/edited.conf").write_text("by hand\n")
    site.write_groups({"web": {"hosts": ["w1", "w2"], "services": ["web"]}, "db": {"hosts": ["w1"], "services": ["db"]}})
    site.write_service("web", {"/etc/base.conf": "from git\n", "/etc/edited.conf": "from git\n"}, restart="web")
    site.write_service("db", {}, prepare="echo db prepare >>/run/steps")

    printed = site.ctl("apply", ".", "--first", "w1", status=FAILED)
    assert "w2: rejected\n  /etc/edited.conf differs" in printed and "was undone" in printed
    assert w1.take_steps() == w2.take_steps() == []
    assert w1.read("/etc/base.conf") == "default\n"

    (w2.root / "etc/edited.conf").write_text("default\n")
    site.apply()
    assert w1.read("/etc/base.conf") == w2.read("/etc/edited.conf") == "from git\n"


def test_users_precede_the_files_and_a_rollback_applies_the_restored_ones(site):
    host = site.hosts["w1"]
    tmpfiles = "/etc/tmpfiles.d/web.conf"
    sources = {
        "/etc/sysusers.d/web.conf": "u web -\n",
        tmpfiles: "f+ /srv/state 0600 web web - good\n",
        "/etc/sysctl.d/60-web.conf": "vm.swappiness = 1\n",
        "/srv/page": "page\n",
    }
    site.write_service("web", sources, prepare="id web", files={"/srv/page": {"owner": "web"}})
    site.apply()
    assert host.run("stat", "--format=%U", "/srv/page", "/srv/state").split() == ["web", "web"]
    assert host.take_steps() == ["sysctl /vm/swappiness"]

    settings = {"prepare": "id web", "health": "grep good /srv/state", "health-timeout": 2}
    site.write_service("web", {"/srv/page": "newer\n"}, **settings)
    site.apply()
    site.write_service("web", {tmpfiles: "f+ /srv/state 0600 web web - bad\n"}, **settings)
    assert "raise `health-timeout`" in site.ctl("apply", ".", status=FAILED)
    assert host.read("/srv/state") == "good"
    assert host.take_steps() == []
