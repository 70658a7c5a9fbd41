"""The keys of an administrator and of other clients, through empty and restored clusters. Needs root."""

import shutil

import pytest
from fixture.sites import SiteFleet

UNREACHABLE = 2
REFUSED = 4
NAME = "admin.production"


@pytest.fixture
def site(programs, processes):
    site = SiteFleet(programs, processes)
    site.start_site([])
    site.backup, site.keys = site.fleet.folder / "backup", site.home / ".config/etcdctl/sites/production"
    site.member.ctl("snapshot", "save", site.backup)
    return site


def empty_cluster(site):
    site.member.stop()
    shutil.rmtree(site.member.data)
    site.fleet.start_member(site.member).wait_until_served()


def read_keys(folder):
    return {path.name: path.read_text() for path in folder.glob("etcd.key*")}


@pytest.mark.parametrize("flags", [[], ["--name", NAME]])
def test_a_login_takes_back_the_key_that_a_restored_cluster_knows(site, flags):
    seen = [read_keys(site.keys)["etcd.key"]]
    for _ in range(2):
        empty_cluster(site)
        site.ctl("site", "login", "--name", NAME)
        keys = read_keys(site.keys)
        assert keys["etcd.key"] not in seen and keys["etcd.key.old"] == seen[-1]
        seen.append(keys["etcd.key"])

    site.fleet.restore(site.backup)
    refusal = site.ctl("member", "list", status=UNREACHABLE)
    assert "run etcdctl site login" in refusal and "host add" not in refusal

    assert f"Logged in to production as {NAME}" in site.ctl("site", "login", *flags)
    site.ctl("member", "list")
    keys = read_keys(site.keys)
    assert keys["etcd.key"] == seen[0] and sorted(keys.values()) == sorted(seen)


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_a_revoked_key_is_not_used_again_although_a_restore_admits_it(site, is_forgotten):
    revoked = read_keys(site.keys)["etcd.key"]
    site.member.ctl("host", "revoke", NAME)
    if is_forgotten:
        site.member.ctl("host", "forget", NAME)
    site.ctl("site", "login", "--name", "second")

    site.fleet.restore(site.backup)
    assert "choose another --name" in site.ctl("site", "login", "--name", NAME, status=REFUSED)
    site.ctl("site", "login", "--name", "third")
    site.ctl("member", "list")
    assert read_keys(site.keys)["etcd.key"] != revoked


def test_a_replaced_key_that_the_backup_has_revoked_is_not_taken_back(site):
    revoked = read_keys(site.keys)["etcd.key"]
    site.member.ctl("host", "revoke", NAME)
    site.member.ctl("snapshot", "save", site.backup)
    empty_cluster(site)
    site.ctl("site", "login", "--name", NAME)

    site.fleet.restore(site.backup)
    assert "choose another --name" in site.ctl("site", "login", "--name", NAME, status=REFUSED)
    assert read_keys(site.keys)["etcd.key"] != revoked


def test_a_renewal_takes_back_the_key_of_another_client(site):
    folder = site.fleet.folder / "db"
    add = ["host", "add", "db", "--dir", folder]
    site.member.ctl(*add, "--role", "root")
    first = read_keys(folder)["etcd.key"]
    site.member.ctl("snapshot", "save", site.backup)
    empty_cluster(site)
    site.member.ctl(*add, "--role", "root")

    site.fleet.restore(site.backup)
    site.member.ctl(*add)
    assert read_keys(folder)["etcd.key"] == first
    site.fleet.ctl(*site.member.to_client_options(folder), "ls", "/")
