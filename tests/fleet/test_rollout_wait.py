"""`etcdctl rollout wait`, and the explanations of halts and waits, with real hooks, on a member and a worker. Needs root."""

import json
import os
import re
import subprocess

import pytest
from fixture.fleet import Fleet, Host
from fixture.hooks import COMMAND, HookHost
from fixture.processes import TIMEOUT, kill_tree, run, wait_for

WAIT = ["rollout", "wait", "/config/app"]

# The output of a step, with a sequence that would set the title of a terminal.
NOISY = r"printf 'refused by the service\n\033]0;title\007\n' >&2; " + COMMAND


def list_hosts(host):
    rollouts = json.loads(host.ctl("-o", "json", "rollout", "status"))["rollouts"]
    return [one for rollout in rollouts for one in rollout["hosts"]]


def wait_for_phases(host, *phases):
    wait_for(lambda: sorted(one["phase"] for one in list_hosts(host)) == sorted(phases), f"the hosts are {phases}")


def start_wait(host, name):
    """Start a wait. Return a function that returns its status and its output."""
    processes = host.processes
    waiter = processes.start(name, *host.etcdctl, "--debug", *WAIT)
    wait_for(lambda: processes.read_log(name).count("/v2/rollouts") >= 3, "the wait has fixed its target")
    return lambda: (waiter.wait(TIMEOUT), processes.read_log(name))


def check_a_bad_value_that_is_corrected_meanwhile_fails(hosts):
    admin = hosts[0]
    holds = [host.flag("hold-bad") for host in hosts]
    admin.put("bad")
    wait_for(lambda: any(host.count("begins", "bad") for host in hosts), "a host begins")
    finish = start_wait(admin, "corrected")
    admin.put("second")
    bad = next(one["index"] for one in list_hosts(admin) if one["hasTurn"])
    wait_for(lambda: any(one["index"] > bad for one in list_hosts(admin)), "the other host has the later state")
    for hold in holds:
        hold.unlink()
    status, log = finish()
    assert status == 5 and "exit 3; the keys have changed since" in log, log
    assert "applied on 2 hosts" in admin.ctl(*WAIT)


def wait_for_a_skipped_value(hosts, value, *later):
    """Wait for a value that no host sees before a later change."""
    for host in hosts:
        host.kill()
    hosts[0].put(value)
    finish = start_wait(hosts[0], value)
    hosts[0].put(*later)
    for host in hosts:
        host.start()
    return finish()


def check_only_a_later_state_that_keeps_the_change_counts(hosts):
    status, log = wait_for_a_skipped_value(hosts, "skipped", "second")
    assert status == 5 and "the keys were changed back" in log, log
    status, log = wait_for_a_skipped_value(hosts, "third", "more", "other-key")
    assert (status, [host.read() for host in hosts]) == (0, ["third", "third"]), log


def check_a_silent_host_is_named(worker, hosts):
    admin, lost = hosts
    lost.kill()
    kill_tree(worker.process)
    admin.put("fourth")
    admin.wait_until_settled("fourth")
    said = admin.ctl(*WAIT)
    assert "applied on 1 host" in said and "w1: silent, not waited for" in said, said

    # At least one host must have applied the keys.
    admin.ctl("host", "drain", "n1")
    assert "w1: silent, has not confirmed its files" in admin.ctl(*WAIT, "--timeout", "0.1", status=5)
    admin.ctl("host", "resume", "n1")

    admin.ctl("host", "forget", "w1")
    assert "w1" not in admin.ctl(*WAIT)


def configure(host, key="/config/app", before="", **settings):
    """Write a hook whose file has the text `before`, and then the value below `key`."""
    inline = before + "{{ get(" + json.dumps(f"{key}/value", ensure_ascii=False) + ", 'default') }}"
    templates = [{"dest": str(host.file), "inline": inline}]
    return host.configure(**{"key": key, "templates": templates, "rollout": {"at-once": 1}, "command": NOISY} | settings)


def put(host, key, value):
    host.ctl(*(["v3", "put"] if host.api == "v3" else ["set"]), "--", f"{key}/value", value)


def start_hosts(programs, processes, api="v2", key="/config/app", **settings):
    fleet = Fleet(programs, processes, 1, logging=())
    member = fleet.members[0].start().wait_until_served()
    worker = Host(fleet, "w1").start("-proxy", "on", "-peers", fleet.peers).wait_until_served()
    hosts = [HookHost(programs, processes, one.label, f"unix://{one.socket}", api) for one in (member, worker)]
    put(hosts[0], key, "first")
    for host in hosts:
        configure(host, key, **settings).start()
    wait_for_phases(hosts[0], "applied", "applied")
    return member, worker, hosts


def capture(host, *arguments):
    return subprocess.run([*host.etcdctl, *arguments], capture_output=True, text=True, timeout=TIMEOUT, check=False)


def run_advice(host, text, start, more=""):
    """Paste the first command of a text that has this start into a shell."""
    found = re.search(f"etcdctl {start}.*", text)
    assert found, text
    path = f"PATH={host.etcdctl[0].parent}:{os.environ['PATH']}"
    return run("env", path, f"ETCDCTL_PEERS={host.etcdctl[-1]}", "sh", "-c", f"{found[0]} {more}")


def find_first(hosts, value):
    """Wait until a host begins with a value. Return it, and the other host."""
    wait_for(lambda: any(host.count("begins", value) for host in hosts), "a host begins")
    return sorted(hosts, key=lambda host: -host.count("begins", value))


def read_reported_states(member):
    """The table of `host list` also has the replicated records, which are ahead of the reports."""
    hosts = json.loads(member.ctl("-o", "json", "host", "list"))["hosts"]
    return {hook["state"] for host in hosts for hook in host.get("hooks", [])}


def test_wait_succeeds_only_if_all_hosts_have_the_change(programs, processes):
    _, worker, hosts = start_hosts(programs, processes)
    check_a_bad_value_that_is_corrected_meanwhile_fails(hosts)
    check_only_a_later_state_that_keeps_the_change_counts(hosts)
    check_a_silent_host_is_named(worker, hosts)


@pytest.mark.parametrize(("api", "key"), [("v2", "/config/my app"), ("v3", "-it's $HOME;\u202e*")], ids=["v2", "v3"])
def test_a_halt_explains_itself_with_commands_that_work(programs, processes, api, key):
    # A strict hook takes `$HOME` in a key for a mistake.
    member, _, hosts = start_hosts(programs, processes, api, key, strict=False)
    admin, wait = hosts[0], ["rollout", "wait", "--", key]
    admin.ctl("history", "--api", api, f"--track={key}")
    faults = [host.flag("fail-second") for host in hosts]
    put(admin, key, "second")
    said = admin.ctl(*wait, status=5)
    failed, other = find_first(hosts, "second")
    wait_for(lambda: read_reported_states(member) == {"halted", "rolled back"}, "reports")
    doctor = ["doctor", "--state-dir", failed.state]
    shown = [admin.ctl("host", "show", host.name) for host in hosts]
    for text in said, admin.ctl("rollout", "status"), capture(admin, *doctor).stdout, *shown:
        assert f"failed on {failed.name}: exit 3" in text and text.count("| refused by the service\n") == 1, text
        assert re.search(r"at \d{4}-\d\d-\d\d \d\d:\d\d:\d\dZ, in the step command\n", text), text
        assert re.search("last recorded change: .*/value at .* by root", text) and "rollout resume" in text, text
        change = re.search(r"history --show (\d+)", text)[1]
        assert text.index(f"etcdctl undo {change} --wait\n") < text.index("rollout resume"), text
        assert not re.search("[\x1b\x07\u202e]", text), text
    findings = json.loads(capture(admin, "-o", "json", *doctor).stdout)
    findings = [one for one in findings if "the hook files differ" not in one["finding"]]
    assert [one["check"] for one in findings if one["check"] in ("rollouts", "hosts", "hooks")] == ["rollouts"], findings
    assert "first -> second" in run_advice(admin, said, "history")
    assert "+second" in run_advice(failed, said, "hook run", f"--dir {failed.hook_file.parent}")
    for fault in faults:
        fault.unlink()
    assert "resumed" in run_advice(admin, said, "rollout resume")
    admin.ctl(*wait)
    assert (failed.read(), other.read()) == ("second", "second")


@pytest.mark.parametrize(
    ("edit", "on_failure"),
    [("bad ", "rollback"), ("bad ", None), ("{{ get('/config/app/none') }}", "rollback")],
    ids=["rolled-back", "broken", "rejected"],
)
def test_wait_is_right_just_after_an_edit(programs, processes, edit, on_failure):
    *_, hosts = start_hosts(programs, processes, on_failure=on_failure)
    for host in hosts:
        configure(host, before=edit, on_failure=on_failure)
    assert "the rollout is halted" in hosts[0].ctl(*WAIT, status=5)
    for host in hosts:
        configure(host, before="good ", on_failure=on_failure)
    assert "applied on 2 hosts" in hosts[0].ctl(*WAIT)
    assert [host.read() for host in hosts] == ["good first"] * 2


def test_wait_fails_while_a_hook_file_is_invalid(programs, processes):
    *_, (admin, other) = start_hosts(programs, processes)
    other.hook_file.write_text("key: [")
    assert "(hook app): w1: " in admin.ctl(*WAIT, "--timeout", "2", status=5)
    configure(other)
    assert "applied on 2 hosts" in admin.ctl(*WAIT)


def test_wait_ends_by_itself_if_an_edited_verify_fails(programs, processes):
    *_, (admin, other) = start_hosts(programs, processes)
    configure(other, verify="false", verify_timeout=1).wait_for("failing", other.read(), "verify")

    said = admin.ctl(*WAIT, status=5)
    assert "w1" in said and "verify" in said, said


def test_a_stopped_hook_is_named_when_a_correction_does_not_arrive(programs, processes):
    member = Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()
    host = configure(HookHost(programs, processes, "n1", f"unix://{member.socket}")).start()
    wait_for_phases(host, "applied")
    host.put("bad")
    wait_for_phases(host, "rolled-back")
    host.kill()
    host.put("second")
    said = host.ctl(*WAIT, "--timeout", "0.1", status=5)
    assert "rolled back, has not confirmed its files" in said and "etcdctl host show n1" in said, said


def test_status_shows_hook_files_that_differ(programs, processes):
    same = {"templates": None, "once": True, "command": "true", "environment": None, "on_failure": None}
    *_, (admin, other) = start_hosts(programs, processes, **same)
    assert "differ" not in admin.ctl("rollout", "status")
    configure(other, **same | {"command": "echo"})
    admin.ctl(*WAIT)
    assert "the hook files differ: one on n1; another on w1" in admin.ctl("rollout", "status")


def test_a_drained_host_is_named_and_not_waited_for(programs, processes):
    *_, (admin, drained) = start_hosts(programs, processes)
    admin.ctl("host", "drain", "w1")
    drained.kill()
    admin.put("second")
    said = admin.ctl(*WAIT, "--timeout", "30")
    assert "applied on 1 host\n" in said and "w1: drained, not waited for" in said
    assert json.loads(admin.ctl("-o", "json", *WAIT))["drained"] == ["w1"]
    drained.start()
    run_advice(admin, admin.ctl("rollout", "status"), "host resume")
    assert "applied on 2 hosts" in admin.ctl(*WAIT) and drained.read() == "second"


def test_each_status_names_the_awaited_host_and_advises_to_forget_it_once_it_is_silent(programs, processes):
    _, worker, (admin, holder) = start_hosts(programs, processes, "v3")
    holder.flag("hold-second")
    admin.kill()
    admin.put("second")
    holder.wait_for_count("begins", "second")
    admin.start()
    wait_for_phases(admin, "changing", "waiting")

    commands = [["doctor"], ["rollout", "status"], ["host", "show", "n1"], ["host", "show", "w1"]]
    for command in *commands, [*WAIT, "--timeout", "0.1"]:
        done = capture(admin, *command)
        printed = done.stdout + done.stderr
        assert "n1 waits: w1 has the turn" in printed and "host forget" not in printed, done
    assert "waiting (w1 has the turn" in admin.ctl("host", "list")

    kill_tree(worker.process)
    holder.kill()
    expected = "; if w1 is gone, run etcdctl host forget w1\n"
    wait_for(lambda: expected in admin.ctl("rollout", "status"), "the holder is silent", interval=0.5)
    for command in commands:
        assert expected in capture(admin, *command).stdout, command
    said = admin.ctl(*WAIT, "--timeout", "0.1", status=5)
    assert expected in said
    run_advice(admin, said, "host forget")

    # The change may have taken its first host away.
    run_advice(admin, admin.ctl("rollout", "status"), "rollout resume")
    admin.wait_until_settled("second")


@pytest.mark.parametrize(("api", "write"), [("v2", ["v3", "put"]), ("v3", ["set"])], ids=["v2", "v3"])
def test_wait_fails_for_a_key_of_the_other_keyspace(programs, processes, api, write):
    member = Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()
    host = configure(HookHost(programs, processes, "n1", f"unix://{member.socket}", api)).start()
    wait_for_phases(host, "applied")
    assert "applied on 1 host" in host.ctl(*WAIT), "neither keyspace has the key"
    host.ctl(*write, "/config/app/value", "misplaced")
    assert f'no {api} key is at "/config/app", but the' in host.ctl(*WAIT, status=5)
    other = "v3" if api == "v2" else "v2"
    assert f"follows the other keyspace, {api}" in host.ctl(*WAIT, "--api", other, status=4)
    host.put("first")
    done = capture(host, *WAIT)
    assert (done.returncode, host.read()) == (0, "first") and f"the {other} keyspace also has keys" in done.stderr


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_reader_of_some_keys_waits_but_sees_no_output(programs, processes, api):
    fleet = Fleet(programs, processes, 1, logging=())
    member = fleet.start_member(fleet.members[0]).wait_until_served()
    member.ctl("role", "grant", "reader", "--read", "--prefix", "--key", "/config/app/")
    reader = member.to_client_options(fleet.add_client("ci", "reader"))
    host = HookHost(programs, processes, "n1", f"unix://{member.socket}", api)
    host.put("first")
    host.configure(key=["/secrets/app", "/config/app"], rollout={"at-once": 1}, command=NOISY).start()
    wait_for_phases(host, "applied")
    host.ctl("history", "--api", api, "--track=/config/app")
    host.put("bad")
    said = fleet.ctl(*reader, *WAIT, status=5)
    assert "failed on n1" in said and "its output needs permission: root can read it" in said and "refused by" not in said, said
    assert "last recorded change: /config/app/value" in said, said
    assert "| refused by the service" in host.ctl(*WAIT, status=5)
    host.put("second")
    assert "applied on 1 host" in fleet.ctl(*reader, *WAIT) and host.read() == "second"


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_wait_covers_a_hook_without_turns(programs, processes, api):
    member = Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()
    host = HookHost(programs, processes, "n1", f"unix://{member.socket}", api)
    host.put("first")
    host.configure().start().wait_for("up to date", "first")
    assert "(hook app): applied on 1 host\n" in host.ctl(*WAIT)
    assert list_hosts(host) == []

    hold = host.flag("hold-second")
    host.put("second")
    assert "n1" in host.ctl(*WAIT, "--timeout", "1", status=5)
    hold.unlink()
    host.ctl(*WAIT, "--hook", "app", "--api", api)
    assert host.count("serves", "second") == 1

    host.put("bad")
    assert "exit 3" in host.ctl(*WAIT, status=5)

    other_api = "v3" if api == "v2" else "v2"
    for wrong in ["/config"], ["/config/app", "--hook", "other"], ["/config/app", "--api", other_api]:
        assert "no such hook" in host.ctl("rollout", "wait", *wrong, "--timeout", "1", status=4)


def test_wait_notices_an_edit_of_a_hook_without_turns(programs, processes):
    member = Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()
    host = HookHost(programs, processes, "n1", f"unix://{member.socket}", "v2")
    host.put("first")
    host.configure().start().wait_for("up to date", "first")
    assert "applied on 1 host" in host.ctl(*WAIT)

    host.ctl("set", "/unwatched", "1")
    host.configure(templates=[{"dest": str(host.file), "inline": "edited"}], command="sleep 6; exit 7")
    assert "exit 7" in host.ctl(*WAIT, status=5)
