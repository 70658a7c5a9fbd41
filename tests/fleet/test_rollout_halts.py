"""A halt lasts until a value changes, whatever else a host sees. Needs root."""

import json
import subprocess

import pytest
from fixture.fleet import Fleet, request
from fixture.hooks import HookHost
from fixture.processes import TIMEOUT, wait_for


def read_rollout(host):
    rollouts = json.loads(host.ctl("-o", "json", "rollout", "status"))["rollouts"]
    return next((one for one in rollouts if one["api"] == host.api), {"hosts": []})


def read_index(host):
    return next(one["index"] for one in read_rollout(host)["hosts"] if one["name"] == host.name)


def count_outages(host):
    """Return the number of outages that have ended."""
    return host.read_log().count("watch re-established")


def start_all(hosts, **settings):
    for host in hosts:
        host.configure(**{"rollout": {"at-once": 1}} | settings).start()
    for host in hosts:
        host.wait_until_settled("first")
    wait_for(lambda: len(read_rollout(hosts[0])["hosts"]) == len(hosts), "all hosts register")


def wait_for_halt(hosts):
    """Return the host that has rolled back, and the other one."""
    halt = wait_for(lambda: read_rollout(hosts[0])["halt"], "the rollout halts")
    first, other = sorted(hosts, key=lambda host: host.name != halt["host"])
    first.wait_for("rolled back", "first")
    other.wait_for("halted", "first")
    return first, other


def check_the_halt_lasts(other, admin):
    """Let the halted host list the keys again, and ask with them."""
    other.kill()
    index = read_index(other)
    admin.ctl("set", "/elsewhere", "1")
    other.start()
    wait_for(lambda: read_index(other) > index, f"{other.name} asks again")
    assert read_rollout(admin)["halt"]
    assert other.count("begins", "bad") == 0


@pytest.mark.parametrize("expiring_keys", [False, True])
def test_only_a_value_ends_a_halt(programs, processes, expiring_keys):
    member, _, hosts = start_hosts(programs, processes, "v2")
    admin = hosts[0]
    admin.put("first")
    start_all(hosts, rollout={"at-once": 1, "expiring-keys": expiring_keys})
    admin.put("bad")
    first, other = wait_for_halt(hosts)

    # Unless expiring keys take turns too, a TTL takes its key out of the release, which is a change.
    refreshes = ["value?refresh=true&ttl=9999"] if expiring_keys else []
    for change in (
        "value?value=bad",
        *refreshes,
        "_lock?value=1",
        "locks/_lock?value=1",
        "empty?dir=true",
    ):
        assert request(member.as_root(), "PUT", f"/v2/keys/config/app/{change}")[0] < 300, change
        check_the_halt_lasts(other, admin)
    admin.ctl("rmdir", "/config/app/empty")
    check_the_halt_lasts(other, admin)
    first.wait_for("rolled back", "first")
    assert f"failed on {first.name}" in admin.ctl("rollout", "wait", "/config/app", "--timeout", "55s", status=5)
    assert first.count("begins", "bad") == 1


def test_doctor_counts_the_hooks_in_a_halted_rollout(programs, processes):
    _, _, hosts = start_hosts(programs, processes, "v2")
    hosts[0].put("first")
    for host in hosts:
        (host.hook_file.parent / "other.yaml").write_text("{key: /config/other, command: 'true'}")
    start_all(hosts)
    hosts[0].put("bad")

    for host in wait_for_halt(hosts):
        command = [*host.etcdctl, "doctor", "--state-dir", host.state]
        doctor = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        assert doctor.returncode == 5 and "this host: 1 up to date, 1 in a halted rollout" in doctor.stdout


def test_a_directory_is_still_rolled_out(programs, processes):
    _, _, hosts = start_hosts(programs, processes, "v2")
    admin = hosts[0]
    admin.put("first")
    inline = "{% if exists('/config/app/broken') %}bad{% elif exists('/config/app/new') %}new{% else %}first{% endif %}"
    for host in hosts:
        host.configure(rollout={"at-once": 1}, templates=[{"dest": str(host.file), "inline": inline}]).start()
    wait_for(lambda: len(read_rollout(admin)["hosts"]) == len(hosts), "all hosts register")
    wait = ["rollout", "wait", "/config/app", "--api", "v2", "--timeout", "55s"]
    admin.ctl(*wait)
    admin.ctl("mkdir", "/config/app/broken")
    wait_for_halt(hosts)
    admin.ctl("rmdir", "/config/app/broken")
    wait_for(lambda: not read_rollout(admin)["halt"], "the halt ends")
    admin.ctl("mkdir", "/config/app/new")
    admin.ctl(*wait)
    assert [host.read() for host in hosts] == ["new", "new"]
    assert sum(host.count("begins", "bad") for host in hosts) == 1


def start_with_prefixes(hosts, *prefixes):
    admin = hosts[0]
    for prefix in prefixes:
        admin.ctl("role", "grant", "reader", "--read", "--prefix", "--key", prefix)
    admin.ctl("v3", "put", "/part/value", "first")
    for host in hosts:
        inline = "{{ get('/part/value') }}{{ get('/part', '') }}"
        host.configure(key="/part", templates=[{"dest": str(host.file), "inline": inline}], rollout={"at-once": 1})
        host.start()


def test_a_new_permission_is_followed(programs, processes):
    member, worker, hosts = start_hosts(programs, processes, "v3")
    admin, reader = hosts
    start_with_prefixes(hosts, "/part/")
    admin.wait_until_settled("first")
    wait_for(lambda: "may not read /part," in reader.read_log(), "the hook lacks a key")
    admin.ctl("role", "grant", "reader", "--read", "--prefix", "--key", "/part")
    # The watch of the prefix /part/ is established again, with a listing that has more.
    outages = count_outages(reader)
    worker.stop()
    wait_for(lambda: "watch interrupted" in reader.read_log(), "the hook loses its watch")
    member.fleet.restart_worker(worker, None)
    wait_for(lambda: count_outages(reader) > outages, "the hook follows the keys again")
    reader.wait_until_settled("first")
    admin.ctl("v3", "put", "/part", "!")
    for host in hosts:
        host.wait_until_settled("first!")


def test_a_host_with_a_key_that_it_cannot_read_takes_no_part(programs, processes):
    _, _, hosts = start_hosts(programs, processes, "v3")
    admin, reader = hosts
    start_with_prefixes(hosts, "/part/", "/part")
    for host in hosts:
        host.wait_until_settled("first")
    admin.ctl("v3", "put", "/part", "!")
    admin.ctl("rollout", "wait", "/part", "--timeout", "55s")
    outages = count_outages(reader)
    admin.ctl("role", "revoke", "reader", "--read", "--prefix", "--key", "/part")
    wait_for(lambda: count_outages(reader) > outages, "the hook follows fewer keys")
    # The host cannot see the deletion, and keeps the value. The other hook gets both changes at once, so that its
    # rollback does not depend on whether the deletion alone has counted as a success.
    admin.kill()
    admin.ctl("v3", "del", "/part")
    admin.ctl("v3", "put", "/part/value", "bad")
    admin.start().wait_for("rolled back", "first!")
    reader.wait_for("failing", "first!", "grant it the prefix /part, and restart the hook")
    admin.ctl("v3", "put", "/part/value", "bad")
    revision = json.loads(admin.ctl("v3", "get", "/part/value", "-w", "json"))["header"]["revision"]
    admin.ctl("v3", "compaction", str(revision))
    reader.kill()
    reader.start().wait_for("halted", "first!")
    assert read_rollout(admin)["halt"]
    assert (admin.count("begins", "bad"), reader.count("begins", "bad!"), reader.count("begins", "bad")) == (1, 0, 0)


def start_hosts(programs, processes, api):
    fleet = Fleet(programs, processes, 1, logging=())
    member = fleet.start_member(fleet.members[0]).wait_until_served()
    worker = fleet.start_worker("w1", fleet.make_token(role="reader")).wait_until_served()
    hosts = [HookHost(programs, processes, one.label, f"unix://{one.socket}", api) for one in (member, worker)]
    return member, worker, hosts
