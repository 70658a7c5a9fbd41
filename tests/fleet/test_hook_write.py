"""`etcdctl hook write`, alone and beside the hook service. Needs root."""

import shlex
import subprocess

import pytest
from fixture.fleet import Fleet, request
from fixture.hooks import COMMAND, HookHost
from fixture.processes import TIMEOUT, wait_for

ROLLOUT = {"at-once": 1}
INCOMPLETE = 5


@pytest.fixture
def member(programs, processes):
    return Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()


@pytest.fixture
def host(member):
    host = add_host(member, "n1")
    host.put("one")
    return host


def add_host(member, name):
    return HookHost(member.fleet.programs, member.fleet.processes, name, f"unix://{member.socket}")


def to_command(host):
    return [*host.etcdctl, "hook", "write", "app", "--dir", host.hook_file.parent, "--state-dir", host.state]


def write(host, status=0):
    """Make one attempt, and return its messages."""
    command = [*to_command(host), "--wait", "0"]
    done = subprocess.run(command, cwd=host.folder, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    assert done.returncode == status, done
    return done.stderr


def send_order(member, verb):
    group = {"api": "v2", "key": "/config/app", "hook": "app"}
    status, body = request(member.as_root(), "POST", f"/v2/rollouts/{verb}", group, {"Content-Type": "application/json"})
    assert status == 200, body


def stop(host):
    host.process.terminate()
    assert host.process.wait(TIMEOUT) == 0


@pytest.mark.parametrize("settings", [{"on_failure": "continue"}, {}, {"rollout": ROLLOUT}], ids=["plain", "rollback", "rollout"])
def test_the_hook_service_runs_the_command_for_the_written_files(host, settings):
    host.configure(**settings)
    write(host)
    write(host)
    assert (host.read(), host.read_journal()) == ("one", [])

    host.start().wait_for_count("serves", "one")
    host.wait_for("up to date", "one")
    stop(host)
    assert host.count("serves", "one") == 1

    # Unchanged files need no command.
    write(host)
    host.start().wait_for("up to date", "one")
    assert host.count("serves", "one") == 1


def test_a_failed_check_and_an_outage_keep_the_old_files(host, member):
    host.configure(on_failure=None, check="! grep -q bad app.conf")
    write(host)
    host.put("two")
    write(host)
    assert host.read() == "two"

    host.put("bad")
    assert "the check of the new files exited with code 1" in write(host, status=1)
    member.stop()
    assert "keeping the present files: cannot read the keys" in write(host)
    assert host.read() == "two"

    host.file.unlink()
    assert "has not written its files" in write(host, status=INCOMPLETE)


def test_the_command_of_the_hook_may_call_it(host):
    restart = shlex.join(map(str, to_command(host))) + " --wait 0 || exit 9\n" + COMMAND
    host.configure(command=restart, rollout=ROLLOUT).start().wait_until_settled("one")

    # The rollback removes the added file before it runs the command.
    stop(host)
    added = host.folder / "added"
    templates = [{"dest": str(path), "inline": "{{ get('/config/app/value') }}"} for path in (host.file, added)]
    host.configure(command=restart, rollout=ROLLOUT, templates=templates).put("bad")
    host.start().wait_for("rolled back", "one")

    assert not added.exists()
    assert "code 9" not in host.read_log()


def test_a_starting_hook_service_waits_for_it(host, processes):
    host.configure(on_failure=None, check="touch checking; while [ -e gate ]; do sleep 0.05; done")
    gate = host.flag("gate")
    writer = processes.start("write", *to_command(host), cwd=host.folder)
    wait_for((host.folder / "checking").exists, "the check runs")

    host.start()
    wait_for(host.read_status, "the hook service has started the hook")
    gate.unlink()

    assert writer.wait(TIMEOUT) == 0
    host.wait_for_count("serves", "one")
    assert "starting again" not in host.read_log()


def test_it_waits_for_the_turn_that_replaces_a_foreign_file(host, processes):
    host.configure(rollout=ROLLOUT).file.write_text("from a package")
    writer = processes.start("write", *to_command(host), "--wait", "1h")
    wait_for(lambda: "waiting for the files" in processes.read_log("write"), "it waits")
    assert host.read() == "from a package"

    # The command never ends, like a reload that is queued behind the start of its unit.
    host.flag("hold-one")
    host.start()
    assert writer.wait(TIMEOUT) == 0
    assert host.read() == "one"


def test_it_bypasses_no_turn_halt_or_pause(host, member):
    new = add_host(member, "new").configure(rollout=ROLLOUT)
    host.configure(rollout=ROLLOUT).start().wait_for("up to date", "one")

    gate = host.flag("hold-bad")
    host.put("bad")
    host.wait_for_count("begins", "bad")
    assert "not all hosts of the rollout have applied" in write(new, status=INCOMPLETE)

    gate.unlink()
    host.wait_for("rolled back", "one")
    wait_for(lambda: "the rollout is halted" in write(new, status=INCOMPLETE), "the halt is named")

    stop(host)
    write(host)
    assert host.read() == "one"
    host.file.unlink()
    write(host)
    assert (host.read(), new.read()) == ("one", None)

    host.put("two")
    host.start().wait_for("up to date", "two")
    host.ctl("rollout", "wait", "/config/app")
    send_order(member, "pause")
    assert "the rollout is paused" in write(new, status=INCOMPLETE)

    send_order(member, "unpause")
    write(new)
    assert new.read() == "two"


def test_without_saved_files_the_release_that_has_passed_is_rendered_again(host):
    host.configure(rollout=ROLLOUT, on_failure="continue").start().wait_until_settled("one")
    stop(host)
    host.file.unlink()

    host.put("two")
    write(host)
    assert host.read() == "one"
    host.start().wait_for_count("serves", "one", 2)


def test_the_client_configuration_is_read(programs, processes):
    config = processes.folder / "client.conf"
    config.write_text("no_such_setting = 1\n")

    command = [programs / "etcdctl", "--config", config, "hook", "write", "--dir", processes.folder, "--wait", "0", "app"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    assert done.returncode != 0 and "no_such_setting" in done.stderr


def test_more_paths_than_the_soft_limit_of_open_files_are_written(host):
    links = [host.folder / f"link{number}" for number in range(40)]
    host.configure(files=[{"dest": str(link), "link": "app.conf"} for link in links])
    host.etcdctl = ["prlimit", "--nofile=64:", *host.etcdctl]

    write(host)
    assert {link.read_text() for link in links} == {"one"}
