"""The generated man pages."""

import pytest
from fixture.processes import run


@pytest.mark.parametrize("program", ["etcd", "etcd-discovery"])
def test_the_synopsis_of_a_daemon_lists_no_flags(programs, tmp_path, program):
    run(programs / "etcdctl", "man", tmp_path)
    page = (tmp_path / f"man1/{program}.1").read_text()

    synopsis = page.partition(".SH SYNOPSIS\n")[2].splitlines()[0]
    assert synopsis.replace("\\-", "-") == rf"\fB{program}\fR [\fIOPTIONS\fR]"
