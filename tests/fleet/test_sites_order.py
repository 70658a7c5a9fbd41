"""The order of a site's services, the addresses of its hosts, and services that a change takes down. Needs root."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from fixture.balanced import BalancedSite, to_gate
from fixture.processes import wait_for
from fixture.sites import FAILED, MISTAKE

DB, APP = "w1", "w2"


@pytest.fixture
def site(programs, processes):
    return BalancedSite(programs, processes, [DB, APP])


@pytest.fixture
def journal(tmp_path):
    """A file that all hosts share."""
    return tmp_path / "journal"


def write_logged(site, journal, name, **settings):
    """Write a service whose unit appends its version to the journal at each start."""
    command = f"echo {name} $(cat /srv/{name}) >>{journal}; exec sleep infinity"
    sources = {
        f"/srv/{name}.j2": "{{ version }}\n",
        f"/srv/{name}.sh": command,
        f"/etc/systemd/system/{name}.service": f"[Service]\nExecStart=/bin/sh /srv/{name}.sh\n[Install]\n",
    }
    site.write_service(name, sources, restart=name, **settings)


def take_lines(journal):
    lines = journal.read_text().splitlines()
    journal.write_text("")
    return lines


def wait_until_held(site, host, service):
    wait_for(lambda: f"it comes after the service {service}" in site.processes.read_log(f"{host}-hooks"), f"{host} waits for {service}")


def test_a_service_begins_after_the_named_one_and_is_undone_before_it(site, journal):
    write_logged(site, journal, "db", prepare=to_gate("db"), check="! grep bad /srv/db")
    write_logged(site, journal, "app", prepare=f"echo app prepare >>{journal}", after=["db"])
    site.place(db=[DB], app=[APP])
    assert site.plan()["waits"] == ["app begins after db"]

    site.hosts[DB].close_gate("db")
    applying = site.start_apply()
    wait_until_held(site, APP, "db")
    site.hosts[APP].crash_agent()
    site.hosts[DB].open_gate("db")
    applying.result()
    assert take_lines(journal) == ["db one", "app prepare", "app one"]

    site.place("bad", db=[DB], app=[APP])
    assert "was undone" in site.ctl("apply", ".", status=FAILED)
    assert take_lines(journal) == []

    site.place("two", db=[DB], app=[APP])
    change = site.read_json("apply", ".")["change"]["id"]
    site.ctl("undo", str(change), "--wait")
    assert take_lines(journal) == ["db two", "app two", "app one", "db one"]

    # The order alone restarts nothing, even if it is reversed.
    write_logged(site, journal, "db", prepare=to_gate("db"), check="! grep bad /srv/db", after=["app"])
    write_logged(site, journal, "app", prepare=f"echo app prepare >>{journal}")
    site.place(db=[DB], app=[APP])
    plan = site.plan()
    assert plan["changes"] == plan["waits"] == []
    assert set(site.apply().values()) == {"unchanged"}
    assert take_lines(journal) == []


def test_an_undo_does_not_wait_for_a_service_that_needs_it(site, journal, tmp_path):
    password = tmp_path / "password"
    site.write_service("db", {"/srv/db.j2": "{{ version }}\n"}, check=f"cp /srv/db {password}")
    # The host w2 needs the password only from its failed turn on. If it were down before, the change would not be blamed.
    tried = tmp_path / "tried"
    fails_on_w2 = f"test {{{{ inventory_hostname }}}}$(cat /srv/app) != w2two || ! touch {tried}"
    health = f"test {{{{ inventory_hostname }}}} = w2 -a ! -e {tried} || cmp /srv/app {password}"
    write_logged(site, journal, "app", after=["db"], check=fails_on_w2, health=health)
    site.place(db=[DB], app=[DB, APP])
    site.apply()

    site.place("two", db=[DB], app=[DB, APP])
    assert "was undone" in site.ctl("apply", ".", "--first", DB, status=FAILED)
    site.place(db=[DB], app=[DB, APP])
    site.apply()
    assert [host.read("/srv/app") for host in site.hosts.values()] == ["one\n", "one\n"]


@pytest.mark.parametrize("hosts", [[APP], [DB, APP]], ids=["one host", "two hosts"])
def test_a_service_that_its_predecessor_breaks_counts_against_the_change(site, journal, hosts):
    site.timeout *= 2
    site.write_service("conf", {"/srv/conf.j2": "{{ version }}\n"}, **{"after-start": to_gate("conf")})
    health = {"command": "! grep bad /srv/conf", "interval": 1}
    write_logged(site, journal, "app", after=["conf"], health=health, **{"health-timeout": 3})
    site.place(conf=hosts, app=hosts)
    site.apply()

    # Hold the last turn of conf until the cluster has seen that app is down.
    site.place("bad", conf=hosts, app=hosts)
    site.hosts[APP].close_gate("conf")
    applying = site.start_apply("--first", hosts[0], status=FAILED)
    wait_for(lambda: site.list_instances() == set(), "app is down")
    site.hosts[APP].open_gate("conf")

    assert "was undone" in applying.result()
    wait_for(lambda: site.list_instances() == {("app", name) for name in hosts}, "app is back")
    assert [site.hosts[name].read("/srv/conf") for name in hosts] == ["one\n"] * len(hosts)


def test_a_service_does_not_wait_for_a_host_that_the_named_one_leaves_or_lacks(site, journal):
    write_logged(site, journal, "db")
    write_logged(site, journal, "app", after=["db", "cache"])
    site.write_service("cache", {"/srv/cache": "cache\n"})
    groups = {"pool": {"role": "production.pool", "services": ["cache"]}, "apps": {"hosts": [DB], "services": ["app"]}}

    for version, host in [("one", DB), ("two", APP)]:
        site.write_groups(groups | {"dbs": {"hosts": [host], "services": ["db"]}, "all": {"vars": {"version": version}}})
        site.apply()
        assert take_lines(journal) == [f"db {version}", f"app {version}"]


def test_a_service_leaves_its_host_before_the_named_one_locks_that_host_out(site, journal):
    write_logged(site, journal, "app", after=["db"])
    site.write_service("db", {"/srv/clients.j2": "{{ groups.app }}\n"})
    site.place(db=[DB], app=[DB, APP])
    site.apply()

    site.place(db=[DB], app=[DB])
    assert f"db begins after app has left {APP}" in site.ctl("apply", ".")
    assert f"the service app leaves {APP} first" in site.processes.read_log(f"{DB}-hooks")


def test_a_waiting_balancer_follows_its_backends(site):
    site.write_shop()
    site.write_edge(after=["db", "shop"])
    site.write_service("db", {"/srv/db.j2": "{{ version }}\n"})
    site.place(shop=[DB, APP], edge=[APP], db=[DB])
    site.apply()

    site.write_edge(after=["db", "shop"], files={"/srv/edited": {"directory": True}})
    site.place("two", shop=[DB, APP], edge=[APP], db=[DB])
    site.ctl("rollout", "pause", "db")
    with site.under_traffic(APP):
        applying = site.start_apply()
        wait_for(lambda: site.list_pages(APP) == {"two w1", "two w2"}, "both backends have restarted")
        assert not (site.hosts[APP].root / "srv/edited").exists()
        site.ctl("rollout", "unpause", "db")
        applying.result()
    assert (site.hosts[APP].root / "srv/edited").exists()


def test_a_new_host_is_admitted_before_it_joins(site):
    rules = "{{ groups.all | map('extract', hostvars, 'ansible_host') | join(' ') }}\n"
    site.write_service("firewall", {"/srv/rules.j2": rules})

    site.write_groups({"fleet": {"hosts": {DB: "127.0.0.1", APP: None}, "services": ["firewall"]}})
    assert f"the host {APP} has no `ansible_host`" in site.ctl("plan", ".", status=MISTAKE)

    site.write_groups({"fleet": {"hosts": {DB: "127.0.0.1", APP: "192.0.2.2", "w3": "192.0.2.3"}, "services": ["firewall"]}})
    printed = site.ctl("apply", ".", "--allow-missing", "w3")
    assert f"{APP} has the address 192.0.2.2 here, but reports 127.0.0.1" in printed
    assert site.hosts[DB].read("/srv/rules") == "127.0.0.1 192.0.2.2 192.0.2.3\n"

    site.add_workers(["w3"])
    assert site.apply() == {DB: "unchanged", APP: "unchanged", "w3": "changed"}


def test_a_service_that_an_undone_change_has_taken_down_is_named(site, journal):
    write_logged(site, journal, "worker")
    site.write_service("db", {"/srv/db": "one\n"})
    site.place(db=[DB], worker=[DB])
    site.apply()

    site.write_service("db", {"/srv/db": "two\n"}, check="grep one /srv/db || { systemctl stop worker; false; }")
    printed = site.ctl("apply", ".", "--timeout", "20s", status=FAILED)
    assert "was undone" in printed
    assert f"since the change, worker is down on {DB}" in printed and "etcdctl restart worker" in printed


def test_a_change_that_arrives_during_a_hold_keeps_the_order(site, journal):
    write_logged(site, journal, "db", check=to_gate("db"))
    write_logged(site, journal, "app", after=["db"], **{"healthy-for": 8})
    site.place(db=[DB], app=[APP])
    site.apply()
    site.hosts[DB].close_gate("db")

    def count_waits():
        return site.processes.read_log(f"{APP}-hooks").count("it comes after the service db")

    def count_returns():
        return site.processes.read_log(f"{APP}-units").count("\nannouncing ")

    earlier, returns = count_waits(), count_returns()
    with ThreadPoolExecutor() as pool:
        try:
            pool.submit(site.attempt, "restart", "app")
            wait_for(lambda: count_returns() > returns, "the hold begins")
            site.place("two", db=[DB], app=[APP])
            applying = pool.submit(site.apply)
            site.hosts[DB].wait_at_gate("db")
            wait_for(lambda: count_waits() > earlier or "app two" in journal.read_text(), "the turn has ended")
        finally:
            site.hosts[DB].open_gate("db")
        applying.result()
    assert take_lines(journal)[-2:] == ["db two", "app two"]


@pytest.mark.parametrize("step", ["prepare", "health"])
def test_a_change_that_supersedes_a_running_one_keeps_the_order(site, journal, step):
    # The instance of db beside app needs the turn that app holds.
    hosts = {"db": [DB, APP], "app": [APP]}
    settings = {"after": ["db"], "health": "test ! -e /srv/edited -o ! -e /run/app.closed"}
    write_logged(site, journal, "db", check=to_gate("db"))
    write_logged(site, journal, "app", **settings)
    site.place(**hosts)
    site.apply()
    take_lines(journal)

    def read_log():
        return site.processes.read_log(f"{APP}-hooks")

    earlier = len(read_log())
    if step == "prepare":
        settings["prepare"] = to_gate("app")
    write_logged(site, journal, "app", files={"/srv/edited": {"directory": True}}, **settings)
    site.hosts[DB].close_gate("db")
    site.hosts[APP].close_gate("app")

    earlier_job = ThreadPoolExecutor(1).submit(site.attempt, "apply", ".")
    if step == "prepare":
        site.hosts[APP].wait_at_gate("app")
    else:
        wait_for(lambda: "app one" in journal.read_text(), "app has restarted with its edit")

    site.place("two", **hosts)
    applying = site.start_apply("--now")
    if step == "prepare":
        wait_for(lambda: "has the turn of the hook app" in read_log()[earlier:], "the host has seen the second change")
        site.hosts[APP].open_gate("app")
    wait_for(lambda: "it comes after the service db" in read_log()[earlier:] or "app two" in journal.read_text(), "app has left its edit")

    site.hosts[DB].open_gate("db")
    wait_for(lambda: "app two" in journal.read_text(), "app begins the second change")
    if step == "health":
        site.hosts[APP].open_gate("app")
    applying.result()
    earlier_job.result()

    # Only an edit that has replaced files is rolled back.
    restarts = ["app one", "app one"] if step == "health" else []
    lines = take_lines(journal)
    assert sorted(lines[:-1]) == [*restarts, "db two", "db two"] and lines[-1] == "app two"


def test_a_service_that_left_a_host_while_it_was_off_fails_no_later_apply(site):
    site.write_service("notes", {"/srv/notes": "text\n"})

    # Repeat, because the retirement races with the first report after the boot.
    for _ in range(3):
        site.place(notes=[DB, APP])
        site.apply()

        site.power_off(APP)
        site.place(notes=[DB])
        site.ctl("apply", ".")
        site.power_on(APP)

        wait_for(lambda: not (site.hosts[APP].root / "srv/notes").exists(), "the host retires the service")
        site.apply()
