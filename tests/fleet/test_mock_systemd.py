"""Both stand-ins of systemd serve what real systemd does, in each property that the unit planner reads. Needs root.

`tests/system/run tracker` checks the recordings against systemd 247, 252 and 257.
"""

import re
import shutil
import sys
from pathlib import Path

import pytest
from fixture.balanced import SUPERVISOR
from fixture.namespaces import NamespaceHost
from fixture.sites import SET_UP_HOST, SYSTEMD, start_bus

TESTS = Path(__file__).resolve().parents[1]
RECORDINGS = TESTS / "data/systemd"
READER = TESTS.parent / "src/hosts/agent/systemd/unit.rs"

# The recordings have only the types of these, because their values differ between runs or the planner does not read them.
UNRECORDED = re.compile(r".*TimestampMonotonic|MainPID|NRestarts|NeedDaemonReload|Where|Before|ControlGroup|Listen")


def read_properties() -> str:
    return (RECORDINGS / "properties").read_text().strip()


def test_the_recordings_have_the_properties_that_the_planner_reads() -> None:
    asked = set(re.findall(r'"([A-Z]\w+)"', READER.read_text()))
    assert asked == set((RECORDINGS / "types").read_text().split()[::2])
    assert {name for name in asked if not UNRECORDED.fullmatch(name)} <= set(read_properties().split(","))


@pytest.mark.parametrize("mock", [SYSTEMD, SUPERVISOR], ids=lambda path: path.name)
@pytest.mark.parametrize("reader", ["systemctl", shutil.which("systemctl")], ids=["script", "socket"])
def test_a_mock_agrees_with_each_recording(programs, processes, mock: Path, reader: str | None) -> None:
    if reader is None:
        pytest.skip("the real systemctl, which reads the mock's socket, is not installed")

    host = NamespaceHost(processes, programs, "w1")
    host.run("sh", "-ec", SET_UP_HOST)
    start_bus(host, mock)
    host.enter += [f"PATH={mock}:/usr/bin:/bin"]
    if mock == SUPERVISOR:
        processes.start("units", *host.enter, sys.executable, "-IS", SUPERVISOR / "units.py")

    shown = host.run(SYSTEMD / "sample", read_properties(), reader)
    for version in 247, 252, 257:
        assert shown.splitlines() == (RECORDINGS / f"{version}.txt").read_text().splitlines()
