"""Edits of a site's files by other programs, and the advice of `status` about faults that no change has caused. Needs root."""

import re
import shutil

import pytest
from fixture.processes import wait_for
from fixture.sites import FAILED, MISTAKE, UNIT, SiteFleet

FILE = "/srv/db/db.conf"
SPARED = "restored without a restart"
DIFFERENCE = f"{FILE} differed from the rendered version at the end of the turn"

# A restart or a reload empties the unit's file.
HEALTH = f"test ! -s /run/units/db.service && ! grep -q sick {FILE}"


@pytest.fixture
def site(programs, processes):
    return SiteFleet(programs, processes)


def deploy(site, names, files=None, **settings):
    hosts = site.start_site(names)
    site.write_service("db", {FILE: "good\n", **(files or {})}, health=HEALTH, **settings)
    site.write_groups({"db": {"hosts": names, "services": ["db"]}})
    site.ctl("apply", ".")
    for host in hosts:
        host.take_steps()
    return hosts


def write(host, text, path=FILE):
    (host.root / path.lstrip("/")).write_text(text)


def edit_until_restored(host, text, path=FILE):
    before = host.read(path)
    write(host, text, path)
    wait_for(lambda: host.read(path) == before, f"{path} is restored")


def wait_for_screen(site, pattern, status=0):
    def search():
        done = site.attempt("status", ".")
        print(done.stdout)
        return done.returncode == status and "in progress" not in done.stdout and re.search(pattern, done.stdout)

    return wait_for(search, f"status shows {pattern}", interval=0.5)


def test_the_only_instance_restarts_only_if_it_stays_down(site):
    [w1] = deploy(site, ["w1"], restart="db", **{"health-timeout": 10})
    shutil.rmtree(w1.root / "srv/db")
    wait_for_screen(site, SPARED)

    edit_until_restored(w1, "sick\n")
    copy = wait_for_screen(site, rf"{FILE} on w1 .*{SPARED}; the edit is saved as (.*)\n.*: etcdctl restart db")[1]
    assert w1.read(copy) == "sick\n"
    assert w1.take_steps() == []

    site.ctl("restart", "db")
    wait_for_screen(site, r"w1 healthy\n$")
    assert w1.take_steps() == ["db restart"]

    write(w1, "hung", "/run/units/db.service")
    edit_until_restored(w1, "edited\n")
    wait_for(lambda: w1.read("/run/steps") == "db restart\n", "the dead instance restarts")


def test_a_reload_does_not_fall_back_to_a_restart(site):
    without_reload = {"/etc/systemd/system/helper.service": UNIT.replace("ExecReload=/bin/true\n", "")}
    [w1] = deploy(site, ["w1"], without_reload, reload=["db", "helper"])

    for path in FILE, "/etc/systemd/system/db.service":
        edit_until_restored(w1, w1.read(path) + "# A comment.\n", path)
        wait_for_screen(site, f"{path} .*{SPARED}")
        assert w1.take_steps() == ["db reload"]

    # Only a restart loads the restored unit file.
    site.ctl("restart", "db")
    assert w1.take_steps() == ["db restart", "helper restart"]


def test_an_instance_restarts_only_while_another_is_healthy(site):
    w1, w2 = deploy(site, ["w1", "w2"], restart="db")
    edit_until_restored(w1, "first\n")
    wait_for_screen(site, rf"w1, w2 healthy\n\ndb: {FILE} on w1 .* restored with a restart of the service; the edit is saved")
    assert w1.take_steps() == ["db restart"]

    site.ctl("host", "drain", "w2")
    edit_until_restored(w1, "second\n")
    site.ctl("host", "resume", "w2")

    write(w2, "hung", "/run/units/db.service")
    wait_for_screen(site, "w2 is down", FAILED)
    (w1.root / FILE[1:]).unlink()
    wait_for_screen(site, f"{SPARED}\n", FAILED)

    # No restart is left over for the time when the other instance is back.
    write(w2, "", "/run/units/db.service")
    site.apply()
    assert w1.take_steps() == []


def test_reported_drift_stays_until_the_setting_is_removed(site):
    [w1] = deploy(site, ["w1"], restart="db")
    site.write_service("db", {}, restart="db", health=HEALTH, drift="ignore")
    assert "expected restore or report" in site.ctl("plan", ".", status=MISTAKE)

    site.replace("services/db/service.yaml", "ignore", "report")
    print(site.ctl("apply", "."))
    write(w1, "edited\n")
    wait_for_screen(site, f"{FILE} on w1 .* is not restored")
    site.apply()
    assert w1.read(FILE) == "edited\n"

    # A new health check needs a turn, but no restart either.
    site.write_service("db", {}, restart="db", health=f"grep -q good {FILE}")
    site.apply()
    wait_for_screen(site, f"{SPARED}; the edit is saved")
    assert w1.take_steps() == []


def test_committing_a_reported_edit_makes_the_service_load_it(site):
    [w1] = deploy(site, ["w1"], restart="db", drift="report")
    write(w1, "edited\n")
    wait_for_screen(site, f"{FILE} on w1 .* is not restored")

    site.write(f"services/db/files{FILE}", "edited\n")
    assert site.apply() == {"w1": "changed"}
    assert w1.take_steps() == ["db restart"]
    wait_for_screen(site, r"w1 healthy\n$")


def test_an_edit_by_the_turn_itself_is_named_and_left(site):
    w1, _ = deploy(site, ["w1", "w2"], {"/srv/seed": "seed"}, restart="db", **{"after-start": f"echo more >>{FILE}; rm /srv/seed"})
    assert "/srv/seed differed" in site.transcript[-1]
    assert f"{DIFFERENCE} on w1" in site.transcript[-1]

    site.power_off("w1")
    site.power_on("w1")
    site.replace("services/db/service.yaml", "sick", "ill")
    site.apply()
    wait_for_screen(site, f"{DIFFERENCE} on w1.* w2")
    assert (w1.read(FILE), w1.take_steps()) == ("good\nmore\n", [])

    site.write_service("db", {}, restart="db")
    assert DIFFERENCE not in site.ctl("apply", ".")
    assert w1.read(FILE) == "good\n"


def test_a_fault_names_its_unit_and_no_change_without_an_effect(site):
    [w1] = deploy(site, ["w1"], restart=["db", "helper"])
    site.add_workers(["w2"])
    site.write_groups({"db": {"hosts": ["w1", "w2"], "services": ["db"]}})
    assert site.apply() == {"w1": "unchanged", "w2": "changed"}
    site.ctl("restart", "db")

    w1.run("systemctl", "stop", "helper.service")
    for client in site, site.add_client("reader", "production.plan"):
        found = wait_for_screen(client, r"w1 is down: .*helper.service.*\n.*journalctl -n 50 -u helper.service", FAILED)
        assert "undo" not in found.string

    # A new health check alters the instance, although it restarts nothing.
    site.ctl("restart", "db")
    site.replace("services/db/service.yaml", "sick", "ill")
    change = site.read_json("apply", ".")["change"]["id"]
    write(w1, "hung", "/run/units/db.service")
    wait_for_screen(site, f"etcdctl undo {change} ", FAILED)
