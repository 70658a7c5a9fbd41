"""A service's packages and defaults, with the real dnf and rpm. Needs root."""

import shutil

import pytest
from fixture.processes import run
from fixture.sites import FAILED, SiteFleet

pytestmark = pytest.mark.skipif(not all(map(shutil.which, ["dnf", "rpmbuild", "createrepo_c"])), reason="needs dnf and its tools")

# The hosts share /usr with the test, so the packages have files only in /etc.
SET_UP_DNF = """
mount -t tmpfs none /var/cache
mount -t tmpfs none /var/log
mkdir -p /etc/rpm /etc/dnf/vars /etc/yum.repos.d
echo '%_dbpath /var/lib/rpm' >/etc/rpm/macros
echo 1 >/etc/dnf/vars/releasever
printf '%s\\n' '[test]' 'name=test' "baseurl=file://$0" 'gpgcheck=0' >/etc/yum.repos.d/test.repo
rpm --install "$0"/noarch/base-1-1.* "$0"/noarch/library-1-1.* "$0"/noarch/tool-1-1.*
"""

SPEC = """Name: {name}
Version: {version}
Release: 1
Summary: test
License: MIT
BuildArch: noarch
{relation}
%description
%install
mkdir -p %buildroot/etc
echo default >%buildroot/etc/{name}.conf
%files
%config(noreplace) /etc/{name}.conf
"""

PACKAGES = [
    ("base", 1, ""),
    ("base", 2, ""),
    ("library", 1, ""),
    ("library", 2, ""),
    ("tool", 1, ""),
    ("web", 1, "Requires: library >= 2"),
    ("plugin", 1, "Requires: base >= 2"),
    ("successor", 1, "Obsoletes: tool < 2"),
    ("rival", 1, "Conflicts: library"),
]


def make_repository(folder):
    for name, version, relation in PACKAGES:
        spec = folder / f"{name}.spec"
        spec.write_text(SPEC.format(name=name, version=version, relation=relation))
        run("rpmbuild", "--quiet", "-bb", "--define", f"_topdir {folder}", "--define", f"_dbpath {folder}/db", spec)
    run("createrepo_c", "--quiet", folder / "RPMS")
    return folder / "RPMS"


def test_dnf_installs_what_is_missing_and_neither_upgrades_a_listed_package_nor_removes_any(programs, processes, tmp_path):
    site = SiteFleet(programs, processes)
    [host] = site.start_site(["w1"])
    host.run("sh", "-ec", SET_UP_DNF, make_repository(tmp_path))
    site.write_groups({"web": {"hosts": ["w1"], "services": ["web"]}})

    def list_installed():
        return sorted(host.run("rpm", "-qa", "--queryformat", "%{NAME}=%{VERSION} ").split())

    site.write_service("web", {"/etc/base.conf": "from git\n", "/etc/web.conf": "from git\n"}, packages=["base", "web"])
    site.apply()
    assert list_installed() == ["base=1", "library=2", "tool=1", "web=1"]
    assert host.read("/etc/base.conf") == host.read("/etc/web.conf") == "from git\n"

    for package, cause, effect in [
        ("plugin", "base >= 2", "upgrade base"),
        ("rival", "conflicts with library", "remove a conflicting package"),
        ("successor", "would remove tool", "remove tool"),
    ]:
        site.write_service("web", {}, packages=["base", "web", package])
        printed = site.ctl("apply", ".", status=FAILED)
        assert "error: `packages` failed on w1" in printed and cause in printed
        assert f"oxetcd forbids this installation, because it would {effect}" in printed
        assert list_installed() == ["base=1", "library=2", "tool=1", "web=1"]
