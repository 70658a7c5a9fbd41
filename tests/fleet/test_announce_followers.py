"""Announcers, drains and reboots with a balancer that lags or fails, and with another instance that is down. Needs root.

The hosts are those of test_reboot.py, whose `systemctl` only writes a log.
"""

import fcntl
import json
import shlex

import pytest
from fixture.fleet import Fleet, Host, request
from fixture.hooks import HookHost
from fixture.processes import TIMEOUT, wait_for
from test_reboot import Machine
from test_records import list_records, take_step

BOTH_KEYSPACES = pytest.mark.parametrize("api", ["v2", "v3"])
BACKENDS = "to{% for name in ['w1', 'w2'] %}{{ get('/services/web/' ~ name, '') }}{% endfor %}"


@pytest.fixture
def machines(programs, processes):
    fleet = Fleet(programs, processes, 1, logging=())
    member = fleet.members[0].start().wait_until_served()
    workers = [Host(fleet, name).start("-proxy", "on", "-peers", fleet.peers) for name in ("w1", "w2")]
    return [Machine(host.wait_until_served(), processes) for host in (member, *workers)]


def read_service(machine):
    report = json.loads(request(machine.host.as_root(), "GET", "/v2/local/report")[1])
    return next((service for service in report["services"] if service["name"] == "web"), {})


def wait_until_settled(machine, state="announced"):
    def has_settled():
        service = read_service(machine)
        return service.get("state") == state and not service.get("isSettling")

    wait_for(has_settled, f"the service of {machine.label} is {state}")


def start_announcer(machine, *options, ttl=9):
    """Announce `web`, which is healthy unless the file `down` exists."""
    check = ["--check", f"test ! -e {machine.root}/down", "--check-interval", "1", "--check-timeout", "6"]
    return machine.start("announce", f"/services/web/{machine.label}", f"_{machine.label}", "--ttl", str(ttl), *check, *options)


def serve(machines, *options):
    """Announce `web` on both workers, and wait until the cluster has observed that it is redundant."""
    member, *workers = machines
    announcers = [start_announcer(worker, *options) for worker in workers]
    for worker in workers:
        wait_until_settled(worker)

    wait_for(lambda: count_instances(member, health="healthy", isRedundant=True) == 2, "the service is redundant")
    return announcers


def count_instances(member, **fields):
    return sum(fields.items() <= instance.items() for instance in list_records(member.host)["instances"])


def start_balancer(member, api="v2"):
    """Start the follower `app`, whose file has a value such as `to_w1_w2`."""
    balancer = HookHost(member.host.fleet.programs, member.processes, "balancer", member.endpoints, api)
    templates = [{"dest": str(balancer.file), "inline": BACKENDS}]
    balancer.configure(key="/services/web", templates=templates, on_failure=None).start()

    balancer.wait_for_count("serves", "to_w1_w2")
    wait_for(lambda: "up to date" in member.host.ctl("host", "show", member.label), "the balancer reports")
    return balancer


def assert_waits(process, text):
    wait_for(lambda: text in process.log() or process.poll() is not None, f"it says {text!r}")
    assert process.poll() is None, process.log()


def run_advice(member, text):
    member.host.ctl(*shlex.split(text.rpartition("run etcdctl ")[2].splitlines()[0]))


@BOTH_KEYSPACES
def test_a_drain_and_its_end_wait_for_a_slow_balancer(machines, api):
    n1, w1, _ = machines
    serve(machines, "--api", api)
    balancer = start_balancer(n1, api)

    hold = balancer.flag("hold-to_w2")
    draining = n1.start("host", "drain", "w1")
    assert_waits(draining, "waiting: the hook app on n1 may still send traffic")
    hold.unlink()
    assert draining.wait(TIMEOUT) == 0
    assert balancer.count("serves", "to_w2") == 1

    hold = balancer.flag("hold-to_w1_w2")
    n1.host.ctl("host", "resume", "w1")
    wait_for(lambda: "waitsFor" in read_service(w1)["announcer"], "the return waits")
    assert read_service(w1)["isSettling"]
    hold.unlink()
    wait_until_settled(w1)
    assert balancer.count("serves", "to_w1_w2") == 2


def test_a_drain_fails_and_names_a_failing_balancer_unless_it_is_forced(machines):
    n1, w1, _ = machines
    serve(machines)
    balancer = start_balancer(n1)
    balancer.flag("fail-to_w2")
    balancer.flag("fail-to_w1_w2")

    # The balancer fails only now, at the withdrawal.
    for _ in range(2):
        assert "the failing hook app on n1" in n1.host.ctl("host", "drain", "w1", status=4)

    n1.host.ctl("host", "resume", "w1")
    wait_until_settled(w1)
    wait_for(lambda: count_instances(n1, health="healthy") == 2, "the leader has seen the return")
    refusal = n1.host.ctl("host", "drain", "w1", status=4)
    assert "not drained: the hook app on n1 is failing" in refusal
    assert w1.list_drains() == []

    run_advice(n1, refusal)
    assert w1.list_drains() == ["operator"]


def test_the_last_instance_is_drained_only_by_force_although_the_balancer_keeps_it(machines):
    n1 = machines[0]
    serve(machines)
    start_balancer(n1).flag("fail-to")
    n1.host.ctl("host", "drain", "w1")

    assert "not drained: w1 is drained" in n1.host.ctl("host", "drain", "w2", status=4)
    assert machines[2].list_drains() == []

    draining = n1.start("host", "drain", "w2", "--force")
    assert draining.wait(TIMEOUT) == 0
    assert "warning: this drain takes down the last healthy instance of /services/web" in draining.log()
    assert "warning: the failing hook app on n1" in draining.log()


def test_a_drain_with_json_output_has_its_warning_in_the_result(machines):
    n1 = machines[0]
    serve(machines)
    n1.host.ctl("host", "drain", "w1")

    draining = n1.start("-o", "json", "host", "drain", "w2", "--force")
    assert draining.wait(TIMEOUT) == 0
    assert "warning: this drain takes down the last healthy instance" in json.loads(draining.log())["message"]


def test_a_drain_waits_for_the_turn_of_the_other_instance(machines):
    n1, w1, w2 = machines
    serve(machines)
    assert take_step(w1.host, "ask", 1) == "accepted"

    draining = n1.start("host", "drain", "w2")
    assert_waits(draining, "waiting: w1 has the turn")
    assert w2.list_drains() == []

    assert take_step(w1.host, "applied", 1) == "accepted"
    assert draining.wait(TIMEOUT) == 0
    assert w2.list_drains() == ["operator"]


def test_a_stop_waits_for_a_slow_balancer_but_not_for_ever(machines):
    first, second = serve(machines)
    balancer = start_balancer(machines[0])

    hold = balancer.flag("hold-to_w2")
    first.terminate()
    assert_waits(first, "waiting for the hook app on n1")
    hold.unlink()
    assert first.wait(TIMEOUT) == 0
    assert balancer.count("serves", "to_w2") == 1

    hold = balancer.flag("hold-to")
    second.terminate()
    assert second.wait(TIMEOUT) == 0
    assert "the hook app on n1 has not confirmed the removal" in second.log()
    hold.unlink()


def test_a_reboot_waits_for_a_slow_balancer(machines):
    n1, w1, _ = machines
    serve(machines)
    balancer = start_balancer(n1)

    hold = balancer.flag("hold-to_w2")
    rebooting = w1.start("reboot")
    assert_waits(rebooting, "not yet applied by the hook app on n1")
    hold.unlink()
    assert (rebooting.wait(TIMEOUT), w1.count_reboots()) == (0, 1)
    assert balancer.count("serves", "to_w2") == 1


def test_a_reboot_is_called_off_for_a_failing_balancer_until_it_is_overridden(machines):
    n1, w1, _ = machines
    serve(machines)
    balancer = start_balancer(n1)
    balancer.flag("fail-to_w2")
    balancer.flag("fail-to_w1_w2")

    rebooting = w1.start("reboot")
    assert_waits(rebooting, "called this attempt off")
    assert_waits(rebooting, "waiting for room: the hook app on n1 is failing")
    assert w1.list_drains() == []

    run_advice(n1, rebooting.log())
    assert (rebooting.wait(TIMEOUT), w1.count_reboots()) == (0, 1)
    assert "warning: the failing hook app on n1" in rebooting.log()
    w1.finish()


def test_a_reboot_waits_while_the_other_instance_fails_its_check(machines):
    n1, w1, w2 = machines
    serve(machines)
    (w2.root / "down").touch()
    wait_for(lambda: count_instances(n1, host="w2", health="failed"), "the leader has seen the failure")

    rebooting = w1.start("reboot")
    assert_waits(rebooting, "no other instance of /services/web is healthy")
    status = n1.host.ctl("reboot", "--status")
    assert "w1 waits: the instance on w2 is down" in status
    assert "etcdctl rollout override w1" in status

    (w2.root / "down").unlink()
    assert (rebooting.wait(TIMEOUT), w1.count_reboots()) == (0, 1)


def test_a_reboot_beside_a_dead_host_needs_an_override(machines):
    n1, w1, w2 = machines
    _, announcer = serve(machines)
    w2.host.process.kill()
    announcer.kill()
    wait_for(lambda: "silent" in n1.host.ctl("host", "list"), "w2 is silent")

    rebooting = w1.start("reboot")
    assert_waits(rebooting, "which takes down the last healthy instance of /services/web")
    run_advice(n1, rebooting.log())
    assert (rebooting.wait(TIMEOUT), w1.count_reboots()) == (0, 1)


def test_a_role_that_has_moved_is_not_awaited_after_the_boot(machines):
    n1, w1, w2 = machines
    (w2.root / "down").touch()
    start_announcer(w1)
    start_announcer(w2)
    wait_for(lambda: count_instances(n1, host="w1", health="healthy"), "the leader knows the primary")
    assert w1.start("reboot").wait(TIMEOUT) == 0

    (w2.root / "down").rename(w1.root / "down")
    wait_for(lambda: read_service(w1).get("isFailing"), "w1 has lost the role")
    wait_until_settled(w2)
    w1.finish()


def test_a_resumed_host_blocks_no_reboot_with_a_service_that_was_never_announced(machines):
    n1, w1, w2 = machines
    serve(machines)
    w2.start("announce", "/services/exporter/w2", "up", "--check", "false")
    wait_for(lambda: "exporter" in n1.host.ctl("host", "show", "w2"), "the exporter is reported")
    n1.host.ctl("host", "drain", "w2")
    n1.host.ctl("host", "resume", "w2")

    assert (w1.start("reboot").wait(TIMEOUT), w1.count_reboots()) == (0, 1)


def test_a_reboot_without_the_queue_still_respects_a_turn(machines):
    _, w1, w2 = machines
    serve(machines)
    assert take_step(w2.host, "ask", 1) == "accepted"

    # This request does not enter the queue.
    order = {"cause": "reboot", "reason": "etcdctl reboot"}
    request(w1.host.as_root(), "PUT", "/v2/self/drain", order)
    assert w1.list_drains() == []

    assert take_step(w2.host, "applied", 1) == "accepted"
    request(w1.host.as_root(), "PUT", "/v2/self/drain", order)
    assert w1.list_drains() == ["reboot"]


def test_a_reader_of_the_lock_files_cannot_delay_a_reboot(machines):
    w1 = machines[1]
    record = w1.root / "lib/etcd-reboot"
    record.mkdir(0o755)
    package_lock = w1.root / "lib/dpkg/lock"
    package_lock.touch()

    with package_lock.open() as file:
        fcntl.lockf(file, fcntl.LOCK_SH)
        assert w1.start("reboot").wait(TIMEOUT) == 0
    assert record.stat().st_mode & 0o777 == 0o700
