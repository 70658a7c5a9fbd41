"""Turns and rollbacks choose among releases, and every host keeps the newest expiring keys. Needs root."""

import base64
import json
import os
import shutil
import tempfile
import time
from pathlib import Path

import pytest
from fixture.fleet import request
from fixture.hooks import COMMAND, HookHost
from fixture.processes import wait_for
from fixture.turns import open_rollout, start_daemons
from test_reverse_proxy import Proxied
from test_rollout_halts import read_rollout

# The first line is the release, which the command judges. The second is a fact.
TEMPLATE = "{{ get('/config/app/value') }}\n{{ get('/config/app/primary', 'none') }}"
VERIFY = "echo $(cat app.conf) >>verified; ! grep -q 'wrong\\|dead' app.conf"
IMPLIED = {"rollout": None, "on_failure": None, "verify": VERIFY, "verify_timeout": 2}
DEFAULTS = pytest.mark.parametrize("defaults", [{}, {"rollout": {"at-once": 1}, "on_failure": "rollback"}], ids=["implied", "written"])


@pytest.fixture(scope="module")
def daemons(programs, shared_processes):
    return start_daemons(programs, shared_processes)


@pytest.fixture(params=["v2", "v3"])
def rollout(processes, daemons, request):
    with open_rollout(processes, daemons, request.param) as opened:
        opened.admin.put("n0", name="primary")
        remove_primary(opened.admin)
        yield opened


def configure(host, dest=None, template=TEMPLATE, **settings):
    return host.configure(templates=[{"dest": str(dest or host.file), "inline": template}], **IMPLIED | settings)


def start(rollout, /, **settings):
    rollout.admin.put("first")
    for host in rollout.hosts:
        configure(host, **settings).start()
    for host in rollout.hosts:
        host.wait_for("up to date", "first\nnone")


def put_primary(host, name, key="primary"):
    if host.api == "v2":
        host.ctl("set", f"/config/app/{key}", name, "--ttl", "600")
    else:
        lease = host.ctl("v3", "lease", "grant", "600").split()[1]
        host.ctl("v3", "put", f"/config/app/{key}", name, "--lease", lease)


def remove_primary(host, key="primary"):
    host.ctl(*(["v3", "del"] if host.api == "v3" else ["rm"]), f"/config/app/{key}")


def list_primaries(host):
    """List the successive primaries with which the host has run `verify`."""
    names = [line.split()[1] for line in (host.folder / "verified").read_text().splitlines() if len(line.split()) == 2]
    return [name for index, name in enumerate(names) if names[index - 1 : index] != [name]]


def start_offline(host):
    """Start the hook as after a power cut that the cluster has not survived."""
    online = host.etcdctl
    host.etcdctl = [*online[:-1], f"unix://{host.folder}/no.sock"]
    host.start()
    host.etcdctl = online


@pytest.fixture
def tmpfs(rollout):
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        assert os.stat(folder).st_dev != os.stat(rollout.admin.folder).st_dev, "the state directory must be on a disk"
        yield Path(folder)
    for host in rollout.hosts:
        forget_tmpfs(host)


def forget_tmpfs(host):
    """Remove what the hook keeps on a tmpfs, as a reboot does."""
    pointer = host.state / "app.volatile"
    if pointer.exists():
        shutil.rmtree(json.loads(pointer.read_text()), ignore_errors=True)


def read_state(host):
    stored = b"".join(path.read_bytes() for path in host.state.rglob("*") if path.is_file())
    return stored.replace(str(host.folder).encode(), b"")


@DEFAULTS
def test_a_bad_value_reaches_one_host_and_all_follow_a_failover_during_the_halt(rollout, defaults):
    start(rollout, **defaults)
    rollout.admin.put("wrong")
    first, others = rollout.find_first("wrong")
    first.wait_for("rolled back", "first\nnone")

    put_primary(rollout.admin, "n1")
    first.wait_for("rolled back", "first\nn1")
    for host in others:
        host.wait_for("halted", "first\nn1")

    # The release that last passed outlives the hook's process.
    others[0].kill()
    others[0].start()
    put_primary(rollout.admin, "n2")
    for host in others:
        host.wait_for("halted", "first\nn2")
    first.wait_for("rolled back", "first\nn2")
    assert [host.count("begins", "wrong") for host in (first, *others)] == [1, 0, 0]

    rollout.admin.put("second")
    rollout.wait_until_applied("second\nn2")


def test_all_follow_their_first_expiring_key_while_a_bad_template_is_halted(rollout):
    start(rollout)
    for host in rollout.hosts:
        configure(host, template=TEMPLATE + "\nwrong")
    rollout.wait_for_halt()
    for host in rollout.hosts:
        wait_for(lambda host=host: host.read_status().get("status") in ("halted", "rolled back"), f"{host.name} has the edit")

    put_primary(rollout.admin, "n1")
    wait_for(lambda: {host.read() for host in rollout.hosts} == {"first\nn1"}, "all hosts follow the primary")


def test_the_copy_of_an_expired_key_is_pruned_during_a_halt(rollout):
    def list_copies():
        return {tuple(sorted(os.listdir(host.folder / "peers"))) for host in rollout.hosts}

    rollout.admin.put("first")
    rollout.admin.put("x", name="peers/fixed")
    put_primary(rollout.admin, "x", key="peers/n1")
    for host in rollout.hosts:
        configure(host, prune=True, files=[{"dest": str(host.folder / "peers"), "copy-dir": "/config/app/peers"}]).start()
    for host in rollout.hosts:
        host.wait_for("up to date", "first\nnone")
    assert list_copies() == {("fixed", "n1")}

    rollout.admin.put("wrong")
    rollout.find_first("wrong")[0].wait_for("rolled back", "first\nnone")
    remove_primary(rollout.admin, key="peers/n1")
    wait_for(lambda: list_copies() == {("fixed",)}, "all hosts remove the copy")
    assert rollout.read()["halt"] and {host.read() for host in rollout.hosts} == {"first\nnone"}


@DEFAULTS
def test_an_expiring_key_takes_no_turn_and_is_not_rolled_back(rollout, defaults):
    start(rollout, **defaults)
    holds = [host.flag("hold-first") for host in rollout.hosts]
    put_primary(rollout.admin, "n1")
    for host in rollout.hosts:
        host.wait_for_count("begins", "first", 2)
    for hold in holds:
        hold.unlink()

    put_primary(rollout.admin, "dead")
    for host in rollout.hosts:
        host.wait_for("failing", "first\ndead", "verify")
    assert not rollout.read()["halt"]

    put_primary(rollout.admin, "n2")
    for host in rollout.hosts:
        host.wait_for("up to date", "first\nn2")
        assert list_primaries(host)[-2:] == ["dead", "n2"]


def test_expiring_keys_take_turns_if_the_hook_asks_for_that(rollout):
    start(rollout, rollout={"expiring-keys": True})
    put_primary(rollout.admin, "dead")
    rollout.wait_for_halt()
    assert sorted(host.read() for host in rollout.hosts) == ["first\ndead", "first\nnone", "first\nnone"]

    put_primary(rollout.admin, "n2")
    rollout.wait_until_applied("first\nn2")


def test_a_ttl_over_a_permanent_key_is_rolled_back_and_can_be_corrected_with_a_ttl(rollout):
    start(rollout)
    put_primary(rollout.admin, "wrong", key="value")
    first, others = rollout.find_first("wrong")
    first.wait_for("rolled back", "first\nnone")

    put_primary(rollout.admin, "n1")
    first.wait_for("rolled back", "first\nn1")
    for host in others:
        host.wait_for("halted", "first\nn1")
    assert [host.count("begins", "wrong") for host in (first, *others)] == [1, 0, 0]

    put_primary(rollout.admin, "second", key="value")
    for host in rollout.hosts:
        host.wait_for("up to date", "second\nn1")


def test_a_ttl_reaches_one_host_although_the_hosts_have_once_passed_without_the_key(rollout):
    start(rollout)
    rollout.admin.put("n1", name="primary")
    rollout.wait_until_applied("first\nn1")

    put_primary(rollout.admin, "dead")
    rollout.wait_for_halt()
    assert ["dead" in list_primaries(host) for host in rollout.hosts].count(True) == 1


def test_a_hook_with_only_a_command_rolls_back(rollout):
    start(rollout, verify=None, verify_timeout=None)
    rollout.admin.put("bad")
    for host in rollout.hosts:
        host.wait_for("rolled back", "first\nnone")


def test_neither_a_failover_nor_a_rollback_runs_an_edited_command(rollout):
    start(rollout)
    for host in rollout.hosts:
        configure(host, command="echo >>broken; false")
    rollout.wait_for_halt()

    put_primary(rollout.admin, "n1")
    for host in rollout.hosts:
        wait_for(lambda host=host: list_primaries(host)[-1] == "n1", f"{host.name} follows the failover")
    assert [(host.folder / "broken").exists() for host in rollout.hosts].count(True) == 1
    for host in rollout.hosts:
        host.wait_for("rolled back" if (host.folder / "broken").exists() else "halted", "first\nn1")

    # The correction is tried at once, although no key changes.
    for host in rollout.hosts:
        configure(host, command=f"echo >>corrected; {COMMAND}")
    for host in rollout.hosts:
        wait_for((host.folder / "corrected").exists, f"{host.name} runs the corrected command")
        host.wait_for("up to date", "first\nn1")


def test_an_edit_of_the_key_is_rolled_back_like_any_other_edit(rollout):
    host = rollout.admin
    host.put("first")
    configure(host).start().wait_for("up to date", "first\nnone")

    configure(host, key=["/config/other", "/config/app"], command="echo >>broken; false")
    host.wait_for("rolled back", "first\nnone")

    put_primary(host, "n1")
    wait_for(lambda: list_primaries(host)[-1] == "n1", "the host follows the failover with the command that has passed")
    assert (host.folder / "broken").read_text() == "\n"


def test_a_hook_that_has_saved_no_definition_rolls_its_first_edit_back(rollout):
    host = rollout.admin
    host.put("first")
    configure(host).start().wait_for("up to date", "first\nnone")
    host.put("bad")
    host.wait_for("rolled back", "first\nnone")
    host.kill()

    # Release 0.9.0 has not saved the text of a local hook.
    path = host.state / "app.rendered"
    record = json.loads(path.read_text())
    del record["hook_file"]
    path.write_text(json.dumps(record))
    host.start()
    put_primary(host, "n1")
    wait_for(lambda: list_primaries(host)[-1] == "n1", "the host follows the first failover")

    configure(host, command="echo >>broken; false")
    wait_for((host.folder / "broken").exists, "the host tries the edit")
    put_primary(host, "n2")
    wait_for(lambda: list_primaries(host)[-1] == "n2", "the host follows the failover with the command that has passed")


@pytest.mark.parametrize("is_online", [True, False], ids=["online", "offline"])
def test_a_restart_during_a_rollback_brings_no_former_primary_back(rollout, is_online):
    host = rollout.admin
    host.put("first")
    put_primary(host, "n1")
    configure(host, verify_timeout=10).start().wait_for("up to date", "first\nn1")

    # The failover makes the change begin again, and its command then fails.
    host.put("wrong")
    host.wait_for_count("serves", "wrong")
    hold = host.flag("hold-first")
    host.flag("fail-wrong")
    put_primary(host, "n2")
    host.wait_for_count("begins", "first", 2)
    host.kill()
    hold.unlink()

    if is_online:
        host.start()
    else:
        start_offline(host)
    wait_for(lambda: host.read_progress() != "settled" and "undone" in host.read_progress(), "the rollback passes")
    assert (host.read(), list_primaries(host)[-1]) == ("first\nn2", "n2")
    assert list_primaries(host).count("n1") == 1


def test_a_rollback_does_not_go_behind_a_primary_that_has_passed(rollout):
    host = rollout.admin
    host.put("first")
    host.put("n1", name="primary")
    configure(host).start().wait_for("up to date", "first\nn1")
    put_primary(host, "n2")
    host.wait_for("up to date", "first\nn2")

    hold = host.flag("hold-bad")
    host.put("bad")
    host.wait_for_count("begins", "bad")
    host.put("n2", name="primary")
    hold.unlink()
    host.wait_for("rolled back", "first\nn2")
    assert list_primaries(host) == ["n1", "n2"]


def test_a_rollback_brings_no_older_expiring_value_back(rollout):
    start(rollout)
    put_primary(rollout.admin, "n1")
    rollout.wait_until_applied("first\nn1")

    holds = [host.flag("hold-bad") for host in rollout.hosts]
    rollout.admin.put("bad")
    first, others = rollout.find_first("bad")
    put_primary(rollout.admin, "n2")
    for host in others:
        host.wait_for("waiting for its turn", "first\nn2")
    for hold in holds:
        hold.unlink()

    first.wait_for("rolled back", "first\nn2")
    assert list_primaries(first) == ["none", "n1", "n2"]


def test_a_rollback_does_not_wait_for_a_key_that_has_expired_during_the_change(rollout):
    host = rollout.admin
    host.put("first")
    put_primary(host, "n1")
    configure(host, template=TEMPLATE.replace(", 'none'", "")).start().wait_for("up to date", "first\nn1")

    hold = host.flag("hold-bad")
    host.put("bad")
    host.wait_for_count("begins", "bad")
    remove_primary(host)
    hold.unlink()

    host.wait_for_count("serves", "first", 2)
    assert host.read() == "first\nn1"
    put_primary(host, "n2")
    host.wait_for("rolled back", "first\nn2")


def test_a_rollback_keeps_the_newer_expiring_value_of_its_change_once_that_has_vanished(rollout):
    host = rollout.admin
    host.put("first")
    put_primary(host, "n1")
    configure(host, template=TEMPLATE.replace(", 'none'", ""), verify_timeout=10).start().wait_for("up to date", "first\nn1")

    # A failover during `verify` makes the change begin again with the new primary.
    host.put("wrong")
    host.wait_for_count("serves", "wrong")
    hold = host.flag("hold-wrong")
    put_primary(host, "n2")
    host.wait_for_count("begins", "wrong", 2)
    assert host.read() == "wrong\nn2"

    remove_primary(host)
    host.flag("fail-wrong")
    hold.unlink()
    host.wait_for_count("serves", "first", 2)
    assert host.read() == "first\nn2"


def test_a_repeated_rollback_brings_no_former_primary_back(rollout):
    host = rollout.admin
    host.put("first")
    put_primary(host, "n1")
    template = TEMPLATE.replace(", 'none'", "") + "{% if get('/config/app/mark', '') %}{% endif %}"
    configure(host, template=template).start().wait_for("up to date", "first\nn1")

    hold = host.flag("hold-bad")
    host.put("bad")
    host.wait_for_count("begins", "bad")
    put_primary(host, "n2")

    # While a command runs, only a template's warning shows that the hook has rendered newer keys.
    put_primary(host, "true", key="mark")
    wait_for(lambda: "warning" in host.read_log(), "the hook has rendered the new primary")
    remove_primary(host, key="mark")

    # The first attempt of the rollback has the new primary, and fails after that key has vanished.
    rollback_hold, failure = host.flag("hold-first"), host.flag("fail-first")
    hold.unlink()
    host.wait_for_count("begins", "first", 2)
    assert host.read() == "first\nn2"
    remove_primary(host)
    rollback_hold.unlink()

    host.wait_for_count("begins", "first", 3)
    assert host.read() == "first\nn2"
    failure.unlink()


def test_frequent_expiring_keys_do_not_keep_a_bad_value_from_failing(rollout):
    start(rollout)
    rollout.admin.put("wrong")
    first, _ = rollout.find_first("wrong")
    names = (f"n{number}" for number in range(10**6))

    def has_halted():
        put_primary(rollout.admin, next(names))
        return rollout.read()["halt"]

    wait_for(has_halted, "the rollout halts")
    put_primary(rollout.admin, "last")
    first.wait_for("rolled back", "first\nlast")


@pytest.mark.parametrize("settings", [{}, {"verify": None, "verify_timeout": None, "rollout": {"at-once": 1}, "on_failure": "rollback"}])
def test_a_new_hook_takes_turns_and_removes_its_bad_file(rollout, settings):
    rollout.admin.put("bad")
    for host in rollout.hosts:
        configure(host, **settings).start()

    first, others = rollout.find_first("bad")
    first.wait_for("rolled back", None)
    for host in others:
        host.wait_for("halted", None)
    assert [host.count("begins", "bad") for host in others] == [0, 0]

    rollout.admin.put("first")
    rollout.wait_until_applied("first\nnone")


def test_the_other_choices_give_all_hosts_the_value_at_once_and_keep_it(rollout):
    rollout.admin.put("first")
    for host in rollout.hosts:
        configure(host, rollout=False, on_failure="continue").start().wait_for("up to date", "first\nnone")

    rollout.admin.put("wrong")
    for host in rollout.hosts:
        host.wait_for("failing", "wrong\nnone")
    assert rollout.list_registered() == []


def test_a_hook_that_gains_turns_does_not_repeat_its_rolled_back_change(rollout):
    host = rollout.admin
    host.put("first")
    configure(host, rollout=False, on_failure="rollback").start().wait_for("up to date", "first\nnone")
    host.put("wrong")
    host.wait_for("rolled back", "first\nnone")
    host.kill()

    configure(host, on_failure="rollback").start()
    rollout.wait_for_halt()
    host.wait_for("rolled back", "first\nnone")
    assert host.count("begins", "wrong") == 1


@pytest.mark.parametrize("has_passed", [False, True])
def test_a_hook_that_gains_a_rollback_keeps_the_files_of_its_failing_change(rollout, has_passed):
    host = rollout.admin
    configure(host, rollout=False, on_failure="continue")
    if has_passed:
        host.put("first")
        host.start().wait_for("up to date", "first\nnone")
    host.put("wrong")
    if not has_passed:
        host.start()
    host.wait_for("failing", "wrong\nnone")
    host.kill()

    earlier = len(host.read_journal())
    configure(host).start()
    host.wait_for_count("begins", "wrong", host.count("begins", "wrong") + 2)
    assert (rollout.read()["halt"], host.read()) == (None, "wrong\nnone")

    # The rollback of the next failure restores the files that were in use, and not their backups.
    host.put("wronger")
    host.wait_for_count("begins", "wronger")
    wait_for(lambda: host.read_journal()[-1][2] == "wrong", "the rollback runs the command")
    assert {value for _, _, value in host.read_journal()[earlier:]} == {"wronger", "wrong"}
    assert host.read() == "wrong\nnone"


@pytest.mark.parametrize("guard", [{}, {"verify": None, "verify_timeout": None}])
def test_a_hook_that_is_failing_when_it_gains_turns_halts_nothing_and_recovers_by_itself(rollout, guard):
    rollout.admin.put("first")
    obstacles = [host.flag("fail-second") for host in rollout.hosts[:2]]
    for host in rollout.hosts:
        configure(host, rollout=False, on_failure="continue", **guard).start().wait_for("up to date", "first\nnone")

    rollout.admin.put("second")
    for host, condition in zip(rollout.hosts, ["failing", "failing", "up to date"]):
        host.wait_for(condition, "second\nnone")
        host.kill()

    for host in rollout.hosts:
        configure(host).start()
    for host in rollout.hosts[:2]:
        host.wait_for_count("fails", "second", host.count("fails", "second") + 2)
    assert not rollout.read()["halt"]

    for obstacle in obstacles:
        obstacle.unlink()
    for host in rollout.hosts:
        host.wait_for("up to date", "second\nnone")
    rollout.wait_until_applied("second\nnone")


def test_without_turns_a_failed_command_is_tried_again_after_its_rollback(rollout):
    host = rollout.admin
    host.put("first")
    configure(host, rollout=False).start().wait_for("up to date", "first\nnone")

    obstacle = host.flag("fail-second")
    host.put("second")
    host.wait_for_count("serves", "first", 3)
    obstacle.unlink()
    host.wait_for("up to date", "second\nnone")


@pytest.mark.parametrize("turns", [None, False])
def test_a_restart_after_a_failover_does_not_repeat_a_rolled_back_change(rollout, turns):
    host = rollout.admin
    host.put("first")
    configure(host, rollout=turns).start().wait_for("up to date", "first\nnone")
    host.put("wrong")
    host.wait_for("rolled back", "first\nnone")
    put_primary(host, "n1")
    host.wait_for("rolled back", "first\nn1")

    host.process.terminate()
    host.process.wait()
    host.start().wait_for("rolled back", "first\nn1")
    put_primary(host, "n2")
    host.wait_for("rolled back", "first\nn2")
    assert host.count("begins", "wrong") == 1


@DEFAULTS
def test_what_a_hook_writes_to_a_tmpfs_stays_off_the_disk(rollout, tmpfs, defaults):
    host = rollout.admin
    dest = tmpfs / "app.conf"
    host.file.symlink_to(dest)

    # In base64, this value begins with c2VjcmV0.
    host.put("secret")
    put_primary(host, "secret1")
    configure(host, dest, **defaults).start().wait_for("up to date", "secret\nsecret1")
    host.put("wrong")
    host.wait_for("rolled back", "secret\nsecret1")

    # A reboot empties the tmpfs.
    host.kill()
    dest.unlink()
    forget_tmpfs(host)
    host.start().wait_for("rolled back", "secret\nsecret1")
    assert b"secret" not in read_state(host) and b"c2VjcmV0" not in read_state(host)


@pytest.mark.parametrize("rollout", ["v3"], indirect=True)
def test_a_hook_with_a_file_on_a_tmpfs_follows_a_failover_without_the_history(rollout, tmpfs):
    host = rollout.admin
    host.file.symlink_to(tmpfs / "app.conf")
    host.put("first")
    put_primary(host, "n1")
    configure(host, tmpfs / "app.conf").start().wait_for("up to date", "first\nn1")
    host.put("wrong")
    host.wait_for("rolled back", "first\nn1")
    host.kill()

    host.ctl("history", "--untrack", "/config/app", "--api", "v3")
    revision = json.loads(host.ctl("v3", "get", "/config/app/value", "-w", "json"))["header"]["revision"]
    host.ctl("v3", "compaction", str(revision))
    host.start()
    put_primary(host, "n2")
    host.wait_for("rolled back", "first\nn2")
    host.ctl("history", "--track", "/config/app", "--api", "v3")


@pytest.mark.parametrize("reboots", [False, True], ids=["restart", "reboot"])
def test_a_hook_with_a_file_on_a_tmpfs_keeps_a_key_that_is_made_permanent(rollout, tmpfs, reboots):
    host = rollout.admin
    host.put("first")
    put_primary(host, "n1")
    second = {"dest": str(tmpfs / "second.conf"), "inline": "{{ get('/config/app/standby', '') }}"}
    configure(host, files=[second]).start().wait_for("up to date", "first\nn1")
    host.put("wrong")
    host.wait_for("rolled back", "first\nn1")
    host.kill()
    if reboots:
        (tmpfs / "second.conf").unlink()
        forget_tmpfs(host)

    host.put("n1", name="primary")
    put_primary(host, "n3", key="standby")
    try:
        host.start()
        wait_for(lambda: (tmpfs / "second.conf").exists() and (tmpfs / "second.conf").read_text() == "n3", "the host adds the standby")
        host.wait_for("rolled back", "first\nn1")
        assert list_primaries(host) == ["n1"]
    finally:
        remove_primary(host, key="standby")


def test_hook_write_gives_the_last_passed_release_and_the_present_primary_during_a_halt(rollout):
    start(rollout)
    put_primary(rollout.admin, "n1")
    rollout.wait_until_applied("first\nn1")
    rollout.admin.put("wrong")
    first, others = rollout.find_first("wrong")
    first.wait_for("rolled back", "first\nn1")

    for host in first, others[0]:
        host.kill()
        host.file.unlink()
    put_primary(rollout.admin, "n2")

    for host, condition in (first, "rolled back"), (others[0], "halted"):
        host.hook("write", "app", "--dir", host.hook_file.parent, "--wait", "5")
        assert host.read() == "first\nn2"

        runs = host.count("serves", "first")
        host.start().wait_for_count("serves", "first", runs + 1)
        host.wait_for(condition, "first\nn2")


def test_a_key_that_becomes_permanent_in_a_halted_change_keeps_its_value_in_force(rollout):
    start(rollout, template=TEMPLATE + "{{ get('/config/app/standby', '') }}")
    for name in "n1", "n2":
        put_primary(rollout.admin, name)
        rollout.wait_until_applied(f"first\n{name}")

    rollout.admin.put("dead", name="primary")
    rollout.wait_for_halt()
    put_primary(rollout.admin, "+n3", key="standby")
    for host in rollout.hosts:
        wait_for(lambda host=host: host.read() == "first\nn2+n3", f"{host.name} adds the standby to the primary")
        assert not any(name.startswith("none") for name in list_primaries(host)[1:])
    remove_primary(rollout.admin, key="standby")


@pytest.mark.parametrize("restart", ["after", "during", "with hook write"])
def test_a_key_that_becomes_permanent_keeps_its_value_in_force_across_a_restart(rollout, restart):
    start(rollout, template=TEMPLATE + "{{ get('/config/app/standby', '') }}")
    for name in "n1", "n2":
        put_primary(rollout.admin, name)
        for host in rollout.hosts:
            host.wait_for("up to date", f"first\n{name}")

    host = rollout.hosts[-1]
    if restart != "after":
        host.kill()
    rollout.admin.put("dead", name="primary")
    rollout.wait_for_halt()
    if restart == "after":
        wait_for(lambda: host.read_status().get("status") in ("halted", "rolled back"), "the host has seen the change")
        host.kill()

    put_primary(rollout.admin, "+n3", key="standby")
    try:
        if restart == "with hook write":
            host.hook("write", "app", "--dir", host.hook_file.parent, "--wait", "5")
            assert host.read() == "first\nn2+n3"

        host.start()
        wait_for(lambda: list_primaries(host)[-1].endswith("+n3"), "the host adds the standby")
        assert host.read() == "first\nn2+n3"
    finally:
        remove_primary(rollout.admin, key="standby")


def test_a_key_that_becomes_permanent_during_a_restart_brings_no_former_primary_back(rollout):
    start(rollout)
    host = rollout.hosts[-1]
    put_primary(rollout.admin, "n1")
    host.wait_for("up to date", "first\nn1")

    # The host stops before the new primary has passed there.
    hold, runs = host.flag("hold-first"), host.count("begins", "first")
    put_primary(rollout.admin, "n2")
    host.wait_for_count("begins", "first", runs + 1)
    host.kill()
    hold.unlink()

    rollout.admin.put("dead", name="primary")
    rollout.wait_for_halt()
    runs = host.count("serves", "first")
    host.start().wait_for_count("serves", "first", runs + 1)
    assert host.read() == "first\nn2"


def read_saved_facts(host):
    keys = json.loads((host.state / "app.facts").read_text())["keys"]
    return {key.removeprefix("/config/app/"): base64.b64decode(value).decode() for key, value in keys.items()}


def test_a_permanent_key_that_expires_again_brings_no_former_primary_back(rollout):
    host = rollout.admin
    host.put("first")
    put_primary(host, "n1")
    configure(host, template=TEMPLATE + "{{ get('/config/app/standby', '') }}").start()
    host.wait_for("up to date", "first\nn1")
    host.put("wrong")
    host.wait_for("rolled back", "first\nn1")

    try:
        # With this standby, no refresh passes while the primary becomes permanent, and then expires again.
        put_primary(host, "+dead", key="standby")
        wait_for(lambda: host.read() == "first\nn1+dead", "the host adds the standby")
        host.put("dead", name="primary")
        put_primary(host, "n2")
        wait_for(lambda: host.read() == "first\nn2+dead", "the host follows the failover")
        host.kill()

        put_primary(host, "+n3", key="standby")
        host.put("dead again", name="primary")
        host.start()
        wait_for(lambda: list_primaries(host)[-1].endswith("+n3"), "the host replaces the standby")
        assert host.read() == "first\nn2+n3"
    finally:
        remove_primary(host, key="standby")


def test_a_failover_saves_its_facts_before_the_command_and_leaves_the_release_alone(rollout):
    host = rollout.admin
    host.put("first")
    put_primary(host, "n1")
    configure(host).start().wait_for("up to date", "first\nn1")
    before = (host.state / "app.release").stat().st_ino

    hold, runs = host.flag("hold-first"), host.count("begins", "first")
    put_primary(host, "n2")
    host.wait_for_count("begins", "first", runs + 1)
    assert read_saved_facts(host)["primary"] == "n2"

    hold.unlink()
    host.wait_for("up to date", "first\nn2")
    assert (host.state / "app.release").stat().st_ino == before


def test_the_saved_keys_leave_the_disk_when_a_file_moves_to_a_tmpfs(rollout, tmpfs):
    host = rollout.admin
    host.put("first")
    put_primary(host, "n1")
    configure(host).start().wait_for("up to date", "first\nn1")
    assert read_saved_facts(host)["primary"] == "n1"

    host.kill()
    configure(host, dest=tmpfs / "app.conf").start()
    wait_for(lambda: not (host.state / "app.release").exists(), "the saved release is removed")
    wait_for(lambda: read_saved_facts(host)["primary"] == "", "the saved facts lose their values")


def test_a_failover_saves_no_secret_that_a_failed_edit_would_write_to_a_tmpfs(rollout, tmpfs):
    host = rollout.admin
    host.put("first")
    configure(host).start().wait_for("up to date", "first\nnone")

    files = [{"dest": str(host.file), "inline": TEMPLATE}, {"dest": str(tmpfs / "token"), "inline": "{{ get('/config/app/token', '') }}"}]
    host.configure(templates=files, **IMPLIED | {"command": "false"})
    wait_for(lambda: read_rollout(host)["halt"], "the edit halts the rollout")
    put_primary(host, "top-secret", key="token")
    put_primary(host, "n1")
    wait_for(lambda: host.read() == "first\nn1", "the host follows the failover")
    assert base64.b64encode(b"top-secret") not in read_state(host)


def send_step(rollout, hook, step):
    """Send a step of another hook on the member."""
    body = {"api": "v2", "key": "/config/other", "hook": hook, "seen": 0, "atOnce": 1, "recursive": True, "step": step}
    while (response := json.loads(request(rollout.member.as_root(), "POST", "/v2/self/rollout", body)[1]))["verdict"] != "accepted":
        body["seen"] = response["revision"]


@pytest.mark.parametrize("rollout", ["v3"], indirect=True)
def test_a_hook_beyond_the_limit_works_without_turns_and_regains_them_before_a_change(rollout):
    for number in range(256):
        send_step(rollout, f"other{number}", {"kind": "applied", "view": {"index": 1, "state": "x", "content": "x"}})

    host = rollout.admin
    host.put("first")
    configure(host).start().wait_for("up to date", "first\nnone")
    host.put("second")
    host.wait_for("up to date", "second\nnone")
    assert "256 rollouts of one host" in host.hook("status")

    send_step(rollout, "other0", {"kind": "leave"})
    host.put("wrong")
    rollout.wait_for_halt()
    host.wait_for("rolled back", "second\nnone")
    assert "takes no turns" not in host.hook("status")


@pytest.mark.parametrize("rollout", ["v3"], indirect=True)
def test_a_hook_that_is_refused_at_its_restart_waits_for_the_end_of_a_halt(rollout):
    for number in range(256):
        send_step(rollout, f"other{number}", {"kind": "applied", "view": {"index": 1, "state": "x", "content": "x"}})
    start(rollout)

    host = rollout.admin
    host.kill()
    host.put("wrong")
    rollout.wait_for_halt()
    host.start()
    wait_for(lambda: "256 rollouts of one host" in json.dumps(host.read_status()), "its turn is refused")
    time.sleep(2)
    assert host.count("begins", "wrong") == 0

    host.put("second")
    host.wait_for("up to date", "second\nnone")


@DEFAULTS
def test_a_host_without_a_daemon_takes_no_turns_and_says_so(programs, processes, defaults):
    # The member takes a forwarded request for one from another host.
    proxied = Proxied(programs, processes, "proxy_set_header X-Forwarded-For 10.0.0.9; proxy_buffering off; proxy_http_version 1.1;")
    host = HookHost(programs, processes, "client", proxied.endpoints)
    host.etcdctl += proxied.trust
    host.put("first")
    configure(host, **defaults).start().wait_for("up to date", "first\nnone")
    wait_for(lambda: "takes no turns" in host.hook("status"), "the status says so")
    host.hook("check", "--dir", host.hook_file.parent)

    host.put("wrong")
    host.wait_for("rolled back", "first\nnone")


def test_a_ttl_over_a_key_that_has_never_passed_reaches_one_host(rollout):
    start(rollout)
    rollout.admin.put("wrong", name="primary")
    rollout.wait_for_halt()
    for host in rollout.hosts:
        wait_for(lambda host=host: host.read_status().get("status") in ("halted", "rolled back"), f"{host.name} has the key")

    put_primary(rollout.admin, "dead")
    wait_for(lambda: any("dead" in list_primaries(host) for host in rollout.hosts), "a host tries the expiring key")
    first = next(host for host in rollout.hosts if "dead" in list_primaries(host))
    others = [host for host in rollout.hosts if host is not first]
    first.wait_for("rolled back", "first\nnone")

    # The key stays part of a change after a restart, and during the refresh for another expiring key.
    others[0].kill()
    others[0].start()
    put_primary(rollout.admin, "x", key="other")
    for host in others:
        host.wait_for("halted", "first\nnone")

    put_primary(rollout.admin, "n1")
    rollout.wait_until_applied("first\nn1")
    assert [host for host in rollout.hosts if "dead" in list_primaries(host)] == [first]


def test_a_host_whose_expiring_key_fails_is_not_applied(rollout):
    start(rollout)
    put_primary(rollout.admin, "dead")
    for host in rollout.hosts:
        host.wait_for("failing", "first\ndead", "verify")
    wait_for(lambda: all(host["phase"] != "applied" for host in rollout.read()["hosts"]), "no host counts as applied")
    rollout.admin.ctl("rollout", "wait", "/config/app", "--api", rollout.admin.api, status=5)

    put_primary(rollout.admin, "n1")
    rollout.wait_until_applied("first\nn1")


def test_the_removal_of_a_key_that_once_expired_reaches_one_host(rollout):
    rollout.admin.put("first")
    put_primary(rollout.admin, "n1")
    for host in rollout.hosts:
        configure(host, template=TEMPLATE.replace("none", "dead")).start()
    rollout.wait_until_applied("first\nn1")
    rollout.admin.put("n2", name="primary")
    rollout.wait_until_applied("first\nn2")

    remove_primary(rollout.admin)
    rollout.wait_for_halt()
    for host in rollout.hosts:
        wait_for(lambda host=host: host.read_status().get("status") in ("halted", "rolled back"), f"{host.name} has stopped")
    assert sum("dead" in list_primaries(host) for host in rollout.hosts) == 1
