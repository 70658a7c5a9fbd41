"""The modes of the files into which hand-written hooks put secrets."""

import json
import os

import pytest
from fixture.fleet import Fleet
from fixture.hooks import HookHost
from fixture.processes import run, wait_for

PASSWORD = "/config/app/password"
TEMPLATE = "{{ get('/config/app/value') }} {{ get('/config/app/password') | upper }}"


@pytest.fixture(params=["v2", "v3"])
def host(programs, processes, request):
    member = Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()
    host = HookHost(programs, processes, "h", f"unix://{member.socket}", request.param)
    host.put("one")
    put_secret(host, PASSWORD, "first")
    return host


def put_secret(host, key, value):
    run(*host.etcdctl, *(["v3", "put"] if host.api == "v3" else ["set"]), "--secret", key, stdin=value)


def configure(host, **item):
    return host.configure(templates=[{"dest": str(host.file), "inline": TEMPLATE} | item], on_failure=None, command="true")


def read_mode(path):
    return path.stat().st_mode & 0o7777


def reboot(host):
    """Restart the hooks without their file, as if that were in /run."""
    host.kill()
    host.file.unlink()
    host.start()


def test_each_new_file_with_a_secret_is_private(host):
    put_secret(host, "/config/app/vars", "token: abc")
    put_secret(host, "/config/app/template", "password abc")
    put_secret(host, "/config/app/tree/key", "abc")
    put_secret(host, "/config/app/tree/certificate", "-----BEGIN CERTIFICATE-----")
    host.ctl(*(["v3", "put"] if host.api == "v3" else ["set"]), "/secrets/unmarked", "abc")
    host.put("plain", "tree/page")

    private = {
        "get": {"inline": TEMPLATE},
        "listed": {"inline": "{% for key in ls('/config/app') if key.name == 'password' %}{{ key.value }}{% endfor %}"},
        "encoded": {"inline": "{{ node('/config/app/password').base64 }}"},
        "variable": {"inline": "{{ token }}"},
        "confd": {"inline": "{{ confd_resource(keys=['/config/app']).getv('/config/app/password') }}"},
        "customary": {"inline": "{{ get('/secrets/unmarked') }}"},
        "template": {"source-key": "/config/app/template"},
        "copy": {"copy": PASSWORD},
    }
    public = {
        "plain": {"inline": "{{ get('/config/app/value') }}"},
        "names": {"inline": "{{ ls('/config/app') | map(attribute='name') | join(' ') }}"},
        "published": {"copy": PASSWORD, "mode": "0644"},
    }
    items = private | public | {"tree": {"copy-dir": "/config/app/tree"}}
    files = [{"dest": str(host.folder / name)} | item for name, item in items.items()]
    host.configure(key=["/config/app", "/secrets"], vars=["/config/app/vars"], templates=None, files=files, command="touch done").start()
    wait_for((host.folder / "done").exists, "the command has run")

    expected = dict.fromkeys([*private, "tree/key"], 0o600) | dict.fromkeys([*public, "tree/page", "tree/certificate"], 0o644)
    assert {name: read_mode(host.folder / name) for name in expected} == expected


def test_a_lost_file_returns_with_its_mode_and_owner(host):
    configure(host).start().wait_for("up to date", "one FIRST")
    reboot(host)
    host.wait_for("up to date", "one FIRST")
    assert read_mode(host.file) == 0o600

    os.chown(host.file, 0, 33)
    host.file.chmod(0o640)
    host.put("two")
    host.wait_for("up to date", "two FIRST")
    reboot(host)
    host.wait_for("up to date", "two FIRST")
    assert (read_mode(host.file), host.file.stat().st_gid) == (0o640, 33)


def test_a_public_file_is_refused_a_secret_until_the_hook_has_a_mode(host):
    host.file.write_text("of a package")
    host.file.chmod(0o644)
    configure(host)
    assert "would get the secret" in host.hook("check", "--dir", host.hook_file.parent, status=1)
    host.start().wait_for("failing", "of a package", f"would get the secret {PASSWORD}")

    configure(host, mode="0640").wait_for("up to date", "one FIRST")
    assert read_mode(host.file) == 0o640


def test_a_secret_that_is_already_public_stays_but_its_next_value_is_refused(host):
    # This leaves the file and the state that release 0.8.0 leaves for a hook without `mode`.
    configure(host, mode="0644").start().wait_for("up to date", "one FIRST")
    host.kill()
    configure(host).start().wait_for("up to date", "one FIRST", "will refuse its next value")

    host.put("two")
    host.wait_for("up to date", "two FIRST")
    reboot(host)
    host.wait_for("up to date", "two FIRST")
    assert read_mode(host.file) == 0o644

    put_secret(host, PASSWORD, "second")
    host.wait_for("failing", "two FIRST", "would get the secret")
    host.file.chmod(0o640)
    host.wait_for("up to date", "two SECOND")
    assert read_mode(host.file) == 0o640


def leave_as_before_upgrade(host):
    """Leave the file and the state that release 0.8.0 leaves for a hook without `mode`."""
    configure(host, mode="0644").start().wait_for("up to date", "one FIRST")
    host.kill()
    (host.state / "app.access").unlink()
    configure(host)


@pytest.mark.parametrize("is_lost", [False, True])
def test_another_key_may_change_during_an_upgrade(host, is_lost):
    leave_as_before_upgrade(host)
    if is_lost:
        host.file.unlink()
    host.put("two")
    host.start().wait_for("up to date", "two FIRST")
    host.put("three")
    host.wait_for("up to date", "three FIRST")
    assert read_mode(host.file) == 0o644


def test_a_secret_that_changes_during_an_upgrade_is_refused(host):
    leave_as_before_upgrade(host)
    put_secret(host, PASSWORD, "second")
    host.start().wait_for("failing", "one FIRST", "would get the secret")


def test_a_public_file_that_contains_the_secret_is_replaced(host):
    host.file.write_text("by hand: first")
    host.file.chmod(0o644)
    configure(host).start().wait_for("up to date", "one FIRST")


def test_an_edited_template_does_not_publish_an_old_secret(host):
    configure(host, inline="{{ get('/config/app/value') }}").start().wait_for("up to date", "one")
    configure(host).wait_for("failing", "one", "would get the secret")


@pytest.mark.parametrize("mode", [{}, {"mode": "0600"}])
def test_the_output_of_a_failed_check_has_no_secret(host, mode):
    put_secret(host, "/config/app/vars", "token: abcdef")
    inline = "{{ get('/config/app/value') }} <{{ get('/config/app/password') }} {{ token }}>"
    template = {"dest": str(host.file), "inline": inline, "check": "! grep two {{path}}"}
    host.configure(vars=["/config/app/vars"], templates=[template | mode], command="true").start()
    host.wait_for("up to date", "one <first abcdef>")

    host.put("two")
    wait_for(lambda: "two <" in host.ctl("host", "show", "n1"), "the output is shown")
    assert "two <*** ***>" in host.ctl("host", "show", "n1")


def test_a_mark_above_the_keys_of_a_role_counts(programs, processes):
    member = Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()
    file = processes.folder / "keys.yaml"
    file.write_text(json.dumps({"api": "v3", "secret": True, "keys": {"/config": {"app": {"value": "one", "password": "first"}}}}))
    member.ctl("apply", file)
    for line in (
        "user add root:root-password",
        "user add app:app-password",
        "role add app",
        "role grant-permission app read /config/app/ --prefix",
        "user grant-role app app",
        "auth enable",
    ):
        member.ctl("v3", *line.split())

    host = HookHost(programs, processes, "h", f"http://127.0.0.1:{member.port}", "v3")
    configure(host).start("-u", "app:app-password")
    wait_for(lambda: host.read() == "one FIRST", "the file is written")
    assert read_mode(host.file) == 0o600
