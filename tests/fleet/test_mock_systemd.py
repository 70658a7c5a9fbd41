"""Both stand-ins of systemctl show what real systemd shows, in each property that the unit planner reads. Needs root.

`tests/system/run units:recording` checks the recordings against the systemd of its hosts.
"""

import re
import sys
from pathlib import Path

import pytest
from fixture.balanced import SUPERVISOR
from fixture.namespaces import NamespaceHost
from fixture.sites import SET_UP_HOST, SYSTEMD

TESTS = Path(__file__).resolve().parents[1]
RECORDINGS = TESTS / "data/systemd"
PLANNER = TESTS.parent / "src/hosts/agent/hook/reconcile/units/facts.rs"

# These differ in every run, so no recording can hold them. `tests/system/run hooks:stopped` tests their use on real systemd.
TIMESTAMPS = {"InactiveExitTimestampMonotonic", "ActiveExitTimestampMonotonic", "ExecMainExitTimestampMonotonic"}


def read_properties() -> str:
    return (RECORDINGS / "properties").read_text().strip()


def test_the_recordings_have_the_properties_that_the_planner_reads() -> None:
    [asked] = re.findall(r'"--property=([^"]*)"', PLANNER.read_text())
    assert set(re.findall(r"\w+", asked)) - TIMESTAMPS <= set(read_properties().split(","))


@pytest.mark.parametrize("mock", [SYSTEMD, SUPERVISOR], ids=lambda path: path.name)
def test_a_mock_agrees_with_each_recording(programs, processes, mock: Path) -> None:
    host = NamespaceHost(processes, programs, "w1")
    host.run("sh", "-ec", SET_UP_HOST)
    host.enter += [f"PATH={mock}:/usr/bin:/bin"]
    if mock == SUPERVISOR:
        processes.start("units", *host.enter, sys.executable, "-IS", SUPERVISOR / "units.py")

    shown = host.run(SYSTEMD / "sample", read_properties())
    for version in 252, 257:
        assert shown.splitlines() == (RECORDINGS / f"{version}.txt").read_text().splitlines()
