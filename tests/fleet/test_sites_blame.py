"""Which earlier faults excuse a failed turn, and until when a change can be cancelled. Needs root."""

import time

import pytest
from fixture.balanced import BalancedSite, to_gate
from fixture.fleet import repeating
from fixture.processes import wait_for
from fixture.sites import FAILED

HOSTS = ["w1", "w2"]

# With the release `two`, a host that has the marker passes for three seconds, and so fails its hold.
RELAPSES = "! grep -q two /srv/web.conf || test ! -e /run/faulty || test $(($(date +%s) - $(stat -c %Y /run/started))) -lt 4"


def start_web(programs, processes, hosts=HOSTS, **settings):
    """Return a site that runs the release `one`. /run/started lists the releases that a host has started."""
    site = BalancedSite(programs, processes, hosts)
    settings["after-start"] = f"cat /srv/web.conf >>/run/started; {to_gate('start')}"
    site.write_service("web", {"/srv/web.conf.j2": "{{ version }}\n"}, restart="web", **settings)
    site.place(web=hosts)
    site.apply()
    return site


def begin_change(site, *options):
    """Apply a change that is going to wait at a gate, and return its ID."""
    return str(site.read_json("apply", ".", "--timeout", "3s", *options, statuses=(FAILED,))["change"]["id"])


def crash(host, count):
    """Make systemd show that it has just restarted the service for the `count`th time."""
    draft = host.root / "run/draft"
    draft.write_text(f"NRestarts={count}\nActiveEnterTimestampMonotonic={time.monotonic_ns() // 1000}\n")
    draft.rename(host.root / "run/web.service.properties")


def apply_after_crash(site):
    site.hosts["w1"].run("systemctl", "restart", "etcd-announce@production.web")
    wait_for(lambda: "after a crash" in site.attempt("status", ".").stdout, "the crash is reported", interval=0.5)
    site.place("two", web=HOSTS)
    return site.ctl("apply", ".", "--first", "w1", status=FAILED)


def test_one_crash_does_not_let_a_bad_change_reach_a_second_host(programs, processes):
    site = start_web(programs, processes, health=RELAPSES, **{"healthy-for": 6})
    for host in site.hosts.values():
        (host.root / "run/faulty").touch()

    # The counter also includes the crashes of long ago.
    crash(site.hosts["w1"], 7)
    assert "was undone" in apply_after_crash(site)
    assert site.hosts["w2"].read("/run/started") == "one\n"


def test_a_crash_loop_does_not_halt_a_good_change(programs, processes):
    site = start_web(programs, processes, health=RELAPSES, **{"healthy-for": 6})
    w1, w2 = site.hosts.values()
    (w1.root / "run/faulty").touch()
    counts = iter(range(1, 1000))

    def crash_again():
        crash(w1, next(counts))
        time.sleep(2)

    with repeating(crash_again):
        apply_after_crash(site)
    assert w2.read("/run/started") == "one\ntwo\n"


@pytest.mark.parametrize("restarts_agent", [False, True])
def test_an_old_fault_halts_no_change_after_a_restore(programs, processes, restarts_agent):
    settings = {"health": "test ! -e /run/faulty", "health-timeout": 3}
    hosts = [*HOSTS, "w3"]
    site = start_web(programs, processes, hosts, **settings)
    w1, w2, _ = site.hosts.values()
    (w1.root / "run/faulty").touch()
    wait_for(lambda: len(site.list_instances()) == 2, "w1 is withdrawn", interval=0.5)

    # The backup has the change, but not the turn of w1.
    site.place("two", web=hosts)
    w1.close_gate("start")
    w2.close_gate("start")
    begin_change(site, "--first", "w2")
    w2.wait_at_gate("start")
    backup = processes.folder / "backup.snap"
    site.member.ctl("snapshot", "save", backup)
    w2.open_gate("start")
    w1.wait_at_gate("start")

    site.fleet.restore(backup)
    if restarts_agent:
        w1.crash_agent()
    w1.open_gate("start")

    def find_judgment():
        [rollout] = site.read_json("rollout", "status", statuses=(0, FAILED))["rollouts"]
        return any(host["phase"] == "failed" for host in rollout["hosts"]) and rollout

    assert not wait_for(find_judgment, "the turn of w1 fails", interval=0.5).get("halt")
    assert w2.read("/srv/web.conf") == "two\n"


@pytest.mark.parametrize(("step", "adds_file"), [("withdrawal", False), ("withdrawal", True), ("check", False)])
def test_a_change_that_is_undone_before_its_files_are_replaced_is_not_installed(programs, processes, step, adds_file):
    site = BalancedSite(programs, processes, [*HOSTS, "lb"])
    w1 = site.hosts["w1"]
    site.write_shop(check=to_gate("check"))
    site.write_edge(check=to_gate("withdrawal"))
    site.place(shop=HOSTS, edge=["lb"])
    site.apply()
    process = w1.list_units()["shop"]

    gated = site.hosts["lb"] if step == "withdrawal" else w1
    gated.close_gate(step)
    site.place("two", shop=HOSTS, edge=["lb"])
    if adds_file:
        site.write("services/shop/files/srv/added", "new\n")

    with site.under_traffic("lb"):
        change = begin_change(site, "--first", "w1")
        gated.wait_at_gate(step)
        site.ctl("undo", change)
        # A host in its turn gives no sign that it has read the undo.
        time.sleep(3)
        gated.open_gate(step)

        site.place("one", shop=HOSTS, edge=["lb"])
        (site.path / "services/shop/files/srv/added").unlink(missing_ok=True)
        site.apply()
        site.hosts["lb"].wait_for_backends(*HOSTS)

    assert w1.list_units()["shop"] == process
    assert "one w1" in w1.read("/srv/shop.conf") and w1.read("/srv/added") is None
