"""A host with many hooks is guarded in full, and an incomplete report is never taken for a good one. Needs root."""

import json

from fixture.backends import Site
from fixture.fleet import request
from fixture.hook_group import HOOKS, HookGroup
from fixture.keys_file import PREFIX
from fixture.pipeline import BALANCER, Pipeline
from fixture.processes import TIMEOUT, wait_for

NAMES = [f"service{number:03}" for number in range(200)]
TEMPLATES = ["a.j2", "b.j2", "c.j2"]


def commit(group, last_vars):
    """Write a file with all hooks and their keys. The last hook gets these variables."""
    hooks = {}
    keys = {}
    for name in NAMES:
        key = f"{PREFIX}/{name}"
        hook = {
            "key": key,
            "vars": [f"{key}/defaults.yml", f"{key}/vars.yml"],
            "templates": [{"dest": f"{group.shared}/{name}-{file}", "source-key": f"{key}/{file}"} for file in TEMPLATES],
            "command": f"! grep -q bad {name}-a.j2",
            "wait": {"min": 0},
        }
        hooks[f"{name}.yaml"] = json.dumps(hook)
        keys[name] = {"defaults.yml": "v: default", "vars.yml": "v: good"} | dict.fromkeys(TEMPLATES, "{{ v }}")

    keys[NAMES[-1]]["vars.yml"] = last_vars
    return group.write(keys, others={HOOKS: hooks})


def push_status(site, daemon, **items):
    """Add statuses to the report of a host."""
    assert request(daemon.as_root(), "PUT", "/v2/local/status", {"source": "old", "ttl": 600} | items)[0] < 300

    def has_arrived():
        hosts = json.loads(request(site.member.as_root(), "GET", "/v2/fleet")[1])["hosts"]
        return any(host["name"] == daemon.label and host["omitted"] == items["omitted"] for host in hosts)

    wait_for(has_arrived, "the member has the report")


def test_a_failure_of_the_last_of_200_hooks_is_undone(programs, processes):
    group = HookGroup(programs, processes, "v2")
    folder = group.hosts[0].folder

    def apply(last_vars):
        job = processes.start("apply", *group.etcdctl, "apply", commit(group, last_vars), "--undo-on-failure")
        return job.wait(5 * TIMEOUT)

    assert apply("v: good") == 0
    assert [file.read_text() for file in folder.glob("service*.j2")] == ["good"] * 600

    refused = group.attempt("diff", commit(group, "v: [unclosed"))
    assert refused.returncode == 4 and f"{NAMES[-1]}/vars.yml" in refused.stderr

    assert apply("v: bad") == 5
    assert group.ctl("get", f"{PREFIX}/{NAMES[-1]}/vars.yml").strip() == "v: good"
    assert (folder / f"{NAMES[-1]}-a.j2").read_text() == "good"


def test_a_hook_that_is_one_too_many_works_without_turns_and_says_so(programs, processes):
    ci = Pipeline(programs, processes)
    host = ci.add_host("w1")
    for number in range(255):
        hook = {"key": BALANCER, "templates": [{"dest": str(host.folder / f"{number}.conf"), "inline": "x"}]}
        hook |= {"rollout": {"at-once": 1}, "healthy-for": 0}
        host.hook_file.with_name(f"other{number}.yaml").write_text(json.dumps(hook))
    wait_for(lambda: len(ci.fetch("/v2/rollouts")["rollouts"]) == 256, "all hooks are registered", timeout=5 * TIMEOUT, interval=1)

    key = "/config/last/value"
    template = {"dest": str(host.folder / "last.conf"), "inline": "{{ get('/config/last/value', 'none') }}"}
    hook = {"key": key, "templates": [template], "rollout": {"at-once": 1}}
    host.hook_file.with_name("last.yaml").write_text(json.dumps(hook))
    ci.wait_for_report(host, key)
    wait_for(lambda: "256 rollouts of one host" in host.hook("status"), "the status gives the reason")
    assert "succeeded" in ci.member.ctl("set", key, "new", "--undo-on-failure")
    assert (host.folder / "last.conf").read_text() == "new"
    assert "hooks take turns" not in host.hook("check", "--dir", host.hook_file.parent)


def test_hooks_that_only_imply_their_turns_may_exceed_the_limit(programs, processes):
    host = Pipeline(programs, processes).add_host("w1")
    folder = processes.folder / "many.d"
    folder.mkdir(0o755)
    for number in range(257):
        (folder / f"app{number}.yaml").write_text(json.dumps({"key": BALANCER, "once": True, "command": "true", "verify": "true"}))
    assert "hooks take turns" not in host.hook("check", "--dir", folder)


def test_an_incomplete_report_confirms_nothing(programs, processes):
    site = Site(programs, processes, "v2", 2)
    without_inputs = {
        "name": "cut",
        "state": "up to date",
        "level": "ok",
        "sourceKeys": [f"{PREFIX}/template"],
        "progress": {"api": "v2", "keys": [PREFIX], "recursive": True, "applied": 10**9},
    }
    push_status(site, site.member, hooks=[without_inputs], omitted=3)

    warning = site.attempt("diff", site.write({"value": "second"})).stderr
    assert "the report of n1 is incomplete" in warning and "(unreported), cut" in warning
    job = site.start_apply("second")

    drain = site.attempt("host", "drain", "w1")
    assert drain.returncode == 4 and "the report of n1 is incomplete" in drain.stderr
    _, text = request(site.member.as_root(), "GET", "/v2/fleet/followers?api=v2&key=/services/web/w1&index=1")
    assert [follower["host"] for follower in json.loads(text)["pending"]] == ["n1"]

    assert job.wait(TIMEOUT) == 5
    assert "report is incomplete" in processes.read_log("apply")

    own_drain = site.attempt("host", "drain", "n1")
    assert own_drain.returncode == 4 and "its report is incomplete" in own_drain.stderr
    site.ctl("host", "resume", "n1")

    push_status(site, site.member, hooks=[without_inputs], omitted=0)
    assert site.start_apply("third").wait(TIMEOUT) == 0
    site.ctl("host", "drain", "w1")
