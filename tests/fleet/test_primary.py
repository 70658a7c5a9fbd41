"""Services with a primary, which changes last and alone. Needs root."""

import json
import time

import pytest
from fixture.backends import QUICK_ANNOUNCER, Site
from fixture.balanced import BalancedSite, to_gate
from fixture.fleet import request
from fixture.processes import TIMEOUT, wait_for
from fixture.sites import FAILED, MISTAKE, REFUSED

HOSTS = ["w1", "w2", "w3"]
CONFIG = "/srv/shop.conf"


class Database:
    """The service `shop`, whose primary is the host that has a file in a shared directory. Its replicas redirect."""

    def __init__(self, site, folder):
        self.site = site
        self.roles = folder / "roles"
        self.roles.mkdir()
        self.starts = folder / "starts"
        self.starts.touch()
        self.placement = {"shop": HOSTS}

    def write(self, version, **settings):
        # The worker must be root, because only root can enter the directory of the test.
        server = f"""server {{
          listen 127.0.0.1:{{{{ shop_port }}}};
          location = /health {{ return {{{{ 500 if version == 'bad' else 200 }}}} "{{{{ version }}}}"; }}
          location = /primary {{
            if ($http_x_token != "sesame") {{ return 401; }}
            if (-f {self.roles}/{{{{ inventory_hostname }}}}) {{ return 200; }}
            return 307 http://primary.invalid/primary;
          }}
        }}"""
        after_start = f"echo {{{{ inventory_hostname }}}} >>{self.starts}; {to_gate('started')}"
        settings = {"restart": "shop", "health": "/health", "health-timeout": 10, "after-start": after_start, "secrets": ["token"]} | settings

        self.site.place(version, **self.placement)
        self.site.write_nginx("shop", server, **settings)
        self.site.replace(f"services/shop/files{CONFIG}.j2", "daemon off;", "daemon off; user root;")

    def promote(self, name):
        for file in self.roles.iterdir():
            file.unlink()
        (self.roles / name).touch()

    def wait_for_mark(self, name):
        wait_for(lambda: self.list_primaries() == [name], f"status marks {name}", interval=0.5)

    def list_primaries(self):
        services = json.loads(self.site.attempt("-o", "json", "status", ".").stdout)["services"]
        [service] = [service for service in services if service["name"] == "shop"]
        return [host["name"] for host in service["hosts"] if host.get("isPrimary")]

    def take_starts(self):
        starts = self.starts.read_text().split()
        self.starts.write_text("")
        return starts


PRIMARY = {"path": "/primary", "headers": {"X-Token": "{{ token }}"}}


@pytest.fixture
def database(programs, processes, tmp_path):
    site = BalancedSite(programs, processes, HOSTS)
    site.timeout *= 2
    database = Database(site, tmp_path)
    database.promote("w1")
    database.write("one", primary=PRIMARY)
    site.apply(secrets={"token": "sesame"})

    database.wait_for_mark("w1")
    database.take_starts()
    return database


def test_the_primary_goes_last_in_a_change_an_undo_and_a_restart(database):
    site = database.site
    assert "w1 (primary), w2, w3 healthy" in site.ctl("status", ".")

    database.write("two", primary=PRIMARY)
    assert "wait: shop changes its primary last and alone, which is now w1" in site.attempt("plan", ".").stdout
    assert "w1 is the primary of shop" in site.ctl("apply", ".", "--first", "w1", status=REFUSED)
    change = site.read_json("apply", ".", "--first", "w3")["change"]["id"]
    assert database.take_starts() == ["w3", "w2", "w1"]

    # The command follows each switchover before any check does.
    for primary, command in [("w2", ["undo", str(change), "--wait"]), ("w3", ["restart", "shop"])]:
        database.promote(primary)
        site.ctl(*command)
        starts = database.take_starts()
        assert (sorted(starts), starts[-1]) == (HOSTS, primary)


def test_a_switchover_at_the_end_of_a_turn_changes_the_order(database):
    site = database.site
    canary = site.hosts["w2"]
    canary.close_gate("started")

    database.write("two", primary=PRIMARY)
    output = site.start_apply("--first", "w2")
    canary.wait_at_gate("started")
    reason = "the primary goes last, and w2 has not finished its turn"
    wait_for(lambda: reason in site.attempt("rollout", "status").stdout, "the primary says why it waits", interval=0.5)

    database.promote("w3")
    canary.open_gate("started")
    output.result()
    assert database.take_starts() == ["w2", "w1", "w3"]


def test_the_choice_of_a_canary_lapses_if_it_becomes_the_primary(database):
    site = database.site
    site.ctl("rollout", "pause", "shop")
    database.write("two", primary=PRIMARY)
    output = site.start_apply("--first", "w2")
    wait_for(lambda: "the rollout is paused" in site.attempt("rollout", "status").stdout, "the hosts ask", interval=0.5)

    database.promote("w2")
    database.wait_for_mark("w2")
    site.ctl("rollout", "unpause", "shop")
    output.result()
    assert database.take_starts()[2:] == ["w2"]


def test_neither_a_bad_change_nor_drift_restarts_the_primary(database):
    site = database.site
    primary = site.hosts["w1"]
    process = primary.list_units()["shop"]

    database.write("bad", primary=PRIMARY)
    site.ctl("apply", ".", status=FAILED)
    assert set(database.take_starts()) in ({"w2"}, {"w3"})

    def edit(name, result):
        host = site.hosts[name]
        (host.root / CONFIG[1:]).write_text(host.read(CONFIG) + "# Checked.\n")
        line = f"{CONFIG} on {name} was changed"
        wait_for(
            lambda: any(line in shown and result in shown for shown in site.attempt("status", ".").stdout.splitlines()),
            f"the file on {name} is {result}", interval=0.5,
        )

    edit("w1", "restored without a restart")
    edit("w2", "restored with a restart of the service")
    assert database.take_starts() == ["w2"]
    assert primary.list_units()["shop"] == process


def test_an_edit_of_the_check_restarts_nothing_and_a_wrong_one_is_named(database):
    site = database.site
    database.write("one", primary=PRIMARY | {"path": "/primry"})
    site.apply()
    wait_for(lambda: "`primary` passes on no host" in site.attempt("status", ".").stdout, "status warns", interval=0.5)
    assert site.list_instances() == {("shop", name) for name in HOSTS}
    assert database.take_starts() == []

    database.write("one", primary=f"test -e {database.roles}/{{{{ inventory_hostname }}}}", secrets=[])
    database.promote("w2")
    site.apply()
    database.wait_for_mark("w2")

    for primary, message in [("leader", "`primary` is ambiguous"), ({"timeout": 3}, "`primary` needs either `path` or `command`")]:
        database.write("one", primary=primary)
        assert message in site.ctl("render", ".", status=MISTAKE)


def test_adding_the_check_with_a_secret_header_restarts_nothing(database):
    site = database.site
    database.write("one", secrets=[])
    site.apply()

    database.write("one", primary=PRIMARY)
    site.apply(secrets={"token": "sesame"})
    database.wait_for_mark("w1")
    assert database.take_starts() == []


def test_a_drain_of_the_primary_needs_a_switchover_or_force(database):
    site = database.site
    refusal = site.ctl("host", "drain", "w1", status=REFUSED)
    assert "w1 has the primary of /services/production.shop; switch over first" in refusal
    assert ("shop", "w1") in site.list_instances()

    database.promote("w2")
    database.wait_for_mark("w2")
    site.ctl("host", "drain", "w1")
    site.ctl("host", "drain", "w2", "--force")
    assert site.list_instances() == {("shop", "w3")}


def test_a_drain_and_a_removal_see_a_switchover_that_no_check_has_shown_yet(database):
    site = database.site
    slow_check = PRIMARY | {"interval": 6, "timeout": 1}
    database.write("one", primary=slow_check)
    site.apply()
    database.wait_for_mark("w1")

    # Each switchover directly follows the check that has shown the previous one.
    database.promote("w3")
    database.wait_for_mark("w3")
    database.promote("w2")
    assert "w2 has the primary" in site.ctl("host", "drain", "w2", status=REFUSED)

    database.promote("w1")
    status, body = request(site.member.as_root(), "PUT", "/v2/hosts/w1/drain", {"cause": "operator", "reason": "a test"})
    assert status == 409 and "w1 has the primary" in body

    database.placement = {"shop": ["w1", "w2"]}
    database.write("one", primary=slow_check)
    database.promote("w3")
    assert "w3 has the primary of shop" in site.attempt("apply", ".").stderr
    assert site.list_instances() == {("shop", name) for name in HOSTS}


def test_a_removal_of_the_primary_or_of_the_last_healthy_instance_needs_force(database):
    site = database.site
    database.placement = {"shop": ["w2", "w3"]}
    database.write("one", primary=PRIMARY)
    assert "w1 has the primary of shop; switch over first\nnothing was changed" in site.ctl("apply", ".", status=REFUSED)
    assert site.list_instances() == {("shop", name) for name in HOSTS}

    site.ctl("apply", ".", "--force")
    assert site.list_instances() == {("shop", "w2"), ("shop", "w3")}

    site.hosts["w3"].run("systemctl", "stop", "shop")
    wait_for(lambda: site.list_instances() == {("shop", "w2")}, "the instance on w3 is gone")
    database.placement = {"shop": ["w3"]}
    database.write("one", primary=PRIMARY)
    assert "w2 has the last healthy instance of shop; repair" in site.ctl("apply", ".", status=REFUSED)

    site.attempt("apply", ".", "--force")
    wait_for(lambda: site.list_instances() == set(), "the instance on w2 is retired")


@pytest.mark.parametrize("switches_over", [True, False])
def test_an_undo_retires_the_primary_only_after_a_switchover_or_a_stop(database, switches_over):
    site = database.site
    for hosts in (["w1", "w2"], HOSTS):
        database.placement = {"shop": hosts}
        database.write("one", primary=PRIMARY)
        change = site.read_json("apply", ".")["change"]["id"]
    database.promote("w3")
    database.wait_for_mark("w3")

    refusal = site.ctl("undo", str(change), "--wait", status=FAILED)
    assert "w3 has the primary of shop; switch over, or stop the service there to accept the outage" in refusal
    assert ("shop", "w3") in site.list_instances()

    def count_retirements():
        return site.processes.read_log("w3-hooks").count("shop: retired")

    earlier = count_retirements()
    if switches_over:
        database.promote("w1")
    else:
        site.hosts["w3"].run("systemctl", "stop", "shop")
    wait_for(lambda: count_retirements() > earlier, "the service is retired")
    assert ("shop", "w3") not in site.list_instances()


def test_the_primary_waits_while_the_disk_of_the_balancer_is_full(programs, processes, tmp_path):
    site = BalancedSite(programs, processes, [*HOSTS, "lb"])
    site.timeout *= 4
    database = Database(site, tmp_path)
    database.placement["edge"] = ["lb"]
    database.promote("w1")
    database.write("one", primary=PRIMARY)
    site.write_edge()
    site.apply(secrets={"token": "sesame"})
    database.wait_for_mark("w1")
    database.take_starts()

    def count_withdrawals(name):
        return processes.read_log(f"{name}-hooks").count("shop: withdrawing")

    balancer = site.hosts["lb"]
    balancer.wait_for_backends(*HOSTS)
    balancer.run("sh", "-c", "mount -o remount,size=256k /srv && ! cat /dev/zero >/srv/ballast")
    database.write("two", primary=PRIMARY)
    applying = site.start_apply("--timeout", "200s")
    wait_for(lambda: count_withdrawals("w2") and count_withdrawals("w3"), "both replicas have tried", interval=0.5)

    # Outlast the 30 s for which the primary waits for an absent replica.
    time.sleep(45)
    assert count_withdrawals("w1") == 0
    assert count_withdrawals("w2") + count_withdrawals("w3") <= 8

    balancer.run("rm", "/srv/ballast")
    applying.result()
    assert database.take_starts()[2:] == ["w1"]


def test_hand_written_announcers_order_a_hand_written_hook(programs, processes):
    site = Site(programs, processes, "v2", 3, announcer=[*QUICK_ANNOUNCER, "--primary", "test -e primary"])
    backends = site.start_hooks(services=["web"])

    (backends[0].folder / "primary").touch()
    assert site.start_apply("second").wait(3 * TIMEOUT) == 0, processes.read_log("apply")
    assert site.list_restarts("second")[2:] == ["w1"]
    assert "this instance is the primary" in processes.read_log("w1-announcer")


def test_a_file_with_the_name_of_a_secret_header_is_refused(programs, processes):
    site = BalancedSite(programs, processes, ["w1"])
    site.place(web=["w1"])
    site.write_service("web", {"/etc/etcd/primary.a.b.conf": "one\n"}, restart="web")
    assert "is reserved for the secret headers of `primary`" in site.ctl("apply", ".", status=MISTAKE)
