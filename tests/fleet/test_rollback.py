"""`verify` and `on-failure: rollback` on one host."""

import json
import subprocess

import pytest
from fixture.hooks import HookHost
from fixture.processes import TIMEOUT, wait_for


@pytest.fixture
def member(start_cluster):
    return start_cluster(size=1, election_ms=None).members[0]


@pytest.fixture
def host(programs, processes, member, request):
    return HookHost(programs, processes, "h", member.client_url, getattr(request, "param", "v2"))


def start_with(host, value, **settings):
    host.put(value)
    host.configure(**settings).start().wait_until_settled(value)


def wait_until_undone(host, count):
    """Wait for the end of the rollback with which the service gets the value `one` for this time."""
    host.wait_for_count("serves", "one", count)
    wait_for(lambda: "undone" in host.read_progress(), "the rollback is recorded")


@pytest.mark.parametrize("host", ["v2", "v3"], indirect=True)
def test_a_bad_state_is_rolled_back_and_tried_once(host):
    start_with(host, "one")
    assert "has not rolled back" in host.hook("retry", "app", status=1)
    for value in ("bad1", "bad2"):
        host.put(value)
        host.wait_for_count("fails", value)
    wait_until_undone(host, 3)
    # Neither a key that the template does not use nor a restart is a reason for another try.
    host.put("x", name="unused")
    host.kill()
    host.file.unlink()
    wait_until_undone(host.start(), 4)
    host.hook("retry", "app")
    host.wait_for_count("serves", "one", 5)
    host.put("two")
    host.wait_for_count("serves", "two")
    begun = [value for _, event, value in host.read_journal() if event == "begins"]
    assert begun == ["one", "bad1", "one", "bad2", "one", "one", "bad2", "one", "two"]
    host.put("bad2")
    host.wait_for("rolled back", "two", "exit 3")


def test_verify_restores_foreign_files_and_all_statuses_name_it(host):
    link, new = host.folder / "link", host.folder / "new"
    host.file.write_bytes(b"old")
    host.file.chmod(0o640)
    link.symlink_to("elsewhere")
    templates = [{"dest": str(path), "inline": "new", "mode": "0666"} for path in (host.file, link, new)]
    host.put("x")
    host.configure(templates=templates, command=None, verify="grep -q old app.conf", timeout=1, rollout=False).start()
    host.wait_for("rolled back", "old", "verify: ")
    assert (host.file.stat().st_mode & 0o777, link.readlink().name, new.exists()) == (0o640, "elsewhere", False)
    assert (host.state / "app.good").stat().st_mode & 0o777 == 0o600
    assert host.hook("status").startswith("1 rolled back (app: ")
    metrics = host.hook("metrics")
    assert 'oxetcd_hook_rolled_back{hook="app"} 1' in metrics and 'oxetcd_hook_failing{hook="app"} 1' in metrics
    command = [*host.etcdctl, "doctor", "--state-dir", host.state]
    doctor = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    assert doctor.returncode and "1 rolled back (app: " in doctor.stdout and "hook retry app\n" in doctor.stdout
    # A corrected hook tries the same keys again, and repeats verify until it passes.
    host.kill()
    host.configure(templates=templates, command=None, verify="echo >>tries; [ $(wc -l <tries) = 2 ]", rollout=False)
    host.start().wait_until_settled("new")
    assert (host.folder / "tries").read_text() == "\n\n"


def test_kills_and_a_lost_cluster_do_not_lose_the_good_file(host, member):
    start_with(host, "one")
    hold = host.flag("hold-bad")
    host.put("bad")
    host.wait_for_count("begins", "bad")
    host.kill()
    hold.unlink()
    hold = host.flag("hold-one")
    host.start().wait_for_count("begins", "one", 2)
    host.kill()
    hold.unlink()
    wait_until_undone(host.start(), 2)
    assert host.count("fails", "bad") == 1
    # Without the keys, an interrupted change is undone, and tried again with them.
    hold = host.flag("hold-two")
    host.put("two")
    host.wait_for_count("begins", "two")
    host.kill()
    member.kill()
    served = host.count("serves", "one")
    host.start().wait_for_count("serves", "one", served + 1)
    hold.unlink()
    member.start()
    host.wait_until_settled("two")


def test_files_that_passed_but_were_not_saved_are_good_after_a_restart(host):
    start_with(host, "one")
    outdated = (host.state / "app.good").read_text()
    host.put("two")
    host.wait_until_settled("two")
    host.kill()
    (host.state / "app.good").write_text(outdated)
    host.put("bad")
    host.start()
    wait_for(lambda: "undone" in host.read_progress(), "the rollback is recorded")
    assert host.read() == "two"


def test_a_failed_rollback_is_repeated(host):
    start_with(host, "one")
    broken = host.flag("fail-one")
    host.put("bad")
    host.wait_for("failing", "one", "rollback")
    broken.unlink()
    wait_until_undone(host, 2)

    # A hook without turns also tries its change again, so the number of tries depends on the timing.
    assert host.count("fails", "one") >= 1 and host.count("serves", "bad") == 0


def test_healthy_for_does_not_count_towards_the_timeout(host):
    start_with(host, "one", verify="echo >>tries", timeout=2, healthy_for=2.5)
    assert host.count("begins", "one") == 1 and len((host.folder / "tries").read_text()) > 1


def test_a_stop_is_no_failure(host):
    start_with(host, "one", verify="! grep -q slow app.conf || [ -e ready ]")
    host.put("slow")
    host.wait_for_count("serves", "slow")
    host.process.terminate()
    assert host.process.wait(TIMEOUT) == 0
    host.flag("ready")
    host.start().wait_until_settled("slow")


def test_the_first_state_is_retried(host):
    broken = host.flag("fail-one")
    host.put("one")
    host.configure().start().wait_for_count("fails", "one")
    broken.unlink()
    host.wait_until_settled("one")


def test_a_plain_hook_keeps_its_format(host):
    start_with(host, "one")
    host.kill()
    host.put("bad")
    host.configure(on_failure="continue").start().wait_for_count("fails", "bad")
    assert "format" not in json.loads((host.state / "app.rendered").read_text())
    assert not (host.state / "app.good").exists()


def test_the_process_that_runs_a_hook_owns_its_status(host):
    # The first process cannot read its file, and the second stops at a failure. Both stay alive.
    host.put("bad")
    refused = host.folder / "refused.d"
    refused.mkdir(0o755)
    (refused / "app.yaml").write_text("no-such-setting: 1")
    (refused / "other.yaml").write_text("key: /other\ncommand: [/bin/true]")
    arguments = ["hook", "run", "--all", "--dir", refused, "--state-dir", host.state]
    host.process = host.processes.start("refused", *host.etcdctl, *arguments)
    host.wait_for("failing", None, "invalid file")
    host.configure(on_failure="stop").start().wait_for("stopped", "bad")
    host.put("one")
    running = host.start().process
    host.wait_for("up to date", "one")
    # One that cannot start it leaves the status alone.
    waiting = host.start().process
    wait_for(lambda: "in use by another process" in host.read_log(), "the hook cannot start")
    waiting.terminate()
    assert waiting.wait(TIMEOUT) == 0
    host.process = running
    assert host.read_status()["status"] == "up to date"
