"""The commands for an incident work while the site file is half edited. Needs root."""

import re

from fixture.sites import MISTAKE, SiteDirectory, SiteFleet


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


def test_the_site_yaml_of_another_program_blocks_no_command(programs, tmp_path):
    checkout = SiteDirectory(programs, tmp_path)
    checkout.write("services/README", "")
    history = ["--peers", f"unix://{tmp_path}/none", "history"]
    unreachable = checkout.attempt(*history)
    assert unreachable.returncode != MISTAKE, unreachable.stderr

    for text in "- hosts: all\n  roles: [web]\n", "name: Manual\ntheme: plain\n":
        checkout.write("site.yaml", text)
        checkout.ctl(*history, status=unreachable.returncode)

    for text in "", "name: [\n", "name: production\ngroups: {}\n":
        checkout.write("site.yaml", text)
        assert "site.yaml:" in checkout.ctl(*history, status=MISTAKE)


def test_a_command_before_the_login_names_the_missing_certificate(programs, tmp_path):
    checkout = SiteDirectory(programs, tmp_path)
    checkout.write("site.yaml", {"name": "production", "members": {"h1": "127.0.0.2"}, "groups": {}})
    offline = ["unshare", "--net"]

    for command in ["status"], ["rollout", "pause", "shop"]:
        printed = checkout.ctl(*command, status=MISTAKE, wrapper=offline)
        assert "etcdctl site login" in printed and "127.0.0.1" not in printed
    assert "etcdctl site login" in checkout.attempt("host", "list", wrapper=offline).stderr
