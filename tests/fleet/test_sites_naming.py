"""How commands find their site, and how a newcomer finds the commands. Needs root."""

import pytest
from fixture.processes import wait_for
from fixture.sites import FAILED, MISTAKE, NOT_EMPTY, REFUSED, SiteDirectory, SiteFleet

BELOW = ("env", "-C", "services")
OUTSIDE = ("env", "-C", "..")


@pytest.fixture(scope="module")
def site(programs, shared_processes):
    site = SiteFleet(programs, shared_processes)
    site.start_site(["w1"])
    site.write_service("web", {"/srv/web.conf": "one\n"}, restart="web", health="test ! -e /srv/down")
    site.write_service("motd", {"/srv/motd": "one\n"})
    site.write_groups({"web": {"hosts": ["w1"], "services": ["web", "motd"]}})
    site.apply()
    return site


@pytest.fixture
def empty(programs, tmp_path):
    return SiteDirectory(programs, tmp_path)


@pytest.mark.parametrize(("wrapper", "words"), [((), []), (BELOW, []), (OUTSIDE, ["--site", "checkout"]), ((), [".", "--site", "site.yaml"])])
def test_each_way_to_name_the_site_has_the_same_effect(site, wrapper, words):
    text = f"{wrapper} {words}\n"
    site.write("services/motd/files/srv/motd", text)

    assert site.ctl("plan", *words, wrapper=wrapper, status=NOT_EMPTY) == site.ctl("plan", ".", status=NOT_EMPTY)
    site.ctl("render", *words, wrapper=wrapper)
    site.ctl("apply", *words, wrapper=wrapper)
    assert site.hosts["w1"].read("/srv/motd") == text


@pytest.mark.parametrize("verb", ["plan", "apply", "render", "status"])
def test_two_different_sites_are_refused(site, verb):
    other = site.write_groups({"idle": {"hosts": ["s1"]}}, "staging")
    assert "different sites" in site.ctl(verb, ".", "--site", other, status=MISTAKE)


def test_status_judges_only_the_given_service(site):
    site.hosts["w1"].run("touch", "/srv/down")
    wait_for(lambda: site.attempt("status", "web").returncode == FAILED, "web is down", interval=0.5)

    assert "\nweb: " in site.ctl("status", "web", wrapper=BELOW, status=FAILED)
    assert "web" not in site.ctl("status", "motd", "--site", "checkout", wrapper=OUTSIDE)
    assert "did you mean motd?" in site.ctl("status", "motdd", status=REFUSED)
    assert "\nmotd " in site.ctl("status", "checkout", wrapper=OUTSIDE, status=FAILED)
    assert "CLUSTER-VERSION" in site.ctl("status")
    site.hosts["w1"].run("rm", "/srv/down")


@pytest.mark.parametrize("line", ["plan", "apply", "render", "status web", "site join"])
def test_a_missing_site_is_explained(empty, line):
    assert "pass --site" in empty.ctl(*line.split(), status=MISTAKE)


@pytest.mark.parametrize(("words", "message"), [
    (["m1"], "select hosts with --host"),
    (["site.yaml"], "site.yaml is not a package"),
    (["--host", "w9"], "has no host w9"),
    (["--host", "w1", "--exclude", "w1"], "no host to join"),
])
def test_join_checks_its_arguments_before_it_needs_ssh(site, words, message):
    assert message in site.ctl("site", "join", *words, wrapper=("env", "PATH=/nonexistent"), status=MISTAKE)


@pytest.mark.parametrize("api", ["2", "3"])
def test_the_short_help_fits_a_screen(empty, api):
    wrapper = ("env", f"ETCDCTL_DEFAULT_API={api}")
    lines = empty.ctl("-h", wrapper=wrapper).splitlines()

    assert len(lines) <= 24 and max(map(len, lines)) <= 80
    assert {"demo", "init", "site", "apply", "console", "get"} <= {line.split()[0] for line in lines if line}
    assert "cluster-version" in empty.ctl("--help", wrapper=wrapper)


@pytest.mark.parametrize(("word", "tip"), [("rollback", "etcdctl undo ID"), ("deploy", "etcdctl apply"), ("logs", "journalctl")])
def test_the_commands_of_other_tools_get_a_tip(empty, word, tip):
    assert tip in empty.ctl(word, "shop", status=MISTAKE)


def test_the_commands_of_etcd_use_the_site(site):
    as_etcd = ("env", "ETCDCTL_API=3")
    assert site.ctl("put", "in-site", "1", wrapper=as_etcd) == "OK\n"
    assert site.member.ctl("v3", "get", "in-site") == "in-site\n1\n"
    assert site.ctl("--site", "checkout", "get", "in-site", wrapper=(*OUTSIDE, *as_etcd)) == "in-site\n1\n"
    assert site.ctl("endpoint", "health", "--cluster", wrapper=as_etcd).count(" is healthy") == 1
