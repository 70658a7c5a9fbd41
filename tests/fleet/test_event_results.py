"""Waits for event hooks, and what they print. Needs root."""

import json
import subprocess

import pytest
from fixture.fleet import connect, request
from fixture.hooks import HookHost
from fixture.keys_file import PREFIX
from fixture.pipeline import Pipeline
from fixture.processes import TIMEOUT, kill_tree, run, wait_for

KEY = "/config/run/flush"
WRITE = {"v2": ["set"], "v3": ["v3", "put"]}

# It waits while the file hold-VALUE exists, and fails if the file fail-VALUE exists.
COMMAND = """value=$ETCD_WATCH_VALUE; echo "$HOST begins $value" >>"$JOURNAL"
while [ -e "hold-$value" ]; do sleep 0.1; done
if [ -e "fail-$value" ]; then echo "no room on $HOST" >&2; exit 3; fi
echo "$HOST did $value"
"""


def configure(host, **settings):
    defaults = {"key": KEY, "command": COMMAND, "templates": None, "wait": None, "on_failure": None}
    return host.configure(**defaults | settings)


def start_host(ci, name, **settings):
    """Start a worker with an event hook, or only the hook if `name` is that of a member."""
    daemon = next((member for member in ci.fleet.members if member.label == name), None)
    if not daemon:
        daemon = ci.workers[name] = ci.fleet.start_worker(name, ci.fleet.make_token())
        wait_for(lambda: daemon.try_read()[0] in (401, 403, 404), f"{name} reaches the cluster")
    host = HookHost(ci.fleet.programs, ci.fleet.processes, name, f"unix://{daemon.socket}", ci.api)
    return configure(host, **settings).start()


def add_hosts(ci, *names, **settings):
    hosts = [start_host(ci, name, **settings) for name in names]
    for host in hosts:
        ci.wait_for_report(host, "up to date")
    return hosts


def as_root(ci, member=None):
    return [ci.fleet.programs / "etcdctl", "-C", f"unix://{(member or ci.member).socket}"]


def attempt(*command, status=0):
    """Run a command, check its exit status, and return the process with both outputs."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    assert done.returncode == status, done.stdout + done.stderr
    return done


def write(ci, value, *options, key=KEY, status=0):
    return attempt(*as_root(ci), *WRITE[ci.api], key, value, "--wait", *options, status=status)


def start_write(ci, name, value, etcdctl=None):
    return ci.fleet.processes.start(name, *(etcdctl or as_root(ci)), *WRITE[ci.api], KEY, value, "--wait")


def finish(ci, job, name, status):
    assert job.wait(TIMEOUT) == status, ci.fleet.processes.read_log(name)
    return ci.fleet.processes.read_log(name)


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_one_write_runs_the_command_once_on_five_hosts(programs, processes, api):
    ci = Pipeline(programs, processes, api)
    names = ["n1", "w1", "w2", "w3", "w4"]
    hosts = add_hosts(ci, *names)

    expected = "".join(f"{name}: exit 0\n  | {name} did now\n" for name in names) + "The command succeeded on all 5 hosts.\n"
    assert write(ci, "now").stdout.endswith(expected)
    assert [host.count("begins", "now") for host in hosts] == [1] * 5

    # The same value runs it again.
    assert write(ci, "now").stdout == expected
    assert [host.count("begins", "now") for host in hosts] == [2] * 5

    hosts[2].flag("fail-later")
    done = write(ci, "later", "--undo-on-failure", status=5)
    assert "w2: failed (exit 3); the host will try again" in done.stdout and "\n  | no room on w2\nw3: exit 0\n" in done.stdout
    assert done.stderr.endswith("The command failed on w2. Nothing is undone.\n")
    assert ci.get("flush", "/config/run") == "later"
    assert ci.list_undone() == []


def test_json_has_each_run(programs, processes):
    ci = Pipeline(programs, processes)
    _, failing = add_hosts(ci, "w1", "w2", retry=0)
    failing.flag("fail-now")

    printed = json.loads(attempt(*as_root(ci), "-o", "json", "set", KEY, "now", "--wait", status=5).stdout)
    assert printed["events"]["complete"] is False
    hooks = printed["events"]["hooks"]
    assert [(hook["host"], hook["hook"], hook["state"]) for hook in hooks] == [("w1", "app", "succeeded"), ("w2", "app", "failed")]
    fields = ("key", "index", "status", "output", "willRetry")
    runs = [[ended.get(name) for name in fields] for hook in hooks for ended in hook["runs"]]
    index = printed["change"]["index"]
    assert runs == [[KEY, index, 0, "w1 did now", None], [KEY, index, 3, "no room on w2", None]]


def test_the_wait_ends_at_the_first_failure_and_the_host_tries_again(programs, processes):
    ci = Pipeline(programs, processes)
    [host] = add_hosts(ci, "w1", retry=1000, on_failure="continue")
    fault = host.flag("fail-now")

    assert "w1: failed (exit 3); the host will try again\n" in write(ci, "now", status=5).stdout

    job = start_write(ci, "job", "next")
    wait_for(lambda: "a failed earlier change of the key goes first on w1" in processes.read_log("job"), "the job says why it waits")
    fault.unlink()
    assert "w1: exit 0\n  | w1 did next\n" in finish(ci, job, "job", 0)


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_correction_does_not_wait_for_the_retries_of_a_typo(programs, processes, api):
    ci = Pipeline(programs, processes, api)
    [host] = add_hosts(ci, "w1", retry=1000 if api == "v3" else None)
    host.flag("fail-typo")
    ending = "going on with the change that corrects it"

    write(ci, "typo", status=5)
    assert "w1: exit 0\n  | w1 did right\n" in write(ci, "right").stdout
    assert host.read_log().count(ending) == 1
    host.wait_for("up to date", None)
    assert "skipped" not in host.hook("status")

    # The history lacks the write of an unchanged value, but that is a correction too.
    write(ci, "typo", status=5)
    write(ci, "typo", status=5)
    assert host.read_log().count(ending) == 2


def test_two_waits_each_get_their_own_run(programs, processes):
    ci = Pipeline(programs, processes)
    [host] = add_hosts(ci, "w1", retry=0)
    gate = host.flag("hold-one")
    host.flag("fail-two")

    first = start_write(ci, "first", "one")
    host.wait_for_count("begins", "one")
    second = start_write(ci, "second", "two")
    wait_for(lambda: ci.get("flush", "/config/run") == "two", "the second job writes")
    gate.unlink()

    assert "w1: exit 0\n  | w1 did one\n" in finish(ci, first, "first", 0)
    assert "w1: failed (exit 3)\n  | no room on w1\n" in finish(ci, second, "second", 5)


def test_a_debounced_write_gets_the_run_that_has_replaced_it(programs, processes):
    ci = Pipeline(programs, processes)
    [host] = add_hosts(ci, "w1", debounce=1)
    gate = host.flag("hold-busy")
    ci.member.ctl("set", KEY, "busy")
    host.wait_for_count("begins", "busy")

    job = start_write(ci, "job", "one")
    wait_for(lambda: ci.get("flush", "/config/run") == "one", "the job writes")
    ci.member.ctl("set", KEY, "two")
    # The worker serves this read after it has passed the event on.
    ci.workers["w1"].ctl("get", "--consistent", KEY)
    gate.unlink()

    assert "w1: exit 0, in one run for several changes of the key\n  | w1 did two\n" in finish(ci, job, "job", 0)
    assert host.count("begins", "one") == 0


def test_a_key_with_both_kinds_of_hook_waits_for_both(programs, processes):
    ci = Pipeline(programs, processes)
    key = f"{PREFIX}/value"
    renderer = ci.add_host("w1")
    [runner] = add_hosts(ci, "w2", key=key, retry=0)

    assert "w2: exit 0\n  | w2 did good\n" in write(ci, "good", key=key).stdout
    assert renderer.read() == "good"
    assert "w2: exit 0\n" in write(ci, "good", key=key).stdout
    assert (renderer.count("begins", "good"), runner.count("begins", "good")) == (1, 2)

    runner.flag("fail-next")
    verdict = write(ci, "next", "--undo-on-failure", key=key, status=5).stderr.splitlines()[-1]
    assert "succeeded" in verdict and verdict.endswith("The command failed on w2. Nothing is undone.")
    assert renderer.read() == ci.get() == "next"

    done = write(ci, "bad", "--undo-on-failure", key=key, status=5)
    assert "w2: exit 0\n  | w2 did bad\n" in done.stdout
    assert renderer.read() == ci.get() == "next"


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_an_apply_and_its_undo_wait_for_each_changed_key(programs, processes, api):
    ci = Pipeline(programs, processes, api)
    [host] = add_hosts(ci, "w1", key=PREFIX, recursive=True, show_output="readers")

    printed = ci.ctl("apply", ci.commit(value="second", mode="fast"), "--wait")
    assert f"w1: {PREFIX}/mode: exit 0\n  | w1 did fast\nw1: {PREFIX}/value: exit 0\n  | w1 did second\n" in printed

    # A file says what the keys are, so repeating it runs nothing.
    ci.ctl("apply", ci.commit(value="second", mode="fast"), "--wait")
    assert "w1 did first" in ci.ctl("undo", str(ci.list_changes()[0]["id"]), "--wait")
    assert host.count("begins", "second") == 1


def test_an_apply_of_more_keys_than_a_host_reports_still_finds_a_failure(programs, processes):
    ci = Pipeline(programs, processes)
    [host] = add_hosts(ci, "w1", key=PREFIX, recursive=True, retry=0)

    assert "succeeded on 1 host" in ci.ctl("apply", ci.commit(**{f"k{number}": "one" for number in range(100)}), "--wait")
    assert host.count("begins", "one") == 100

    host.flag("fail-odd")
    keys = {f"k{number}": "two" for number in range(100)} | {"k0": "odd"}
    assert "The command failed on w1." in ci.ctl("apply", ci.commit(**keys), "--wait", status=5)


def test_output_reaches_only_those_who_may_read_it(programs, processes):
    ci = Pipeline(programs, processes)
    key = f"{PREFIX}/value"
    for name, audience in {"w1": None, "w2": "readers", "w3": "none"}.items():
        add_hosts(ci, name, key=key, show_output=audience)

    for_root = write(ci, "one", key=key).stdout
    assert ["w1 did" in for_root, "w2 did" in for_root, "w3 did" in for_root] == [True, True, False]
    for_ci = ci.ctl("set", key, "two", "--wait")
    assert ["w1 did" in for_ci, "w2 did" in for_ci, "w3 did" in for_ci] == [False, True, False]
    assert "w1: exit 0" in for_ci and "needs permission" in for_ci

    # No other view has the output, and no file.
    assert " did " not in json.dumps(ci.fetch("/v2/fleet"))
    for path in processes.folder.glob("**/*.status"):
        assert " did " not in path.read_text()

    ci.member.ctl("role", "add", "stranger")
    files = ci.fleet.add_client("eve", "stranger")
    query = {"keys": [key], "write": {"after": 0, "index": 2**40}}
    status, body = request(connect(ci.member.port, files), "POST", "/v2/fleet/events", query)
    assert (status, json.loads(body)["hooks"]) == (200, [])

    run(*as_root(ci), "set", "--secret", key, stdin="hunter2")
    for _ in range(2):
        done = attempt(*as_root(ci), "--debug", "set", key, "hunter3", "--wait")
        assert "w1: exit 0" in done.stdout and "hunter" not in done.stdout + done.stderr


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_nobody_gets_the_output_of_a_success_without_a_wait(programs, processes, api):
    ci = Pipeline(programs, processes, api)
    [host] = add_hosts(ci, "w1")
    attempt(*as_root(ci), *WRITE[api], KEY, "private")
    host.wait_for_count("begins", "private")
    last = json.loads(write(ci, "public", "-o", "json").stdout)["change"]["index"]

    for index, expected in (last - 1, [None]), (last, [None, "w1 did public"]), (2**40, [None, None]):
        query = {"api": api, "keys": [KEY], "write": {"after": 0, "index": index}}
        [hook] = json.loads(request(ci.member.as_root(), "POST", "/v2/fleet/events", query)[1])["hooks"]
        assert [ended.get("output") for ended in hook["runs"]] == expected


def test_a_host_that_is_lost_fails_the_wait_and_a_silent_one_is_only_named(programs, processes):
    ci = Pipeline(programs, processes)
    _, lost = add_hosts(ci, "w1", "w2")
    lost.flag("hold-one")

    job = start_write(ci, "job", "one")
    lost.wait_for_count("begins", "one")
    kill_tree(ci.workers["w2"].process)
    lost.kill()
    printed = finish(ci, job, "job", 5)
    assert "w1: exit 0" in printed and "w2: silent" in printed and "There is no result from w2." in printed

    printed = write(ci, "two").stdout
    assert "w2: silent" in printed and "The command succeeded on 1 of 2 hosts." in printed


def test_a_stopped_hook_or_a_timeout_fails_the_wait(programs, processes):
    ci = Pipeline(programs, processes)
    [host] = add_hosts(ci, "w1")

    gate = host.flag("hold-slow")
    done = write(ci, "slow", "--timeout", "1", status=5)
    assert "There is no result from w1. The wait is not complete after 1 s." in done.stderr
    gate.unlink()

    host.process.terminate()
    ci.wait_for_report(host, "not running")
    assert "w1: not run yet (not running)" in write(ci, "later", status=5).stdout
    host.start()
    host.wait_for_count("begins", "later")


def test_a_hook_that_was_just_saved_is_awaited(programs, processes):
    ci = Pipeline(programs, processes)
    [host] = add_hosts(ci, "w1", key="/config/run/other")

    configure(host)
    assert "w1: exit 0\n  | w1 did now\n" in write(ci, "now").stdout


def test_a_wait_outlasts_the_loss_of_the_leader(programs, processes):
    ci = Pipeline(programs, processes, size=3)
    key = f"{PREFIX}/value"
    [host] = add_hosts(ci, "w1", key=key, show_output="readers")
    gate = host.flag("hold-now")

    job = processes.start("job", *ci.etcdctl, "set", key, "now", "--wait")
    host.wait_for_count("begins", "now")
    assert ci.fetch("/v2/stats/self")["state"] in ("leader", "StateLeader")
    kill_tree(ci.member.process)
    gate.unlink()

    assert "w1: exit 0\n  | w1 did now\n" in finish(ci, job, "job", 0)
    assert host.count("begins", "now") == 1


@pytest.mark.parametrize("kind", [{"recursive": True}, {"once": True}], ids=["event", "state"])
def test_a_command_may_not_wait_for_its_own_hook(programs, processes, kind):
    ci = Pipeline(programs, processes)
    command = f"if [ -e armed ]; then {programs}/etcdctl set /config/run/done 1 --wait 2>said || echo $? >status; fi"
    [host] = add_hosts(ci, "n1", key="/config/run", command=command, **kind)

    host.flag("armed")
    ci.member.ctl("set", KEY, "now")
    status = host.folder / "status"
    assert wait_for(lambda: status.exists() and status.read_text(), "the command ends") == "4\n"
    assert "would wait for its own hook" in (host.folder / "said").read_text()
    ci.member.ctl("get", "/config/run/done", status=4)


def test_the_history_keeps_the_status_of_each_host_without_the_output(programs, processes):
    ci = Pipeline(programs, processes)
    _, failing = add_hosts(ci, "w1", "w2")
    failing.flag("fail-now")
    write(ci, "now", status=5)

    shown = ci.member.ctl("-o", "json", "history", "--show", str(ci.list_changes()[0]["id"]))
    assert json.loads(shown)["events"] == [
        {"host": "w1", "hook": "app", "result": "succeeded"},
        {"host": "w2", "hook": "app", "result": "failed", "failure": "exit 3"},
    ]
    assert "no room" not in shown
