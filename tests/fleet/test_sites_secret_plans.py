"""A plan beside secrets shows each edit, and only lines that the host gets. Needs root."""

import pytest
from fixture.sites import MISTAKE, NOT_EMPTY, SiteDirectory, SiteFleet

FILES = {
    "/srv/config.j2": "charset={{ charset }}\npassword={{ db_passwords[db_user] }}\n",
    "/srv/users.sql.j2": "{% if db_user in db_passwords %}\nCREATE USER {{ db_user }};\n{% else %}\nDROP USER {{ db_user }};\n{% endif %}\n",
}
SECRETS = {"db_passwords": {"wp_a": "hunter1", "wp_b": "hunter2", "hunter": "hunter3"}}


@pytest.fixture
def site(programs, processes):
    site = SiteFleet(programs, processes)
    site.start_site(["w1"])
    site.write_groups({"db": {"hosts": ["w1"], "services": ["db"]}})
    site.write_service("db", FILES, secrets=["db_passwords"])
    site.write("group_vars/db.yml", {"db_user": "wp_a", "charset": "latin1"})
    site.apply(secrets=SECRETS)
    return site


def test_every_role_sees_the_edits_beside_a_secret_mapping(site):
    site.write("group_vars/db.yml", {"db_user": "wp_b", "charset": "utf8"})
    reviewer = site.add_client("reviewer", "production.plan")
    files = site.plan()["changes"][0]["files"]

    plans = [user.ctl("plan", ".", secrets=secrets, status=NOT_EMPTY) for user in (site, reviewer) for secrets in (None, SECRETS)]
    for printed in [*plans, site.ctl("apply", ".")]:
        assert "DROP USER" not in printed
        assert "placeholders" not in printed
        assert "    +charset=utf8\n    +password=<secret db_passwords['wp_b']>\n" in printed
        assert "the diff shows the template, because a condition depends on a secret" in printed
        assert '    -db_user: "wp_a"\n    +db_user: "wp_b"\n' in printed

    assert [file["isTemplateDiff"] for file in files] == [False, True]
    assert site.hosts["w1"].read("/srv/config") == "charset=utf8\npassword=hunter2\n"
    assert site.hosts["w1"].read("/srv/users.sql") == "CREATE USER wp_b;\n"

    rotated = {"db_passwords": {"wp_b": "hunter4"}}
    assert "the secret db_passwords changes" in site.ctl("plan", ".", secrets=rotated, status=NOT_EMPTY)
    assert "hunter" not in "".join(site.transcript)


def test_a_public_value_that_becomes_a_secret_is_not_shown(site):
    lines = {"variable": "{{ key }}", "literal": "sesame", "encoded": "{{ key | b64encode }}", "branch": "{{ key }}"}
    site.write_service("db", {f"/srv/{name}.j2": f"key = {line}\n" for name, line in lines.items()}, secrets=["db_passwords"])
    site.write("services/db/files/srv/moved", "port 1\nkey sesame\n")
    site.write("services/db/defaults.yml", {"key": "sesame"})
    site.apply()
    site.transcript.clear()

    lines = dict.fromkeys(lines, "{{ token }}") | {"branch": "{{ token or 'none' }}"}
    files = {f"/srv/{name}.j2": f"key = {line} # private\n" for name, line in lines.items()}
    site.write_service("db", files, secrets=["db_passwords", "token"])
    site.write("services/db/defaults.yml", {})
    printed = site.add_client("reviewer", "production.plan").ctl("plan", ".", status=NOT_EMPTY)
    assert printed.count("    -key = ***\n    +key = <secret token> # private\n") == 3

    site.write("services/db/files/srv/moved", "port 2\n")
    assert "    -port 1\n    -key ***\n    +port 2\n" in site.ctl("apply", ".", secrets={"token": "sesame"})
    for form in "sesame", "c2VzYW1l":
        assert form not in "".join(site.transcript)


def write_files(site, db, web):
    site.write_groups({"db": {"hosts": ["w1"], "services": ["db", "web"]}})
    site.write_service("db", {"/srv/config.j2": "{{ db_passwords.wp_a }}\n" + db}, secrets=["db_passwords"])
    site.write_service("web", {"/srv/web": web})


@pytest.mark.parametrize(("db", "web", "replacement"), [
    ("key = hunter2\n", "", "pass: {{ db_passwords.wp_b }}\n"),
    ("key = hunter2\n", "", "key = {{ db_passwords.wp_b or 'none' }};\n"),
    ("", "key = hunter2\n", "key = {{ db_passwords.wp_b }}\n"),
])
def test_a_literal_that_another_use_of_a_secret_replaces_is_not_shown(site, db, web, replacement):
    write_files(site, db, web)
    site.apply()

    write_files(site, replacement, "port 2\n")
    for user in site, site.add_client("reviewer", "production.plan"):
        printed = user.ctl("plan", ".", status=NOT_EMPTY)
        assert "hunter" not in printed
        assert "wp_b" in printed and "+port 2\n" in printed


def test_the_last_public_copy_of_a_stored_secret_is_not_shown(site):
    write_files(site, "", "user shop 1\nkey hunter1\n")
    site.apply(secrets={"db_passwords": {"wp_a": "hunter1", "user": "shop"}})

    write_files(site, "", "user shop 2\n")
    assert "    -user shop 1\n    -key ***\n    +user shop 2\n" in site.ctl("plan", ".", status=NOT_EMPTY)


def write_offline_site(programs, folder, template):
    site = SiteDirectory(programs, folder)
    groups = {"db": {"hosts": ["w1"], "services": ["db"]}}
    site.write("site.yaml", {"name": "production", "members": {"n1": "127.0.0.1"}, "groups": groups})
    site.write_service("db", {"/srv/config.j2": template}, secrets=["db_passwords"])
    return site


@pytest.mark.parametrize(("template", "is_mistake"), [
    ("{{ db_passwords.wp_a | quote }}", False),
    ("{% for user, word in db_passwords.items() %}{{ word }}{% endfor %}", False),
    ("{% set word = db_passwords.wp_a %}{% if word %}{{ word }}{% endif %}", False),
    ("{{ {'a': db_passwords.wp_a} | to_json }}", False),
    ("{{ [db_passwords.wp_a] }}", False),
    ("{{ db_passwords.wp_a }} {{ typo }}", True),
    ("{% if db_passwords %}{{ typo }}{% endif %}", True),
])
def test_only_a_mistake_is_reported_without_the_secrets(programs, tmp_path, template, is_mistake):
    printed = write_offline_site(programs, tmp_path, template).ctl("render", ".")
    assert ("fails with placeholders" in printed, "`typo`" in printed) == (is_mistake, is_mistake)


def test_a_missing_key_names_its_secret(programs, tmp_path):
    site = write_offline_site(programs, tmp_path, "{{ db_passwords['wp_c'] }}")
    printed = site.ctl("render", ".", secrets=SECRETS, status=MISTAKE)
    assert "add the missing key to the secret db_passwords" in printed
    assert "hunter" not in printed and "list it under" not in printed

    printed = site.ctl("render", ".", "--host", "w1", "--out", tmp_path / "out", status=MISTAKE)
    assert "cannot be written without its secrets" in printed


def test_a_private_key_among_the_files_is_a_secret(site):
    site.write("services/db/files/srv/key.pem", "-----BEGIN PRIVATE KEY-----\nhunter5\n-----END PRIVATE KEY-----\n")
    assert "/srv/key.pem" in site.ctl("plan", ".", status=NOT_EMPTY)
    site.apply()

    assert "hunter" not in "".join(site.transcript)
    assert (site.hosts["w1"].root / "srv/key.pem").stat().st_mode & 0o777 == 0o600


def test_a_private_key_in_a_variable_is_a_secret(site):
    variables = {"pem": "-----BEGIN PRIVATE KEY-----\nhunter5", "bundle": "{{ pem }}"}
    site.write("group_vars/db.yml", {"db_user": "wp_a", "charset": "latin1", **variables})
    site.write("services/db/files/srv/key.pem.j2", "{{ bundle }}\n")
    site.write("services/db/files/srv/plain.j2", "{{ charset }}\n")
    site.apply()

    assert "hunter" not in "".join(site.transcript)
    modes = [(site.hosts["w1"].root / "srv" / name).stat().st_mode & 0o777 for name in ("key.pem", "plain")]
    assert modes == [0o600, 0o644]
