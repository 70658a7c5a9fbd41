"""Which hosts `site user-data` opts in to a site, and when `--join` lets them leave it. Needs root."""

import shutil

from fixture.manual import ROOT
from fixture.processes import run, wait_for
from fixture.sites import SiteDirectory, SiteFleet

OPT_IN = "etc/etcd/hooks.d/hooks-from"
STORED_HOOKS = "var/lib/etcd-hooks/hooks-from.site.json"
MEMBERS = {"m1": "10.0.0.1", "m2": "10.0.0.2", "m3": "10.0.0.3"}


def make_root(root):
    (root / "usr/lib/systemd/system").mkdir(parents=True)
    shutil.copy(f"{ROOT}/units/etcd.service", root / "usr/lib/systemd/system")
    return root


def join(site, root, name, hosts, *flags, status=0):
    """Join m1 with the document of the site `name`, whose groups name `hosts`."""
    file = site.write(f"../{name}.yaml", {"name": name, "members": MEMBERS, "groups": {"web": {"hosts": hosts}}})
    secret = site.home / ".config/etcdctl/sites/production/fleet.secret"
    document = site.ctl("site", "user-data", "m1", "--site", file, "--secret-file", secret)
    command = [site.etcdctl.with_name("etcd-cloudinit"), "--join", "-", "--root", root, *flags]
    return run(*command, stdin=document, status=status)


def read_site(root):
    return (root / OPT_IN).read_text().split()[-1].strip('"') if (root / OPT_IN).exists() else None


def test_only_a_member_that_a_group_names_opts_in(programs, tmp_path):
    site, root = SiteDirectory(programs, tmp_path), make_root(tmp_path / "m1")
    site.ctl("init", ".")

    # A host without services changes its site unasked.
    for name, hosts, expected in [
        ("production", ["w1"], None),
        ("production", ["m1"], "production"),
        ("staging", ["m1"], "staging"),
        ("staging", ["w1"], None),
    ]:
        join(site, root, name, hosts)
        assert read_site(root) == expected


def test_a_host_with_services_leaves_its_site_only_with_a_flag(programs, processes):
    site, root = SiteFleet(programs, processes), make_root(processes.folder / "root")
    [host] = site.start_site(["w1"])
    site.write_groups({"web": {"hosts": ["w1"], "services": ["web"]}})
    site.write_service("web", {"/srv/web.conf": "one\n"})
    site.apply()

    # The directory `root` gets the state of that running host.
    join(site, root, "production", ["m1"])
    (root / STORED_HOOKS).parent.mkdir(parents=True)
    shutil.copy(host.root / STORED_HOOKS, root / STORED_HOOKS)
    join(site, root, "production", ["m1"])

    for name, hosts in ("staging", ["m1"]), ("staging", ["s1"]), ("production", ["w1"]):
        assert "runs web for the site production" in join(site, root, name, hosts, status=1)
        assert read_site(root) == "production"

    join(site, root, "staging", ["m1"], "--change-site")
    join(site, root, "staging", ["m1"])
    assert read_site(root) == "staging"

    site.write_groups({"web": {"hosts": ["w1"]}})
    shutil.rmtree(site.path / "services")
    site.apply()
    wait_for(lambda: not (host.root / STORED_HOOKS).exists(), "a host whose services are retired stores none")
