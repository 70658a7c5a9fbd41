"""Hooks that exist but have no effect, and hooks that are gone. Needs root.

The case `hooks` of tests/system covers the state of units, and processes that a command leaves behind.
"""

import json

import pytest
from fixture.hook_group import HookGroup
from fixture.hooks import HookHost
from fixture.processes import TIMEOUT, wait_for

EVENT_HOOK = {"templates": None, "wait": None, "on_failure": None}


@pytest.fixture
def host(programs, processes, start_cluster):
    endpoint = start_cluster(size=1, election_ms=None).members[0].client_url
    host = HookHost(programs, processes, "h", endpoint)
    host.put("1")
    return host


def list_warnings(host):
    """Return the warnings of `doctor`, which must exit with 0."""
    findings = json.loads(host.ctl("-o", "json", "doctor", "--state-dir", host.state))
    return "\n".join(finding["finding"] for finding in findings if finding["level"] == "warning")


def wait_for_warning(host, text):
    wait_for(lambda: text in host.hook("status"), f"the status says {text}", interval=0.3)
    assert text in list_warnings(host)
    assert host.read_status()["status"] == "up to date"


@pytest.mark.parametrize(
    ("api", "key", "expected"),
    [
        ("v2", "/config/*", "to watch all keys below /config, write /config,"),
        ("v3", "/config/app\u00a0", "has a no-break space"),
    ],
)
def test_an_odd_key_has_a_warning_until_it_exists(host, api, key, expected):
    host.configure(api=api, key=key, command="true", once=True, **EVENT_HOOK).start()
    wait_for(lambda: host.read_status().get("successes"), "the hook has run")
    wait_for_warning(host, expected)
    assert expected in host.read_log()
    host.hook("check", "--dir", host.hook_file.parent)

    host.ctl(*(["v3", "put"] if api == "v3" else ["set"]), key, "meant")
    wait_for(lambda: "warning" not in host.hook("status"), "the warning ends", interval=0.3)


def test_an_edit_that_is_not_in_force_has_a_warning(host):
    host.configure().start().wait_for("up to date", "1")

    host.configure(relaod="app")
    wait_for_warning(host, "runs with its earlier settings")
    host.configure()
    wait_for(lambda: "warning" not in host.hook("status"), "the warning ends", interval=0.3)

    # The repair of the directory is enough to load the edit.
    host.hook_file.parent.chmod(0o777)
    host.configure(key="/config")
    wait_for_warning(host, "runs with its earlier settings")
    host.hook_file.parent.chmod(0o755)
    wait_for(lambda: host.read_status().get("key") == "/config", "the edit is in force", interval=0.3)
    assert "warning" not in host.hook("status")


def test_files_that_nothing_runs_are_named(host, processes):
    directory = host.configure().hook_file.parent
    command = [*host.etcdctl, "hook", "run", "app", "--dir", directory, "--state-dir", host.state]
    host.process = processes.start("single", *command, cwd=host.folder)
    host.wait_for("up to date", "1")

    for name in "idle.yaml", "misnamed.yml", "disabled.yaml.off":
        (directory / name).write_text("key: /a\ncommand: date\n")
    (directory / "broken.yaml").symlink_to("nowhere")
    (directory / "invalid.yaml").write_text("key: /a\ncommand: date\ntimeout: soon\n")

    for printed in host.hook("status"), list_warnings(host):
        assert "idle.yaml exists, but nothing runs it" in printed
        assert "misnamed.yml is not read as a hook" in printed
        assert "broken.yaml: cannot read it" in printed
        assert "invalid.yaml:3: `timeout`" in printed
        assert "disabled" not in printed


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_hook_that_is_deleted_while_its_service_is_down_is_forgotten(programs, processes, is_killed):
    group = HookGroup(programs, processes, "v2")
    [host] = group.hosts
    file = host.hook_file.with_name("brief.yaml")

    def is_listed():
        return "brief" in group.ctl("host", "show", host.name)

    file.write_text("key: /config/app\ncommand: 'true'\n")
    wait_for(is_listed, "the host reports the hook", interval=0.3)
    if is_killed:
        host.kill()
    else:
        host.process.terminate()
        host.process.wait(TIMEOUT)

    file.unlink()
    assert "brief" not in host.hook("status")
    host.ctl("host", "report", "--state-dir", host.state)
    wait_for(lambda: not is_listed(), "the listing drops the hook", interval=0.3)

    host.start()
    wait_for(lambda: not (host.state / "brief.status").exists(), "the service removes the status")
    assert not is_listed()


def test_a_check_guards_a_hook_without_files(host):
    steps = {"check": "test ! -e broken", "command": "echo ran >>runs"}
    host.configure(once=True, **steps, **EVENT_HOOK).start()
    host.wait_for("up to date", None)

    broken = host.flag("broken")
    host.put("2")
    host.wait_for("failing", None, "check: exit 1")
    assert "the check exited with code 1; ran no command" in host.read_log()
    assert (host.folder / "runs").read_text() == "ran\n"

    broken.unlink()
    host.wait_for("up to date", None)
    assert (host.folder / "runs").read_text() == "ran\nran\n"
