"""The services of a host during its turn: their withdrawal, their return, and waits that are no failure. Needs root."""

import json
import signal
import subprocess
import time
from pathlib import Path

import pytest
from fixture.backends import CHECK, QUICK_ANNOUNCER, Site
from fixture.fleet import request
from fixture.hooks import HookHost
from fixture.processes import TIMEOUT, kill_tree, pause, wait_for

both_keyspaces = pytest.mark.parametrize("api", ["v2", "v3"])

# It counts its runs in the file `verified`, and fails while the file `unready` exists.
VERIFY = f"echo >>verified; [ ! -e unready ] || exit 1\n{CHECK}"

# Once `verify` has passed with the value `second`, its further runs wait while the file `gate` exists.
PAUSE_IN_HOLD = """if [ -e passed ]; then touch holding; while [ -e gate ]; do sleep 0.2; done; fi
if grep -q second app.conf; then touch passed; fi
"""


@pytest.fixture
def site(programs, processes, api):
    return Site(programs, processes, api, 2)


def start_hook(site, **settings):
    """Start the hook on the first backend only, so that it is known which host takes the turn."""
    host = site.backends[0]
    host.configure(**{"verify": VERIFY} | settings).start()
    site.wait_for_phase("applied", host)
    return host


def start_balancer(site, programs):
    """Start a follower whose reload waits while the file `slow` exists, and fails while `broken` exists."""
    balancer = HookHost(programs, site.processes, "n1", f"unix://{site.member.socket}", site.backends[0].api)
    inline = "{% for backend in ls('/services/web') %}{{ backend.value }};{% endfor %}"
    balancer.configure(
        key="/services/web",
        templates=[{"dest": str(balancer.file), "inline": inline}],
        command="while [ -e slow ]; do sleep 0.2; done; [ ! -e broken ]",
        on_failure=None,
    )
    balancer.start().wait_for("up to date", "w1;w2;")
    wait_for(lambda: "up to date" in site.ctl("host", "show", "n1"), "the balancer reports", interval=0.2)
    return balancer


def has_key(host, service="web"):
    listing = ["v3", "get", "--prefix", "--keys-only"] if host.api == "v3" else ["ls", "--recursive"]
    return f"/services/{service}/{host.name}" in host.ctl(*listing, "/services").split()


def list_announcers(host):
    return json.loads(request(host.daemon.as_root(), "GET", "/v2/local/report")[1])["services"]


def wait_for_announcer(host, state, service="web"):
    def has_state():
        return [item["state"] for item in list_announcers(host) if item["name"] == service] == [state]

    wait_for(has_state, f"{service} is {state} on {host.name}", interval=0.2)


def wait_for_log(host, text):
    wait_for(lambda: text in host.read_log(), f"{host.name} logs {text!r}")


def wait_for_verify(host, runs):
    """Wait for further runs of `verify`, which are half a second apart unless the service is withheld."""
    counter = host.flag("verified")
    goal = counter.stat().st_size + runs
    wait_for(lambda: counter.stat().st_size >= goal, f"verify runs {runs} times")


def begin_held(host, value):
    """Set a value, and return the file that keeps its command from ending."""
    hold = host.flag(f"hold-{value}")
    host.put(value)
    host.wait_for_count("begins", value)
    return hold


def stop_announcer(host):
    host.announcer.terminate()
    host.announcer.wait(TIMEOUT)


def assert_passes(site, host):
    """Check that the value `second` passes with one restart."""
    site.ctl("rollout", "wait", "/config/app", "--timeout", "50")
    assert host.read_journal() == [(host.name, "begins", "second")]


@both_keyspaces
def test_a_named_service_is_not_announced_until_verify_passes(site):
    host = start_hook(site, services=["web"])
    unready = host.flag("unready")
    hold = begin_held(host, "second")
    assert not has_key(host)

    stop_announcer(host)
    hold.unlink()
    wait_for_verify(host, 1)
    host.announce(QUICK_ANNOUNCER)
    wait_for_announcer(host, "withdrawn for a turn")
    wait_for_verify(host, 10)
    assert not has_key(host)

    unready.unlink()
    assert_passes(site, host)
    assert has_key(host)


@pytest.mark.parametrize("api", ["v2"])
@pytest.mark.parametrize("settings", [{}, {"services": ["web"], "withdraw": False}])
def test_other_hooks_keep_their_service_announced(site, settings):
    host = start_hook(site, command="true", **settings)
    host.flag("unready")
    host.put("second")

    wait_for_verify(host, 3)
    assert has_key(host)


@pytest.mark.parametrize("api", ["v3"])
def test_a_slow_rollback_stays_withdrawn_and_is_not_repeated(site):
    # It fails until the rollback has failed, and then waits for the file `ready`.
    verify = "grep -q 'the rollback failed' state/app.rendered && until [ -e ready ]; do sleep 0.1; done"
    host = start_hook(site, services=["web"], verify_timeout=10, verify=verify)
    host.put("bad")
    site.wait_for_phase("failed", host)
    assert not has_key(host)

    host.flag("ready")
    site.wait_for_phase("rolled-back", host)
    assert has_key(host) and host.count("begins", "first") == 1
    assert "verify did not pass within 10 s" in host.read_log()


@both_keyspaces
def test_a_follower_that_fails_during_the_withdrawal_postpones_the_turn(site, programs):
    balancer = start_balancer(site, programs)
    host = start_hook(site, services=["web"])
    slow = balancer.flag("slow")
    host.put("second")
    wait_for_log(host, "the turn is waiting for the hook app on n1")

    broken = balancer.flag("broken")
    slow.unlink()
    wait_for_log(host, "because the hook app on n1 is failing")
    site.wait_for_blocker(host, "failing-follower", "second")
    wait_for(lambda: "app on n1" in site.attempt("doctor").stdout, "doctor names the follower", interval=0.5)
    wait_for_announcer(host, "announced")
    assert host.read() == "first w1\n" and not site.read_host(host)["hasTurn"]

    broken.unlink()
    assert_passes(site, host)


def interrupt_return(balancer, host, value):
    """Kill the hook while its turn waits for the balancer to list the instance again."""
    served = "first" if value == "bad" else value
    hold = host.flag(f"hold-{served}")
    host.put(value)
    host.wait_for_count("begins", served)

    balancer.flag("slow")
    hold.unlink()
    wait_for(lambda: balancer.read() == "w1;w2;", "the balancer begins to list the instance")
    host.kill()

    (balancer.folder / "slow").unlink()
    wait_for(lambda: not any(item.get("isSettling") for item in list_announcers(host)), "the balancer confirms", interval=0.2)
    return served


@pytest.mark.parametrize(
    ("api", "value", "loses_announcer"),
    [("v2", "bad", True), ("v3", "bad", True), ("v2", "second", True), ("v3", "bad", False)],
)
def test_an_interrupted_turn_leaves_the_balancer_before_it_repeats_its_command(programs, processes, api, value, loses_announcer):
    options = ("--ttl", "600", "--check-interval", "1")
    site = Site(programs, processes, api, 2, announcer=options)
    balancer = start_balancer(site, programs)
    host = start_hook(site, services=["web"])
    served = interrupt_return(balancer, host, value)

    kill_tree(host.daemon.process)
    if loses_announcer:
        kill_tree(host.announcer)

    # The hook is up first, so it cannot ask the cluster for the terms of a rollback.
    host.start()
    wait_for(lambda: list(Path(f"{host.daemon.socket}.withhold").glob("*.lease")), "the hook withholds the service")
    slow = balancer.flag("slow")
    host.daemon.start("-proxy", "on", "-peers", host.daemon.fleet.peers)
    if loses_announcer:
        # The first check ends after the hook is ready for its command.
        host.announce(options, check=f"[ -e warm ] || {{ touch warm; sleep 5; }}\n{CHECK}")

    # A correct host waits for the balancer much longer than this pause.
    wait_for(lambda: balancer.read() == "w2;", "the balancer begins to drop the instance")
    time.sleep(4)
    assert host.count("begins", served) == 1

    slow.unlink()
    host.wait_for_count("begins", served, 2)
    site.wait_for_phase("rolled-back" if value == "bad" else "applied", host)
    assert has_key(host)


@pytest.mark.parametrize(("api", "is_answered_late"), [("v2", False), ("v3", True)])
def test_a_repeated_rollback_keeps_the_last_instance_announced(programs, processes, api, is_answered_late):
    # A failed check does not withdraw these announcements, so only the hook can.
    site = Site(programs, processes, api, 2, announcer=("--ttl", "600", "--check-interval", "1", "--check-failures", "600"))
    balancer = start_balancer(site, programs)
    host = start_hook(site, services=["web"])
    interrupt_return(balancer, host, "bad")

    peer = site.backends[1]
    peer.announcer.terminate()
    wait_for(lambda: balancer.read() == "w1;", "the peer has left")

    hold = host.flag("hold-first")
    if is_answered_late:
        kill_tree(host.daemon.process)
    host.start()
    host.wait_for_count("begins", "first", 2)
    if is_answered_late:
        host.daemon.start("-proxy", "on", "-peers", host.daemon.fleet.peers).wait_until_served()

    wait_for_announcer(host, "announced")
    assert has_key(host)

    hold.unlink()
    site.wait_for_phase("rolled-back", host)


@pytest.mark.parametrize("api", ["v2"])
def test_an_interrupted_rollback_needs_no_cluster_for_its_withdrawal(site, programs):
    balancer = start_balancer(site, programs)
    host = start_hook(site, services=["web"])
    interrupt_return(balancer, host, "bad")

    kill_tree(site.member.process)
    host.start()
    host.wait_for_count("begins", "first", 2)
    assert "balancers may still list" not in host.read_log()


@pytest.mark.parametrize("api", ["v2"])
def test_a_peer_that_fails_during_a_long_withdrawal_postpones_the_turn(site, programs):
    balancer = start_balancer(site, programs)
    host = start_hook(site, services=["web"])
    balancer.flag("slow")
    host.put("second")
    wait_for_announcer(host, "withdrawn for a turn")

    site.backends[1].flag("down")
    site.wait_for_blocker(host, "last-instance", "second")
    wait_for_announcer(host, "announced")


@pytest.mark.parametrize("api", ["v3"])
def test_a_service_is_not_restarted_while_it_cannot_be_withdrawn(site):
    host = site.backends[0]
    check = "touch checking; while [ -e checking ]; do sleep 0.1; done; test -s {{path}}"
    template = {"dest": str(host.file), "inline": "{{ get('/config/app/value') }} w1\n", "check": f"[ -e checked ] || {{ {check}; }}"}
    start_hook(site, services=["web"], templates=[template])
    host.put("second")
    wait_for((host.folder / "checking").exists, "the check runs")
    assert has_key(host), "a rejected file must not cost a withdrawal"

    pause(site.member.process)
    host.flag("checked")
    (host.folder / "checking").unlink()
    wait_for_log(host, "the turn is waiting for the cluster")
    wait_for_announcer(host, "waiting for the cluster")
    assert host.read() == "first w1\n"

    site.member.process.send_signal(signal.SIGCONT)
    assert_passes(site, host)


@pytest.mark.parametrize(("api", "needs_announcement"), [("v2", False), ("v3", False), ("v2", True)])
def test_an_outage_that_outlasts_the_timeout_fails_no_change(site, needs_announcement):
    host = start_hook(site, timeout=8, healthy_for=6, verify=PAUSE_IN_HOLD + VERIFY)
    gate = host.flag("gate")
    host.put("second")
    wait_for((host.folder / "holding").exists, "the hold begins")

    pause(site.member.process)
    if needs_announcement:
        host.flag("unready")
    else:
        # The turn would simply pass if its hold ended before the announcer has missed a renewal.
        wait_for_announcer(host, "waiting for the cluster")
    gate.unlink()
    wait_for_verify(host, 36)

    (host.folder / "unready").unlink(missing_ok=True)
    site.member.process.send_signal(signal.SIGCONT)
    assert_passes(site, host)


def test_the_stop_delay_of_a_named_service_counts_towards_no_timeout(programs, processes):
    announcer = (*QUICK_ANNOUNCER, "--stop-delay", "12")
    site = Site(programs, processes, "v2", 2, announcer)
    host = start_hook(site, services=["web"], timeout=11)

    # Do what `systemctl restart` does: the service stops only after its announcer has ended.
    hold = begin_held(host, "second")
    stop_announcer(host)
    hold.unlink()
    host.announce(announcer)

    assert_passes(site, host)


@pytest.mark.parametrize("api", ["v3"])
def test_verify_has_a_shorter_limit_than_a_slow_command(site):
    host = start_hook(site, command="sleep 3", timeout=600, verify="grep -q first app.conf", verify_timeout=2)
    host.put("second")

    halt = wait_for(lambda: site.read_rollout()["halt"], "the rollout halts", interval=0.2)
    assert halt["step"] == "verify"
    wait_for_log(host, "verify did not pass within 2 s")


@both_keyspaces
def test_a_service_that_starts_and_dies_fails_the_turn_without_verify(site):
    host = start_hook(site, verify=None, healthy_for=None)
    hold = begin_held(host, "second")
    stop_announcer(host)
    host.announce(QUICK_ANNOUNCER)
    wait_for_announcer(host, "failing")
    hold.unlink()
    wait_for_announcer(host, "announced")
    stop_announcer(host)

    site.ctl("rollout", "wait", "/config/app", status=5)
    halt = site.read_rollout()["halt"]
    assert halt["step"] == "return" and "has died" in halt["output"]
    host.wait_for_count("begins", "first")


@both_keyspaces
def test_a_primary_need_not_return_after_a_takeover(site):
    host, successor = site.backends
    role = host.flag("primary")
    for backend in site.backends:
        options = ["--api", backend.api, "--check", "test -e primary", *QUICK_ANNOUNCER]
        arguments = ["announce", *options, f"/services/primary/{backend.name}", backend.name]
        site.processes.start(f"{backend.name}-primary", *backend.etcdctl, *arguments, cwd=backend.folder)
    wait_for_announcer(host, "announced", "primary")
    start_hook(site)

    hold = begin_held(host, "second")
    role.unlink()
    wait_for_announcer(host, "failing", "primary")
    hold.unlink()
    successor.flag("primary")

    assert_passes(site, host)
    assert has_key(successor, "primary")


@pytest.mark.parametrize("api", ["v2"])
def test_a_rollback_that_passes_verify_ends_the_turn(site):
    host = start_hook(site, verify="exit 0", verify_timeout=6)
    hold = begin_held(host, "second")
    host.flag("down")
    wait_for_announcer(host, "failing")
    hold.unlink()

    site.wait_for_phase("rolled-back", host)
    assert not site.read_host(host)["hasTurn"] and host.count("begins", "first") == 1
    assert "the rollback has passed verify, but /services/web/w1 is failing" in host.read_log()


@pytest.mark.parametrize("api", ["v2"])
def test_a_rollback_does_not_keep_restarting_a_service_because_another_one_is_down(site):
    host = site.backends[0]
    site.processes.start("api", *host.etcdctl, "announce", "/services/api/w1", "w1")
    wait_for_announcer(host, "announced", "api")
    start_hook(site, verify=None, verify_timeout=3)

    hold = begin_held(host, "second")
    down = host.flag("down")
    wait_for_announcer(host, "failing")
    hold.unlink()
    wait_for(lambda: host.read_log().count("not announced again") >= 4, "the rollback fails repeatedly")

    down.unlink()
    site.wait_for_phase("rolled-back", host)
    assert host.count("begins", "first") == 1


@pytest.mark.parametrize("api", ["v3"])
def test_a_hook_without_services_may_make_a_check_fail(site):
    host = start_hook(site, verify=None, services=[])
    hold = begin_held(host, "second")
    host.flag("down")
    wait_for_announcer(host, "failing")
    hold.unlink()

    assert_passes(site, host)


@pytest.mark.parametrize("api", ["v2"])
def test_a_failure_of_a_service_that_was_down_beside_a_healthy_one_halts_nothing(site):
    host = site.backends[0]
    site.processes.start("exporter", *host.etcdctl, "announce", "/services/exporter/w1", "w1")
    wait_for_announcer(host, "announced", "exporter")
    start_hook(site, verify_timeout=3)
    host.flag("down")
    site.wait_for_health("failed", host)

    host.put("second")
    site.wait_for_phase("failed", host)
    assert "down before" in site.read_host(host)["setAside"] and not site.read_rollout()["halt"]


@pytest.mark.parametrize("api", ["v2"])
def test_a_name_that_matches_nothing_gets_a_warning(site):
    host = start_hook(site, services=["web", "wbe"])
    check = [*host.etcdctl, "hook", "check", "--dir", host.hook_file.parent]
    checked = subprocess.run(check, capture_output=True, text=True, timeout=TIMEOUT, check=True).stderr
    host.put("second")
    assert_passes(site, host)

    for text in checked, host.read_log():
        assert text.count("matches no unit or announcer") == 1 and "`services` names wbe" in text, text
    wait_for(lambda: "`services` names wbe" in site.attempt("doctor").stdout, "doctor warns of the name", interval=0.5)

    host.configure(verify=VERIFY, services=["web"])
    wait_for(lambda: "wbe" not in site.attempt("doctor").stdout, "the correction ends the warning", interval=0.5)


def test_a_service_stays_up_if_its_other_instance_dies_during_prepare(programs, processes):
    site = Site(programs, processes, "v2", 2)
    host = start_hook(site, services=["web"])
    other = site.backends[1]
    gate = host.flag("gate")

    host.configure(verify=VERIFY, services=["web"], prepare="while [ -e gate ]; do sleep 0.1; done")
    wait_for_log(host, "running prepare")
    stop_announcer(other)
    wait_for(lambda: not has_key(other), "the other instance is gone", interval=0.2)
    gate.unlink()

    wait_for_log(host, "no other instance")
    assert has_key(host)
    assert host.read_journal() == []

    other.announce(QUICK_ANNOUNCER)
    host.wait_for_count("begins", "first")
    assert host.read_log().count("running prepare") == 1


def test_a_hook_that_cannot_read_the_report_of_its_host_postpones_its_turn(programs, processes):
    site = Site(programs, processes, "v2", 2)
    seeing, blind = site.backends

    # The client port does not lead the hook to the socket, which alone serves the report.
    blind.etcdctl = [*blind.etcdctl[:-1], f"http://127.0.0.1:{blind.daemon.port}"]
    site.start_hooks(services=["web"])

    site.put("/config/app/value", "second")
    wait_for(lambda: "postponed" in blind.read_log() or blind.read_served() == "second", "the hook takes its turn")
    assert blind.name not in site.list_restarts("second")
    assert "cannot withdraw the services without the report" in blind.read_log()

    blind.configure(services=["web"], withdraw=False)
    blind.kill()
    blind.start()
    site.wait_for_phase("applied", seeing, blind)
    wait_for(lambda: site.list_served() == ["second", "second"], "both hosts have the change")


@pytest.mark.parametrize("api", ["v2"])
@pytest.mark.parametrize("is_paused", [False, True])
def test_a_resumed_host_gets_traffic_only_with_the_change_that_it_has_missed(site, is_paused):
    other, drained = site.start_hooks(services=["web"])
    site.ctl("host", "drain", drained.name)
    gate = other.flag("hold-second")
    site.apply({"value": "second"})
    site.wait_for_blocker(drained, "drained", "second")

    # The host can expect no turn during a pause, so it serves with its old files.
    if is_paused:
        site.ctl("rollout", "pause", "/config/app")
        site.ctl("host", "resume", drained.name)
        wait_for(lambda: has_key(drained), "the host returns")
        assert drained.read_served() == "first"
        return

    # Keep the host waiting behind the turn of the other one, which is the last instance.
    site.wait_for_blocker(other, "last-instance", "second")
    site.ctl("rollout", "override", other.name)
    other.wait_for_count("begins", "second")

    site.ctl("host", "resume", drained.name)
    site.wait_for_blocker(drained, "busy", "second")
    wait_for_announcer(drained, "withdrawn for a turn")
    assert not has_key(drained)

    gate.unlink()
    wait_for(lambda: has_key(drained), "the host returns")
    assert drained.read_served() == "second"
