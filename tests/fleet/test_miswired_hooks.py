"""Hooks whose prefix or `services` matches nothing, and the cause of a hook that its undo has removed. Needs root."""

import json
import re

from fixture.backends import Site
from fixture.fleet import request
from fixture.hook_group import HOOKS, HookGroup
from fixture.processes import wait_for


def test_a_misspelled_service_is_named_and_the_last_instance_stays_up(programs, processes):
    site = Site(programs, processes, "v2", 2)
    last, dead = site.start_hooks(services=["webapp"])
    dead.flag("down")
    dead.kill()
    site.wait_for_health("failed", dead)

    site.apply({"value": "bad"})
    site.wait_for_blocker(last, "last-instance", "bad")
    wait_for(lambda: "`services` names webapp" in site.attempt("doctor").stdout, "doctor warns", interval=0.5)
    hosts = json.loads(site.attempt("-o", "json", "host", "list").stdout)["hosts"]
    # A long reason for waiting cuts off the warning in the hook's detail. The whole warning then gets its own entry.
    whole_warning = re.compile(r'`services` names webapp[^"]*\(known announcers: /services/web/w\d\)')
    assert max(len(whole_warning.findall(json.dumps(host.get("problems")))) for host in hosts) == 1, hosts
    assert "`services` names webapp" in site.attempt("apply", site.file).stderr
    assert last.read_served() == "first"


def test_diff_names_a_service_that_no_host_of_the_hook_announces(programs, processes):
    group = HookGroup(programs, processes, "v2")
    processes.start("announcer", *group.hosts[0].etcdctl, "announce", "/services/web/w1", "w1")
    wait_for(lambda: "/services/web/w1" in request(group.member.as_root(), "GET", "/v2/fleet")[1], "w1 reports it")

    warnings = group.attempt("diff", group.commit(group.to_hook(services=["web.service", "webapp"]))).stderr
    assert warnings.count("`services` names") == 1, warnings
    assert "webapp, which matches no announcer on w1" in warnings and "announced there: web)" in warnings


def test_hooks_that_no_host_takes_are_written_but_fail_the_wait(programs, processes):
    group = HookGroup(programs, processes, "v2")
    group.change(group.to_hook())
    misplaced = {"/hooks/webs": {"app.yaml": group.to_hook("B")}}

    # The first run changes only the hook, the second nothing, and the third only a value.
    for value in "112":
        job = group.attempt("apply", group.write({"value": value}, others=misplaced), "--undo-on-failure")
        assert job.returncode == 5 and ("w1: applied" in job.stdout) == (value == "2"), job
        assert "no host takes the hooks in /hooks/webs/app.yaml" in job.stderr and f"{HOOKS})" in job.stderr, job
    assert group.ctl("get", "/hooks/webs/app.yaml").strip() == group.to_hook("B")

    # A group without hosts does not fail the changes of the other groups.
    both = group.write({"value": "3"}, others=misplaced | {HOOKS: {"app.yaml": group.to_hook()}})
    assert "warning: no host takes" in group.ctl("apply", both, "--wait")


def test_a_command_line_that_is_taken_for_a_program_fails_with_that_cause(programs, processes):
    group = HookGroup(programs, processes, "v2")
    group.ctl("apply", group.commit(None))
    hook = json.loads(group.to_hook()) | {"command": ["echo restart web"]}
    group.change(json.dumps(hook), status=5)
    assert "echo restart web cannot be started: no such program" in processes.read_log("apply")


def test_the_program_that_a_step_cannot_start_is_named_without_its_output(programs, processes):
    group = HookGroup(programs, processes, "v2")
    script = group.hosts[0].flag("script")
    script.write_text("#!/no/python\n")
    script.chmod(0o755)
    group.change(group.to_hook())

    for settings, cause in [
        ({"prepare": "true && ngnix -t"}, "prepare: exit 127: cannot start ngnix: no such program"),
        ({"check": ["./script"]}, 'check: ./script cannot be started: its interpreter "/no/python" is missing'),
        ({"check": ["/etc/passwd"], "user": "nobody"}, "check: exit 126: cannot start /etc/passwd: Permission denied"),
    ]:
        done = group.attempt("apply", group.commit(group.to_hook("B", **settings)), "--undo-on-failure", "--no-values")
        assert done.returncode == 5 and cause in done.stdout + done.stderr, done


def test_the_cause_of_a_failure_outlives_its_undone_hook(programs, processes):
    group = HookGroup(programs, processes, "v3")
    group.ctl("apply", group.commit(None))

    def read_fleet():
        return request(group.member.as_root(), "GET", "/v2/fleet")[1]

    def is_removed():
        hosts = json.loads(read_fleet())["hosts"]
        return all(hook["name"] != "app" for host in hosts for hook in host.get("hooks", []))

    for name, rollout in ("first_typo", None), ("second_typo", {"at-once": 1}):
        template = group.to_template(f"{{{{ {name} }}}}")
        group.change(group.to_hook(templates=[template], rollout=rollout), status=5)
        wait_for(is_removed, "the undo removes the hook", interval=0.3)

        assert f"`{name}`" in processes.read_log("apply")
        wait_for(lambda name=name: f"`{name}`" in group.ctl("host", "show", "w1"), "the cause is shown", interval=0.3)
        assert name not in read_fleet()
