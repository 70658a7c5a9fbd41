"""Managed TLS between hosts whose clocks are years apart. Needs root and libfaketime."""

import datetime
import json
import re
from pathlib import Path

from fixture.fleet import NO_ELECTIONS, Fleet, Host, connect, request


def shift_clock(years):
    """Return the variables that move the wall clock of a process."""
    [library] = Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")
    return {"LD_PRELOAD": str(library), "FAKETIME": f"{years:+}y", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}


def test_no_clock_matters(programs, processes):
    fleet = Fleet(programs, processes, 3)
    token, workers = fleet.make_token(), [Host(fleet, name) for name in ["early", "late"]]
    shifts = dict(zip([*fleet.members, *workers], [-20, 0, 20, -50, 50], strict=True))
    for host, years in shifts.items():
        host.environment = shift_clock(years)
    for member in fleet.members:
        fleet.start_member(member, "-peers", fleet.peers, "-cluster-size", "3", *NO_ELECTIONS)
    # Each is enrolled by the member whose clock is furthest from its own.
    for worker, member in zip(workers, fleet.members[::-2], strict=True):
        fleet.restart_worker(worker, token, "-peers", f"127.0.0.1:{member.port}")
    for host, years in shifts.items():
        host.wait_until_served()
        logged = int(re.search(r"(\d{4})-\d\d-\d\dT", processes.read_log(host.label))[1])
        assert abs(logged - datetime.datetime.now(datetime.UTC).year - years) <= 1, "the clock is wrong"
    client = fleet.add_client("client", "worker")
    for worker in workers:
        key = f"/services/{worker.label}"
        worker.ctl("set", key, "up", "--ttl", "600")
        worker.ctl("v3", "put", key, "up")
        assert "up" in worker.ctl("v3", "get", key)
        assert worker.ctl("lock", "/locks/job", "--", "echo", "held") == "held\n"
        for member in fleet.members:
            stream = connect(member.port, client, client / "etcd.ca")
            status, body = request(stream, "GET", f"/v2/keys{key}?quorum=true")
            assert status == 200 and 0 < json.loads(body)["node"]["ttl"] <= 600
    for host in shifts:
        # The library leaves them behind after an exec.
        for name in ["faketime_shm", "sem.faketime_sem"]:
            Path(f"/dev/shm/{name}_{host.process.pid}").unlink(missing_ok=True)
