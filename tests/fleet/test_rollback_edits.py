"""A rollback finishes, with settings that have passed, whatever edits its hook. Needs root."""

import json

import pytest
from fixture.hook_group import HOOKS, HookGroup, to_step
from fixture.hooks import COMMAND
from fixture.keys_file import PREFIX
from fixture.pipeline import Pipeline
from fixture.processes import TIMEOUT, wait_for

SLOW = "[ ! -e slow ] || sleep 1.5"
UNTIL_READY = "[ ! -e starting ]"


@pytest.fixture
def group(programs, processes):
    return HookGroup(programs, processes, "v2")


@pytest.fixture
def ci(programs, processes):
    return Pipeline(programs, processes)


def edit(host, **settings):
    draft = host.folder / "draft"
    draft.write_text(json.dumps(json.loads(host.hook_file.read_text()) | settings))
    draft.chmod(0o644)
    draft.replace(host.hook_file)
    wait_for(lambda: "its file has changed" in host.read_log(), "the host sees the edit")


def test_the_undo_of_a_hook_lets_its_rollback_finish(group):
    [host] = group.hosts
    good = group.to_hook(verify=UNTIL_READY)
    group.change(good)
    host.flag("fail-wrong")
    gate = host.flag("starting")

    group.ctl("apply", group.commit(group.to_hook("B", "wrong", verify=UNTIL_READY)))
    host.wait_for_count("start", "A1", 2)
    undo = group.start_change(good)
    wait_for(lambda: host.read_log().count("restarting it") == 2, "the host sees the undo")
    gate.unlink()

    assert undo.wait(TIMEOUT) == 0
    assert group.read_steps()[1:] == [("w1", "wrong", "B1"), ("w1", "start", "A1")]


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_local_hook_finishes_its_rollback_before_it_ends(ci, is_removed):
    host = ci.add_host("w1", verify=UNTIL_READY)
    gate = host.flag("starting")
    host_state = host.state / "app.rendered"
    ci.ctl("apply", ci.commit(value="bad"))
    host.wait_for_count("serves", "first", 2)

    if is_removed:
        host.hook_file.unlink()
        wait_for(lambda: "was removed" in host.read_log(), "the host sees the removal")
    else:
        edit(host, wait={"min": 0, "max": 5})
    gate.unlink()

    wait_for(lambda: "rolled-back" in host_state.read_text(), "the rollback passes")
    assert "stopped before the files had passed" not in host.read_log()


@pytest.mark.parametrize("limit", ["timeout", "verify-timeout"])
def test_a_time_limit_that_cannot_be_met_fails_its_own_change(group, limit):
    [host] = group.hosts
    hook = json.loads(group.to_hook())
    hook |= {"command": f"{to_step('start')}; {SLOW}"} if limit == "timeout" else {"verify": SLOW}
    host.flag("slow")
    group.change(json.dumps(hook))

    assert group.change(json.dumps(hook | {limit: 100})) == []
    steps = group.change(json.dumps(hook | {limit: 1}), status=5)
    assert steps == ([("w1", "start", "A1")] * 2 if limit == "timeout" else [])
    assert group.change(json.dumps(hook | {limit: 100}), "2") == [("w1", "start", "A2")]


@pytest.mark.parametrize(("step", "limit"), [("command", "timeout"), ("verify", "verify-timeout")])
def test_a_step_that_times_out_fails_even_if_it_exits_with_0(group, step, limit):
    hook = json.loads(group.to_hook())
    group.change(json.dumps(hook))

    hanging = hook | {step: "trap 'exit 0' TERM; sleep 600 & wait", limit: 1}
    group.change(json.dumps(hanging), "2", status=5)


def test_an_untried_limit_from_a_key_does_not_govern_a_rollback(group):
    [host] = group.hosts
    verify = "[ ! -e slow ] || sleep 3.5"
    group.change(group.to_hook(verify=verify))
    hasty = group.to_hook(verify=verify, verify_timeout=3)
    assert group.change(hasty) == []

    host.kill()
    host.flag("slow")
    host.start().wait_for("up to date", "A1")
    group.ctl("apply", group.commit(hasty, "2"))
    host.wait_for("rolled back", "A1")
    assert group.read_steps()[1:] == [("w1", "start", "A2"), ("w1", "start", "A1")]


def test_an_unmeasured_limit_holds_from_its_first_change_and_spares_the_rollback(group):
    [host] = group.hosts
    hook = json.loads(group.to_hook()) | {"command": f"{to_step('start')}; {SLOW}; ! grep -q bad app.conf"}
    host.file.write_text("A1")
    host.file.chmod(0o644)
    host.flag("slow")
    assert group.change(json.dumps(hook)) == []

    hasty = json.dumps(hook | {"timeout": 1})
    assert group.change(hasty) == []
    assert group.change(hasty, "2", status=5) == [("w1", "start", "A2"), ("w1", "start", "A1")]
    host.wait_for("up to date", "A1")


def test_a_local_limit_that_cannot_be_met_fails_by_itself_and_spares_the_rollback(ci):
    host = ci.add_host("w1", command=f"sleep 1.5; {COMMAND}")
    edit(host, timeout=1)
    host.wait_for("rolled back", "first")
    assert host.count("serves", "first") == 2


def test_an_edited_command_that_has_passed_is_no_suspect(ci):
    host = ci.add_host("w1", check="true")
    edit(host, command=f"true; {COMMAND}")
    host.wait_for_count("serves", "first", 2)
    ci.ctl("rollout", "wait", PREFIX)

    job = ci.start_job(value="bad")
    job.finish(5)
    assert job.change in ci.list_undone()


def test_a_rollback_removes_a_new_copied_tree_before_its_command(group):
    [host] = group.hosts
    command = 'echo "$HOST start $(cat app.conf) $(ls www 2>/dev/null)" >>"$JOURNAL"; ! grep -q bad app.conf'

    def to_hook(*files):
        hook = json.loads(group.to_hook(templates=None, files=[group.to_template(), *files]))
        return json.dumps(hook | {"command": command})

    group.change(to_hook())
    tree = {"dest": str(group.shared / "www"), "copy-dir": f"{PREFIX}/www"}
    keys = group.write({"value": "bad", "www/page": "page"}, others={HOOKS: {"app.yaml": to_hook(tree)}})
    group.ctl("apply", keys, "--undo-on-failure", status=5)

    assert [found.split() for _, _, found in group.read_steps()] == [["A1"], ["Abad", "page"], ["A1"]]
    assert not (host.folder / "www/page").exists()
