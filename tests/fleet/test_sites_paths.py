"""A site keeps the links of a copied tree, and changes the kind of its own paths. Needs root."""

import shutil

import pytest
from fixture.processes import run
from fixture.sites import FAILED, MISTAKE, SiteFleet

FILES = "services/web/files/srv"
FAILS_ON_W2 = "test {{ inventory_hostname }} != w2"


@pytest.fixture
def site(programs, processes):
    site = SiteFleet(programs, processes)
    site.start_site(["w1", "w2"])
    site.write_groups({"web": {"hosts": ["w1", "w2"], "services": ["web"]}})
    return site


def describe(root):
    """Return the target of each link, and the mode and the content of each other path."""
    tree = {}
    for path in root.rglob("*"):
        if path.is_symlink():
            found = f"-> {path.readlink()}"
        else:
            found = (path.stat().st_mode, None if path.is_dir() else path.read_text())
        tree[str(path.relative_to(root))] = found
    return tree


def read_hosts(site):
    return [describe(host.root / "srv") for host in site.hosts.values()]


def rewrite(site, sources, **settings):
    shutil.rmtree(site.path / "services/web", ignore_errors=True)
    site.write_service("web", sources, **settings)


def test_a_copied_tree_keeps_its_links(site):
    for host in site.hosts.values():
        host.run("sh", "-ec", "umask 022; cd /srv; mkdir all on; echo a >all/a; ln -s ../all/a on/a")
    site.write_service("web", {})
    shutil.copytree(site.hosts["w1"].root / "srv", site.path / FILES, symlinks=True)
    printed = site.ctl("apply", ".", status=FAILED)
    assert "[copied-link]" in printed and "the host has a link there" in printed

    (site.path / FILES / "on/absolute").symlink_to("/srv/all/a")
    (site.path / FILES / "on/private").symlink_to(site.write("decrypted", "hunter2"))
    run("git", "-C", site.path, "init")
    run("git", "-C", site.path, "add", "services")
    assert "`keep-links: true`" in site.ctl("plan", ".", status=MISTAKE)

    site.write_service("web", {}, **{"keep-links": True})
    before = read_hosts(site)
    assert "hunter2" not in site.ctl("apply", ".", "--strict")
    assert read_hosts(site) == [describe(site.path / FILES)] * 2
    site.ctl("render", ".", "--host", "w1", "--out", site.home / "out")
    assert describe(site.home / "out/srv") == describe(site.path / FILES)

    # Only the links that the site has created are pruned.
    shutil.rmtree(site.path / FILES / "on")
    site.apply()
    assert read_hosts(site) == before


def test_a_directory_becomes_a_link_and_returns(site):
    release = {"/srv/release/a": "released\n"}
    as_directory = {"sources": release | {"/srv/current/a": "a\n", "/srv/current/sub/b": "b\n"}}
    as_link = {"sources": release, "files": {"/srv/current": {"link": "release"}}}
    rewrite(site, **as_directory)
    site.apply()
    with_directory = read_hosts(site)
    with_link = [{path: found for path, found in with_directory[0].items() if "current" not in path}] * 2
    with_link[0]["current"] = "-> release"

    for version, before, after in (as_link, with_directory, with_link), (as_directory, with_link, with_directory):
        # The second host reverts the change, and the first one undoes it.
        rewrite(site, **version, check=FAILS_ON_W2)
        printed = site.ctl("apply", ".", "--first", "w1", status=FAILED)
        assert "was undone" in printed and "has left" not in printed
        assert read_hosts(site) == before

        rewrite(site, **version)
        site.apply()
        assert read_hosts(site) == after
        site.ctl("plan", ".", "--strict")

    (site.hosts["w1"].root / "srv/current/sub/upload").write_text("data\n")
    before = read_hosts(site)
    rewrite(site, **as_link, overwrite=True)
    assert "contains sub/upload," in site.ctl("apply", ".", "--first", "w1", status=FAILED)
    assert read_hosts(site) == before
