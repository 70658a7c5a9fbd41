"""`set` and `put` with --wait, --undo-on-failure and -m. Needs root."""

import json
import re

import pytest
from fixture.fleet import connect, request
from fixture.keys_file import PREFIX
from fixture.pipeline import BALANCER, Pipeline
from fixture.processes import TIMEOUT, kill_tree, run, wait_for

KEY = f"{PREFIX}/value"
WRITE = {"v2": ["set"], "v3": ["v3", "put"]}
READ = {"v2": ["get", "--consistent"], "v3": ["v3", "get", "--print-value-only"]}
GUARD = "--undo-on-failure"


def add_plain_host(ci, name, key, **settings):
    """Start a host whose hook renders one key that no keys file has."""
    template = {"inline": f"{{{{ get('{key}', 'default') }}}}"}
    host = ci.start_host(name, template=template, **settings)
    ci.wait_for_report(host, "up to date")
    return host


def list_changes(ci):
    return json.loads(ci.member.ctl("-o", "json", "history", "/"))["changes"]


def start_held_write(ci, host, value):
    """Start a guarded write, and wait until the host tries it. Return the process, and the file that holds the host."""
    gate = host.flag(f"hold-{value}")
    job = ci.fleet.processes.start("job", *ci.etcdctl, *WRITE[ci.api], KEY, value, GUARD)
    host.wait_for_count("begins", value)
    return job, gate


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_bad_value_reaches_one_host_and_a_good_one_all(programs, processes, api):
    ci = Pipeline(programs, processes, api)
    hosts = [ci.add_host(name) for name in ("w1", "w2", "w3")]

    said = ci.ctl(*WRITE[api], KEY, "bad", GUARD, "-m", "a mistake", status=5)
    assert "was undone" in said
    assert sum(host.count("begins", "bad") for host in hosts) == 1
    assert [host.read() for host in hosts] + [ci.get()] == ["first"] * 4

    undo, change = ci.list_changes()[:2]
    assert (undo["undoes"], change["message"]) == (change["id"], "a mistake")
    assert undo["time"] >= change["time"]
    assert ci.diff() == ""

    assert "site.yaml has applied this key" in ci.ctl(*WRITE[api], KEY, "good", "--wait")
    assert [host.read() for host in hosts] == ["good"] * 3
    assert "no change" in ci.ctl(*WRITE[api], KEY, "good", GUARD)

    # The file still owns the sibling.
    rival = ci.write({"value": "good"}, name="rival.yaml")
    assert f"site.yaml, applied last ({PREFIX}/mode)" in ci.attempt("diff", rival).stdout


@pytest.mark.parametrize("rollout", [{"at-once": 1}, None], ids=["rollout", "plain"])
@pytest.mark.parametrize(("api", "key"), [("v2", "/message"), ("v3", "message")])
def test_a_top_level_key_is_removed_or_restored(programs, processes, api, key, rollout):
    ci = Pipeline(programs, processes, api)
    ci.member.ctl("role", "grant", "worker", *(["--path", key] if api == "v2" else ["--key", key]), "--read")
    host = add_plain_host(ci, "w1", key, prefix=key, rollout=rollout)

    assert "was undone" in ci.member.ctl(*WRITE[api], key, "bad", GUARD, status=5)
    assert host.read() == "default"
    assert "bad" not in ci.member.ctl(*READ[api], key, status=4 if api == "v2" else 0)

    ci.member.ctl(*WRITE[api], key, "good", GUARD)
    assert "was undone" in ci.member.ctl(*WRITE[api], key, "bad", GUARD, status=5)
    assert host.read() == ci.member.ctl(*READ[api], key).strip() == "good"
    assert f"{key} (single key)" in ci.member.ctl("history", "--tracked")


@pytest.mark.parametrize("rollout", [{"at-once": 1}, None], ids=["rollout", "plain"])
@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_user_needs_only_the_key_and_earlier_plain_writes_are_no_suspects(programs, processes, api, rollout):
    ci = Pipeline(programs, processes, api)
    key, sibling = "/config/own/port", "/config/own/other"
    host = add_plain_host(ci, "w1", key, prefix="/config/own", rollout=rollout)
    ci.member.ctl(*WRITE[api], key, "old")
    host.wait_for("up to date", "old")
    ci.member.ctl(*WRITE[api], sibling, "kept")

    ci.member.ctl("role", "add", "narrow")
    ci.member.ctl("role", "grant", "narrow", "--path", key, "--readwrite")
    user = ci.member.to_client_options(ci.fleet.add_client("ann", "narrow"))

    said = ci.fleet.ctl(*user, *WRITE[api], key, "bad", GUARD, status=5)
    assert "was undone" in said and "kept" not in said
    assert host.read() == ci.get("port", "/config/own") == "old"

    ci.fleet.ctl(*user, *WRITE[api], key, "good", GUARD)
    ci.fleet.ctl(*user, *WRITE[api], key, "good", GUARD)
    assert host.read() == "good"

    assert f"must both read and write {sibling}" in ci.fleet.ctl(*user, *WRITE[api], sibling, "x", GUARD, status=4)
    assert ci.get("other", "/config/own") == "kept"


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_key_below_a_keys_file_is_always_warned_of(programs, processes, api):
    ci = Pipeline(programs, processes, api)
    for key, value in (KEY, "one"), (KEY, "two"), (f"{PREFIX}/new", "one"):
        assert "site.yaml has applied this key or its prefix" in ci.ctl(*WRITE[api], key, value, "-m", "why")
    assert "warning" not in ci.member.ctl(*WRITE[api], "/elsewhere/key", "one", "-m", "why")


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_right_to_one_key_gives_no_place_in_the_queue_of_a_prefix(programs, processes, api):
    ci = Pipeline(programs, processes, api)
    ci.member.ctl("role", "add", "narrow")
    for key in PREFIX, KEY:
        ci.member.ctl("role", "grant", "narrow", "--path", key, "--readwrite")
    ci.member.ctl("role", "grant", "narrow", "--path", f"{PREFIX}/*", "--read")
    files = ci.fleet.add_client("ann", "narrow")

    def count_earlier_jobs(stream, job, root):
        query = {"api": api, "keys": [root], "job": {"id": job, "prefixes": [root]}}
        status, body = request(stream, "POST", "/v2/history/queue", query, {"Content-Type": "application/json"})
        assert status == 200, body
        return json.loads(body)["earlierJobs"]

    count_earlier_jobs(connect(ci.member.port, files), 1, PREFIX)
    assert count_earlier_jobs(ci.member.as_root(), 2, f"{PREFIX}/mode") == 0
    count_earlier_jobs(connect(ci.member.port, files), 3, KEY)
    assert count_earlier_jobs(ci.member.as_root(), 4, KEY) == 1


def test_an_undo_without_hooks_names_only_one_of_many_keys(programs, processes):
    ci = Pipeline(programs, processes)
    ci.apply({f"key{number}": "x" for number in range(9)})
    said = ci.ctl("undo", str(ci.list_changes()[0]["id"]), "--wait", status=4)
    assert "or any of 10 other keys" in said and said.count(PREFIX) == 1


def test_the_undo_outlasts_the_command_and_the_leader(programs, processes):
    ci = Pipeline(programs, processes, size=3)
    host = ci.add_host("w1")

    job, gate = start_held_write(ci, host, "bad1")
    job.kill()
    gate.unlink()
    wait_for(ci.list_undone, "the change is undone", interval=1)
    host.wait_for("up to date", "first")

    def is_leader(member):
        return json.loads(request(member.as_root(), "GET", "/v2/stats/self")[1])["state"] == "leader"

    job, gate = start_held_write(ci, host, "bad2")
    leader = wait_for(lambda: next(filter(is_leader, ci.fleet.members), None), "there is a leader")
    kill_tree(leader.process)
    ci.member = next(member for member in ci.fleet.members if member is not leader)
    gate.unlink()

    assert job.wait(2 * TIMEOUT) == 5, processes.read_log("job")
    assert len(ci.list_undone()) == 2
    assert host.read() == ci.get() == "first"


def test_a_guarded_write_queues_and_the_timeout_limits_each_wait(programs, processes):
    ci = Pipeline(programs, processes)
    host = ci.add_host("w1")
    gate = host.flag("hold-slow")

    assert "still in progress" in ci.ctl("set", KEY, "slow", GUARD, "--timeout", "3", status=5)
    said = ci.ctl("set", KEY, "bad", GUARD, "--timeout", "1", status=5)
    assert "nothing was changed" in said and "--now" in said

    job = processes.start("job", *ci.etcdctl, "set", KEY, "bad", GUARD)
    wait_for(lambda: "waiting for change" in processes.read_log("job"), "the job queues")
    gate.unlink()
    assert job.wait(2 * TIMEOUT) == 5, processes.read_log("job")
    assert host.read() == ci.get() == "slow"


def test_the_put_of_etcd_has_the_statuses_of_apply(programs, processes):
    ci = Pipeline(programs, processes, "v3")
    host = ci.add_host("w1")
    files = ci.fleet.folder / "ci"
    tls = [f"--cacert={files}/etcd.ca", f"--cert={files}/etcd.cert", f"--key={files}/etcd.key"]
    put = ["env", "ETCDCTL_DEFAULT_API=3", programs / "etcdctl", f"--endpoints=https://127.0.0.1:{ci.member.port}", *tls, "put", KEY]

    assert "was undone" in run(*put, "bad", GUARD, status=5)
    assert json.loads(run(*put, "good", "--wait", "-w", "json"))["change"]["changed"] == 1
    assert host.read() == "good"

    run(*put, "x", "--wait", "-w", "table", status=128)
    assert run(*put, "plain") == "OK\n"


def test_what_cannot_be_awaited_or_undone_is_refused_before_the_write(programs, processes):
    ci = Pipeline(programs, processes)
    ci.add_host("w1")
    ctl = ci.member.ctl
    ctl("set", f"{PREFIX}/lock", "held", "--ttl", "600")
    changes = list_changes(ci)

    assert "no hook watches /unwatched" in ctl("set", "/unwatched", "x", "--wait", status=4)
    assert "the other keyspace" in ctl("v3", "put", KEY, "x", GUARD, status=4)
    assert "has a TTL" in ctl("set", f"{PREFIX}/lock", "x", GUARD, status=4)
    assert "a directory" in ctl("set", PREFIX, "x", GUARD, status=4)
    assert list_changes(ci) == changes

    # A message alone needs no hook. The key is spelled as for a plain write.
    change = re.search(r"change (\d+): 1 added", ctl("set", "unwatched//a/", "x", "-m", "why"))[1]
    assert ctl("get", "/unwatched/a") == "x\n"
    ctl("undo", change)
    ctl("ls", "/unwatched", status=4)


@pytest.mark.parametrize(("value", "status", "result"), [("good", 0, "good"), ("bad", 5, "default")])
def test_a_write_waits_for_a_hook_that_has_just_been_saved(programs, processes, value, status, result):
    ci, key = Pipeline(programs, processes), f"{PREFIX}/new"
    hosts = [ci.add_host(name, BALANCER) for name in ("w1", "w2")]

    for host in hosts:
        template = {"dest": str(host.folder / "new.conf"), "inline": f"{{{{ get('{key}', 'default') }}}}"}
        hook = {"key": key, "templates": [template], "command": f"! grep -q bad {template['dest']}"}
        hook |= {"on-failure": "rollback", "rollout": {"at-once": 1}, "healthy-for": 0}
        host.hook_file.with_name("new.yaml").write_text(json.dumps(hook))

    said = ci.member.ctl("set", key, value, GUARD, status=status)
    # The checks before the write must be repeated if they have missed the hook.
    assert ("for a new one" in said) == ("comparing the value again" in said)
    assert [(host.folder / "new.conf").read_text() for host in hosts] == [result] * 2


def test_rollout_wait_waits_for_a_hook_that_has_just_been_saved(programs, processes):
    ci, key = Pipeline(programs, processes), f"{PREFIX}/new"
    host = ci.add_host("w1", BALANCER)
    ci.member.ctl("set", key, "good")
    assert "for a new one" not in ci.member.ctl("rollout", "wait", key, "--timeout", "1", status=4)
    assert "for a new one" in ci.member.ctl("rollout", "wait", key, status=4)

    template = {"dest": str(host.folder / "new.conf"), "inline": f"{{{{ get('{key}') }}}}"}
    hook = {"key": key, "templates": [template], "rollout": {"at-once": 1}, "healthy-for": 0}
    host.hook_file.with_name("new.yaml").write_text(json.dumps(hook))
    ci.member.ctl("rollout", "wait", key)
    assert (host.folder / "new.conf").read_text() == "good"


def test_a_key_above_the_watched_one_is_refused(programs, processes):
    ci, key = Pipeline(programs, processes), "/above/app/port"
    ci.member.ctl("role", "grant", "worker", "--path", key, "--read")
    add_plain_host(ci, "w1", key, prefix=key)

    assert "only keys below it" in ci.member.ctl("set", "/above/app", "x", GUARD, status=4)
    ci.member.ctl("set", key, "good", GUARD)


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_key_above_the_second_watched_one_is_refused(programs, processes, api):
    ci, key = Pipeline(programs, processes, api), "/above/app/port"
    ci.member.ctl("role", "grant", "worker", "--path", key, "--read")
    host = ci.start_host("w1", key=[PREFIX, key], template={"inline": f"{{{{ get('{key}', 'default') }}}}"})
    ci.wait_for_report(host, "up to date")

    assert "only keys below it" in ci.member.ctl(*WRITE[api], "/above/app", "x", GUARD, status=4)
    ci.member.ctl(*WRITE[api], key, "good", GUARD)
    assert host.read() == "good"


@pytest.mark.parametrize("flags", [["--wait"], ["-m", "why"]], ids=["wait", "message"])
def test_simultaneous_writes_of_one_value_all_succeed(programs, processes, flags):
    ci = Pipeline(programs, processes)
    host = ci.add_host("w1")

    for value in "one", "two", "three":
        names = [f"{value}{number}" for number in range(4)]
        jobs = [processes.start(name, *ci.etcdctl, "set", KEY, value, *flags) for name in names]
        for name, job in zip(names, jobs, strict=True):
            assert job.wait(2 * TIMEOUT) == 0, processes.read_log(name)
        host.wait_for("up to date", value)


def test_a_guarded_write_queues_behind_a_plain_write_that_the_history_lacks(programs, processes):
    ci = Pipeline(programs, processes)
    key, neighbour = "/config/own/port", "/config/own/other"
    host = ci.start_host("w1", "/config/own", template={"inline": f"{{{{ get('{key}', '') ~ get('{neighbour}', '') }}}}"})
    ci.wait_for_report(host, "up to date")

    wait_for(lambda: "/config/own" in ci.member.ctl("history", "--tracked"), "the history records the keys")
    ci.member.ctl("history", "--untrack", neighbour)

    gate = host.flag("hold-slow")
    ci.member.ctl("set", neighbour, "slow")
    job = processes.start("job", programs / "etcdctl", "-C", f"unix://{ci.member.socket}", "set", key, "bad", GUARD)
    wait_for(lambda: re.search("waiting for|1 added", processes.read_log("job")), "the job queues or writes")
    gate.unlink()

    assert job.wait(2 * TIMEOUT) == 5, processes.read_log("job")
    ci.member.ctl("get", key, status=4)
    host.wait_for("up to date", "slow")


def test_a_secret_value_is_not_printed(programs, processes):
    ci = Pipeline(programs, processes)
    etcdctl = [programs / "etcdctl", "-C", f"unix://{ci.member.socket}"]
    run(*etcdctl, "set", "--secret", "/password", stdin="s3cret-old")

    command = ["sh", "-c", '"$@" 2>&1', "-", *etcdctl, "--debug", "set", "/password", "-m", "rotate"]
    said = run(*command, stdin="s3cret-new")
    assert "1 changed" in said and "s3cret" not in said
    assert ci.member.ctl("get", "/password") == "s3cret-new\n"
