"""The fleets of earlier releases open whole: enrolments, history, rollouts and hook state. tests/data/releases/make recorded them."""

import errno
import json
import os
import re
import shutil
import socket
import time
import uuid
from pathlib import Path
from typing import NamedTuple

import pytest
from fixture.fleet import Fleet, Host, request
from fixture.processes import TIMEOUT, run, wait_for
from fixture.recorded_site import WORKERS, RecordedSite, listen_as_shop


class Release(NamedTuple):
    commit: str
    address: str
    cluster_version: int


RELEASES = {
    "0.2.0": Release("65ddf17c", "127.33.0.4", 4),
    "0.3.0": Release("6f24796d", "127.33.0.5", 5),
    "0.4.0": Release("41941692", "127.33.0.6", 6),
    "0.5.0": Release("c5af890b", "127.33.0.7", 7),
    "0.6.0": Release("02434693", "127.33.0.8", 8),
    "0.7.0": Release("25ce26ff", "127.33.0.9", 8),
    "0.8.0": Release("414c4dba", "127.33.0.10", 9),
    "0.9.0": Release("82833c472", "127.33.0.11", 10),
}
SERVED_CLUSTER_VERSION = 10


@pytest.fixture(autouse=True)
def recorded_addresses():
    """Keep other runs from the fixed addresses in the archives, until the processes of this test have ended."""
    with socket.socket(type=socket.SOCK_DGRAM) as lock:
        while True:
            try:
                lock.bind(("127.33.0.1", 10410))
                break
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
                time.sleep(0.1)
        yield


def narrow(actual, recorded):
    """Return `actual` without the fields that later releases have added."""
    if isinstance(recorded, dict):
        return {name: narrow(actual[name], value) for name, value in recorded.items()}
    if isinstance(recorded, list):
        return [narrow(*pair) for pair in zip(actual, recorded, strict=True)]
    return actual


def unpack(programs, processes, release, folder):
    archive = Path(__file__).parents[1] / f"data/releases/{release.commit}.tar.gz"
    fleet = Fleet(programs, processes, 1)
    run("tar", "-xf", archive, "-C", fleet.folder, "--strip-components=1", folder)

    fleet.release = release
    fleet.client_address = f"{release.address}:10410"
    fleet.peers = f"{release.address}:10710"
    return fleet


@pytest.fixture(params=RELEASES)
def fleet(request, programs, processes):
    return unpack(programs, processes, RELEASES[request.param], "fleet")


@pytest.fixture(params=["0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0"])
def busy_fleet(request, programs, processes):
    """In the rollout `web`, w1 has the turn, w2 waits, and w3 is drained. The rollout `db` has halted at w1, and w4 reboots."""
    return unpack(programs, processes, RELEASES[request.param], "busy")


def start_member(fleet):
    return fleet.start_member(fleet.members[0], "-addr", fleet.client_address, "-peer-addr", fleet.peers).wait_until_served()


def restore_member(fleet):
    shutil.rmtree(fleet.folder / "n1")
    fleet.ctl("snapshot", "restore", fleet.folder / "backup.snap", "--keep-expired", "--name", "n1", "--data-dir", fleet.folder / "n1")
    return start_member(fleet)


def start_on(fleet, host, *arguments):
    environment = os.environ | {"PATH": f"{fleet.programs}:{os.environ['PATH']}"}
    return fleet.processes.start(f"{host}-{arguments[0]}", fleet.folder / "on", host, *arguments, env=environment)


def as_client(fleet, name, *arguments, status=0):
    files = [f"--{kind}-file={fleet.folder}/{name}/etcd.{kind}" for kind in ("ca", "cert", "key")]
    return fleet.ctl("-C", f"https://{fleet.client_address}", *files, *arguments, status=status)


def check_access(fleet):
    [member] = fleet.members
    recorded = json.loads((fleet.folder / "enrolled.json").read_text())
    listed = narrow(json.loads(member.ctl("-o", "json", "host", "list", "--enrolled")), recorded)

    # Members store one use of a worker's key for each hour. The keys of the clients are used below.
    for host in recorded["hosts"] + listed["hosts"]:
        last_use = host.pop("lastUsed", None)
        if last_use and host["role"] == "worker":
            host["hourOfLastUse"] = last_use.partition(":")[0]

    assert listed == recorded
    assert "new disk" in member.ctl("host", "show", "n1")

    assert as_client(fleet, "laptop", "get", "/config/app/value") == "bad\n"
    assert as_client(fleet, "laptop", "v3", "get", "/config/app/value") == "/config/app/value\nbad\n"
    as_client(fleet, "laptop", "set", "/config/app/value", "x", status=4)
    assert "access is refused" in as_client(fleet, "stolen", "get", "/config/app/value", status=2)


def test_keys_from_before_version_5(programs, processes):
    """The cluster has only the digests of such keys, and no dates of their enrolments."""
    fleet = unpack(programs, processes, RELEASES["0.2.0"], "fleet")
    member, read = start_member(fleet), ["get", "/config/app/value"]

    member.ctl("host", "forget", "stolen")
    assert "revoked for good" in as_client(fleet, "stolen", "--no-sync", *read, status=4)

    renew = ["host", "add", "laptop", "--dir", fleet.folder / "renewed"]
    assert "only etcd.ca is written" in fleet.read_warnings(*renew)
    assert as_client(fleet, "laptop", *read) == "bad\n"
    wait_for(lambda: fleet.read_warnings(*renew) == "", "the cluster has learned the public key")
    assert [fleet.list_hosts()["laptop"][field] for field in ["enrolled", "expiry"]] == [None, None]


def read_json(member, path):
    status, body = request(member.as_root(), "GET", path)
    assert status == 200, body
    return json.loads(body)


def read_rollouts(member):
    return read_json(member, "/v2/rollouts")["rollouts"]


def read_stored_overview(fleet):
    """Return the rollouts as the release listed them. From cluster version 6 on, the output of a failed step was only in memory."""
    overview = json.loads((fleet.folder / "rollouts.json").read_text())
    # These fields described running programs that are not supported.
    overview.pop("hasRule", None)
    for rollout in overview["rollouts"]:
        if rollout["halt"] and fleet.release.cluster_version >= 6:
            rollout["halt"]["output"] = None
        for host in rollout["hosts"]:
            host.pop("lacksRule", None)
    return overview


def test_enrolments_and_records_survive_the_migration_and_a_restart(fleet):
    recorded = read_stored_overview(fleet)["rollouts"]
    # The rollouts were listed while w1 asked for a turn. The data of 0.5.0, saved after its hooks had stopped, lacks that wait.
    if fleet.release.cluster_version >= 7:
        for rollout in recorded:
            [host] = rollout["hosts"]
            del host["blocker"]
            host.update(waitReason=None, waitsFor=None)

    for _ in range(2):
        member = start_member(fleet)
        assert int(member.ctl("cluster-version")) == SERVED_CLUSTER_VERSION
        check_access(fleet)
        assert narrow(read_rollouts(member), recorded) == recorded
        member.stop()


def test_the_backup_is_restored(fleet):
    member = restore_member(fleet)
    check_access(fleet)
    assert [[host["name"] for host in one["hosts"]] for one in read_rollouts(member)] == [["w1"], ["w1"]]
    fleet.restart_worker(Host(fleet, "w1"), None).wait_until_served()
    fleet.restart_worker(Host(fleet, "w2"), None).wait_for_status("revoked")


def test_hooks_repeat_nothing_and_roll_back_to_their_last_good_files(fleet):
    member = start_member(fleet)
    worker = fleet.restart_worker(Host(fleet, "w1"), None).wait_until_served()
    script = 'mount --bind . /mnt && exec "$0" -C "$1" hook run --all --dir /mnt/hooks.d --state-dir /mnt/hooks'
    etcdctl = fleet.programs / "etcdctl"
    fleet.processes.start("hooks", "unshare", "--mount", "sh", "-c", script, etcdctl, f"unix://{worker.socket}")
    states = ["app-v2: rolled back", "app-v3: rolled back", "plain: up to date"]
    wait_for(lambda: all(state in member.ctl("host", "list") for state in states), "the hooks report")

    commands = fleet.folder / "commands"
    commands.touch()
    member.ctl("set", "/config/app/value", "bad again")
    member.ctl("v3", "put", "/config/app/value", "bad again")
    expected = [f"/mnt/rendered/app-{api}.conf:{value}" for api in ("v2", "v3") for value in ("bad again", "good")]
    expected.append("/mnt/rendered/plain.conf:bad again")
    wait_for(lambda: set(expected) <= set(commands.read_text().splitlines()), "both rollbacks")
    assert sorted(commands.read_text().splitlines()) == expected


def check_history_and_revoked_key(fleet):
    recorded = json.loads((fleet.folder / "history.json").read_text())
    history = read_json(fleet.members[0], f"/v2/history?values=true&before={recorded['changes'][0]['id'] + 1}")
    assert narrow(history, recorded) == recorded

    assert as_client(fleet, "laptop", "get", "/config/web/value") == "second\n"
    stolen = fleet.folder / "stolen"
    files = ["--cacert", stolen / "etcd.ca", "--cert", stolen / "etcd.cert", "--key", stolen / "etcd.key"]
    assert "revoked for good" in run("curl", "-sS", "--noproxy", "*", *files, f"https://{fleet.client_address}/v2/keys/config")


def test_a_turn_a_halt_a_drain_and_a_reboot_survive_the_migration_and_a_restart(busy_fleet):
    recorded = read_stored_overview(busy_fleet)

    # The coordinator records what it observes, and advises a release only for a silent host.
    del recorded["revision"]
    if not recorded.get("hasCoordinator"):
        recorded["rollouts"][0]["hosts"][1]["overrideCommand"] = None

    for _ in range(2):
        member = start_member(busy_fleet)
        assert narrow(read_json(member, "/v2/rollouts"), recorded) == recorded
        assert "w4" in member.ctl("reboot", "--status")
        check_history_and_revoked_key(busy_fleet)
        member.stop()


@pytest.mark.parametrize("open_data", [start_member, restore_member])
def test_a_busy_fleet_finishes_its_work_and_repeats_no_command(busy_fleet, open_data):
    folder = busy_fleet.folder
    commands = folder / "commands"
    commands.touch()

    member = open_data(busy_fleet)
    check_history_and_revoked_key(busy_fleet)

    (folder / "w4.root/boot-id").write_text(f"{uuid.uuid4()}\n")
    for host in ("w1", "w2", "w3", "w4"):
        busy_fleet.restart_worker(Host(busy_fleet, host), None).wait_until_served()
        start_on(busy_fleet, host, "announce", f"/services/web/{host}", "up", "--ttl", "600")
    for host in ("w1", "w2", "w3"):
        start_on(busy_fleet, host, "hook", "run", "--all", "--dir", "hooks.d")

    assert start_on(busy_fleet, "w4", "reboot", "--finish").wait(TIMEOUT) == 0
    assert "w4" not in member.ctl("reboot", "--status")
    member.ctl("rollout", "wait", "/config/web")
    assert commands.read_text() == "w2 web second\n"

    member.ctl("host", "resume", "w3")
    member.ctl("rollout", "wait", "/config/web")
    assert read_rollouts(member)[1]["halt"]["host"] == "w1"

    # Both hosts still have the files of the value that the undo brings back.
    [bad_change] = [change for change in read_json(member, "/v2/history")["changes"] if change.get("message") == "db is bad"]
    member.ctl("undo", str(bad_change["id"]), "--wait")
    assert member.ctl("v3", "get", "/config/db/value") == "/config/db/value\nfirst\n"
    assert commands.read_text() == "w2 web second\nw3 web second\n"


def count_halted_hooks(member):
    """Count only what the hooks report. The notes about rollouts come from the stored records."""
    return len(re.findall(r"(?<!rollout )\b\w+: (?:rolled back|not changed)", member.ctl("host", "list")))


def list_halts(rollouts):
    return {rollout["hook"]: rollout["halt"]["host"] for rollout in rollouts if rollout["halt"]}


@pytest.mark.parametrize("release", ["0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0"])
@pytest.mark.parametrize("open_data", [start_member, restore_member])
def test_an_upgrade_during_a_halt_runs_no_command_and_ends_no_halt(programs, processes, release, open_data):
    fleet = unpack(programs, processes, RELEASES[release], "halted")
    halts = list_halts(read_stored_overview(fleet)["rollouts"])
    assert set(halts) == {"local", "stored", "edited"}
    commands = fleet.folder / "commands"
    commands.touch()

    member = open_data(fleet)
    for host in ("w1", "w2"):
        fleet.restart_worker(Host(fleet, host), None).wait_until_served()
        start_on(fleet, host, "hook", "run", "--all", "--dir", "hooks.d")
    wait_for(lambda: count_halted_hooks(member) == 2 * len(halts), "the hooks of both hosts report")

    # A whole rollout gives the halted hooks of both hosts the time to act.
    assert commands.read_text() == ""
    member.ctl("rollout", "unpause", "/config/paused")
    member.ctl("rollout", "wait", "/config/paused")
    assert sorted(commands.read_text().splitlines()) == ["w1 paused third", "w2 paused third"]
    assert list_halts(read_rollouts(member)) == halts

    # The hosts still run the files and the hook that each undo brings back.
    latest_ids = {change.get("message"): change["id"] for change in reversed(read_json(member, "/v2/history")["changes"])}
    for hook in halts:
        member.ctl("undo", str(latest_ids[f"{hook} is bad"]), "--wait")
    assert list_halts(read_rollouts(member)) == {}
    assert sorted(commands.read_text().splitlines()) == ["w1 paused third", "w2 paused third"]


def identify_files(folder):
    """Return the content of each rendered file, and what would show that it was written again."""
    paths = folder.glob("w?.root/lib/*.conf")
    return {path: (path.read_text(), path.stat().st_ino, path.stat().st_mtime_ns) for path in paths}


def test_neither_an_upgrade_nor_prune_removes_a_file_or_runs_a_command(programs, processes):
    fleet = unpack(programs, processes, RELEASES["0.4.0"], "halted")
    folder = fleet.folder
    commands = folder / "commands"
    commands.touch()
    files = identify_files(folder)
    assert len(files) == 8

    member = start_member(fleet)
    for host in ("w1", "w2"):
        fleet.restart_worker(Host(fleet, host), None).wait_until_served()
        start_on(fleet, host, "hook", "run", "--all", "--dir", "hooks.d")
    wait_for(lambda: count_halted_hooks(member) == 6, "the hooks of both hosts report")

    # Return to the keys whose files the hosts have.
    latest_ids = {change.get("message"): change["id"] for change in reversed(read_json(member, "/v2/history")["changes"])}
    for message in ("paused is third", "local is bad", "stored is bad", "edited is bad"):
        member.ctl("undo", str(latest_ids[message]), "--wait")
    member.ctl("rollout", "unpause", "/config/paused")
    assert (identify_files(folder), commands.read_text()) == (files, "")

    hooks = {name: member.ctl("get", f"/hooks/all/{name}") + "prune: true\n" for name in ("stored", "edited", "paused")}

    def apply_hooks():
        (folder / "hooks.yaml").write_text(json.dumps({"keys": {"/hooks/all": hooks}}))
        member.ctl("apply", folder / "hooks.yaml", "--wait")
        assert (identify_files(folder), commands.read_text()) == (files, "")

    apply_hooks()

    hooks["stored"] = hooks["stored"].replace("templates:", "files:") + "after: [edited]\n"
    apply_hooks()

    # 0.4.0 has not recorded whether a file existed before its hook, so even a retirement must leave the file.
    del hooks["paused"]
    apply_hooks()


def open_following_fleet(programs, processes, open_data):
    """Start the fleet whose hooks read expiring keys and secrets, and check that this runs no command and writes no file."""
    fleet = unpack(programs, processes, RELEASES["0.9.0"], "following")
    commands = fleet.folder / "commands"
    commands.touch()
    files = identify_files(fleet.folder)

    member = open_data(fleet)
    for host in ("w1", "w2"):
        (fleet.folder / f"{host}.root/lib/systemctl").write_text("")
        fleet.restart_worker(Host(fleet, host), None).wait_until_served()
        start_on(fleet, host, "hook", "run", "--all", "--dir", "hooks.d")
    wait_for(lambda: count_halted_hooks(member) == 6, "the hooks of both hosts report")

    # A wait for a key that alters no file returns only when the hooks have caught up.
    for hook in ("plain", "secret"):
        member.ctl("set", f"/config/{hook}/unused", "1", "--wait")
    member.ctl("v3", "put", "/config/leased/unused", "1", "--wait")

    assert (identify_files(fleet.folder), commands.read_text()) == (files, "")
    for host in ("w1", "w2"):
        assert "restart" not in (fleet.folder / f"{host}.root/lib/systemctl").read_text()
    return fleet, member


@pytest.mark.parametrize("open_data", [start_member, restore_member])
def test_hooks_follow_a_failover_with_their_recorded_releases_and_stay_halted(programs, processes, open_data):
    fleet, member = open_following_fleet(programs, processes, open_data)
    halts = list_halts(read_stored_overview(fleet)["rollouts"])
    assert set(halts) == {"implied", "written", "edited"}
    assert list_halts(read_rollouts(member)) == halts

    for hook in ("edited", "implied", "plain", "written"):
        member.ctl("set", f"/config/{hook}/primary", "pg3", "--ttl", "600")
    member.ctl("v3", "put", "/config/leased/primary", "pg3", "--lease", "1")

    commands = fleet.folder / "commands"
    expected = [f"{host} {hook} second pg3" for host in ("w1", "w2") for hook in ("edited", "implied", "leased", "plain", "written")]
    wait_for(lambda: set(expected) <= set(commands.read_text().splitlines()), "both hosts follow each primary")

    # A whole rollout gives the halted hooks of both hosts the time to act.
    member.ctl("v3", "put", "/config/leased/value", "third", "--wait")
    expected = sorted([*expected, "w1 leased third pg3", "w2 leased third pg3"])
    assert sorted(commands.read_text().splitlines()) == expected
    assert list_halts(read_rollouts(member)) == halts


@pytest.mark.parametrize("source", ["data", "backup.snap", "export.json"])
def test_the_marks_of_secrets_are_kept(programs, processes, source):
    fleet = unpack(programs, processes, RELEASES["0.9.0"], "following")
    if source != "data":
        shutil.rmtree(fleet.folder / "n1")
    member = start_member(fleet)
    if source != "data":
        member.ctl("import", fleet.folder / source, "--prefix", "/config")

    marks = json.loads(member.ctl("export"))["secrets"]
    assert marks == {"v2": ["/config/secret/password"], "v3": ["/config/secret/token"]}
    assert member.ctl("get", "/config/secret/password") == "first password\n"
    assert "first password" not in member.ctl("ls", "--values", "/config/secret")


def unpack_site(programs, processes, release, folder):
    site = RecordedSite(programs, processes, release.address)
    archive = Path(__file__).parents[1] / f"data/releases/{release.commit}.tar.gz"
    run("tar", "-xf", archive, "-C", processes.folder, "--strip-components=1", folder)
    return site


def test_a_balancer_follows_its_backends_with_its_recorded_inputs(programs, processes):
    site = unpack_site(programs, processes, RELEASES["0.9.0"], "balancer")
    with listen_as_shop():
        site.start_member()
        site.start_recorded_workers()
        balancer, backend = site.hosts.values()
        wait_for(lambda: site.member.ctl("host", "list").count("shop: up to date") == len(WORKERS), "both hosts report")
        wait_for(lambda: site.list_instances() >= {("shop", "w1"), ("shop", "w2")}, "both instances are announced")
        assert site.apply() == dict.fromkeys(WORKERS, "unchanged")

        # The pause keeps the new template from the balancer, but not the loss of a backend.
        site.member.ctl("rollout", "pause", "production.edge")
        site.member.ctl("update", "/sites/production/services/edge/files/srv~2Fedge.conf.j2", "bad")
        backend.run("touch", "/run/down")
        wait_for(lambda: balancer.read("/run/steps"), "the balancer reloads")
        assert balancer.read("/srv/edge.conf") == "one: w1"
        assert balancer.take_steps() == ["edge reload"]
        assert backend.take_steps() == []


def open_site(programs, processes, release, is_restored=False):
    site = unpack_site(programs, processes, release, "site")
    if is_restored:
        shutil.rmtree(site.member.data)
        site.fleet.ctl("snapshot", "restore", processes.folder / "backup.snap", "--keep-expired", "--name", "n1",
                       "--data-dir", site.member.data)
    site.start_member()
    site.start_recorded_workers()

    report = "cache: up to date, hooks-from: up to date, web: up to date"
    wait_for(lambda: site.member.ctl("host", "list").count(report) == len(WORKERS), "all hooks of both hosts report")
    return site


@pytest.mark.parametrize("is_restored", [False, True])
@pytest.mark.parametrize("release", ["0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0"])
def test_an_unchanged_site_restarts_nothing_and_takes_its_next_change(programs, processes, release, is_restored):
    site = open_site(programs, processes, RELEASES[release], is_restored)
    if is_restored:
        # A restored cluster asks for one apply, before which it retires nothing.
        site.apply()

    site.ctl("plan", ".", "--strict")
    assert site.apply() == dict.fromkeys(WORKERS, "unchanged")

    for name, host in site.hosts.items():
        assert "BindsTo" not in host.read("/etc/systemd/system/etcd-announce@production.web.service")
        assert "etcd-announce@" not in processes.read_log(f"{name}-hooks")

    # The stored secret is still there, and `prepare` has run already.
    site.replace("site.yaml", '"two"', '"three"')
    site.apply()
    for name, host in site.hosts.items():
        assert host.take_steps() == ["web restart"]
        assert host.read("/srv/web/page") == f"three on {name}\n"
        assert host.read("/srv/web/env") == "PASSWORD=first password\n"


@pytest.mark.parametrize("release", ["0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0"])
def test_a_site_remembers_its_history_and_which_paths_it_has_created(programs, processes, release):
    site = open_site(programs, processes, RELEASES[release])
    recorded = json.loads((processes.folder / "history.json").read_text())
    history = json.loads(site.member.ctl("-o", "json", "history"))
    if RELEASES[release].cluster_version < SERVED_CLUSTER_VERSION:
        # The migration has added its raise.
        assert history["changes"].pop(0)["action"] == "cluster-version raise"
    assert narrow(history, recorded) == recorded

    site.write_groups({"web": {"hosts": WORKERS}})
    shutil.rmtree(site.path / "services")
    site.apply()
    for host in site.hosts.values():
        assert host.take_steps() == ["web stop"]
        assert list(host.root.glob("srv/web/*")) == []
        assert host.read("/srv/cache.conf") == "size 1\n"
        assert host.read("/etc/systemd/system/web.service") is None
        assert list(host.root.glob("etc/systemd/*/etcd-announce@*")) == []
        assert host.read("/etc/systemd/system/cache.service") is not None


# It runs with the default ports, so it needs a network of its own.
RESTORE_TWICE = """
PATH=$0:$PATH; cd "$1"; ip link set lo up; export ETCDCTL_API=2
serve() {
    etcd -config= -name default -data-dir data -unix-socket "$PWD/socket" 2>>log &
    until etcdctl -C "unix://$PWD/socket" member list 2>>log | grep "leader .*:$1 "; do sleep 0.2; done
    etcdctl -C "unix://$PWD/socket" snapshot save "$2"
    kill $!; wait; rm -r data
}
serve 4001 first

# Release 0.7.0 wrote no such files.
etcdutl snapshot restore first --data-dir data
find data -name defaults -delete
serve 2379 second

for program in etcdutl etcdctl; do
    $program snapshot restore second --data-dir data --name default
    serve 2379 third
done
"""


def test_a_member_that_0_7_0_has_restored_keeps_its_ports_at_the_next_restore(programs, tmp_path):
    namespaces = ["unshare", "--net", "--pid", "--fork", "--kill-child"]
    run(*namespaces, "sh", "-ec", RESTORE_TWICE, programs, tmp_path)
