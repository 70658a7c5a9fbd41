"""A value is secret if it is marked, lies below /secrets, or is a private key, whichever command handles it."""

import json

import pytest
from fixture.fleet import Fleet
from fixture.hooks import HookHost
from fixture.processes import run, wait_for

PEM = "-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----"
# The key of each kind of secret, and the form of its values.
KINDS = {"marked": ("/config/app/password", "{}"), "placed": ("/secrets/db/password", "{}"), "pem": ("/config/app/key", PEM)}


@pytest.fixture
def member(programs, processes):
    return Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()


@pytest.fixture
def host(programs, processes, member):
    return HookHost(programs, processes, "h", f"unix://{member.socket}")


def write_first(host, kind):
    key, form = KINDS[kind]
    return run(*host.etcdctl, "set", *(["--secret"] if kind == "marked" else []), key, stdin=form.format("hunter1"))


def has_problem(member, path):
    findings = json.loads(member.diagnose())
    return any(found["level"] == "problem" and str(path) in json.dumps(found) for found in findings)


@pytest.mark.parametrize("kind", KINDS)
def test_no_command_prints_a_secret_unasked(host, kind):
    key, form = KINDS[kind]
    parent, name = key.rsplit("/", 1)
    keys_file = host.folder / "keys.json"
    keys_file.write_text(json.dumps({"keys": {parent: {name: form.format("hunter3")}}}))
    host.configure(key=parent, templates=[{"dest": str(host.file), "inline": f"{{{{ get('{key}') | lower | safe }}}}"}], command="true")

    printed = [
        write_first(host, kind),
        host.ctl("set", "-m", "Rotate", "--", key, form.format("hunter2")),
        host.ctl("ls", "--values", parent),
        host.ctl("-o", "json", "ls", parent),
        host.ctl("apply", keys_file),
        host.hook("run", "--once", "--all", "--dir", host.hook_file.parent),
        host.ctl("-o", "json", "rm", key),
    ]
    changes = json.loads(host.ctl("-o", "json", "history", key))["changes"]
    printed += [host.ctl("history", "--show", str(change["id"])) for change in changes]

    assert len(changes) == 3
    assert str(host.file) in printed[5]
    assert [text for text in printed if "hunter" in text] == []
    assert "hunter3" in host.ctl("history", "--show", str(changes[0]["id"]), "--secrets")


@pytest.mark.parametrize("kind", KINDS)
def test_a_new_file_with_a_secret_is_private(host, kind):
    key, form = KINDS[kind]
    write_first(host, kind)
    host.configure(key=key, templates=None, files=[{"dest": str(host.file), "copy": key}], command="true").start()

    host.wait_for("up to date", form.format("hunter1"))
    assert host.file.stat().st_mode & 0o777 == 0o600


def test_a_readable_private_key_keeps_its_mode_and_fails_doctor(member, host):
    write_first(host, "pem")
    host.put("one")
    template = {"dest": str(host.file), "inline": "{{ get('/config/app/value') }} {{ get('/config/app/key') | lower | safe }}"}
    suffix = " " + PEM.format("hunter1").lower()

    # Leave the file and the state that release 0.9.0 leaves for a hook without `mode`.
    host.configure(templates=[template | {"mode": "0644"}], command="true").start().wait_for("up to date", "one" + suffix)
    host.kill()
    (host.state / "app.access").write_text('{"format":1,"files":{}}')
    host.put("two")

    host.configure(templates=[template], command="true").start().wait_for("up to date", "two" + suffix)
    assert host.file.stat().st_mode & 0o777 == 0o644
    wait_for(lambda: has_problem(member, host.file), "doctor fails")

    host.configure(templates=[template | {"mode": "0640"}], command="true")
    wait_for(lambda: not has_problem(member, host.file), "doctor passes")


@pytest.mark.parametrize("is_marked", [False, True])
def test_an_output_is_dropped_if_a_secret_replaces_an_unmasked_value(host, is_marked):
    def put_secret(value):
        run(*host.etcdctl, "set", "--secret", "/config/app/value", stdin=value)

    put = put_secret if is_marked else host.put
    put("good1")
    template = {"dest": str(host.file), "inline": "<{{ get('/config/app/value') }}>", "mode": "0600", "check": "! grep hunter {{path}}"}
    host.configure(templates=[template], command="true").start().wait_for("up to date", "<good1>")

    put("hunter2")
    wait_for(lambda: ("<***>" if is_marked else "<hunter2>") in host.ctl("host", "show", "n1"), "the output is shown")
    put_secret("good2")
    host.wait_for("up to date", "<good2>")

    shown = host.ctl("host", "show", "n1")
    assert "hunter2" not in shown
    assert ("<***>" in shown) == is_marked


def test_a_dry_run_shows_no_secret_that_the_template_has_dropped(host):
    write_first(host, "placed")
    host.ctl("set", "/secrets/db/other", "unused")

    def configure(text):
        host.configure(key="/secrets/db", templates=[{"dest": str(host.file), "inline": text, "mode": "0640"}], command="true")

    configure("{{ get('/secrets/db/password') }}")
    host.start().wait_until_settled("hunter1")
    host.kill()

    configure("no password")
    printed = host.hook("run", "--once", "--all", "--dir", host.hook_file.parent)
    assert str(host.file) in printed and "hunter" not in printed
