"""The extent of a turn, the hosts that need one, and what they report. Needs root."""

import errno
import fcntl
import json
import os
from pathlib import Path

import pytest
from fixture.fleet import request
from fixture.processes import TIMEOUT, wait_for
from fixture.turns import open_rollout, start_daemons


@pytest.fixture(scope="module")
def daemons(programs, shared_processes):
    return start_daemons(programs, shared_processes)


@pytest.fixture
def rollout(processes, daemons, request):
    with open_rollout(processes, daemons, getattr(request, "param", "v2")) as opened:
        yield opened

    release_instances(opened)


def release_instances(rollout):
    """Forget the services of a test, so that their host is not down in the next one. Without systemd, a stop counts as a crash."""

    def list_instances():
        return json.loads(request(rollout.member.as_root(), "GET", "/v2/rollouts")[1]).get("instances", [])

    if list_instances():
        wait_for(lambda: all(instance["health"] == "failed" for instance in list_instances()), "the services are down")
        rollout.admin.ctl("rollout", "release", rollout.admin.name)


def announce(rollout):
    """Announce a service of the first host while the file `down` does not exist."""
    host = rollout.admin
    options = ["--check", "[ ! -e down ]", "--check-interval", "1", "--check-timeout", "25", "--stop-delay", "1"]
    arguments = ["announce", *options, f"/services/{host.name}/a", "x"]
    process = host.processes.start("announcer", *host.etcdctl, *arguments, cwd=host.folder)
    host.processes.callback(lambda: (process.terminate(), process.wait(TIMEOUT)))
    wait_for(lambda: is_announced(rollout), "the service is announced")


def is_announced(rollout):
    return '"announced"' in request(rollout.member.as_root(), "GET", "/v2/local/report")[1]


def count_lines(path):
    return path.read_text().count("\n") if path.exists() else 0


def test_a_service_that_dies_after_verify_stops_at_one_host(rollout):
    # Files that are in place are adopted, without a hold.
    for host in rollout.hosts:
        host.file.write_text("first")
    rollout.start(verify="! grep -q dies app.conf || mkdir passed-once", healthy_for=None)
    rollout.admin.put("dies")
    first, others = rollout.find_first("dies")
    first.wait_for("rolled back", "first", "after passing for")
    assert rollout.wait_for_halt()["step"] == "hold"
    assert [host.count("begins", "dies") for host in others] == [0, 0]


def test_the_default_hold_ends_once_a_host_has_passed(rollout):
    # The settings are part of what has passed, so these two hosts have the same.
    common = {"once": True, "templates": None, "on_failure": None, "environment": None, "healthy_for": None}
    for host in rollout.hosts[1:]:
        rollout.start(host, command="rm verified", verify="echo >>verified", **common)
    held, skipped = (count_lines(host.folder / "verified") for host in rollout.hosts[1:])
    assert held > skipped == 1


def withdraw_in_turn(rollout, **settings):
    """Let the first host run its command for the value `two`, after which its service is not announced."""
    host = rollout.admin
    rollout.start(host, verify="echo >>verified", **settings)
    announce(rollout)
    hold = host.flag("hold-two")
    host.put("two")
    host.wait_for_count("begins", "two")
    down = host.flag("down")
    wait_for(lambda: not is_announced(rollout), "the service is withdrawn")
    hold.unlink()
    host.wait_for_count("serves", "two")
    return host, down


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_turn_lasts_until_the_service_is_announced_also_across_a_restart(rollout, is_killed):
    host, down = withdraw_in_turn(rollout)
    if is_killed:
        host.kill()
    else:
        host.process.terminate()
        assert host.process.wait(TIMEOUT) == 0
    (host.folder / "verified").unlink()
    host.start()
    wait_for(lambda: count_lines(host.folder / "verified") > 2, "verify has passed, and is repeated")
    assert rollout.read_host(host)["hasTurn"]
    down.unlink()
    rollout.wait_until_applied("two")
    assert is_announced(rollout) and host.count("begins", "two") == 1 + is_killed


def test_a_service_that_does_not_return_fails_the_change(rollout):
    host, down = withdraw_in_turn(rollout, timeout=5)
    halt = rollout.wait_for_halt()
    assert halt["step"] == "return" and "/services/n1/a" in halt["output"]
    down.unlink()
    rollout.wait_for_phase(host, "rolled-back")


def test_a_corrected_value_ends_the_wait_for_an_announcer(rollout):
    host, _ = withdraw_in_turn(rollout)
    host.put("three")
    host.wait_for_count("serves", "three")
    assert not rollout.read()["halt"]


def test_a_value_that_is_set_back_lets_the_rollback_finish(rollout):
    host = rollout.admin
    rollout.start(host, verify="[ ! -e starting ] || ! echo >>tries")
    starting, tries = host.flag("starting"), host.folder / "tries"
    host.put("bad")
    host.wait_for_count("serves", "first", 2)
    host.put("first")
    before = count_lines(tries)
    wait_for(lambda: count_lines(tries) > before + 2, "verify goes on")
    starting.unlink()
    rollout.wait_for_phase(host, "applied")
    assert host.count("begins", "first") == 2


@pytest.mark.parametrize("failure", ["false", "sleep 300"])
def test_a_corrected_value_ends_a_verify(rollout, failure):
    rollout.start(verify=f"! grep -q wrong app.conf || {failure}")
    rollout.admin.put("wrong")
    first, others = rollout.find_first("wrong")
    for host in others:
        rollout.wait_for_phase(host, "waiting")
    rollout.admin.put("first")
    first.wait_for_count("serves", "first", 2)
    rollout.wait_until_applied("first")


def test_the_first_run_of_a_live_service_takes_turns_and_rolls_back_to_no_file(rollout):
    rollout.admin.put("bad")
    rollout.join(*rollout.hosts, verify="exit 0")
    first, others = rollout.find_first("bad")
    first.wait_for("rolled back", None)
    for host in others:
        host.wait_for("halted", None)
    assert [event for _, event, _ in first.read_journal()] == ["begins", "fails", "begins", "serves"]


def test_the_first_run_of_a_once_hook_needs_a_turn_for_values_that_are_not_proven(rollout):
    live, busy, idle = rollout.hosts
    rollout.start(busy)
    hold = busy.flag("hold-two")
    live.put("two")
    busy.wait_for_count("begins", "two")
    announce(rollout)
    rollout.join(live, idle, once=True, templates=None, on_failure=None, healthy_for=0)
    for host in live, idle:
        host.wait_for("waiting for its turn", None, "w1 has the turn")
    assert "host forget" not in json.dumps(live.read_status()), "that advice is only for a silent host"
    hold.unlink()
    for host in live, idle:
        host.wait_for_count("serves", "")


@pytest.mark.parametrize("has_default_file", [False, True])
def test_a_faulty_new_host_keeps_retrying_and_halts_nothing(rollout, has_default_file):
    working, faulty, later = rollout.hosts
    rollout.start(working)
    fault = faulty.flag("fail-first")
    if has_default_file:
        faulty.file.write_text("default")
    rollout.join(faulty)
    rollout.wait_for_phase(faulty, "rolled-back")
    later.file.write_text("default")
    rollout.start(later)
    fault.unlink()
    faulty.wait_until_settled("first")


@pytest.mark.parametrize("rollout", ["v2", "v3"], indirect=True)
def test_a_new_host_gets_the_last_state_that_passed_during_a_halt(rollout):
    old, _, new = rollout.hosts
    rollout.start(old)
    old.put("bad")
    rollout.wait_for_phase(old, "rolled-back")
    rollout.join(new)
    new.wait_for("halted", "first")
    assert (new.count("serves", "first"), new.count("begins", "bad")) == (1, 0)
    old.put("two")
    rollout.wait_until_applied("two")


@pytest.mark.parametrize("rollout", ["v3"], indirect=True)
@pytest.mark.parametrize("is_tracked", [False, True])
def test_only_the_history_has_a_compacted_state(rollout, is_tracked):
    old, _, new = rollout.hosts
    if is_tracked:
        old.ctl("history", "--api", "v3", "--track", "/config/app")
        old.processes.callback(old.ctl, "history", "--api", "v3", "--untrack", "/config/app")
    rollout.start(old)
    old.put("bad")
    rollout.wait_for_phase(old, "rolled-back")
    old.ctl("v3", "compaction", str(rollout.wait_for_halt()["index"]))
    rollout.join(new)
    new.wait_for("halted", *(["first"] if is_tracked else [None, "the last state that passed cannot be read"]))


@pytest.mark.parametrize("on_failure", ["rollback", None])
def test_files_that_a_boot_has_lost_need_no_turn(rollout, on_failure):
    stuck, rebooted, _ = rollout.hosts
    rollout.start(stuck, rebooted, on_failure=on_failure)
    rebooted.kill()
    rebooted.file.unlink()
    stuck.flag("hold-first")
    stuck.file.write_text("edited")
    stuck.wait_for_count("begins", "first", 2)
    rebooted.start().wait_for_count("serves", "first", 2)
    rollout.wait_for_phase(rebooted, "applied")


def test_a_drained_host_is_skipped_and_catches_up(rollout):
    admin, drained, _ = rollout.hosts
    rollout.start()
    admin.ctl("host", "drain", drained.name)
    try:
        admin.put("two")
        assert drained.name in rollout.ctl("wait", "--timeout", "55s")
        drained.wait_for("waiting for its turn", "first", "drained")
    finally:
        admin.ctl("host", "resume", drained.name)
    rollout.wait_until_applied("two")


def test_two_hooks_of_a_service_take_one_host_at_a_time(rollout):
    rollout.start()
    for host in rollout.hosts:
        other = json.loads(host.hook_file.read_text())
        other["templates"][0]["dest"] += ".2"
        host.kill()
        host.hook_file.with_stem("other").write_text(json.dumps(other).replace("1 app.conf", "1 app.conf.2"))
        host.start().wait_for_count("serves", "first", 2)
    rollout.admin.put("two")
    rollout.wait_until_applied("two")
    assert [event for _, event, value in rollout.admin.read_journal() if value == "two"] == ["begins", "serves"] * 6


def start_with_small_disk(rollout, name):
    """Start the first host with a tmpfs at `state` or `dest`, and return the path of a file there."""
    host = rollout.admin
    for folder in ("state", "dest"):
        (host.folder / folder).mkdir(0o755)
    host.file.symlink_to("dest/app.conf")
    host.wrapper = ["unshare", "--mount", "sh", "-ec", 'mount -t tmpfs -o size=256k,mode=755 none "$0"; exec "$@"', name]
    # The good file is larger than any other.
    inline = "{% set value = get('/config/app/value') %}{{ value }}\n{{ 'x' * 9000 if value == 'first' else '' }}"
    rollout.start(host, templates=[{"dest": str(host.folder / "dest/app.conf"), "inline": inline}])
    inside = Path(f"/proc/{host.process.pid}/root{host.folder}")
    host.file, host.state = inside / "app.conf", inside / "state"
    wait_for(lambda: host.read_status().get("status") == "up to date", "the status file exists")
    return host, inside / name / "filler"


def fill(path):
    with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
        path.write_bytes(bytes(1 << 20))


@pytest.mark.parametrize("disk", ["state", "dest"])
def test_a_host_with_a_full_disk_gives_its_turn_back(rollout, disk):
    host, filler = start_with_small_disk(rollout, disk)
    before, other = host.read(), rollout.hosts[1]
    fill(filler)
    host.put("two")
    host.wait_for("failing", before, "No space left")
    wait_for(lambda: f"{disk}/" in (rollout.read_host(host).get("reason") or ""), "the status names the file")
    other.file.write_text("default")
    rollout.join(other)
    other.wait_until_settled("two")
    filler.unlink()
    host.wait_for_count("serves", "two")
    assert host.count("begins", "first") == 1


def fill_during(host, filler, value):
    hold = host.flag(f"hold-{value}")
    host.put(value)
    host.wait_for_count("begins", value)
    fill(filler)
    hold.unlink()


def test_a_disk_that_fills_during_a_good_change_restarts_nothing(rollout):
    host, filler = start_with_small_disk(rollout, "state")
    good = (host.state / "app.good").read_text()
    fill_during(host, filler, "two")
    rollout.wait_until_applied("two\n")
    filler.unlink()
    host.put("two")
    wait_for(lambda: (host.state / "app.good").read_text() != good, "the good files are saved")
    assert [value for _, event, value in host.read_journal() if event == "begins"] == ["first", "two"]


@pytest.mark.parametrize("disk", ["state", "dest"])
def test_a_rollback_works_on_a_full_disk(rollout, disk):
    host, filler = start_with_small_disk(rollout, disk)
    before = host.read()
    fill_during(host, filler, "bad")
    rollout.wait_for_phase(host, "rolled-back")
    assert (host.read(), host.count("begins", "first")) == (before, 2)


@pytest.mark.parametrize("fits", [False, True])
def test_a_rollback_in_place_writes_all_or_nothing(rollout, fits):
    host, filler = start_with_small_disk(rollout, "dest")
    if fits:
        host.put("two")
        rollout.wait_until_applied("two\n")
    # A reader keeps the blocks of the replaced file in use.
    with host.file.open() as good:
        fill_during(host, filler, "bad")
        rollout.wait_for_phase(host, "rolled-back" if fits else "failed")
        assert host.read() == (good.read() if fits else "bad\n")
    rollout.wait_for_phase(host, "rolled-back")


@pytest.mark.parametrize("step", ["check", "command", "verify"])
def test_a_halt_has_the_last_output_of_its_step(rollout, step):
    host, script = rollout.admin, "seq 30000; echo connection refused; exit 7"
    checked = {"templates": [{"dest": str(host.file), "inline": "x", "check": script}]}
    host.put("first")
    rollout.join(host, timeout=2 if step == "verify" else None, **(checked if step == "check" else {step: script}))
    halt = rollout.wait_for_halt()
    assert halt["step"] == step and halt["output"].endswith("\n30000\nconnection refused")
    assert "\n15000\n" in host.read_log() and "15000" not in halt["output"]


def test_a_daemon_that_a_command_starts_keeps_its_output(rollout):
    host = rollout.admin
    rollout.start(host, command="(until [ -e go ]; do sleep 0.05; done; echo still here) &")
    host.process.terminate()
    assert host.process.wait(TIMEOUT) == 0
    host.flag("go")
    wait_for(lambda: "still here" in host.read_log(), "the output arrives")


def test_a_host_confirms_only_the_hook_file_on_its_disk(rollout):
    host = rollout.admin
    rollout.start(host)
    host.configure(rollout={"at-once": 1}, no_such_key=1)
    rollout.ctl("wait", "--timeout", "0.5", status=5)
    wait_for(lambda: "hook check" in (rollout.read_host(host).get("reason") or ""), "the status says why")
    host.configure(rollout={"at-once": 1}, templates=[{"dest": str(host.file), "inline": "bad"}])
    assert "halted" in rollout.ctl("wait", "--timeout", "55s", status=5)


@pytest.mark.parametrize("key", ["/services/web", "/backends"])
def test_a_balancer_with_turns_for_expiring_keys_gets_a_warning(rollout, daemons, key):
    host = rollout.admin
    host.ctl("set", "/backends/a", "x", "--ttl", "999")
    for turns, count in ({"at-once": 1}, 0), ({"expiring-keys": True}, 1):
        host.configure(key=key, templates=[{"dest": str(host.file), "inline": "x"}], rollout=turns)
        warnings = daemons[0].fleet.read_warnings("hook", "check", "--dir", host.hook_file.parent)
        assert warnings.count("`expiring-keys`") == count


@pytest.mark.parametrize("mode", [fcntl.LOCK_SH, fcntl.LOCK_EX])
def test_a_reader_of_a_world_readable_lock_file_cannot_hold_a_turn(rollout, mode):
    host = rollout.admin
    host.state.mkdir(0o755)
    for name in (".commands.lock", "app.rendered.lock"):
        host.flag(f"state/{name}").chmod(0o644)

    with (host.state / ".commands.lock").open() as reader:
        fcntl.flock(reader, mode)
        rollout.start(host)

    locks = [path for path in host.state.iterdir() if path.suffix in (".lock", ".claim")]
    assert [path.stat().st_mode & 0o777 for path in locks] == [0o600] * 4
