"""A secret arrives as typed or is refused, and no unit makes it public. tests/system lets systemd judge random ones."""

import base64
import re

import pytest
from fixture.sites import MISTAKE, NOT_EMPTY, UNIT, SiteDirectory, SiteFleet

SERVICE = "/etc/systemd/system/app.service"
ENVIRONMENT = "/etc/app/settings"
READS_FILE = {f"{SERVICE}.d/a.conf": f"[Service]\nEnvironmentFile=-{ENVIRONMENT}\n"}
QUADLET = "/etc/containers/systemd/db.container"
PEM = "-----BEGIN KEY-----\nhunter2\n-----END KEY-----\n"


def encode(text):
    return base64.b64encode(text.encode()).decode()


@pytest.fixture
def site(programs, folder):
    site = SiteDirectory(programs, folder)
    groups = {"web": {"hosts": ["w1"], "services": ["app"]}}
    site.write("site.yaml", {"name": "production", "members": {"m1": "10.0.0.1"}, "groups": groups})
    site.write("services/app/defaults.yml", {"url": "pg://u:{{ key }}@db", "path": "C:\\dir"})
    return site


def list_checks(site, files, source='key: "hunter2"', **settings):
    """Render the files with the secrets in `source`, and return the checks that object."""
    site.write_service("app", files, restart="app", secrets=["key"], **settings)
    site.write("secrets", source if isinstance(source, str) else {"key": source[0]})
    done = site.attempt("render", ".", "--secrets", "secrets")

    printed = done.stdout + done.stderr
    assert "hunter" not in printed
    assert done.returncode == (MISTAKE if ": error: " in printed else 0), printed
    return [name for name in re.findall(r"(?:error|warning): .*?(?:\[([\w-]+)\])?$", printed, re.MULTILINE) if name != "unused-secret"]


@pytest.mark.parametrize("typed", ["+4912345", "12:30", "0x1F", "1_000", "yes", "true", "hunter #2", "&a hunter2", "[hunter2]"])
def test_a_secret_that_yaml_alters_is_refused(site, typed):
    assert list_checks(site, {"/srv/key.j2": "{{ key | quote }}"}, f"key: {typed}") == ["altered-secret"]
    assert list_checks(site, {}, f"key: '{typed}'") == []


def test_typed_secrets_keep_their_types(site):
    template = "{% if key.tls %}no{% endif %}{{ key.port + 1 }} {{ key.users | join('+') }} {{ key.tls | to_json }}"
    assert list_checks(site, {"/srv/key.j2": template}, "key:\n  tls: false\n  port: 1\n  users: [a, b]") == []
    site.ctl("render", ".", "--secrets", "secrets", "--host", "w1", "--out", "../out")
    assert (site.path / "../out/srv/key").read_text() == "2 a+b false"


def test_a_secret_that_names_another_is_refused(site):
    assert list_checks(site, {}, "key: 'pg://u:{{ other }}@db'\nother: hunter2") == ["tag-in-secret"]
    assert list_checks(site, {}, "key: '{{ .Labels }}'\nother: hunter2") == []


@pytest.mark.parametrize(
    ("path", "text"),
    [
        (SERVICE, UNIT.replace("infinity", "{{ key }}")),
        (f"{SERVICE}.d/a.conf", "[Service]\nEnvironment=A={{ url | b64encode }}"),
        (f"{SERVICE}.d/a.conf", "[Service]\nSetCredential=a:{{ key.split('t')[1] }}"),
        (f"{SERVICE}.d/a.conf", "{{ key }}"),
        ("/home/a/.config/systemd/user/b.service", "[Service]\nEnvironment=A={{ key }}"),
        ("/etc/systemd/system.conf.d/a.conf", "[Manager]\nDefaultEnvironment=A={{ key }}"),
        (QUADLET, "[Container]\nEnvironment=A={{ key }}"),
    ],
)
def test_a_secret_in_a_unit_is_refused(site, path, text):
    site.write(f"services/app/files{path}.j2", text)
    site.write("services/app/service.yaml", "restart: app\nsecrets: [key]\n")
    for secrets in {"key": "hunter2"}, None:
        printed = site.ctl("render", ".", secrets=secrets, status=MISTAKE)
        assert re.search(r"\.j2:\d: error: .*EnvironmentFile= or LoadCredential=.*\[secret-in-unit\]", printed), printed
        assert "hunter" not in printed


def test_a_unit_may_depend_on_a_secret_that_it_does_not_show(site):
    text = "[Service]\n# {{ key | hash('sha256') }}\n{% if key %}LoadCredential=a:/srv/a\n{% endif %}SetCredentialEncrypted=b:{{ key }}"
    assert list_checks(site, {f"{SERVICE}.d/a.conf.j2": text}) == []


@pytest.mark.parametrize(
    ("value", "secret", "is_altered"),
    [
        ("{{ key }}", "hunter\\2", True),
        ("{{ key }}", PEM, True),
        ("{{ key }}", "hunter2\n", True),
        ("{{ key }}", "'hunter2'", True),
        ("{{ key | trim }}", "hunter\\2\n", True),
        ("{{ key.a[0] }}", {"a": ["hunter\\2"]}, True),
        ("{{ url }}", "hunter\\2", True),
        ('"{{ key | quote }}"', "hunter 2", True),
        ("{{ key | to_json }}", "hunter\n2", True),
        ("u:{{ key | quote }}", "", True),
        ("{{ key | quote }}", "hunter\0", True),
        ("{{ key.split(':')[-1] }}", "u:hunter\\2", True),
        ("{{ (key | from_json).a }}", '{"a": "hunter\\n2"}', True),
        ("{{ key | b64decode }}", "aHVudGVyXDI=", True),
        ("{{ key | b64decode }}", encode("hunter2 "), True),
        ("{{ key | b64decode }}", encode("'hunter 2'"), True),
        ("{{ 'u:' ~ key | b64decode }}", encode("hunter\\\\2"), True),
        ('"{{ key | b64decode }}"', encode('hunter"2'), True),
        ("{{ key | b64decode | to_json }}", encode("hunter\n2"), True),
        ("{{ key.split(':')[1] }}", "u: hunter2", True),
        ("{{ key | b64decode }}\nB={{ {'a': {'b': 1}} | to_json | quote }}", encode(" hunter2"), True),
        ("{{ key | b64decode -}}\n:1", encode("hunter\\\\2"), True),
        ("{{ key | regex_replace('^u:', '') }}", 'u:"hunter2"', True),
        ("1\n{% for k, v in (key | from_json).items() %}{{ k }}={{ v }}\n{% endfor %}", '{"B": " hunter2"}', True),
        ("1\n{{ 'B=' ~ (key | b64decode) }}", encode(" hunter2"), True),
        ("1\n{{ 'B=' ~ (key | b64decode | quote) }}", encode(" 'hunter2'"), False),
        ("1\n{{ key | b64decode }}", encode("B='hunter 2'"), False),
        ('"{{ (key | from_json).a }}"', '{"a": " hunter2 "}', False),
        ("{{ (key | from_json).a | to_json }}", '{"a": " hunter\\"2"}', False),
        ("{% set v = key | b64decode | quote %}{{ v }}", encode(" 'hunter2'"), False),
        ("{{ '\"' ~ key ~ '\"' }}", "hunter2", False),
        ("\"{{ key | replace('\"', '\\\\\"') }}\"", 'hunter"2', False),
        ("{{ key | b64decode | quote }}", "aHVudGVyXDI=", False),
        ("{{ key | b64decode }}\nset -a", "aHVudGVyMg==", False),
        ("1\n#B={{ key | quote }}", PEM, False),
        ("{{ key }}", "hunter #2 'a' $b", False),
        ("{{ key | quote }}", PEM + "\\'\"", False),
        ("{{ url | quote }}", "hunter'\\2", False),
        ("{{ key | to_json }}", ' hunter"2 ', False),
        ("{{ key | trim }}", "hunter2\n", False),
        ("{{ key.rstrip('\\n') }}", "hunter2\n", False),
        ("{{ key | urlencode }}\nB={{ key | b64encode }}", "hunter\\2", False),
        ("{{ key | to_json | quote }}", {"a": PEM}, False),
        ('"--password {{ key | quote }}"', "hunter 2", False),
        ("1\n{{ key }}", "B='hunter2'\nC=1\n", False),
    ],
)
def test_a_secret_that_systemd_alters_is_refused(site, value, secret, is_altered):
    checks = list_checks(site, {**READS_FILE, f"{ENVIRONMENT}.j2": f"A={value}\n"}, [secret])
    assert checks == ["altered-environment-secret"] * is_altered


@pytest.mark.parametrize(
    ("value", "secret", "check"),
    [
        ("{{ ' -p ' ~ key.split(':')[1] }}", "u:hunter2", "doubtful-environment-secret"),
        ("{{ (key | from_json).a ~ '\\n' }}B=1", '{"a": "hunter2"}', "doubtful-environment-secret"),
        ("\"{{ key | b64decode | replace('$', '\\\\$') }}\"", encode("hunter$2"), "doubtful-environment-secret"),
        ("{{ key.split(' ')[1] }}", "u 'hunter2'", "altered-environment-secret"),
    ],
)
def test_a_loss_that_the_tag_itself_may_have_written_is_only_a_warning(site, value, secret, check):
    assert list_checks(site, {**READS_FILE, f"{ENVIRONMENT}.j2": f"A={value}\n"}, [secret]) == [check]


@pytest.mark.parametrize(
    ("unit", "path", "value", "checks"),
    [
        ({f"{SERVICE}.d/a.conf": "[Service]\nEnvironmentFile=%E/%N/*"}, ENVIRONMENT, "key", ["altered-environment-secret"]),
        ({}, "/etc/default/db", "key", ["altered-environment-secret"]),
        ({}, "/etc/db.conf", "key", ["doubtful-environment-secret"]),
        ({}, "/etc/db.conf", "key | quote", []),
        ({"/srv/notes": "See /etc/db.conf.\n"}, "/etc/db.conf", "key", ["doubtful-environment-secret"]),
        ({f"{SERVICE}.d/a.conf": "[Service]\nExecStop=/bin/stop --env-file /etc/db.conf"}, "/etc/db.conf", "key", []),
        ({QUADLET: "[Container]\nEnvironmentFile=/etc/db.env"}, "/etc/db.env", "key", []),
        ({QUADLET: "[Container]\nEnvironmentFile=/etc/db.env"}, "/etc/db.env", "key | quote", ["altered-environment-secret"]),
    ],
)
def test_the_reader_of_a_file_decides(site, unit, path, value, checks):
    assert list_checks(site, {**unit, f"{path}.j2": f"A={{{{ {value} }}}}\n"}, ["hunter\\2"]) == checks


@pytest.mark.parametrize("text", ["{{ key }}", "[db]\npassword={{ key }}", "password = {{ key }}", "#!/bin/sh\nA={{ key }}"])
def test_a_file_of_another_format_is_no_environment_file(site, text):
    assert list_checks(site, {"/srv/db.j2": text}, ["hunter\\2"]) == []


@pytest.mark.parametrize(("host", "check"), [("w1", "altered-environment-secret"), ("w2", "doubtful-environment-secret")])
def test_the_unit_of_another_service_counts_on_the_same_host(site, host, check):
    groups = {"web": {"hosts": ["w1"], "services": ["app"]}, "data": {"hosts": [host], "services": ["db"]}}
    site.write("site.yaml", {"name": "production", "members": {"m1": "10.0.0.1"}, "groups": groups})
    site.write_service("db", {"/etc/systemd/system/db.service.d/a.conf.j2": "[Service]\nEnvironmentFile=/etc/{{ 'db' }}.conf\n"}, restart="db")
    assert list_checks(site, {"/etc/db.conf.j2": "A={{ key }}\n"}, ["hunter\\2"]) == [check]


@pytest.mark.parametrize(
    ("text", "is_doubtful"),
    [
        ("PORT=8000 # public", True), ("A={{ path }}", True), ("A=a\nb", True), ("A='a\nB=1", True), ("A-B=1", True),
        ("# a \\\nB=1", True), ("A='a # \\b\nc: d'\nB=a#b\\\n c\n; d\nC={{ path | quote }}", False),
    ],
)
def test_a_misread_value_that_is_no_secret_is_refused(site, text, is_doubtful):
    assert list_checks(site, {**READS_FILE, f"{ENVIRONMENT}.j2": f"{text}\n"}) == ["doubtful-environment-line"] * is_doubtful


@pytest.mark.parametrize(
    ("line", "checks"),
    [
        ("Environment=DB_URL=postgres://app:p%40ss@db/app", ["invalid-specifier"]),
        ("ExecStop=/bin/date +%F", ["invalid-specifier"]),
        ("[Unit]\nDescription=Uses 50%xy", ["doubtful-specifier"]),
        ("Environment=FILTER=(uid=%s)", ["doubtful-specifier"]),
        ("Environment=TOKEN=ab%hcd", ["doubtful-specifier"]),
        ("ExecStop=/bin/date +%H:%m", ["doubtful-specifier"]),
        ("Environment=A=%%40 B=%h/a C=%i-%H D=%(a)s E=100%\nMemoryMax=50%", []),
        ("SetCredential=url:http://db/a%20b?uid=%s", []),
        ("ExecStop=/opt/stop --password=${A}", ["secret-argument"]),
        ("ExecStop=/bin/sh -c 'stop <<<$${A}'", []),
    ],
)
def test_what_systemd_expands_in_a_unit(site, line, checks):
    files = {**READS_FILE, f"{ENVIRONMENT}.j2": "A={{ key | quote }}\n", f"{SERVICE}.d/b.conf": f"[Service]\n{line}\n"}
    assert list_checks(site, files) == checks


def test_stored_secrets_are_checked_with_each_change(programs, processes):
    fleet = SiteFleet(programs, processes)
    [host] = fleet.start_site(["w1"])
    fleet.write_groups({"web": {"hosts": ["w1"], "services": ["app"]}})

    def write(value):
        fleet.write_service("app", {**READS_FILE, f"{ENVIRONMENT}.j2": f"A={value}\n"}, restart="app", secrets=["key"])

    # The secret changes, and the template does not.
    write("{{ key }}")
    fleet.apply(secrets={"key": "hunter2"})
    assert "{{ key | quote }}" in fleet.ctl("apply", ".", secrets={"key": "hunter\\2"}, status=MISTAKE)
    assert host.read(ENVIRONMENT) == "A=hunter2\n"

    # A comment is only worth a warning while it changes nothing.
    fleet.write("secrets", "key: hunter2 # since May")
    assert "[altered-stored-secret]" in fleet.ctl("plan", ".", "--secrets", "secrets")
    fleet.write("secrets", "key: hunter3 # since June")
    assert "[altered-secret]" in fleet.ctl("apply", ".", "--secrets", "secrets", status=MISTAKE)

    # The template changes, and the secret does not. A role that may not read the secret learns nothing about it.
    write("{{ key | quote }}")
    fleet.apply(secrets={"key": "hunter\\2"})
    write("{{ key }}")
    assert "[altered-environment-secret]" in fleet.ctl("apply", ".", status=MISTAKE)
    assert "altered" not in fleet.add_client("reviewer", "production.plan").ctl("plan", ".", status=NOT_EMPTY)
    assert host.read(ENVIRONMENT) == "A='hunter\\2'\n"
    assert not any("hunter" in output for output in fleet.transcript)


def test_a_plan_checks_the_secrets_of_unchanged_services(programs, processes):
    fleet = SiteFleet(programs, processes)
    fleet.start_site(["w1"])
    fleet.write_groups({"web": {"hosts": ["w1"], "services": ["app", "db"]}})
    files = {f"{SERVICE}.d/a.conf.j2": "[Service]\nEnvironment=A={{ key }}\n", "/etc/db.conf.j2": "A={{ key }}\n"}

    fleet.write_service("app", files, restart="app", secrets=["key"], allow=["secret-in-unit"])
    fleet.write_service("db", {}, restart="db")
    fleet.apply(secrets={"key": "hunter\\2"})
    assert "systemctl show" not in fleet.ctl("plan", ".")

    fleet.write_service("app", files, restart="app", secrets=["key"])
    assert re.search(r"a\.conf\.j2:2: warning: .*systemctl show.*\[applied-secret-fault\]", fleet.ctl("plan", "."))

    # The change of another service would make systemd alter the secret.
    fleet.write_service("db", {"/etc/systemd/system/db.service.d/a.conf": "[Service]\nEnvironmentFile=/etc/db.conf\n"}, restart="db")
    assert "[altered-environment-secret]" in fleet.ctl("plan", ".", status=MISTAKE)
