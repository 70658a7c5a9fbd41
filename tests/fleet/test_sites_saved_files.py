"""A site's files, as editors and other systems save them, give the same result or an error with the cause."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest
from fixture.manual import ROOT
from fixture.sites import MISTAKE, SiteDirectory, read_tree

EXAMPLE = Path(ROOT, "cloud-config/shop")
FILES = "services/shop/files/srv/shop"
TEMPLATE = f"{FILES}/index.html.j2"
PAGE = {"/srv/shop/index.html": (b"shop 1.3.0 on h2\n", 0o644)}

SAVERS = {
    "CRLF": lambda text: text.replace("\n", "\r\n"),
    "byte order mark": lambda text: f"\ufeff{text}",
    "UTF-16": lambda text: text.encode("utf-16"),
    "no last line end": str.rstrip,
    "trailing spaces": lambda text: text.replace("\n", "  \n"),
    "document markers": lambda text: f"---\n# Geändert.\n{text}...\n",
}


@pytest.fixture
def site(programs, folder):
    site = SiteDirectory(programs, folder / "my sites")
    shutil.copytree(EXAMPLE, site.path, dirs_exist_ok=True)
    return site


def render(site):
    site.ctl("render", ".", "--host", "h2", "--address", "10.0.0.2", "--out", site.home / "out")
    return read_tree(site.home / "out", "srv/**/*")


def test_the_example_has_at_most_15_lines_of_yaml():
    assert 0 < sum(len(path.read_text().splitlines()) for path in EXAMPLE.rglob("*.yaml")) <= 15


@pytest.mark.parametrize("saver", SAVERS)
def test_yaml_files_give_the_same_result(site, saver):
    site.replace("site.yaml", "1.3.0", "overridden")
    site.write("group_vars/web.yaml", "version: 1.3.0\n")
    for path in site.path.rglob("*.yaml"):
        site.write(path, SAVERS[saver](path.read_text()))

    assert render(site) == PAGE


@pytest.mark.parametrize(("name", "encoding"), [("site.yaml", "latin-1"), (TEMPLATE, "latin-1"), (TEMPLATE, "utf-16")])
def test_another_encoding_is_named(site, name, encoding):
    site.write(name, f"# Geändert.\n{(site.path / name).read_text()}".encode(encoding))
    assert re.search(f"{name}.*UTF-", site.ctl("render", ".", status=MISTAKE))


def test_backup_files_are_named_and_not_deployed(site):
    backups = ["index.html.j2~", "#index.html.j2#", ".index.html.j2.swp", "a.bak", "a.orig", "a.rej", ".DS_Store"]
    for name in backups:
        site.write(f"{FILES}/{name}", "{{ old")
    for name in "site.yaml~", "services/.DS_Store", "services/shop/service.yaml~", "group_vars/web.yml~":
        site.write(name, "version: old\n")
    # The lock of Emacs is a link to nowhere.
    (site.path / FILES / ".#index.html.j2").symlink_to("alice@laptop.1234")

    assert render(site) == PAGE
    assert [name for name in backups if name not in site.transcript[-1]] == []


def test_copies_keep_their_bytes_and_names_and_only_the_executable_bit(site):
    copies = {"logo.png": bytes(range(256)), "über uns.txt": b"\xef\xbb\xbfa\r\n", ".htaccess": b"a", "_empty": b""}
    for name, content in copies.items():
        site.write(f"{FILES}/{name}", content).chmod(0o660)
    site.write(f"{FILES}/run", "#!/bin/sh\n").chmod(0o700)

    expected = {f"/srv/shop/{name}": (content, 0o644) for name, content in copies.items()}
    assert render(site) == PAGE | expected | {"/srv/shop/run": (b"#!/bin/sh\n", 0o755)}


def test_a_link_out_of_the_repository_is_refused(site):
    (site.home / "notes").write_text("private")
    (site.path / FILES / "notes").symlink_to(site.home / "notes")
    assert f"{FILES}/notes" in site.ctl("render", ".", status=MISTAKE)


def test_a_tracked_link_needs_a_tracked_file(site):
    (site.path / FILES / "notes").symlink_to(site.write("decrypted", "private"))
    subprocess.run("git init -q && git add services", shell=True, cwd=site.path, check=True)
    assert f"{FILES}/notes:1" in site.ctl("render", ".", status=MISTAKE)

    subprocess.run(["git", "add", "decrypted"], cwd=site.path, check=True)
    assert render(site) == PAGE | {"/srv/shop/notes": (b"private", 0o644)}


def test_the_site_file_may_end_in_yml(site):
    (site.path / "site.yaml").rename(site.path / "site.yml")
    assert render(site) == PAGE
