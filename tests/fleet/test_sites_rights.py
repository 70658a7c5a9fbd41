"""Who can read and change what in two sites of one cluster. Needs root."""

import os
import shutil

import pytest
from fixture.fleet import request
from fixture.processes import kill_tree, run, wait_for
from fixture.sites import FAILED, MISTAKE, NOT_EMPTY, REFUSED, SiteDirectory, SiteFleet, read_tree

# Each secret contains this text.
MARK = "s3cr3t"
SECRETS = {"password": f"{MARK}-{{{{ web }}}}", "token": f"{MARK}-db"}
PASSWORD = "/sites/production/secrets/web/password"
TOKEN = "/sites/production/secrets/db/token"
DENIED = (401, 403)

GROUPS = {"web": {"hosts": ["w1"], "services": ["web"]}, "db": {"hosts": ["w2"], "services": ["db"]}}


@pytest.fixture(scope="module")
def fleet(programs, shared_processes):
    fleet = SiteFleet(programs, shared_processes, logging=["-vv"])
    fleet.start_site(["w1", "w2"])
    fleet.start_site(["s1"], "staging")
    return fleet


@pytest.fixture
def site(fleet):
    """Production, in which w1 runs `web` and w2 runs `db`."""
    shutil.rmtree(fleet.path / "services", ignore_errors=True)
    fleet.write_service("web", {"/srv/web.env.j2": "A={{ password }}\n"}, secrets=["password"])
    fleet.write_service("db", {"/srv/db.env.j2": "B={{ token }}\n"}, secrets=["token"])
    fleet.write_groups(GROUPS)
    fleet.transcript.clear()
    fleet.apply(secrets=SECRETS)
    return fleet


def read_key(site, host, key):
    return request(site.daemons[host].as_root(), "GET", f"/v2/keys{key}?quorum=true&recursive=true")


def write_key(site, host, key):
    return request(site.daemons[host].as_root(), "PUT", f"/v2/keys{key}", "value=127.0.0.1&ttl=1")[0]


def test_a_worker_reads_only_its_services_and_announces_only_itself(site):
    assert read_tree(site.hosts["w1"].root, "srv/*") == {"/srv/web.env": (b"A=s3cr3t-{{ web }}\n", 0o600)}
    assert read_key(site, "w1", PASSWORD)[0] == 200
    assert SECRETS["token"] in read_key(site, "w2", TOKEN)[1]

    for key in TOKEN, "/sites/production/services/db/vars", "/sites/production/hooks/db":
        assert read_key(site, "w1", key)[0] in DENIED, key
    for directory in "/", "/sites/production", "/sites/production/secrets":
        assert SECRETS["token"] not in read_key(site, "w1", directory)[1]

    assert write_key(site, "w1", "/services/production.web/w1") == 201
    for key in PASSWORD, "/services/production.web/w2", "/services/production.db/w1", "/services/staging.web/w1":
        assert write_key(site, "w1", key) in DENIED, key


def test_rights_move_with_a_service_and_return_with_the_undo(site):
    def check_owner(owner, other):
        assert read_key(site, owner, TOKEN)[0] == 200
        assert read_key(site, other, TOKEN)[0] in DENIED
        assert [site.hosts[name].read("/srv/db.env") for name in (owner, other)] == ["B=s3cr3t-db\n", None]

    site.write_groups({"web": {"hosts": ["w1"], "services": ["web", "db"]}, "db": {"hosts": ["w2"]}})
    rights = {entry["host"]: (entry["gains"], entry["loses"]) for entry in site.plan()["rights"]}
    assert rights == {"w1": (["db"], []), "w2": ([], ["db"])}
    site.apply()
    check_owner("w1", "w2")

    site.ctl("undo", str(site.read_json("history", "db")["changes"][0]["id"]), "--wait")
    check_owner("w2", "w1")


def test_a_keys_file_cannot_remove_the_site(site):
    for prefix in "/sites", "/sites/production/hooks":
        file = site.write("../keys.yaml", {"keys": {prefix: {"blog/url": "x"}}})
        assert "keys of the site production" in site.ctl("apply", file, status=4)
    site.ctl("plan", ".")


def test_an_import_takes_a_site_back_only_if_it_is_named(site):
    backup = site.home / "backup"
    site.member.ctl("set", "/own/key", "old")
    site.member.ctl("snapshot", "save", backup)
    site.member.ctl("set", "/own/key", "new")
    site.apply(secrets={"password": f"{MARK}-later"})

    assert site.fleet.read_warnings("import", "--prefix", "/own", backup) == ""
    assert site.member.ctl("get", "/own/key") == "old\n" and "later" in site.member.ctl("get", PASSWORD)

    site.member.ctl("set", "/own/key", "new")
    for words in [], ["--prefix", "/"]:
        assert "skipped the site production" in site.fleet.read_warnings("import", *words, backup)
    assert "nothing was imported" in site.member.ctl("import", "--prefix", "/sites", backup, status=4)
    assert site.member.ctl("get", "/own/key") == "old\n" and "later" in site.member.ctl("get", PASSWORD)

    assert site.fleet.read_warnings("import", "--prefix", "/sites/production", backup) == ""
    assert "later" not in site.member.ctl("get", PASSWORD)

    # An import that was interrupted has not written this key, so its repetition completes the site.
    site.member.ctl("rm", "/sites/production/inventory/assignments")
    site.member.ctl("rm", PASSWORD)
    assert "the site" not in site.fleet.read_warnings("import", backup)
    assert MARK in site.member.ctl("get", PASSWORD)

    # The import has left the history without an owner of the site's keys.
    file = site.write("../keys.yaml", {"keys": {"/sites": {"blog/url": "x"}}})
    assert "keys of the site" in site.ctl("apply", file, status=4)
    assert "change it in the site production" in site.member.ctl("set", PASSWORD, '"x"', "-m", "why")


def test_a_command_of_etcd_uses_the_site_or_says_why_it_cannot(site):
    assert "true" in site.ctl("v3", "auth", "status")
    assert "true" in site.ctl("--command-timeout=30s", "auth", "status")

    # This user lacks the site's certificate. The namespace keeps the command from any server at the default address.
    in_site = ["unshare", "--net", "env", "--chdir", site.path, site.etcdctl]
    assert "no certificate for the site production" in run(*in_site, "--command-timeout=1s", "auth", "status", status=1)


def test_no_plan_or_log_shows_a_secret(site):
    rotated = {"password": f"{MARK}-new"}
    assert "/srv/web.env" in site.ctl("plan", ".", "--hooks", secrets=rotated, status=NOT_EMPTY)
    assert site.apply(secrets=rotated) == {"w1": "changed", "w2": "unchanged"}

    # An omitted secret keeps its value.
    site.replace("services/web/files/srv/web.env.j2", "A=", "C=")
    assert "+C=" in site.ctl("plan", ".", status=NOT_EMPTY)
    site.ctl("apply", ".")
    assert site.hosts["w1"].read("/srv/web.env") == "C=s3cr3t-new\n"

    site.replace("services/web/files/srv/web.env.j2", "password", "{}[password]")
    site.ctl("plan", ".", status=MISTAKE)
    for arguments in ["history"], ["-o", "json", "history"], ["host", "show", "w1"]:
        site.ctl(*arguments)

    assert [output for output in site.transcript if MARK in output] == []
    assert [log.name for log in site.processes.folder.glob("*.log") if MARK.encode() in log.read_bytes()] == []


def test_a_secret_in_an_adopted_public_file_is_hidden_or_reported(site):
    srv = site.hosts["w1"].root / "srv"
    for name, text in {"equal": SECRETS["password"], "later": "plain", "replaced": "old"}.items():
        (srv / name).write_text(text)
        (srv / name).chmod(0o644)

    sources = {"/srv/equal.j2": "{{ password }}", "/srv/later.j2": "plain", "/srv/replaced.j2": "{{ password }}"}
    site.write_service("web", sources, secrets=["password"], overwrite=True)
    [finding] = site.read_json("apply", ".")["adoptionFindings"]
    assert "/srv/equal has mode 0644 on w1, so all users can read its secret" in finding["message"]

    settings = {"/srv/equal": {"mode": "0640"}}
    site.write_service("web", {"/srv/later.j2": "{{ password }}"}, secrets=["password"], files=settings)
    site.ctl("apply", ".", "--strict")
    assert [(srv / name).stat().st_mode & 0o777 for name in ("equal", "later", "replaced")] == [0o640, 0o600, 0o640]


def test_empty_input_for_secrets_changes_nothing(site):
    site.replace("services/web/files/srv/web.env.j2", "A=", "C=")
    assert "empty" in site.ctl("apply", ".", secrets={}, status=MISTAKE)
    site.ctl("plan", ".", status=NOT_EMPTY)


def test_the_role_for_pull_requests_plans_without_secrets_and_cannot_apply(site):
    reviewer = site.add_client("reviewer", "production.plan")
    reviewer.ctl("plan", ".")

    site.replace("services/web/files/srv/web.env.j2", "A=", "C=")
    [change] = reviewer.plan()["changes"]
    [file] = change["files"]
    assert file["path"] == "/srv/web.env" and file["unknown"]

    reviewer.ctl("get", PASSWORD, status=REFUSED)
    reviewer.ctl("apply", ".", status=REFUSED)
    assert [output for output in site.transcript if MARK in output] == []


def test_the_ci_of_staging_cannot_change_production(site):
    ci = site.add_client("ci", "staging.apply", sites=["staging", "production"])
    site.write_groups({"trial": {"hosts": ["s1"], "services": ["web"]}}, "staging")
    assert ci.apply("staging.yaml", secrets={"password": "staged"}) == {"s1": "changed"}
    assert site.hosts["s1"].read("/srv/web.env") == "A=staged\n"
    assert read_key(site, "s1", PASSWORD)[0] in DENIED

    ci.ctl("apply", ".", secrets={"password": "staged", "token": "staged"}, status=REFUSED)
    ci.ctl("get", PASSWORD, status=REFUSED)
    change = site.read_json("history", "web")["changes"][0]["id"]
    assert ci.attempt("undo", str(change)).returncode != 0

    # A host of production does not run staging, even if staging names it.
    site.write_groups({"trial": {"hosts": ["s1", "w2"], "services": ["web"]}}, "staging")
    assert "w2" in ci.ctl("plan", "staging.yaml", status=MISTAKE)
    ci.ctl("apply", "staging.yaml", "--allow-missing", "w2")
    assert read_key(site, "w2", "/sites/staging/secrets/web/password")[0] in DENIED

    site.ctl("plan", ".", secrets=SECRETS)
    assert [site.hosts[name].read("/srv/web.env") for name in ("w1", "w2")] == ["A=s3cr3t-{{ web }}\n", None]


def test_a_failed_change_takes_back_the_rights_that_it_gave(site):
    site.write_groups(GROUPS | {"db": {"hosts": ["w1", "w2"], "services": ["db"]}})
    site.write_service("db", {}, secrets=["token"], check="test {{ inventory_hostname }} = w2")
    site.ctl("apply", ".", status=FAILED)

    assert read_key(site, "w1", TOKEN)[0] in DENIED
    assert site.hosts["w1"].read("/srv/db.env") is None


def test_a_host_that_boots_later_gets_the_services_of_its_role(site):
    site.write_groups(GROUPS | {"pool": {"role": "production.pool", "services": ["web"]}})
    site.ctl("site", "login", "--name", "admin.production")
    site.apply()

    [late] = site.add_workers(["late"], role="production.pool")
    wait_for(lambda: late.read("/srv/web.env") == "A=s3cr3t-{{ web }}\n", "the new host has the file")
    assert read_key(site, "late", TOKEN)[0] in DENIED


@pytest.mark.parametrize("role", ["pool", "production.pool", "production.host"])
def test_staging_gets_no_token_of_a_role_that_production_could_have(fleet, role):
    file = fleet.write_groups({"pool": {"role": role}}, "staging")
    assert "staging.yaml:" in fleet.ctl("site", "user-data", "--site", file, "--role", role, status=MISTAKE)


def test_a_new_site_does_not_delete_the_keys_of_another_program(site):
    key = "/sites/berlin/inventory/rack"
    site.ctl("set", key, "7")
    file = site.write_groups({"idle": {"hosts": []}}, "berlin")
    site.ctl("site", "login", "--site", file, "--secret-file", site.fleet.secret_file)

    assert key in site.ctl("apply", file, status=MISTAKE)
    assert site.ctl("get", key) == "7\n"


def test_the_site_file_of_another_user_in_a_shared_directory_is_ignored(programs, tmp_path):
    shared = SiteDirectory(programs, tmp_path)
    shared.ctl("init", ".")
    shared.path.chmod(0o1777)
    shared.ctl("site", "user-data", "h1")

    os.chown(shared.path / "site.yaml", 65534, 65534)
    assert "found no site.yaml" in shared.ctl("site", "user-data", "h1", status=MISTAKE)


def test_a_reinstalled_worker_needs_consent(site):
    kill_tree(site.hosts["w2"].process)
    site.daemons["w2"].stop()
    shutil.rmtree(site.daemons["w2"].data)
    site.ctl("host", "forget", "w2")
    [reinstalled] = site.add_workers(["w2"])

    assert "--accept-key" in site.ctl("apply", ".", status=REFUSED)
    assert read_key(site, "w2", TOKEN)[0] in DENIED

    site.ctl("apply", ".", "--accept-key", "w2")
    assert reinstalled.read("/srv/db.env") == "B=s3cr3t-db\n"
