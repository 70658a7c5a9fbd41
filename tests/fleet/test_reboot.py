"""Drains and `etcdctl reboot`, on three members and two workers with managed TLS. Needs root.

Each host has a mount namespace with its own ids, /run and /var/lib, and a `systemctl` that only writes a log.
tests/system has the real reboots.
"""

import contextlib
import fcntl
import json
import signal
import socket
import uuid
from http.client import HTTPException

import pytest
from fixture.fleet import Fleet, Host, connect, request, send, write_private
from fixture.processes import TIMEOUT, Processes, run, wait_for
from test_records import APP, call, take_step

LOCK = "/coreos.com/updateengine/rebootlock/semaphore"
ROLES = """
worker: {read: [/config/*], write: [/services/*, /locks/*, /coreos.com/updateengine/rebootlock/*]}
reader: {read: [/config/*, /coreos.com/*]}
"""
SYSTEMCTL = """#!/bin/sh
echo "$*" >>/var/lib/systemctl
[ "$*" != "show --value --property=SoftRebootsCount" ] || { read -r count </var/lib/soft-reboots; echo "$count"; }
[ "$1" != reboot ] || echo "$SYSTEMCTL_SKIP_AUTO_SOFT_REBOOT" >/var/lib/skips-soft-reboot
[ ! -e "/var/lib/fails-$1" ] || { echo "Access denied" >&2; exit 1; }
[ ! -e "/var/lib/kills-$1" ] || kill $$
[ ! -e "/var/lib/prints-$1" ] || { read -r output <"/var/lib/prints-$1"; echo "$output"; }
"""
ENTER = """
mount --bind "$0/machine-id" /etc/machine-id
mount --bind "$0/boot-id" /proc/sys/kernel/random/boot_id
mount --bind "$0/lib" /var/lib
mount -t tmpfs none /run
PATH=$0/bin exec "$@"
"""


class Machine:
    """The operating system of a host."""

    variables = ()

    def __init__(self, host, processes):
        self.host, self.processes, self.label = host, processes, host.label
        self.root = processes.folder / f"{host.label}.root"
        self.id, self.runs = uuid.uuid4().hex, 0
        self.endpoints = f"unix://{host.socket}"
        for name in ("bin", "lib/dpkg"):
            (self.root / name).mkdir(parents=True)
        (self.root / "machine-id").write_text(f"{self.id}\n")
        (self.root / "bin/systemctl").write_text(SYSTEMCTL)
        (self.root / "bin/systemctl").chmod(0o755)
        (self.root / "lib/systemctl").touch()
        self.boot()

    def boot(self):
        (self.root / "boot-id").write_text(f"{uuid.uuid4()}\n")
        (self.root / "lib/soft-reboots").write_text("0\n")

    def command(self, *arguments):
        return [self.host.fleet.programs / "etcdctl", "-C", self.endpoints, *arguments]

    def start(self, *arguments):
        """Start etcdctl. Its `says(text)` waits for that output."""
        self.runs += 1
        name, command = f"{self.label}-{self.runs}-{arguments[0]}", self.command(*arguments)
        if arguments[0] == "reboot":
            command = ["env", *self.variables, "unshare", "--mount", "sh", "-ec", ENTER, self.root, *command]
        process = self.processes.start(name, *command)
        # The daemon would report the services of a killed process to the next test.
        self.processes.callback(process.wait, TIMEOUT)
        self.processes.callback(process.terminate)
        process.log = lambda: self.processes.read_log(name)
        process.says = lambda text: wait_for(lambda: text in process.log(), f"{name} says {text!r}")
        return process

    def count_reboots(self):
        return (self.root / "lib/systemctl").read_text().splitlines().count("reboot")

    def finish(self):
        self.boot()
        assert self.start("reboot", "--finish").wait(TIMEOUT) == 0
        assert not (self.root / "lib/etcd-reboot/pending").exists()

    def list_drains(self):
        status, body = request(self.host.as_root(), "GET", "/v2/self")
        assert status == 200, body
        return sorted(drain["cause"] for drain in json.loads(body)["drains"])

    def list_states(self, kind):
        status, body = request(self.host.as_root(), "GET", "/v2/local/report")
        assert status == 200, body
        return [(item["name"], item["state"]) for item in json.loads(body).get(kind, [])]

    def wait_for_report(self, kind, name, state):
        wait_for(lambda: (name, state) in self.list_states(kind), f"{self.label} reports {name} as {state}")

    def is_idle(self):
        states = {state for _, state in self.list_states("services")}
        return states <= {"not running"} and not self.list_states("locks")

    def block_packages(self):
        file = open(self.root / "lib/dpkg/lock-frontend", "w")  # noqa: SIM115
        fcntl.lockf(file, fcntl.LOCK_EX)
        return file


@pytest.fixture(scope="module")
def fleet(pytestconfig, tmp_path_factory):
    with Processes(tmp_path_factory.mktemp("reboot")) as processes:
        fleet = Fleet(pytestconfig.getoption("programs"), processes, 3, logging=())
        write_private(fleet.roles_file, ROLES)
        fleet.options = ("-peers", fleet.peers, "-cluster-size", "3")
        for member in fleet.members:
            fleet.start_member(member, *fleet.options)
        fleet.workers = [fleet.start_worker(name, fleet.make_token()) for name in ("w1", "w2")]
        fleet.reader = fleet.start_worker("r1", fleet.make_token(role="reader"))
        fleet.wait_for_voters()
        for host in [*fleet.workers, fleet.reader]:
            host.wait_until_served()
        yield fleet


@pytest.fixture
def machines(fleet, processes):
    fleet.members[0].ctl("set", LOCK, '{"semaphore":1,"max":1,"holders":null}')
    machines = [Machine(host, processes) for host in fleet.members + fleet.workers]
    # The last push of a process may be lost. A reboot would then wait for a service of the previous test.
    wait_for(lambda: all(machine.is_idle() for machine in machines), "the earlier services and locks have ended")
    return machines


def read_lock(machine):
    return json.loads(machine.host.ctl("get", "--consistent", LOCK))


def is_announced(machine, key):
    status, body = request(machine.host.as_root(), "GET", f"/v2/keys{key}?quorum=true")
    assert status in (200, 404), body
    return status == 200


def announce(machine, key, *options):
    return machine.start("announce", key, "up", "--ttl", "600", *options)


def test_a_drain_withdraws_services_and_moves_jobs_until_it_is_resumed(machines):
    n1, _, _, w1, w2 = machines
    job = ["lock", "/locks/job", "--", "sh", "-c", "trap 'echo stopped; exit' TERM; echo running; sleep 600 & wait"]
    v2, v3 = announce(w1, "/services/a"), announce(w1, "/services/b", "--api", "v3")
    first = w1.start(*job)
    first.says("running")
    other = announce(w2, "/services/c")
    second = w2.start(*job)
    for announcer in (v2, v3, other):
        announcer.says("announcing")

    assert n1.host.ctl("host", "drain", "w1", "--reason", "new disk").startswith("Host w1 drained")
    for announcer in (v2, v3):
        announcer.says("this host is drained: new disk")
    assert not is_announced(n1, "/services/a") and is_announced(n1, "/services/c")
    assert n1.host.ctl("v3", "get", "/services/b") == ""
    assert first.wait(TIMEOUT) == 4
    assert "stopped" in first.log() and "this host is drained: new disk" in first.log()
    second.says("running")
    second.terminate()
    second.wait(TIMEOUT)

    # As at a boot without a cluster: they start before the daemon does.
    w1.host.stop()
    late = announce(w1, "/services/late")
    late.says("waiting for the cluster")
    w1.host.fleet.restart_worker(w1.host, None).wait_until_served()
    again = w1.start(*job)
    for process in (late, again):
        process.says("this host is drained: new disk")
    assert "\nannouncing" not in late.log() and not is_announced(n1, "/services/late")
    assert w2.host.ctl("lock", "/locks/job", "--", "echo", "free") == "free\n"
    assert w1.host.ctl("lock", "--ignore-drain", "/locks/job", "--", "echo", "free") == "free\n"
    assert "running" not in again.log()

    assert n1.host.ctl("host", "resume", "w1") == "Host w1 resumed\n"
    again.says("running")
    wait_for(lambda: is_announced(n1, "/services/a") and is_announced(n1, "/services/late"), "the keys are back")
    wait_for(lambda: n1.host.ctl("v3", "get", "/services/b"), "the v3 key is back")


def test_a_drain_names_what_it_could_not_withdraw(machines):
    n1, _, _, w1, _ = machines
    announce(w1, "/services/new/w1").says("announcing")
    w1.start("lock", "--ignore-drain", "/locks/stays", "--", "sleep", "600")
    w1.wait_for_report("locks", "/locks/stays", "holding")
    # These keys stand for programs that neither report nor follow drains.
    old = {"/services/old/w1": "up", "/services/old/w11": "up", "/locks/old/1": f"pid 1 0123 on {socket.gethostname()}"}
    for key, value in old.items():
        n1.host.ctl("set", key, value, "--ttl", "600")
    n1.host.ctl("set", "/services/old/settings/w1", "permanent")
    n1.host.ctl("set", "/sessions/w1", "no service", "--ttl", "600")

    first, *listed = n1.host.ctl("host", "drain", "w1").splitlines()
    for directory in ("/services/old", "/locks/old"):
        n1.host.ctl("rm", "--recursive", directory)
    n1.host.ctl("host", "resume", "w1")
    assert first == "Host w1 drained, but these are not withdrawn:"
    assert [line.split(":")[0].strip() for line in listed] == ["/locks/old", "/locks/stays", "/services/old/w1"]


def test_only_root_drains_and_only_known_hosts(machines):
    n1, _, _, w1, w2 = machines
    for verb in ("drain", "resume"):
        assert 'no host "w9" is known' in n1.host.ctl("host", verb, "w9", status=4)
        w1.host.ctl("host", verb, "w2", status=4)
    assert w2.list_drains() == []
    assert n1.host.ctl("host", "resume", "w2") == "Host w2 is not drained\n"


def test_the_lock_is_held_from_the_drain_until_the_services_are_back(machines, folder):
    n1, _, _, w1, w2 = machines
    (folder / "up").touch()
    check = ("--check", f"test -e {folder}/up", "--check-interval", "1", "--check-timeout", "60")
    announce(w1, "/services/web", *check).says("announcing")
    w1.wait_for_report("services", "/services/web", "announced")
    assert w1.start("reboot").wait(TIMEOUT) == 0
    assert (w1.count_reboots(), w1.list_drains()) == (1, ["reboot"])
    assert not is_announced(n1, "/services/web")
    assert n1.host.ctl("get", "--consistent", LOCK) == f'{{"semaphore":0,"max":1,"holders":["{w1.id}"]}}\n'
    assert "ttl" not in json.loads(request(n1.host.as_root(), "GET", f"/v2/keys{LOCK}")[1])["node"]
    assert f"w1    {w1.id}" in w2.host.ctl("reboot", "--status")

    waiting = w2.start("reboot")
    waiting.says("waiting for the reboot lock, held by w1")
    early = w1.start("reboot", "--finish")
    early.says("waiting for this host to boot")
    assert read_lock(n1)["holders"] == [w1.id], "released before the boot"
    early.terminate()
    early.wait(TIMEOUT)
    (folder / "up").unlink()
    wait_for(lambda: "check failed" in n1.host.ctl("host", "show", "w1"), "the check fails")
    w1.boot()
    finishing = w1.start("reboot", "--finish")
    finishing.says("waiting for the announcement of /services/web")
    assert (w1.list_drains(), read_lock(n1)["holders"], w2.count_reboots()) == ([], [w1.id], 0)
    n1.host.ctl("host", "drain", "w2")
    (folder / "up").touch()
    assert (finishing.wait(TIMEOUT), waiting.wait(TIMEOUT), w2.count_reboots()) == (0, 0, 1)

    w2.finish()
    assert w2.list_drains() == ["operator"]
    assert read_lock(n1) == {"semaphore": 1, "max": 1, "holders": []}
    n1.host.ctl("host", "resume", "w2")


def test_members_go_one_at_a_time_and_only_while_all_are_healthy(machines, fleet):
    n1, n2, n3, w1, _ = machines
    # A host with locksmith holds it, and may be a member.
    n1.host.ctl("set", LOCK, '{"semaphore":0,"max":1,"holders":["0123"]}')
    assert n1.host.ctl("reboot", "--max", "5").startswith("Available: 4\nMax: 5\n")
    runs = {machine: machine.start("reboot") for machine in (n1, n2)}
    for process in runs.values():
        process.says("held by 0123: members reboot one at a time")
    n3.host.stop()
    n1.host.wait_until_served()
    n1.host.ctl("reboot", "--release", "0123")
    for process in runs.values():
        process.says("waiting for the voter n3")
    assert w1.start("reboot").wait(TIMEOUT) == 0
    assert read_lock(n1)["holders"] == [w1.id]

    fleet.start_member(n3.host, *fleet.options)
    first = wait_for(lambda: next((machine for machine in runs if machine.count_reboots()), None), "a member reboots")
    second = n2 if first is n1 else n1
    runs[second].says(f"held by {first.label}: members reboot one at a time")
    assert (read_lock(n1)["holders"], second.count_reboots()) == (sorted([w1.id, first.id]), 0)
    assert runs[first].wait(TIMEOUT) == 0
    first.finish()
    assert runs[second].wait(TIMEOUT) == 0
    second.finish()

    # w1 does not come back.
    n1.host.ctl("reboot", "--release", "w1")
    assert (read_lock(n1), w1.list_drains()) == ({"semaphore": 5, "max": 5, "holders": []}, [])
    assert "does not hold the reboot lock" in n1.host.ctl("reboot", "--release", "w1", status=4)


def test_a_member_whose_etcd_starts_during_the_wait_is_drained(machines, fleet):
    n1, _, n3, _, _ = machines
    n3.host.stop()
    n3.host.socket.unlink(missing_ok=True)
    n3.endpoints += f",{n1.endpoints}"
    rebooting = n3.start("reboot")
    rebooting.says("waiting for the voter n3")
    fleet.start_member(n3.host, *fleet.options).wait_until_served()
    assert rebooting.wait(TIMEOUT) == 0
    assert n3.list_drains() == ["reboot"]
    n3.finish()


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_an_interrupted_reboot_is_undone(machines, number):
    n1, _, _, w1, _ = machines
    # The job does not end, so the reboot waits in its drain.
    w1.start("lock", "--ignore-drain", "/locks/slow", "--", "sleep", "600")
    w1.wait_for_report("locks", "/locks/slow", "holding")
    with w1.block_packages():
        rebooting = w1.start("reboot")
        rebooting.says("waiting for the package manager")
        assert not read_lock(n1)["holders"]
    rebooting.says("waiting for the drain of")
    with w1.block_packages():
        assert "enable --now --no-block etcd-reboot-finish.service" in (w1.root / "lib/systemctl").read_text()
        finishing = w1.start("reboot", "--finish")
        finishing.says("waiting for etcdctl reboot")
        assert (w1.list_drains(), read_lock(n1)["holders"]) == (["reboot"], [w1.id])
        rebooting.send_signal(number)
        assert rebooting.wait(TIMEOUT) == {signal.SIGINT: 130, signal.SIGKILL: -9}[number]
    assert finishing.wait(TIMEOUT) == 0
    assert ("called the reboot off" in rebooting.log()) == (number == signal.SIGINT)
    assert (w1.list_drains(), read_lock(n1)["holders"], w1.count_reboots()) == ([], [], 0)


@pytest.mark.parametrize("fate", ["prints", "kills"])
def test_a_shutdown_that_kills_systemctl_keeps_the_lock_and_the_drain(machines, fate):
    n1, _, _, w1, _ = machines
    (w1.root / "lib/kills-reboot").touch()
    (w1.root / f"lib/{fate}-is-system-running").write_text("stopping\n")

    rebooting = w1.start("reboot")
    assert rebooting.wait(TIMEOUT) == 1
    held = w1.list_drains(), read_lock(n1)["holders"]
    w1.finish()

    assert held == (["reboot"], [w1.id]), rebooting.log()
    assert (w1.list_drains(), read_lock(n1)["holders"]) == ([], [])


def test_a_soft_reboot_counts_and_a_lost_announcer_needs_a_release(machines):
    n1, _, _, w1, _ = machines
    by_hand = announce(w1, "/services/by-hand")
    # It is awaited although a drain keeps it out at the time.
    n1.host.ctl("host", "drain", "w1")
    w1.wait_for_report("services", "/services/by-hand", "drained")
    assert w1.start("reboot").wait(TIMEOUT) == 0
    assert (w1.root / "lib/skips-soft-reboot").read_text() == "1\n", "the command itself asks for a full reboot"
    n1.host.ctl("host", "resume", "w1")
    by_hand.terminate()
    by_hand.wait(TIMEOUT)
    (w1.root / "lib/soft-reboots").write_text("1\n")
    finishing = w1.start("reboot", "--finish")
    finishing.says("/services/by-hand; start or repair the service and its announcer, or run etcdctl reboot --release")
    assert (w1.list_drains(), read_lock(n1)["holders"]) == ([], [w1.id])
    assert "etcd-reboot-finish says what it waits for" in n1.host.ctl("reboot", "--status")
    releasing = w1.start("reboot", "--release")
    assert (releasing.wait(TIMEOUT), finishing.wait(TIMEOUT), read_lock(n1)["holders"]) == (0, 0, [])


def test_a_released_reboot_leaves_nothing_behind(machines):
    n1, _, _, w1, w2 = machines

    def abort():
        with w1.block_packages():
            again = w1.start("reboot")
            again.says("waiting for the package manager")
            again.send_signal(signal.SIGINT)
            assert again.wait(TIMEOUT) == 130
        return again.log()

    assert w1.start("reboot").wait(TIMEOUT) == 0
    assert "the reboot lock stays with this host" in abort()
    assert read_lock(n1)["holders"] == [w1.id]
    # The role of a worker does not end the drain of another.
    releasing = w2.start("reboot", "--release", "w1")
    assert releasing.wait(TIMEOUT) == 0 and "cannot end the drain of w1" in releasing.log()
    assert "called the reboot off" in abort()
    assert w1.list_drains() == [] and not (w1.root / "lib/etcd-reboot/pending").exists()
    # It ends its own.
    assert (w1.start("reboot").wait(TIMEOUT), w1.list_drains()) == (0, ["reboot"])
    assert (w1.start("reboot", "--release").wait(TIMEOUT), w1.list_drains()) == (0, [])
    w1.finish()


def test_a_reboot_that_cannot_be_done_says_why_and_holds_nothing(machines, fleet, processes):
    n1 = machines[0]

    def fails(machine, status, text):
        process = machine.start("reboot")
        assert process.wait(TIMEOUT) == status and text in process.log(), process.log()
        assert machine.list_drains() == []

    for verb in ("enable", "reboot"):
        (n1.root / f"lib/fails-{verb}").touch()
        fails(n1, 1, "Access denied")
        assert read_lock(n1)["holders"] in (None, [])
        (n1.root / f"lib/fails-{verb}").unlink()
    reader = Machine(fleet.reader, processes)
    fails(reader, 4, "a role that may write /coreos.com/updateengine/rebootlock/*")
    assert not (reader.root / "lib/etcd-reboot/pending").exists()
    n1.host.ctl("set", LOCK, "locked")
    fails(n1, 4, "is not a reboot lock")


def test_a_single_member_reboots_only_with_force(programs, processes):
    single = Fleet(programs, processes, 1)
    machine = Machine(single.start_member(single.members[0]).wait_until_served(), processes)
    refused = machine.start("reboot")
    assert refused.wait(TIMEOUT) == 4 and "--force" in refused.log()
    assert machine.start("reboot", "--force").wait(TIMEOUT) == 0
    assert (machine.count_reboots(), read_lock(machine)["holders"]) == (1, [machine.id])
    assert machine.start("reboot", "--release").wait(TIMEOUT) == 0
    assert (machine.list_drains(), read_lock(machine)["holders"]) == ([], [])


def check_jobs_and_announcers_work(processes, name, *etcdctl):
    for verb, arguments, text in (("lock", ["--", "echo", "has run"], "has run"), ("announce", ["up"], "announcing")):
        log = f"{name}-{verb}"
        processes.start(log, *etcdctl, verb, f"/{log}", *arguments)
        wait_for(lambda log=log, text=text: text in processes.read_log(log), f"{log} says {text!r}")


def test_a_worker_with_the_name_of_a_member_still_locks_and_announces(programs, processes):
    plain = Fleet(programs, processes, 1)
    plain.members[0].start().wait_until_served()
    worker = Host(plain, "twin")
    worker.start("-proxy", "on", "-peers", plain.peers, "-name", "n1").wait_until_served()
    status, body = request(worker.as_guest(), "GET", "/v2/self")
    assert status == 421 and "give this worker another -name" in body
    check_jobs_and_announcers_work(processes, "twin", programs / "etcdctl", "-C", f"127.0.0.1:{worker.port}")


def test_a_standby_that_cannot_forward_still_locks_announces_and_is_drained(programs, processes):
    plain = Fleet(programs, processes, 4)
    tls = processes.folder / "tls"
    plain.ctl("tls", "init", tls, "--hosts", ",".join(f"{host.label}=127.0.0.1" for host in plain.members))
    *members, standby = plain.members
    # Without -ca-file the standby cannot verify the members. Its clients can, and follow its redirects.
    for host in plain.members:
        files = ("-cert-file", tls / host.label / "etcd.cert", "-key-file", tls / host.label / "etcd.key")
        join = ("-cluster-active-size", "3") if host is members[0] else ("-peers", f"127.0.0.1:{members[0].peer_port}")
        host.start(*files, *join)
        wait_for(lambda host=host: host.try_read()[0] == (307 if host is standby else 404), f"{host.label} serves")
    etcdctl = [programs / "etcdctl", "--ca-file", tls / "ca.crt", "-C", f"unix://{standby.socket}"]
    check_jobs_and_announcers_work(processes, "standby", *etcdctl)
    run(*etcdctl, "v3", "put", "through", "standby")
    assert members[0].ctl("v3", "get", "through") == "through\nstandby\n"
    members[0].ctl("host", "drain", standby.label, "--force")
    wait_for(lambda: "this host is drained" in processes.read_log("standby-announce"), "it follows the drain")


def test_the_default_endpoints_still_reach_an_etcd_with_only_port_2379(programs, upstream, processes):
    script = 'mount -t tmpfs none /run; ip link set lo up; exec "$0" --enable-v2'
    etcd = processes.start("etcd", "unshare", "--net", "--mount", "sh", "-ec", script, upstream / "etcd")
    wait_for(lambda: "serving insecure client requests" in processes.read_log("etcd"), "etcd serves")
    enter = ["nsenter", "--target", str(etcd.pid), "--net", "--mount", "env", "ETCDCTL_DEFAULT_API=3", "ETCDCTL_API=2"]
    check_jobs_and_announcers_work(processes, "default", *enter, programs / "etcdctl")


def test_a_reboot_waits_for_the_turn_of_its_host(machines):
    n1, _, _, w1, _ = machines
    assert take_step(w1.host, "ask", 1) == "accepted"
    rebooting = w1.start("reboot")
    rebooting.says("the turn of the hook app")
    assert (w1.count_reboots(), w1.list_drains(), read_lock(n1)["holders"]) == (0, [], None)
    assert take_step(w1.host, "applied", 1) == "accepted"
    assert (rebooting.wait(TIMEOUT), w1.count_reboots()) == (0, 1)
    assert take_step(w1.host, "ask", 2) == {"wait": {"kind": "rebooting"}}
    w1.finish()
    assert take_step(w1.host, "leave", 2) == "accepted"


def test_a_standby_is_a_host_like_the_others(machines, fleet, processes):
    n1 = machines[0]

    def configure(**settings):
        assert request(n1.host.as_root(), "PUT", "/v2/admin/config", settings)[0] == 200

    configure(syncInterval=1)
    s1 = Machine(Host(fleet, "s1"), processes)
    fleet.start_member(s1.host, *fleet.options).wait_until_served()
    wait_for(lambda: find_role(n1, "s1") == "standby", "s1 is listed")
    check_only_root_at_the_socket_of_a_standby_has_rights(s1.host)
    assert s1.start("reboot").wait(TIMEOUT) == 0
    assert (s1.list_drains(), read_lock(n1)["holders"]) == (["reboot"], [s1.id])
    s1.finish()
    assert take_step(s1.host, "ask", 1) == "accepted"
    announcer = announce(s1, "/services/s1", "--api", "v3")
    announcer.says("announcing")
    n1.host.ctl("host", "drain", "s1", "--reason", "spare")
    announcer.says("this host is drained: spare")

    def keeps_its_records_as(is_standby):
        """Check each response on the way. A 421 would make announcers and locks disregard the drain."""
        with contextlib.suppress(OSError, HTTPException):
            has_arrived = call(s1.host.as_root(), "GET", "/health")[1].get("standby", False) == is_standby
            status, own = call(s1.host.as_root(), "GET", "/v2/self")
            assert status >= 500 or (own.get("host"), own.get("rollouts"), len(own.get("drains", ()))) == ("s1", [APP], 1)
            return has_arrived and status == 200

    configure(activeSize=4)
    wait_for(lambda: keeps_its_records_as(False), "s1 is a member")
    wait_for(s1.host.is_voter, "s1 votes")
    configure(syncInterval=3600)
    s1.host.wait_until_served()
    n1.host.ctl("member", "remove", "s1")
    wait_for(lambda: keeps_its_records_as(True), "s1 is a standby again")
    wait_for(lambda: find_role(n1, "s1") == "standby", "s1 is listed again")
    assert "\nannouncing" not in announcer.log().partition("drained: spare")[2]
    n1.host.ctl("host", "resume", "s1")
    wait_for(lambda: n1.host.ctl("v3", "get", "/services/s1"), "the key is back")
    announcer.terminate()
    announcer.wait(TIMEOUT)
    assert take_step(s1.host, "leave", 1) == "accepted"
    configure(activeSize=3)
    check_a_dropped_secret_locks_a_standby_out(fleet, s1.host)


def find_role(machine, name):
    hosts = call(machine.host.as_root(), "GET", "/v2/fleet")[1]["hosts"]
    return next((host["role"] for host in hosts if host["name"] == name and host["state"] == "reporting"), None)


def check_only_root_at_the_socket_of_a_standby_has_rights(standby):
    marks = {"X-Oxetcd-As-Host": "true", "X-Oxetcd-Host": "w1"}
    assert request(standby.as_root(), "GET", "/v2/auth/users")[0] == 200
    assert call(standby.as_root(), "GET", "/v2/self", None, marks)[1]["host"] == "s1"
    assert request(standby.as_root(), "GET", "/v2/keys/", None, {**marks, "X-Forwarded-For": "192.0.2.1"})[0] == 401
    for files in None, standby.fleet.make_stranger("stranger"):
        for path in "/v2/keys/", "/v2/self":
            assert request(connect(standby.port, files), "GET", path, None, marks)[0] == 307
            assert request(connect(standby.fleet.members[0].port, files), "GET", path, None, marks)[0] == 403
    # From the folder, since those above it are closed to that user.
    standby.socket.parent.chmod(0o711)
    as_nobody = ["env", "-C", standby.socket.parent, "setpriv", "--reuid=65534"]
    curl = ["curl", "-s", "--unix-socket", standby.socket.name, "-H", "X-Oxetcd-As-Host: true"]
    assert "Insufficient credentials" in run(*as_nobody, *curl, "http://localhost/v2/keys/")


def check_a_dropped_secret_locks_a_standby_out(fleet, standby):
    def give_members(secrets, count):
        write_private(fleet.secret_file, secrets)
        for member in fleet.members:
            member.process.send_signal(signal.SIGHUP)
            member.wait_for_log("secrets reloaded", count)

    second = fleet.ctl("secret", "new")
    give_members(fleet.secret + second, 1)
    standby.stop()
    file = write_private(fleet.folder / "second-secret", second)
    standby.start("-tls", "managed", "-peer-secret-file", file, *fleet.options).wait_until_served()
    with standby.as_root() as stream, send(stream, "GET", "/v2/keys/config/none?wait=true") as watch:
        give_members(fleet.secret, 2)
        with contextlib.suppress(HTTPException):
            assert watch.read().strip() == b""
    wait_for(lambda: standby.try_read()[0] == 503, "the standby is refused")
    standby.stop()
