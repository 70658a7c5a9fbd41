"""The output of a failed step can contain secrets. It reaches root, and no disk of a member. Needs root."""

import json

import pytest
from fixture.fleet import Fleet, connect, request
from fixture.hooks import HookHost
from fixture.journal import LOG, install_journal
from fixture.keys_file import Checkout
from fixture.processes import TIMEOUT, wait_for

SECRET = "Zq7xK2vW9pLm4TbY"

# It prints the secret, and fails if the file has the name of the step as its value.
SCRIPT = 'echo "{step} uses $PASSWORD"; ! grep -qx {step} {file}'

# With the value `template`, it fails in an expression that has the secret, and the error quotes that expression.
TEMPLATE = "{% set value = get('KEY/value') %}{% if value == 'template' %}{{ SECRET }}{% endif %}{{ value }}".replace("SECRET", SECRET)


@pytest.fixture(scope="module")
def fleet(programs, shared_processes):
    fleet = Fleet(programs, shared_processes, 3)
    for member in fleet.members:
        fleet.start_member(member, "-peers", fleet.peers, "-cluster-size", "3")
    fleet.wait_for_voters()
    return fleet


@pytest.fixture(scope="module")
def reader(fleet):
    """The certificate of a client that may read /config."""
    return fleet.add_client("ci", "reader")


def start_hook(processes, daemon, keys, *, has_rollout=True, **settings):
    host = HookHost(daemon.fleet.programs, processes, daemon.label, f"unix://{daemon.socket}")
    install_journal(host)
    (host.folder / LOG).write_text(f"the service uses {SECRET}\n")

    check = SCRIPT.format(step="check", file="{{path}}")
    host.configure(
        key=keys,
        templates=[{"dest": str(host.file), "inline": TEMPLATE.replace("KEY", keys[0]), "check": check}],
        check=SCRIPT.format(step="joint-check", file="app.conf"),
        command=SCRIPT.format(step="command", file="app.conf"),
        verify=SCRIPT.format(step="verify", file="app.conf"),
        environment={"PASSWORD": SECRET},
        rollout={"at-once": 1} if has_rollout else None,
        services=["web"],
        timeout=5,
        **settings,
    )

    daemon.fleet.members[0].ctl("set", f"{keys[0]}/value", "good")
    host.start().wait_until_settled("good")
    return host


def read_halt(stream, key):
    status, text = request(stream, "GET", "/v2/rollouts")
    assert status == 200, text
    return next(rollout["halt"] for rollout in json.loads(text)["rollouts"] if rollout["key"] == key)


def read_failures(stream, host):
    status, text = request(stream, "GET", f"/v2/fleet/failures?host={host.name}")
    assert status == 200, text
    return text


def fail_step(member, key, step):
    """Make a step fail, and return the halt as root first sees it."""

    def find_halt():
        halt = read_halt(member.as_root(), key)
        return halt and halt["step"] == step and halt

    member.ctl("set", f"{key}/value", step)
    return wait_for(find_halt, f"the {step} halts the rollout")


def check_no_leak(fleet, reader):
    for member in fleet.members:
        failures = f"/v2/fleet/failures?host={fleet.members[0].label}"
        for path in "/v2/fleet", failures, "/v2/local/report", "/v2/hosts", "/v2/history?values=true", "/metrics":
            assert SECRET not in request(connect(member.port, reader), "GET", path)[1], path
        assert SECRET not in request(member.as_root(), "GET", "/metrics")[1]
        assert SECRET not in fleet.processes.read_log(member.label)

    backup = fleet.folder / "backup"
    fleet.members[0].ctl("snapshot", "save", backup)
    files = [file for member in fleet.members for file in member.data.rglob("*") if file.is_file()]
    assert [file for file in [backup, *files] if SECRET.encode() in file.read_bytes()] == []
    backup.unlink()


def test_only_root_reads_the_output_of_any_step(fleet, reader, processes):
    # The hook runs on a member, because only a member saves the statuses of its host.
    key = "/config/steps"
    host = start_hook(processes, fleet.members[0], [key])

    for member, step in zip(fleet.members, ("check", "command", "verify"), strict=True):
        assert f"{step} uses {SECRET}" in fail_step(member, key, step)["output"]
        halt = read_halt(connect(member.port, reader), key)
        assert SECRET not in json.dumps(halt)
        assert halt["isOutputWithheld"]

    host.wait_for("rolled back", "good")
    assert SECRET not in (host.state / "app.status").read_text()
    check_no_leak(fleet, reader)


def test_outcomes_and_history_have_no_output_and_root_reads_it_after_the_undo(fleet, reader, processes):
    member = fleet.members[0]
    site = Checkout(fleet.programs, processes.folder, options=["-C", f"unix://{member.socket}"])
    site.apply({"value": "good"})
    host = start_hook(processes, member, ["/config/app"], has_rollout=False)
    wait_for(lambda: "/config/app" in request(member.as_root(), "GET", "/v2/fleet")[1], "the hook is reported")

    for step in "template", "check", "joint-check", "command", "verify":
        job = site.attempt("apply", site.write({"value": step}), "--undo-on-failure", "--no-values")
        assert job.returncode == 5 and SECRET not in job.stdout + job.stderr, job
        host.wait_for("up to date", "good")

        _, shown = site.ctl("host", "show", host.name).split("Last failure of the hook app")
        assert (f"no default, for `{SECRET}`" if step == "template" else f"| {step} uses {SECRET}") in shown
        assert (f"| the service uses {SECRET}" in shown) == (step in ("command", "verify"))
        [failure] = json.loads(read_failures(connect(member.port, reader), host))
        assert failure["isOutputWithheld"] and SECRET not in json.dumps(failure)

    changes = site.list_changes()
    assert [change.get("outcome", {}).get("kind") for change in changes].count("failed") == 5
    assert SECRET not in json.dumps(changes) + (host.state / "app.status").read_text()
    check_no_leak(fleet, reader)


@pytest.mark.parametrize(
    ("setting", "keys", "audience"),
    [
        ("readers", ["/config/open"], ["root", "reader"]),
        ("readers", ["/config/partly", "/secrets"], ["root"]),
        ("none", ["/config/closed"], []),
    ],
)
def test_the_hook_chooses_the_audience(fleet, reader, processes, setting, keys, audience):
    member = fleet.members[2]
    host = start_hook(processes, fleet.members[1], keys, show_output=setting)

    wait_for(lambda: read_failures(member.as_root(), host) == "[]", "the report of the previous case is replaced")

    halts = {"root": fail_step(member, keys[0], "check"), "reader": read_halt(connect(member.port, reader), keys[0])}
    assert [caller for caller, halt in halts.items() if SECRET in json.dumps(halt)] == audience
    assert SECRET in host.read_log()

    wait_for(lambda: '"check"' in read_failures(member.as_root(), host), "the failure is reported")
    streams = {"root": member.as_root(), "reader": connect(member.port, reader)}
    assert [caller for caller, stream in streams.items() if SECRET in read_failures(stream, host)] == audience

    # Leave no turn behind, because the next case uses the same host. A failing hook asks for a turn at each
    # retry, and one that is stopped during that request keeps the turn until it starts again.
    member.ctl("set", f"{keys[0]}/value", "repaired")
    host.wait_for("up to date", "repaired")
    member.ctl("rollout", "wait", keys[0])
    host.process.terminate()
    host.process.wait(TIMEOUT)
    assert json.loads(request(fleet.members[1].as_root(), "GET", "/v2/self")[1])["turns"] == []


def test_output_in_an_unknown_field_is_dropped(fleet, reader):
    key = "/config/older"
    view = {"index": 1, "state": "bad", "content": "files"}
    step = {"kind": "failed", "view": view, "phase": "failed", "reason": "exit 1", "isNew": False}
    body = {"api": "v2", "key": key, "hook": "older", "atOnce": 1, "recursive": True, "step": step}
    body["facts"] = {"failedStep": "command", "output": SECRET}

    response = {"verdict": "outdated", "revision": 0}
    while response["verdict"] == "outdated":
        body["seen"] = response["revision"]
        response = json.loads(request(fleet.members[2].as_root(), "POST", "/v2/self/rollout", body)[1])

    for member in fleet.members:
        assert read_halt(member.as_root(), key)["output"] is None
    check_no_leak(fleet, reader)


def test_only_root_reads_the_output_of_a_health_check(fleet, reader, processes):
    member = fleet.members[0]
    arguments = ["announce", "/services/web/n1", "up", "--check", f"echo {SECRET}; false"]
    processes.start("announcer", fleet.programs / "etcdctl", "-C", f"unix://{member.socket}", *arguments)

    wait_for(lambda: SECRET in request(fleet.members[1].as_root(), "GET", "/v2/fleet")[1], "root reads the output")
    check_no_leak(fleet, reader)


def test_the_report_brings_the_output_back_after_a_restart(programs, processes):
    key = "/config/app"
    fleet = Fleet(programs, processes, 1)
    member = fleet.start_member(fleet.members[0]).wait_until_served()
    worker = fleet.start_worker("w1", fleet.make_token()).wait_until_served()
    start_hook(processes, worker, [key])
    fail_step(member, key, "check")

    member.stop()
    fleet.start_member(member).wait_until_served()
    assert SECRET in wait_for(lambda: read_halt(member.as_root(), key)["output"], "the worker has reported")
    assert read_halt(worker.as_root(), key)["output"] is None


@pytest.mark.parametrize("audience", [None, "readers"])
@pytest.mark.parametrize("kind", ["state", "event"])
def test_without_access_control_only_an_administrator_reads_the_output(programs, processes, kind, audience):
    member = Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()
    host = HookHost(programs, processes, member.label, f"unix://{member.socket}")
    settings = {"command": 'echo "uses $PASSWORD"; [ ! -e broken ]', "environment": {"PASSWORD": SECRET}, "show_output": audience}
    paths = [f"/v2/fleet/failures?host={member.label}", "/v2/fleet/services"]
    if kind == "event":
        settings |= {"templates": None, "wait": None, "on_failure": None, "recursive": True}
    else:
        settings |= {"rollout": {"at-once": 1}}
        paths.append("/v2/rollouts")

    host.put("good")
    host.configure(**settings).start().wait_for("up to date", "good" if kind == "state" else None)
    host.flag("broken")
    host.put("bad")

    requests = [("GET", path) for path in paths]
    if kind == "event":
        requests.append(("POST", "/v2/fleet/events", {"keys": ["/config/app/value"], "write": {"after": 0, "index": 2**40}}))
    for arguments in requests:
        wait_for(lambda arguments=arguments: SECRET in request(member.as_guest(), *arguments)[1], f"{arguments} has the output")

        # The header of a proxy marks a caller on another host.
        status, body = request(member.as_guest(), *arguments, headers={"X-Forwarded-For": "10.0.0.9"})
        assert status == 200 and "exit 1" in body, body
        if audience is None:
            assert SECRET not in body, arguments
        elif "/v2/fleet/services" not in arguments:
            assert SECRET in body, arguments
