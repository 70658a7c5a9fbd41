"""The function with which `site join` installs a .rpm, with the real rpm and a database of its own."""

import shutil

import pytest
from fixture.manual import ROOT
from fixture.processes import run

pytestmark = pytest.mark.skipif(not shutil.which("rpmbuild"), reason="needs rpm")

SCRIPT = f"{ROOT}/src/cli/ctl/site/join/host.sh"

SPEC = """Name: empty
Version: 1
Release: 1
Summary: test
License: MIT
BuildArch: noarch
%description
%files
"""


def test_an_unsigned_package_is_installed_where_rpm_requires_signatures(tmp_path):
    # That level of verification is the default from rpm 6 on.
    (tmp_path / ".rpmmacros").write_text(f"%_pkgverify_level all\n%_dbpath {tmp_path}/db\n%_topdir {tmp_path}\n")
    (tmp_path / "empty.spec").write_text(SPEC)
    shell = ("env", f"HOME={tmp_path}", f"package={tmp_path}/RPMS/noarch/empty-1-1.noarch.rpm", "sh", "-c")
    run(*shell, "rpmbuild --quiet -bb ~/empty.spec")

    run(*shell, 'rpm --upgrade --test "$package"', status=1)
    assert run(*shell, '. "$0"; rpm_install simulated; rpm_install; rpm -q empty', SCRIPT) == "empty-1-1.noarch\n"
