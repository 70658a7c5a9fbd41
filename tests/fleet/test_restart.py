"""`etcdctl restart`. Needs root."""

import json

import pytest
from fixture.keys_file import PREFIX
from fixture.pipeline import Pipeline
from fixture.processes import wait_for


def list_restarts(ci):
    """Return the author and the outcome of each restart, the newest first."""
    changes = json.loads(ci.member.ctl("-o", "json", "history"))["changes"]
    return [(change["by"], change["outcome"]["kind"]) for change in changes if change["action"] == "restart"]


def test_each_present_host_runs_the_command_once_and_in_turn(programs, processes):
    ci = Pipeline(programs, processes, "v3")
    hosts = [ci.add_host("w1"), ci.add_host("w2")]
    as_reader = ci.member.to_client_options(ci.fleet.add_client("viewer", "reader"))
    assert "write permission" in ci.fleet.ctl(*as_reader, "restart", "app", status=4)
    assert "no host reports a state hook typo" in ci.ctl("restart", "typo", status=4)

    before = len(hosts[0].read_journal())
    assert "w1: restarted\nw2: restarted\n" in ci.ctl("restart", "app")
    assert [event for _, event, _ in hosts[0].read_journal()[before:]] == ["begins", "serves"] * 2
    assert list_restarts(ci) == [("ci", "succeeded")]

    hosts[0].kill()
    hosts[0].start()
    hosts.append(ci.add_host("w3"))
    assert [host.count("begins", "first") for host in hosts] == [2, 2, 1]

    ci.member.ctl("host", "drain", "w3")
    assert "not restarted: w3" in ci.ctl("restart", "app", status=5)
    assert list_restarts(ci)[0] == ("ci", "in-progress")
    ci.member.ctl("host", "resume", "w3")
    ci.ctl("rollout", "wait", PREFIX)
    assert [host.count("begins", "first") for host in hosts] == [3, 3, 2]


def test_a_failure_halts_the_other_host_until_a_retry_passes(programs, processes):
    ci = Pipeline(programs, processes)
    hosts = [ci.add_host(name, rollout={"at-once": 2}) for name in ("w1", "w2")]
    faults = [host.flag("fail-first") for host in hosts]

    printed = ci.ctl("restart", "app", status=5)
    assert "exit 3" in printed
    assert "not restarted: w1, w2; repair the failed host" in printed
    assert min(host.count("begins", "first") for host in hosts) == 1
    assert list_restarts(ci) == [("ci", "failed")]
    assert "halted" in ci.ctl("restart", "app", status=4)

    for fault in faults:
        fault.unlink()
    wait_for(lambda: list_restarts(ci) == [("ci", "succeeded")], "the restart continues", interval=0.5)
    assert [host.count("serves", "first") for host in hosts] == [2, 2]


@pytest.mark.parametrize("on_failure", ["continue", "rollback"])
def test_a_hook_without_turns_runs_its_command_again(programs, processes, on_failure):
    ci = Pipeline(programs, processes, size=3)
    hosts = [ci.add_host(name, rollout=None, on_failure=on_failure) for name in ("w1", "w2")]
    as_reader = ci.member.to_client_options(ci.fleet.add_client("viewer", "reader"))
    assert "write permission" in ci.fleet.ctl(*as_reader, "restart", "app", status=4)

    for count in 2, 3:
        assert ci.ctl("restart", "app") == "w1: restarted\nw2: restarted\n"
        assert [host.count("serves", "first") for host in hosts] == [count, count]

    # The order is still on its way to the hosts, but a restarted hook knows that it has followed it.
    hosts[0].kill()
    hosts[0].start().wait_for("up to date", "first")
    fault = hosts[1].flag("fail-first")
    assert "not restarted: w2" in ci.ctl("restart", "app", status=5)
    assert hosts[0].count("serves", "first") == 4

    fault.unlink()
    hosts[1].wait_for("up to date", "first")


def test_a_restart_does_not_bring_back_rolled_back_values(programs, processes):
    ci = Pipeline(programs, processes)
    # Let `verify` fail, because a hook without turns retries a failed command by itself.
    host = ci.add_host("w1", rollout=False, verify="! grep -q wrong app.conf", verify_timeout=1)
    ci.ctl("set", f"{PREFIX}/value", "wrong")
    host.wait_for("rolled back", "first")

    assert "not restarted: w1" in ci.ctl("restart", "app", status=5)
    assert host.count("begins", "wrong") == 1


def test_a_hook_without_files_can_be_restarted_but_none_without_a_command(programs, processes):
    ci = Pipeline(programs, processes)
    command = 'echo "$HOST begins once" >>"$JOURNAL"'
    host = ci.add_host("w1", rollout=None, templates=None, on_failure=None, once=True, command=command)
    ci.add_host("w2", rollout=None, on_failure=None, command=None)

    done = ci.attempt("restart", "app")
    assert (done.returncode, done.stdout) == (5, "w1: restarted\nw2: not restarted (the hook has no `command`)\n")
    assert host.count("begins", "once") == 2
