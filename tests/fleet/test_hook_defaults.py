"""Strict templates, scripts and checks of a hook that sets nothing about them. Needs root."""

import subprocess

import pytest
from fixture.fleet import Fleet
from fixture.hooks import HookHost
from fixture.processes import TIMEOUT, wait_for

VALUE = "{{ get('/config/app/value') }}"
CONVERTED = "{% set confd = confd_resource(keys=['/config/app']) %}{% if confd.getv('/config/app/value') %}set{% endif %}"


@pytest.fixture
def host(programs, processes):
    member = Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()
    return HookHost(programs, processes, member.label, f"unix://{member.socket}")


def to_templates(host, text, **settings):
    return [{"dest": str(host.file), "inline": text} | settings]


def dry_run(host):
    command = [*host.etcdctl, "hook", "run", "--once", "--all", "--dir", host.hook_file.parent, "--state-dir", host.state]
    return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)


@pytest.mark.parametrize("setting", ["command", "check", "verify", "prepare", "file check"])
def test_a_script_stops_at_its_first_failure(host, setting):
    def configure(script):
        checked = {"templates": to_templates(host, VALUE, check=script + " {{path}}")}
        return host.configure(timeout=2, on_failure="continue", **(checked if setting == "file check" else {setting: script}))

    host.put("one")
    configure("(exit 7)\necho >>reached").start()
    wait_for(lambda: "code 7" in host.read_log(), "the script fails")
    assert not (host.folder / "reached").exists()

    configure("set +e\n(exit 7)\necho >>reached").wait_for("up to date", "one")
    assert (host.folder / "reached").exists()


def test_the_script_of_an_event_hook_stops_too(host):
    script = "echo began >>log\ntest $ETCD_WATCH_VALUE = good\necho $ETCD_WATCH_VALUE >>log"
    host.configure(command=script, templates=None, wait=None, on_failure="continue", recursive=True).start()
    host.wait_for("up to date", None)

    host.put("bad")
    host.put("good")
    log = host.folder / "log"
    wait_for(lambda: log.exists() and "good" in log.read_text(), "both events are handled")
    assert log.read_text().split() == ["began", "began", "good"]


@pytest.mark.parametrize("command", ["false; true", ["/bin/sh", "-c", "false\ntrue"]])
def test_one_line_and_a_list_go_on_after_a_failure(host, command):
    host.put("one")
    host.configure(command=command).start().wait_for("up to date", "one")


def test_a_converted_resource_keeps_its_meaning(host):
    host.put("false")
    host.configure(templates=to_templates(host, CONVERTED), command="false\ntrue").start().wait_for("up to date", "set")
    assert not host.read_status().get("warnings")
    assert "first failure" not in dry_run(host).stderr


@pytest.mark.parametrize("settings", [{}, {"rollout": {"at-once": 1}}], ids=["plain", "rollout"])
def test_a_check_without_a_path_sees_the_new_file(host, settings):
    host.put("one")
    host.configure(templates=to_templates(host, VALUE, check="! grep -qs wrong app.conf"), **settings).start()
    host.wait_for("up to date", "one")

    host.put("wrong")
    wait_for(lambda: "the check of the new" in host.read_log() and host.read() == "one", "the file is refused")
    host.put("two")
    host.wait_for("up to date", "two")
    assert host.count("begins", "wrong") == 0


def test_braces_in_a_command_are_refused_unless_strict_is_off(host):
    host.put("one")
    host.configure(command="echo '{{ version }}' >printed").start()
    assert host.process.wait(TIMEOUT) != 0 and "braces stay literal in `command`" in host.read_log()
    assert host.read() is None

    host.configure(command="echo '{{ version }}' >printed", strict=False).start().wait_for("up to date", "one")
    assert (host.folder / "printed").read_text() == "{{ version }}\n"


@pytest.mark.parametrize("settings", [{}, {"rollout": {"at-once": 1}}], ids=["plain", "rollout"])
@pytest.mark.parametrize(
    ("text", "result", "reason"),
    [
        ("{{ get('/config/app/value') * 2 }}", "44", "repeats a text"),
        ("{% for n in [1, 2] %}{{ loop.previtem | default('-') }}{% endfor %}", "--", "now that templates are strict"),
    ],
    ids=["mistake", "other-result"],
)
def test_a_template_that_has_become_strict_keeps_its_result(host, text, result, reason, settings):
    def configure(strict):
        return host.configure(templates=to_templates(host, text), strict=strict, **settings)

    # Leave the state of 0.8.0, which was lenient by default, and kept no record of its files' readers.
    host.put("4")
    configure(False).start().wait_until_settled(result)
    host.kill()
    (host.state / "app.access").unlink()
    configure(None)

    done = dry_run(host)
    assert done.returncode == 1 and reason in done.stderr, done
    host.start()
    host.wait_for("failing", result, "template not rendered: ")
    assert reason in host.read_log()

    configure(False).wait_for("up to date", result)
    assert [event for _, event, _ in host.read_journal()] == ["begins", "serves"]


def test_the_dry_run_names_every_refused_hook_and_script(host):
    host.put("4")
    host.configure(command="date\ndate")
    for name, settings in {
        "a": f"templates: [{{dest: {host.folder}/a, inline: \"{{{{ get('/config/app/value') * 2 }}}}\"}}]",
        "b": "command: echo {{ version }}",
        "c": 'command: "date\\ndate"',
        "d": 'command: "set -e\\ndate"',
        "e": "command: echo /srv/cache/${host}",
        "f": f"templates: [{{dest: {host.folder}/f, inline: \"{{{{ '%.3d' | format(3) }}}}\"}}]",
    }.items():
        path = host.hook_file.with_name(f"{name}.yaml")
        path.write_text(f"key: /config/app\n{settings}\n")
        path.chmod(0o644)

    done = dry_run(host)

    assert done.returncode == 1 and "+4" in done.stdout, done
    for line in "a: error: ", "b: error: ", "e: error: ", "f: error: ", "app: note: `command`", "c: note: `command`":
        assert line in done.stderr
    assert "d: note" not in done.stderr


def test_a_v3_key_that_may_not_be_read_does_not_get_its_default(programs, processes):
    member = Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()
    admin = HookHost(programs, processes, "admin", f"unix://{member.socket}", "v3")
    for line in [
        "put /config/app hidden",
        "role add below",
        "role grant-permission below read /config/app/ --prefix",
        "user add reader:secret",
        "user grant-role reader below",
        "user add root:secret",
        "user grant-role root root",
        "auth enable",
    ]:
        admin.ctl("v3", *line.split())

    host = HookHost(programs, processes, "h", f"127.0.0.1:{member.port}", "v3")
    host.etcdctl += ["-u", "reader:secret"]
    host.configure(templates=to_templates(host, "{{ get('/config/app', 'default') }}"))

    done = dry_run(host)
    assert done.returncode == 1 and "may not read /config/app" in done.stderr, done
