"""replacement.py FOLDER: judge the logs that cases_replacement.sh has written while it replaced all hosts.

Prints the figures of the run, and exits with 1 after naming each broken promise.
"""

import re
import sys
from collections import defaultdict
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path

# An election takes seconds, whereas a lost quorum would last for at least the 60 s until a voter is replaced.
WRITE_GAP_SECONDS_MAX = 30
# The timeout of a request in load.py.
REQUEST_SECONDS_MAX = 10
# The exit status of a change that has failed, or for which the wait has ended.
FAILED = "5"
# A change that takes longer has waited for more than the turn of a destroyed worker.
CHANGE_SECONDS_MAX = 180


def read_rows(file):
    return [line.split() for line in file.read_text().splitlines()]


def list_ended_workers(folder, *ways):
    """Return the time and the address of each worker that has ended in one of these ways."""
    events = read_rows(folder / "events")
    return [(int(row[0]), row[3]) for row in events if row[1] in ways and row[2].startswith("w")]


def check_writes(folder):
    writes = read_rows(folder / "writes")
    acknowledged = {number: int(time) for time, number, result in writes if result == "acknowledged"}
    stored = {key.rpartition("/")[2] for key in (folder / "stored").read_text().split()}
    times = [int(writes[0][0]), *acknowledged.values(), int(writes[-1][0])]
    gap = max(later - earlier for earlier, later in pairwise(times))
    print(f"  writes: {len(acknowledged)} of {len(writes)} acknowledged, at most {gap} s apart")

    if lost := sorted(acknowledged.keys() - stored):
        yield f"acknowledged writes are lost: {lost}"
    if gap > WRITE_GAP_SECONDS_MAX:
        yield f"no write was acknowledged for {gap} s"


def check_requests(folder):
    killed = list_ended_workers(folder, "killed")
    requests = read_rows(folder / "requests")
    failed = [row for row in requests if row[1] != "200"]
    # nginx retries a request on another backend, so only its log shows each failed attempt.
    attempts = re.findall(r'^(\S+ \S+) \[error\].*upstream: "http://([^:/]+)', (folder / "nginx.log").read_text(), re.MULTILINE)
    print(f"  requests: {len(failed)} of {len(requests)} failed; nginx has logged {len(attempts)} failed attempts")

    if not requests:
        yield "no request was sent"
    for moment, backend in attempts:
        time = datetime.strptime(moment, "%Y/%m/%d %H:%M:%S").replace(tzinfo=UTC).timestamp()
        if not any(backend == address and end <= time for end, address in killed):
            yield f"at {moment}, nginx has failed at {backend}, which was not killed"
    for moment, *result in failed:
        hours, minutes, seconds = map(float, moment.split(":"))
        time = 3600 * hours + 60 * minutes + seconds
        if not any((time - end + REQUEST_SECONDS_MAX) % 86400 <= 2 * REQUEST_SECONDS_MAX for end, _ in killed):
            yield f"at {moment}, a request has failed although no backend was just killed: {' '.join(result)}"


def check_changes(folder):
    ended = list_ended_workers(folder, "killed", "powered-off")
    changes = read_rows(folder / "changes")
    good = [status for kind, _, _, status in changes if kind == "good"]
    longest = max(int(end) - int(start) for _, start, end, _ in changes)
    print(f"  changes: {good.count('0')} of {len(good)} good ones succeeded; {len(changes) - len(good)} bad ones; the longest took {longest} s")

    if "0" not in good or len(good) == len(changes):
        yield "the run lacks a successful good change, or a bad change"
    for kind, start, end, status in changes:
        # If a worker ends during its turn, the change may be the cause.
        may_fail = kind == "bad" or any(int(start) <= time <= int(end) for time, _ in ended)
        if not (status == "0" and kind == "good" or status == FAILED and may_fail) or int(end) - int(start) > CHANGE_SECONDS_MAX:
            yield f"the {kind} change at {start} has ended after {int(end) - int(start)} s with the status {status}"


def check_bad_values(folder):
    hosts = defaultdict(set)
    for file in folder.glob("*.starts"):
        for value in re.findall(r"192\.0\.2\.\d+", file.read_text()):
            hosts[value].add(file.stem)
    print(f"  bad values: {len(hosts)} have reached a host, and none more than {max(map(len, hosts.values()), default=0)}")

    if not hosts:
        yield "the probe has recorded no bad value"
    for value, names in hosts.items():
        if len(names) > 1:
            yield f"the bad value {value} has reached {sorted(names)}"


def main(folder):
    checks = check_writes, check_requests, check_changes, check_bad_values
    faults = [fault for check in checks for fault in check(Path(folder))]
    if faults:
        sys.exit("\n".join(f"  {fault}" for fault in faults))


if __name__ == "__main__":
    main(*sys.argv[1:])
