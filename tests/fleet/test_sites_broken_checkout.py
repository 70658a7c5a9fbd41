"""The commands for an incident work while the site file is half edited. Needs root."""

import re

import pytest
from fixture.sites import MISTAKE, SiteDirectory, SiteFleet

OFFLINE = ["unshare", "--net"]


def test_a_mistake_in_the_groups_prevents_no_undo(programs, processes):
    site = SiteFleet(programs, processes)
    site.start_site(["w1"])
    site.write_groups({"web": {"hosts": ["w1"], "services": ["web"]}})
    for text in "one\n", "two\n":
        site.write_service("web", {"/srv/web.conf": text})
        site.apply()
    history = site.ctl("history", "web")
    change = max(re.findall(r"^ *(\d+) ", history, re.MULTILINE), key=int)

    for group in "{host: [w1]}", "{hosts: [w1}":
        site.write("site.yaml", f"name: production\nmembers: {site.members}\ngroups:\n  web: {group}\n")
        assert "site.yaml:4: error" in site.ctl("apply", ".", status=MISTAKE)
        assert re.search(rf"^ *{change} ", site.ctl("history", "web"), re.MULTILINE)
        assert "web" in site.ctl("status", ".")

    site.ctl("undo", change, "--wait")
    assert site.hosts["w1"].read("/srv/web.conf") == "one\n"


@pytest.mark.parametrize("text", [
    "",
    "# Nothing yet.\n",
    "- hosts: all\n  roles: [web]\n",
    "name: Manual\ntheme: plain\n",
    "title: Docs\ngroups: [a, b]\n",
    "name: {{ .Values.name }}\n{{- if .Values.on }}\ngroups: []\n{{- end }}\n",
    "name: docs\nmembers: {alice: editor}\ngroups: [a, b]\n",
])
def test_the_site_yaml_of_another_program_changes_no_command(programs, tmp_path, text):
    checkout = SiteDirectory(programs, tmp_path)
    checkout.write("services/README", "")
    commands = [["status"], ["history"], ["rollout", "status"], ["get", "/a"], ["--peers", "127.0.0.1:1", "history"]]
    before = [checkout.attempt(*command, wrapper=OFFLINE) for command in commands]

    checkout.write("site.yaml", text)
    for command, expected in zip(commands, before, strict=True):
        done = checkout.attempt(*command, wrapper=OFFLINE)
        assert (done.returncode, done.stderr) == (expected.returncode, expected.stderr)


@pytest.mark.parametrize("evidence", [".schema/site.json", "../home/.config/etcdctl/sites/production/etcd.cert"])
def test_a_damaged_site_blocks_only_commands_without_endpoints(programs, tmp_path, evidence):
    checkout = SiteDirectory(programs, tmp_path)
    explicit = ["--peers", f"unix://{tmp_path}/none", "history"]
    unreachable = checkout.attempt(*explicit).returncode
    assert unreachable != MISTAKE

    checkout.write(evidence, "")
    for text in "name: production\nmembers: [\n", "name: production\ngroups: {}\n":
        checkout.write("site.yaml", text)
        assert "site.yaml:" in checkout.ctl("history", status=MISTAKE, wrapper=OFFLINE)
        assert "warning: ignoring" in checkout.ctl(*explicit, status=unreachable)


def test_the_site_yaml_of_another_program_hides_no_site_above_it(programs, tmp_path):
    checkout = SiteDirectory(programs, tmp_path)
    checkout.ctl("init", ".")
    checkout.path = checkout.write("manual/site.yaml", "title: Docs\ngroups: [a, b]\n").parent
    assert "etcdctl site login" in checkout.ctl("status", status=MISTAKE, wrapper=OFFLINE)


def test_a_command_before_the_login_names_the_missing_certificate(programs, tmp_path):
    checkout = SiteDirectory(programs, tmp_path)
    checkout.write("site.yaml", {"name": "production", "members": {"h1": "127.0.0.2"}, "groups": {}})

    for command in ["status"], ["rollout", "pause", "shop"]:
        printed = checkout.ctl(*command, status=MISTAKE, wrapper=OFFLINE)
        assert "etcdctl site login" in printed and "127.0.0.1" not in printed
    assert "etcdctl site login" in checkout.attempt("host", "list", wrapper=OFFLINE).stderr
