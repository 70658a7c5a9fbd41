"""A cluster of one side of a comparison, from the fixture of the tests."""

import contextlib
import os
import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from fixture.members import Cluster, UpstreamCluster
from fixture.processes import Processes


@contextlib.contextmanager
def prepare_cluster(side, program, parent):
    """Yield three members with the program's own defaults, which start when the cluster is entered."""
    for name in [name for name in os.environ if name.startswith("ETCD")]:
        del os.environ[name]
    kind = UpstreamCluster if side == "etcd" else Cluster
    with tempfile.TemporaryDirectory(prefix="compare-", dir=parent) as folder, Processes(Path(folder).resolve()) as processes:
        yield kind(Path(program).absolute(), processes, election_ms=None)


def list_leader_first(cluster):
    leader = cluster.leader()
    return sorted(cluster.members, key=lambda member: member is not leader)
