"""Lists of units, the commands around their start, and reloads for chosen paths. Needs root."""

import pytest
from fixture.sites import FAILED, MISTAKE, UNIT, SiteFleet, to_step

FILES = {
    "/etc/systemd/system/web.service": UNIT,
    "/etc/systemd/system/worker.service": UNIT,
    "/srv/code.j2": "{{ code }}",
    "/srv/clients.j2": "{{ clients }}",
}
SETTINGS = {
    "healthy-for": 0,
    "restart": ["web", "worker"],
    "before-start": f"{to_step('app', 'before $(cat /srv/code)')}; ! grep -q bad-migration /srv/code",
    "after-start": f"{to_step('app', 'after $(cat /srv/code /srv/clients)')}; ! grep -q bad-roles /srv/clients",
    "files": {"/srv/clients": {"on-change": "reload"}},
}


@pytest.fixture(scope="module")
def fleet(programs, shared_processes):
    fleet = SiteFleet(programs, shared_processes)
    fleet.start_site(["w1"])
    for path, content in FILES.items():
        fleet.write(f"services/app/files{path}", content)
    return fleet


@pytest.fixture
def site(fleet):
    fleet.write("services/app/service.yaml", SETTINGS)
    write_values(fleet)
    fleet.apply()
    take_steps(fleet)
    return fleet


def write_values(site, code="1", clients="a"):
    site.write_groups({"app": {"hosts": ["w1"], "services": ["app"], "vars": {"code": code, "clients": clients}}})


def take_steps(site):
    return site.hosts["w1"].take_steps()


def list_planned(site):
    lines = site.attempt("plan", ".").stdout.splitlines()
    return [line.strip() for line in lines if line.startswith(("  restart", "  reload"))]


def test_a_turn_takes_its_steps_in_order_and_an_undo_does_not_migrate(site):
    write_values(site, code="2")
    assert list_planned(site) == ["restart web", "restart worker"]
    site.apply()
    assert take_steps(site) == ["app before 2", "web restart", "worker restart", "app after 2a"]

    change = site.read_json("history", "app")["changes"][0]["id"]
    site.ctl("undo", "--wait", str(change))
    assert take_steps(site) == ["web restart", "worker restart", "app after 1a"]

    # The undo of that undo brings the release back, with its migration.
    undo = site.read_json("history", "app")["changes"][0]["id"]
    site.ctl("undo", "--wait", str(undo))
    assert take_steps(site) == ["app before 2", "web restart", "worker restart", "app after 2a"]


def test_a_failed_migration_is_rolled_back_and_named(site):
    write_values(site, code="bad-migration")
    assert "`before-start` failed on w1" in site.ctl("apply", ".", status=FAILED)
    assert take_steps(site) == ["app before bad-migration", "web restart", "worker restart", "app after 1a"]


def test_a_chosen_path_only_reloads_even_in_its_rollback(site):
    write_values(site, clients="bad-roles")
    assert list_planned(site) == ["reload web", "reload worker"]
    assert "`after-start` failed on w1" in site.ctl("apply", ".", status=FAILED)
    reloads = ["web reload", "worker reload"]
    assert take_steps(site) == ["app before 1", *reloads, "app after 1bad-roles", *reloads, "app after 1a"]

    write_values(site, code="2", clients="b")
    assert list_planned(site) == ["restart web", "restart worker"]
    site.apply()
    assert take_steps(site)[1:3] == ["web restart", "worker restart"]


def test_a_new_service_runs_its_start_command_beside_a_running_unit_and_a_renamed_one_does_not(programs, processes):
    site = SiteFleet(programs, processes)
    [host] = site.start_site(["w1"])
    (host.root / "etc/systemd/system/db.service").write_text(UNIT)
    host.run("systemctl", "start", "db")
    host.take_steps()

    def write(name, step):
        site.write(f"services/{name}/service.yaml", {"restart": "db", "after-start": to_step("db", step), "healthy-for": 0})
        site.write_groups({"db": {"hosts": ["w1"], "services": [name]}})

    write("roles", "create")
    assert "? after-start" in site.ctl("apply", ".")
    assert host.take_steps() == ["db restart", "db create"]

    (site.path / "services/roles").rename(site.path / "services/accounts")
    write("accounts", "grant")
    assert "apply the rename and the change of `before-start` or `after-start` separately" in site.ctl("apply", ".", status=MISTAKE)

    write("accounts", "create")
    site.apply()
    assert host.take_steps() == []

    # A service without a unit runs its command, and leaves the database alone.
    site.write("services/reports/service.yaml", {"after": ["accounts"], "after-start": to_step("db", "report")})
    site.write_groups({"db": {"hosts": ["w1"], "services": ["accounts", "reports"]}})
    site.apply()
    assert host.take_steps() == ["db report"]


def test_a_service_without_a_command_changes_a_host_only_if_it_writes_or_prepares(programs, processes):
    site = SiteFleet(programs, processes)
    [host] = site.start_site(["w1"])
    site.write_groups({"db": {"hosts": ["w1"], "services": ["reports"]}})

    def apply(text, **settings):
        site.write_service("reports", {"/srv/reports": text}, **settings)
        return site.apply()["w1"], host.take_steps()

    assert apply("one", **{"after-start": to_step("db", "report")}) == ("changed", ["db report"])
    assert apply("one") == ("unchanged", [])
    assert apply("two") == ("changed", [])
    assert apply("two", prepare=to_step("db", "prepare")) == ("changed", ["db prepare"])
    assert apply("two", files={"/srv/reports": {"mode": "0600"}}) == ("changed", [])


def test_the_plan_names_a_unit_that_leaves_the_list_and_keeps_running(site):
    site.write("services/app/service.yaml", SETTINGS | {"restart": "web", "allow": ["unread-file"]})
    assert "worker is no longer listed, and keeps running until you stop it" in site.attempt("plan", ".").stdout

    worker = site.path / "services/app/files/etc/systemd/system/worker.service"
    worker.unlink()
    printed = site.attempt("plan", ".").stdout
    worker.write_text(UNIT)
    assert "stop worker" in printed and "no longer listed" not in printed


@pytest.mark.parametrize("unit", ["web", "worker"])
def test_every_unit_counts_for_health(site, unit):
    probe = ["etcdctl", "site", "probe", "--unit", "web.service", "--unit", "worker.service"]
    host = site.hosts["w1"]
    host.run(*probe)
    assert " ".join(probe) in host.read("/etc/systemd/system/etcd-announce@production.app.service")

    host.run("systemctl", "stop", unit)
    assert f"{unit}.service is not active" in host.run("sh", "-c", f"! {' '.join(probe)} 2>&1")
    site.ctl("restart", "app")
    host.run(*probe)


@pytest.mark.parametrize(("settings", "message"), [
    ({"restart": ["web", "web.service"]}, "`restart` has web.service twice"),
    ({"restart": ["web", ["worker"]]}, "`restart`: expected the name of one systemd unit"),
    ({"files": {"/srv/clients": {"on-change": "reload"}}}, "`on-change` needs a unit to reload"),
    ({"restart": "web", "files": {"/srv/clients": {"on-change": "signal"}}}, "`on-change`: expected reload"),
])
def test_a_mistake_is_named(fleet, settings, message):
    write_values(fleet)
    fleet.write("services/app/service.yaml", settings)
    assert message in fleet.ctl("render", ".", status=MISTAKE)
