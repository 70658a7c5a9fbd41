"""A site takes over files and hand-written hooks without a restart. Needs root."""

import json
import shutil

import pytest
from fixture.fleet import write_private
from fixture.processes import wait_for
from fixture.sites import FAILED, MISTAKE, REFUSED, UNIT, SiteFleet, read_tree, to_step

GROUPS = {"web": {"hosts": ["w1"], "services": ["web"]}}


@pytest.fixture
def site(programs, processes):
    site = SiteFleet(programs, processes)
    site.start_site(["w1"])
    return site


def test_a_running_service_is_adopted_only_with_equal_files_and_outlasts_the_site(site):
    host = site.hosts["w1"]
    (host.root / "etc/systemd/system/web.service").write_text(UNIT)
    write_private(host.root / "srv/web.conf", "edited by hand\n")
    host.run("systemctl", "start", "web")
    assert host.take_steps() == ["web restart"]

    site.write_groups(GROUPS)
    site.write_service("web", {"/srv/web.conf": "from git\n"}, restart="web")
    printed = site.ctl("apply", ".", status=FAILED)
    assert "/srv/web.conf" in printed and "edited by hand" not in printed
    assert printed.count("has not written it") == 1 and "etcdctl site diff w1\n" in printed and "HOST" not in printed
    wait_for(lambda: "edited by hand" in site.attempt("site", "diff", "w1").stdout, "the diff is shown", interval=0.5)
    refused = site.add_client("ci", "production.apply").attempt("site", "diff", "w1")
    assert refused.returncode != 0 and "edited by hand" not in refused.stdout + refused.stderr
    stored = [path.read_bytes() for path in site.member.data.rglob("*") if path.is_file()]
    assert not any(b"edited by hand" in content for content in stored), "the diff stays in memory"

    site.write("services/web/files/srv/web.conf", "edited by hand\n")
    printed = site.ctl("apply", ".")
    assert "w1  unchanged" in printed
    assert "/srv/web.conf has mode 0600 on w1, but the site would create it readable by all" in printed
    assert '/srv/web.conf: {owner: "root:root", mode: "0600"}' in site.ctl("plan", ".", "--strict", status=REFUSED)

    site.write_service("web", {}, restart="web", files={"/srv/web.conf": {"owner": "root:root", "mode": "0600"}})
    assert "\n  restart web\n" in site.ctl("apply", ".", "--strict")
    assert host.take_steps() == ["web restart"]

    # A repair does not make the files the site's own.
    for path in "/etc/systemd/system/web.service", "/srv/web.conf":
        (host.root / path[1:]).unlink()
        wait_for(lambda path=path: host.read(path), f"{path} is repaired")
        site.apply()
    host.take_steps()

    site.write_groups({"web": {"hosts": ["w1"]}})
    shutil.rmtree(site.path / "services/web")
    printed = site.ctl("apply", ".")
    assert "web.service still runs on w1" in printed and "systemctl" not in printed
    shown = site.ctl("host", "show", "w1")
    assert "the removed service web has left web.service running, with /" in shown
    assert "stop the unit" not in shown and "remove what" not in shown
    assert read_tree(host.root, "srv/*") == {"/srv/web.conf": (b"edited by hand\n", 0o600)}
    assert host.take_steps() == []


def test_a_plan_names_the_secrets_that_parking_a_service_deletes(site):
    site.write_service("web", {"/srv/web.key.j2": "{{ db_password }} {{ token }}"}, secrets=["db_password", "token"])
    site.write_service("cron", {"/srv/cron.key.j2": "{{ token }}"}, secrets=["token"])
    site.write_groups({"web": {"hosts": ["w1"], "services": ["web", "cron"]}})
    site.apply(secrets={"db_password": "s3cr3t-one", "token": "s3cr3t-two"})
    assert site.plan()["deletedSecrets"] == []

    site.write_groups({"web": {"hosts": ["w1"], "services": ["cron"]}, "parked": {"hosts": [], "services": ["web"]}})
    for client in site, site.add_client("review", "production.plan"):
        assert client.plan()["deletedSecrets"] == [{"name": "db_password", "services": ["web"]}]
    printed = site.ctl("apply", ".")
    assert "the secret db_password of web is deleted" in printed and "secret token" not in printed
    assert site.plan()["deletedSecrets"] == []


def test_a_service_replaces_the_hook_of_its_name(site):
    host = site.hosts["w1"]
    for prefix in "/hooks/*", "/config/*":
        site.member.ctl("role", "grant", "production.host", "--path", prefix, "--read")
    write_private(host.root / "etc/etcd/hooks.d/hooks-from", "site: production\nprefixes: [/hooks/old]\n")
    wait_for(lambda: "/hooks/old" in site.ctl("host", "show", "w1"), "w1 reports the prefix", interval=0.5)

    def apply_hooks(hooks):
        path = site.home / "keys.yaml"
        path.write_text(json.dumps({"keys": {"/config/web": {"value": "1"}, "/hooks/old": hooks}}, indent=1))
        site.member.ctl("apply", path, "--wait")

    files = {"/srv/web.conf": "one\n", "/etc/systemd/system/web.service": UNIT}
    hook = {"key": "/config/web", "prepare": to_step("web", "prepare"), "command": "systemctl restart web"}
    hook |= {"files": [{"dest": path, "inline": text, "mode": "0644"} for path, text in files.items()]}
    hook |= {"prune": True, "on-failure": "rollback", "rollout": {"at-once": 1}, "healthy-for": 0}
    other = {"other": json.dumps({"key": "/config/web", "files": [{"dest": "/srv/other", "inline": "kept"}]})}
    apply_hooks(other | {"web": json.dumps(hook)})
    assert host.take_steps() == ["web prepare", "web restart"]

    site.write_groups(GROUPS)
    site.write_service("web", files, restart="web", prepare=hook["prepare"])
    assert site.apply() == {"w1": "unchanged"}
    apply_hooks(other)
    assert [host.read("/srv/web.conf"), host.read("/srv/other")] == ["one\n", "kept"]
    assert host.take_steps() == []

    # The site now owns the file that the hook has created.
    (site.path / "services/web/files/srv/web.conf").unlink()
    site.apply()
    assert host.read("/srv/web.conf") is None
    assert host.take_steps() == ["web restart"]


def test_a_private_directory_of_an_adopted_file_must_be_described(site):
    host = site.hosts["w1"]
    for name in "adopted", "packaged":
        (host.root / "srv" / name).mkdir(mode=0o750)
    (host.root / "srv/adopted/web.conf").write_text("password\n")
    (host.root / "srv/adopted/web.conf").chmod(0o644)

    site.write_groups(GROUPS)
    site.write_service("web", {"/srv/adopted/web.conf": "password\n", "/srv/packaged/new.conf": "new\n"})
    printed = site.ctl("apply", ".")
    assert "/srv/adopted has mode 0750 on w1, but the site would create it readable by all" in printed
    assert "/srv/packaged has mode" not in printed

    site.write("services/web/files/srv/packaged/new.conf", "newer\n")
    assert '/srv/adopted: {directory: true, owner: "root:root", mode: "0750"}' in site.ctl("apply", ".", status=MISTAKE)

    site.write_service("web", {}, files={"/srv/adopted": {"directory": True, "owner": "root:root", "mode": "0750"}})
    site.ctl("apply", ".", "--strict")
    assert (host.root / "srv/adopted").stat().st_mode & 0o777 == 0o750
