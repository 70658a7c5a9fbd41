"""The automatic undo takes the change that is to blame, or none. Needs root."""

import pytest
from fixture.keys_file import PREFIX
from fixture.pipeline import BALANCER, Pipeline
from fixture.processes import pause, wait_for


@pytest.fixture
def api():
    return "v2"


@pytest.fixture
def ci(programs, processes, api):
    return Pipeline(programs, processes, api)


@pytest.mark.parametrize(("api", "writer"), [("v2", "operator"), ("v3", "job")])
def test_a_good_change_is_not_undone_for_a_bad_one_that_overlaps_it(ci, writer):
    canary = ci.add_host("w1")

    # Keep the rollout open with a host that sees neither change.
    pause(ci.add_host("w2").process)
    jobs = [ci.start_job(value="good")]
    canary.wait_until_settled("good")

    if writer == "job":
        jobs.append(ci.start_job("--now", value="good", mode="bad"))
    else:
        ci.put(f"{PREFIX}/mode", "bad")
    bad = ci.list_changes()[0]["id"]

    for job in jobs:
        job.finish(5)
    assert ci.list_undone() == []
    assert [suspect["id"] for suspect in ci.read_outcome(bad)["suspects"]] == [jobs[0].change, bad]


def test_a_repeated_job_follows_the_change_of_the_killed_one(ci):
    host = ci.add_host("w1")
    killed, gate = ci.start_held_job(host, "bad")
    killed.kill()

    repeated = ci.start_job(value="bad")
    repeated.wait_for_text(f"following change {killed.change}")
    gate.unlink()
    repeated.finish(5)
    assert ci.list_undone() == [killed.change]
    assert host.read() == ci.get() == "first"

    harmless = ci.start_job(value="good")
    harmless.finish(0)
    assert ci.read_outcome(harmless.change) == {"kind": "succeeded"}
    assert host.count("begins", "bad") == 1


def test_the_halt_of_another_service_does_not_end_the_wait(ci):
    host = ci.add_host("w1")
    ci.add_host("w2", BALANCER)
    ci.ctl("apply", ci.commit(balancer="bad"), "--wait", status=5)

    job = ci.start_job(balancer="bad", value="bad")
    job.finish(5)
    assert ci.list_undone() == [job.change]
    assert host.count("fails", "bad") == 1
    assert host.read() == "first"


def test_a_value_that_was_corrected_before_it_passed_fails_its_job(ci):
    host = ci.add_host("w1", command="touch $(cat app.conf)", verify="! grep -q crash app.conf")
    crashing = ci.start_job(value="crash")
    wait_for((host.folder / "crash").exists, "the host tries the value")

    correction = ci.start_job("--now", value="good")
    correction.finish(0)
    crashing.finish(5)
    assert ci.read_outcome(crashing.change) == {"kind": "superseded", "by": correction.change, "result": "never-passed"}
    assert host.read() == ci.get() == "good"


def test_a_job_reports_the_manual_undo_of_its_change(ci):
    host = ci.add_host("w1")
    job, gate = ci.start_held_job(host, "bad")
    ci.member.ctl("undo", str(job.change))
    gate.unlink()

    output = job.finish(5)
    assert f"etcdctl undo {job.change}" not in output
    assert "not undone" not in output
    assert ci.read_outcome(job.change)["result"] == "reverted"
    assert ci.list_undone() == [job.change]


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_halt_names_an_unrecorded_write_and_no_change_that_has_succeeded(ci):
    template = {"inline": "{{ get('/config/secrets/password', '') ~ get('/config/app/value') }}"}
    host = ci.add_host("w1", key=[PREFIX, "/config/secrets"], template=template)
    ci.start_job(value="good").finish(0)
    ci.member.ctl("history", "--untrack", "/config/secrets", "--api", ci.api)

    ci.member.ctl(*(["v3", "put"] if ci.api == "v3" else ["set"]), "/config/secrets/password", "bad")
    host.wait_for("rolled back", "good")
    error = ci.member.ctl("rollout", "wait", PREFIX, status=5)
    assert "history --show" not in error
    assert "/config/secrets" in error
    assert ci.read_rollout()["halt"]["suspects"] == [{"kind": "untracked-key", "key": "/config/secrets"}]
    assert ci.list_undone() == []


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_an_expiring_key_is_no_suspect_even_if_the_hook_reads_it(ci):
    template = {"inline": "{{ get('/config/app/flag', '') ~ get('/config/app/value') }}"}
    ci.add_host("w1", template=template)
    ci.ctl("rollout", "pause", PREFIX)
    if ci.api == "v3":
        ci.ctl("v3", "put", f"{PREFIX}/flag", "bad", "--lease", ci.ctl("v3", "lease", "grant", "600").split()[1])
    else:
        ci.ctl("set", f"{PREFIX}/flag", "bad", "--ttl", "600")

    ci.member.ctl("apply", ci.commit(value="good"), "--undo-on-failure", "--now", "--timeout", "0.1", status=5)
    change = ci.list_changes()[0]["id"]
    ci.ctl("rollout", "unpause", PREFIX)

    suspects = wait_for(lambda: ci.read_outcome(change).get("suspects"), "the change fails", interval=0.2)
    assert suspects == [{"kind": "change", "id": change}]
    assert ci.get() == "first"
