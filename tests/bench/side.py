"""A cluster of one side of a comparison, from the fixture of the tests."""

import contextlib
import sys
import tempfile
from pathlib import Path

from relay import relays

sys.path.append(str(Path(__file__).resolve().parents[1]))
from fixture.members import Cluster, UpstreamCluster
from fixture.processes import Processes


@contextlib.contextmanager
def prepare_cluster(side, program, parent, size=3, round_trip_ms=None, has_tls=False):
    """Yield members with the program's own defaults, which start when the cluster is entered.

    With the shared value `round_trip_ms`, the links between them go through relays.
    """
    kind = UpstreamCluster if side == "etcd" else Cluster
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="compare-", dir=parent))
        processes = stack.enter_context(Processes(Path(folder).resolve()))
        cluster = kind(Path(program).absolute(), processes, size, has_tls=has_tls, election_ms=None)
        if round_trip_ms is not None:
            addresses = stack.enter_context(relays([member.peer_port for member in cluster.members], round_trip_ms))
            for member, address in zip(cluster.members, addresses):
                member.peer_address = address
        yield cluster


def list_leader_first(cluster):
    leader = cluster.leader()
    return sorted(cluster.members, key=lambda member: member is not leader)
