"""Rendered files that another program changes. Needs root."""

import subprocess

import pytest
from fixture.fleet import Fleet
from fixture.hooks import COMMAND, HookHost
from fixture.processes import TIMEOUT, wait_for

ROLLOUT = {"at-once": 1}

both_modes = pytest.mark.parametrize("settings", [{"on_failure": None}, {"rollout": ROLLOUT}], ids=["plain", "rollout"])


@pytest.fixture
def host(programs, processes):
    member = Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()
    host = HookHost(programs, processes, "n1", f"unix://{member.socket}")
    host.put("one")
    return host


def edit(path, text):
    """Replace a file by a world-readable one, as `config rewrite` of Redis does."""
    draft = path.with_name("edit")
    draft.write_text(text)
    draft.chmod(0o644)
    draft.replace(path)


def wait_for_drift(host, expected):
    """Wait until the hook is up to date and reports these files, each with whether it is restored. Return the entries."""
    entries = []

    def is_reported():
        status = host.read_status()
        entries[:] = status.get("drift", [])
        found = {entry["path"]: entry.get("isRestored", False) for entry in entries}
        return status.get("status") == "up to date" and found == {str(path): state for path, state in expected.items()}

    wait_for(is_reported, f"the drift is {expected}", interval=0.2)
    return entries


def restart(host):
    host.kill()
    host.start()


@both_modes
def test_an_edit_is_restored_and_remembered(host, settings):
    host.configure(**settings).start().wait_for("up to date", "one")
    host.kill()
    edit(host.file, "edited")
    edited_at = host.file.stat().st_ctime_ns // 10**9

    host.start().wait_for_count("serves", "one", 2)
    [entry] = wait_for_drift(host, {host.file: True})
    assert (host.read(), entry["time"]) == ("one", edited_at)

    restart(host)
    assert wait_for_drift(host, {host.file: True}) == [entry]

    def is_shown(*arguments):
        printed = subprocess.run([*host.etcdctl, *arguments], capture_output=True, text=True, timeout=TIMEOUT, check=False)
        return f"{host.file} was changed by another program at" in printed.stdout + printed.stderr

    assert is_shown("hook", "status", "--state-dir", host.state)
    wait_for(lambda: is_shown("host", "show", "n1"), "host show names the file", interval=0.5)
    wait_for(lambda: is_shown("doctor"), "doctor names the file", interval=0.5)


@both_modes
def test_a_reported_edit_stays_until_the_result_changes(host, settings):
    template = {"dest": str(host.file), "inline": "{{ get('/config/app/value') }}", "mode": "0640"}
    host.configure(templates=[template], drift="report", **settings).start().wait_for("up to date", "one")

    edit(host.file, "edited")
    entries = wait_for_drift(host, {host.file: False})
    wait_for(lambda: host.file.stat().st_mode & 0o777 == 0o640, "the mode is corrected")

    host.put("x", "unused")
    restart(host)
    assert wait_for_drift(host, {host.file: False}) == entries
    assert host.read() == "edited"

    host.put("two")
    host.wait_for_count("serves", "two")
    wait_for_drift(host, {})
    assert [value for _, event, value in host.read_journal() if event == "begins"] == ["one", "two"]

    host.file.unlink()
    host.wait_for_count("serves", "two", 2)
    wait_for_drift(host, {host.file: True})


@pytest.mark.parametrize("rollout", [None, ROLLOUT], ids=["alone", "rollout"])
def test_a_rollback_keeps_the_edits_of_a_service_that_rewrites_its_files(host, rollout):
    other = host.folder / "other.conf"
    templates = [
        {"dest": str(host.file), "inline": "{{ get('/config/app/value') }}\n"},
        {"dest": str(other), "inline": "constant\n"},
    ]
    command = COMMAND + "echo started | tee -a app.conf >>other.conf"
    host.configure(templates=templates, command=command, drift="report", rollout=rollout).start()
    host.wait_for("up to date", "one\nstarted\n")

    host.put("two")
    host.wait_for("up to date", "two\nstarted\n")
    if rollout:
        # A rollback returns to the values that last succeeded on the whole rollout.
        host.ctl("rollout", "wait", "/config/app")

    host.put("bad")
    host.wait_for("rolled back", "two\nstarted\n")
    restart(host)
    host.wait_for("rolled back", "two\nstarted\n")

    host.put("two")
    wait_for_drift(host, {host.file: False, other: False})
    assert [value for _, event, value in host.read_journal() if event == "begins"] == ["one", "two", "bad", "two"]
    assert other.read_text() == "constant\n" + "started\n" * 3


@pytest.mark.parametrize("on_failure", [None, "continue"])
def test_a_file_that_is_removed_during_the_command_returns_at_the_next_write(host, on_failure):
    hold = host.flag("hold-one")
    host.configure(on_failure=on_failure).start().wait_for_count("begins", "one")
    host.file.unlink()
    hold.unlink()
    host.wait_for_count("serves", "one")

    host.put("unread", name="other")
    wait_for_drift(host, {host.file: True})
    assert (host.read(), host.count("begins", "one")) == ("one", 2)


def test_the_file_of_an_interrupted_change_is_no_edit(host):
    host.configure(drift="report", on_failure=None).start().wait_for("up to date", "one")
    host.flag("hold-two")
    host.put("two")
    host.wait_for_count("begins", "two")
    host.kill()

    host.put("one")
    host.start().wait_for_count("serves", "one", 2)
    wait_for_drift(host, {})


@pytest.mark.parametrize("rollout", [None, ROLLOUT], ids=["alone", "rollout"])
def test_a_widened_mode_is_corrected_after_a_failed_change(host, rollout):
    template = {"dest": str(host.file), "inline": "{{ get('/config/app/value') }}", "mode": "0600"}
    host.configure(templates=[template], drift="report", rollout=rollout).start().wait_until_settled("one")
    host.put("bad")
    host.wait_for("rolled back", "one")

    edit(host.file, "edited")

    wait_for(lambda: host.file.stat().st_mode & 0o777 == 0o600, "the mode is corrected")
    assert host.read() == "edited"


def test_a_mode_that_was_rolled_back_is_not_applied_to_an_edit(host):
    old = {"dest": str(host.file), "inline": "one", "mode": "0600"}
    host.configure(templates=[old], drift="report").start().wait_until_settled("one")
    host.configure(templates=[old | {"inline": "bad", "mode": "0644"}], drift="report")
    host.wait_for("rolled back", "one")
    assert "drift" not in host.read_status()

    # The second report shows that the hook has finished with the first edit.
    for count in (1, 2):
        with host.file.open("a") as file:
            file.write(" edited")
        wait_for(lambda count=count: host.read_log().count("leaving it") >= count, "the edit is reported")

    assert host.file.stat().st_mode & 0o777 == 0o600
