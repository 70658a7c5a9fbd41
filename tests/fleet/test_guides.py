"""The blocks of the guides that need a site, but no systemd. Needs root, sops, age and actionlint."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml
from fixture.manual import ROOT, guide_block
from fixture.processes import run, wait_for
from fixture.sites import MISTAKE, REFUSED, SiteFleet

EXAMPLE = Path(ROOT, "cloud-config/shop")
MEMBERS = "{h1: 10.0.0.1, h2: 10.0.0.2, h3: 10.0.0.3}"
PAGE = "/srv/shop/index.html"


@pytest.fixture
def site(programs, processes):
    """The example site, without its balancer and its port."""
    site = SiteFleet(programs, processes)
    site.start_site(["h2", "h3"])
    shutil.copytree(EXAMPLE / "services/shop", site.path / "services/shop")
    site.write("services/shop/service.yaml", "restart: shop\nhealthy-for: 0\n")
    site.write("site.yaml", re.sub("  edge:.*\n", "", (EXAMPLE / "site.yaml").read_text()))
    site.replace("site.yaml", MEMBERS, json.dumps(site.members))
    site.apply()
    return site


def shell_options(site, **variables):
    environment = {"PATH": f"{site.etcdctl.parent}:{os.environ['PATH']}", "HOME": str(site.home), **variables}
    return {"cwd": site.path, "env": environment, "timeout": site.timeout, "start_new_session": True}


def follow(site, name, replacements=None, **variables):
    block = guide_block(name, replacements)
    if block.language != "sh":
        (site.path / block.marks[0]).parent.mkdir(parents=True, exist_ok=True)
    return block.run(**shell_options(site, **variables))


def read_versions(site):
    return {name: host.read(PAGE).split()[1] for name, host in site.hosts.items()}


def test_an_undo_a_canary_and_staging(site):
    site.replace("site.yaml", "1.3.0", "1.4.0")
    follow(site, "tutorial/plan")
    change = re.search(r"change (\d+)", site.ctl("apply", "."))[1]
    follow(site, "deploy/undo", {"15": change})
    assert read_versions(site) == {"h2": "1.3.0", "h3": "1.3.0"}

    site.replace("site.yaml", "1.4.0", "1.3.0")
    follow(site, "deploy/canary")
    follow(site, "deploy/staging-file", {MEMBERS: json.dumps(site.members)})
    follow(site, "deploy/staging-login")
    site.add_workers(["s1"], "staging")
    follow(site, "deploy/staging-apply")
    assert read_versions(site) == {"h2": "1.3.0", "h3": "1.5.0", "s1": "1.6.0"}


def run_job(site, name, status=0):
    """Run the script of a job of the workflow as on a fresh runner, and return its output."""
    step = yaml.safe_load((site.path / ".github/workflows/site.yml").read_text())["jobs"][name]["steps"][-1]
    role = re.search(r"secrets\.(\w+)_CERTIFICATE", step["env"]["CERTIFICATE"])[1].lower()
    home = site.home.with_name("runner")
    options = shell_options(site, HOME=str(home), CERTIFICATE=(site.home / f"ci-{role}.txt").read_text())

    done = subprocess.run(["bash", "-ec", step["run"]], input="", capture_output=True, text=True, check=False, **options)
    assert done.returncode == status, done
    shutil.rmtree(home)
    return done.stdout + done.stderr


def test_the_workflow_plans_and_applies(site):
    git = ["git", "-C", site.path, "-c", "user.name=Alice", "-c", "user.email=alice@example.com"]
    follow(site, "deploy/secrets-use")
    site.apply(secrets={"db_password": "unreadable"})
    follow(site, "deploy/certificates")
    follow(site, "deploy/workflow")
    run("actionlint", site.path / ".github/workflows/site.yml")
    run(*git, "init")
    run(*git, "add", ".")
    run(*git, "commit", "-m", "Begin")

    site.replace("site.yaml", "version: 1.3.0", "verison: 1.4.0")
    assert "site.yaml:4" in run_job(site, "plan", MISTAKE)
    site.replace("site.yaml", "verison", "version")
    assert "+shop 1.4.0 on h2" in run_job(site, "plan")

    run(*git, "commit", "-am", "Deploy")
    run_job(site, "apply")
    assert "Alice: Deploy" in site.ctl("history", "shop")
    run(*git, "checkout", "HEAD~")
    assert "older than the applied commit" in run_job(site, "apply", REFUSED)
    assert read_versions(site) == {"h2": "1.4.0", "h3": "1.4.0"}


def apply_with_sops(site, accepted, password):
    """Return the commands that h2 has run for these secrets."""
    edited = site.home / "edited.yaml"
    edited.write_text(yaml.safe_dump({"db_accepted": accepted, "db_password": password}))
    printed = follow(site, "deploy/secrets-apply", EDITOR=f"cp {edited}")
    assert password not in printed + (site.path / "secrets.sops.yaml").read_text()

    assert re.findall(r">(\S+)", site.hosts["h2"].read("/etc/redis/users.acl")) == accepted
    assert site.hosts["h3"].read("/etc/shop.env") == f"DB_PASSWORD={password}\n"
    assert (site.hosts["h3"].root / "etc/shop.env").stat().st_mode & 0o777 == 0o600
    return site.hosts["h2"].take_steps()


def test_each_step_of_a_rotation_changes_one_side(site):
    for block in "deploy/secrets-key", "deploy/secrets-use", "deploy/secrets-acl":
        follow(site, block)
    site.write_service("db", {}, reload="db", secrets=["db_accepted"])
    site.replace("site.yaml", "groups:\n", "groups:\n  db: {hosts: [h2], services: [db]}\n")
    apply_with_sops(site, ["old-word"], "old-word")

    assert apply_with_sops(site, ["old-word", "new-word"], "old-word") == ["db reload"]
    assert apply_with_sops(site, ["old-word", "new-word"], "new-word") == ["shop restart"]
    assert apply_with_sops(site, ["new-word"], "new-word") == ["db reload"]


def test_grants_a_job_a_colleague_and_a_role(site):
    worker = site.hosts["h2"]
    follow(site, "services/grant")
    guide_block("services/lock").run([*worker.enter, "bash"], timeout=site.timeout)
    follow(site, "hosts/grant")
    worker.run("etcdctl", "reboot", "--max", "1")

    follow(site, "services/unit")
    # These hosts have no package, and would refuse a unit whose program is missing.
    site.replace("services/job/files/etc/systemd/system/job.service", "/usr/bin/etcdctl", "/run/programs/etcdctl")
    follow(site, "services/add", {"restart: job": "{restart: job, healthy-for: 0}"})

    follow(site, "hosts/role")
    assert "join-token" in (site.home / "pool.user-data").read_text()
    [added] = site.add_workers(["p1"], role="production.pool")
    wait_for(lambda: added.read(PAGE) == "shop 1.3.0 on p1\n", "the new host has the service")

    follow(site, "access/colleague")
    credentials = site.home / ".config/etcdctl/sites/production"
    shutil.rmtree(credentials)
    (site.home / "alice").rename(credentials)
    site.ctl("plan", ".")
