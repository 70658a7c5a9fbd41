"""`etcdctl apply` with hooks and their rollouts, as CI with a certificate for one prefix. Needs root."""

import json

import pytest
from fixture.fleet import Fleet
from fixture.hooks import HookHost
from fixture.keys_file import PREFIX, Checkout
from fixture.processes import TIMEOUT, wait_for

TEMPLATE = "{{ get('/config/app/value') }}"
FIRST = {"value": "first", "template": TEMPLATE}


@pytest.fixture
def member(programs, processes):
    fleet = Fleet(programs, processes, 1, logging=())
    return fleet.start_member(fleet.members[0]).wait_until_served()


@pytest.fixture(params=["v2", "v3"])
def site(request, programs, folder, member):
    member.ctl("role", "add", "ci")
    for path in f"{PREFIX}/*", "/other/*":
        member.ctl("role", "grant", "ci", "--path", path, "--readwrite")
    files = member.fleet.add_client("ci", "ci")
    return Checkout(programs, folder, request.param, options=member.to_client_options(files))


@pytest.fixture
def host(programs, processes, member, site):
    site.apply(FIRST)
    host = HookHost(programs, processes, "n1", f"unix://{member.socket}", site.api)
    templates = [{"dest": str(host.file), "source-key": f"{PREFIX}/template"}]
    host.configure(rollout={"at-once": 1}, templates=templates).start().wait_until_settled("first")
    wait_for(lambda: "n1" in member.ctl("rollout", "status"), "the host has registered")
    return host


def test_a_halted_change_is_undone(site, host):
    printed = site.ctl("apply", site.write(FIRST | {"value": "good"}), "--wait")
    verdict = f"Change {site.list_changes()[0]['id']} succeeded. The file is in force on n1."
    assert printed.endswith(f"1 changed\nn1: applied\n{verdict}\n")
    bad = site.write(FIRST | {"template": "bad"})
    done = site.attempt("-o", "json", "apply", bad, "--wait", "--undo-on-failure", "--timeout", "10m")
    assert done.returncode == 5 and "failed and was undone" in done.stderr, done
    assert "rollout resume" not in done.stderr and "suspect" not in done.stderr, done
    printed, undo = json.loads(done.stdout), site.list_changes()[0]
    assert (undo["id"], undo["undoes"], host.read()) == (printed["undo"]["id"], printed["change"]["id"], "good")
    assert printed["wait"]["rollouts"][0]["halt"]["host"] == "n1" and printed["undoWait"]["complete"], printed
    assert "is halted" not in done.stderr, done
    assert "value: good" in site.ctl("export", "--format", "keys", PREFIX)


@pytest.mark.parametrize("site", ["v3"], indirect=True)
def test_a_halt_fails_later_jobs_and_undoes_none_of_them(site, host):
    bad = FIRST | {"value": "bad"} | dict.fromkeys(range(20), "too many for undo to wait for each")
    error = site.ctl("apply", site.write(bad), "--wait", status=5)
    change = str(site.list_changes()[0]["id"])
    assert f"etcdctl undo {change}" in error
    assert "changed no key" in site.ctl("apply", site.file, "--undo-on-failure", status=5)
    site.write(bad, others={"/other": {"a": 1}})
    error = site.ctl("apply", site.file, "--undo-on-failure", status=5)
    assert "was not undone" in error and "no state hook watches the changed keys of /other" in error, error
    assert site.diff() == ""
    assert site.ctl("undo", change, "--wait").endswith(" succeeded. The earlier values are in force again on n1.\n")
    assert host.read() == "first"


def test_a_corrected_file_ends_a_halt(site, host, member):
    done = site.attempt("apply", site.write(FIRST | {"value": "bad"}), "--wait")
    verdict = "failed, and the rollout is halted. It was not undone. Its values are in the store, and applied on no host.\n"
    assert done.returncode == 5 and done.stderr.endswith(verdict), done
    assert "[0/1] n1: rolled back (exit 3)" in done.stderr and done.stderr.count("\nn1: rolled back (exit 3)\n") == 1, done
    assert "n1" not in done.stdout and done.stderr.count("etcdctl undo") == 1, done
    assert site.ctl("apply", site.write(FIRST | {"value": "good"}), "--wait").endswith(" The file is in force on n1.\n")
    assert host.read() == "good" and "halted" not in member.ctl("rollout", "status")


@pytest.mark.parametrize("site", ["v2"], indirect=True)
def test_a_job_whose_values_no_host_has_tried_ends_as_the_later_change_does(site, host, processes):
    site.ctl("rollout", "pause", PREFIX)
    job = processes.start("apply", *site.etcdctl, "apply", site.write(FIRST | {"value": "skipped"}), "--wait")
    wait_for(lambda: "n1: paused" in processes.read_log("apply"), "the job shows the pause")

    # Skip the queue, because the first change stays open while the new member waits for reports.
    said = site.ctl("apply", site.write(FIRST | {"value": "later"}), "--undo-on-failure", "--now", "--timeout", "0.1", status=5)
    later = site.list_changes()[0]
    assert f"Change {later['id']} is still in progress, and --undo-on-failure stays in effect" in said, said

    def wants_later_values():
        [rollout] = json.loads(site.ctl("-o", "json", "rollout", "status"))["rollouts"]
        return rollout["hosts"][0]["index"] >= later["index"]

    wait_for(wants_later_values, "the host has seen the later change")
    site.ctl("rollout", "unpause", PREFIX)
    assert job.wait(TIMEOUT) == 0 and host.read() == "later", processes.read_log("apply")
    assert f"following change {later['id']}, which has replaced" in processes.read_log("apply")


@pytest.mark.parametrize("site", ["v3"], indirect=True)
def test_a_job_that_changes_nothing_fails_while_a_hook_without_rollout_does(programs, processes, site, member):
    site.apply(FIRST)
    HookHost(programs, processes, "n1", f"unix://{member.socket}", site.api).configure().start().wait_until_settled("first")
    applied = "no change\nv3:/config/app (hook app): n1: applied\nThe file is in force on n1.\n"
    wait_for(lambda: site.attempt("apply", site.file, "--wait").stdout == applied, "the host has reported its hook")

    site.ctl("apply", site.write({"value": "bad"}), "--wait", status=5)
    said = site.ctl("apply", site.file, "--wait", status=5)
    assert "not all hooks have applied the keys" in said and "failed on n1" in said and "changed no key" in said, said


@pytest.mark.parametrize(("site", "output"), [("v2", "simple"), ("v3", "json")], indirect=["site"])
def test_no_values_holds_with_debug_and_in_a_halt(site, host, member, output):
    templates = [{"dest": str(host.file), "source-key": f"{PREFIX}/template", "check": "bash -n {{path}}"}]
    host.configure(rollout={"at-once": 1}, templates=templates, show_output="readers")
    member.ctl("rollout", "wait", PREFIX)
    options = [site.write(FIRST | {"value": "s3cret(42"}), "--no-values", "--debug", "-o", output]

    diff = site.attempt("diff", *options)
    undone = site.attempt("apply", *options, "--undo-on-failure")
    halted = site.attempt("apply", *options, "--wait")

    for done, status in (diff, 6), (undone, 5), (halted, 5):
        assert done.returncode == status and "Curl-Example" in done.stderr, done
        assert "s3cret" not in done.stdout + done.stderr, done
    assert "its output is hidden, like the values; root can read it with etcdctl host show" in halted.stderr, halted
    assert "s3cret(42" in site.ctl("rollout", "status")


def test_a_template_is_rendered_and_checked_before_it_is_written(site, host):
    site.write({"value": "second", "template": "x=" + TEMPLATE})
    assert "+x=second" in host_diff(site, host) and "second" not in host_diff(site, host, "--no-values")
    site.write(FIRST | {"template": "{% if"})
    wait_for(lambda: f"{PREFIX}/template" in site.attempt("diff", site.file).stderr, "the hook has reported its key")
    done = site.attempt("apply", site.file)
    assert done.returncode and f"{PREFIX}/template" in done.stderr and len(site.list_changes()) == 1, done


def host_diff(site, host, *options):
    return site.diff("--render", "--hooks-dir", host.hook_file.parent, *options)


def test_nothing_is_written_without_rights_or_without_a_rollout(site, member):
    member.ctl("role", "grant", "ci", "--path", "/shared/*", "--read")
    for path in "/shared/a", "/part/a":
        member.ctl("role", "grant", "ci", "--path", path, "--readwrite")
    for prefix in "/shared", "/part":
        site.file.write_text(f"api: {site.api}\nkeys:\n  {PREFIX}: {{a: 1}}\n  {prefix}: {{a: 1}}\n")
        assert "site.yaml:4: permission denied" in site.ctl("apply", site.file, status=4)
    error = site.ctl("apply", site.write({"a": 1}), "--wait", status=4)
    assert "no rollout" in error and "nothing was" in error
    assert site.diff() == "+ /config/app/a   1\n"
