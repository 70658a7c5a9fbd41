"""One lock name has one holder, although `etcdctl lock` uses the v2 or the v3 keyspace, by a setting of its host."""

import json
import os
import re
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from fixture.fleet import Fleet, request
from fixture.processes import TIMEOUT, wait_for

WARNING = "warning: cannot tell whether"

# It runs until its file exists, and fails if another job runs.
JOB = 'mkdir running || exit 9; echo "$0" >>order; until [ -e "$0.end" ]; do sleep 0.02; done; rmdir running'


class Site:
    """One member, and commands with either setting."""

    def __init__(self, programs, processes, *options):
        self.etcdctl, self.processes, self.folder = programs / "etcdctl", processes, processes.folder
        self.member = Fleet(programs, processes, 1, logging=()).members[0].start(*options).wait_until_served()
        self.url, self.runs = f"http://127.0.0.1:{self.member.port}", 0
        (self.folder / "order").touch()

    def environment(self, api, **variables):
        own = {"ETCDCTL_ENDPOINTS": self.url, "ETCDCTL_STATUS_SOCKET": str(self.folder / "no.sock")}
        return os.environ | own | {"ETCDCTL_DEFAULT_API": str(api)} | variables

    def start(self, api, *arguments, program=None, **variables):
        """Start etcdctl. Its `says(text)` waits for that output."""
        self.runs += 1
        name, environment = f"etcdctl-{self.runs}", self.environment(api, **variables)
        process = self.processes.start(name, program or self.etcdctl, *arguments, env=environment)
        process.log = lambda: self.processes.read_log(name)
        process.says = lambda text: wait_for(lambda: text in process.log(), f"{name} says {text!r}")
        return process

    def run(self, api, *arguments, **variables):
        process = self.start(api, *arguments, **variables)
        assert process.wait(TIMEOUT) == 0, process.log()
        return process.log()

    def enqueue(self, label, api, *arguments, **options):
        """Start a job, and wait until it is in its queue."""
        before = self.count_contenders()
        process = self.start(api, *(arguments or ["lock", "/job"]), "--ttl=60", "--", "sh", "-c", JOB, label, **options)
        wait_for(lambda: self.count_contenders() > before, f"{label} is queued")
        return process

    def count_contenders(self):
        v2 = json.loads(request(self.member.as_root(), "GET", "/v2/keys/job")[1]).get("node", {}).get("nodes", [])
        v3 = request(self.member.as_root(), "POST", "/v3/kv/range", {"key": "AA==", "range_end": "AA=="})[1]
        return len(v2) + int(json.loads(v3).get("count", 0))

    def list_jobs(self):
        return (self.folder / "order").read_text().split()

    def wait_for_job(self, label):
        wait_for(lambda: label in self.list_jobs(), f"{label} runs")

    def end(self, label, process):
        (self.folder / f"{label}.end").touch()
        assert process.wait(TIMEOUT) == 0, process.log()


@pytest.fixture
def site(programs, processes):
    return Site(programs, processes)


def test_200_races_of_one_line_never_run_two_jobs(site):
    def race(number):
        log = site.folder / f"race-{number}"
        job = ["sh", "-c", 'echo start >>"$0"; sleep 0.2; echo end >>"$0"', log]
        line = [site.etcdctl, "lock", f"/locks/{number}", "--ttl", "60", "--", *job]
        settings = (2, 3) if number % 2 else (3, 2)
        both = [site.processes.start("races", *line, env=site.environment(api)) for api in settings]
        return [process.wait(TIMEOUT) for process in both], log.read_text().split()

    with ThreadPoolExecutor(16) as pool:
        wrong = [one for one in pool.map(race, range(200)) if one != ([0, 0], ["start", "end"] * 2)]
    assert not wrong, f"{len(wrong)} of 200 races"
    assert WARNING not in site.processes.read_log("races")


def test_the_keyspaces_take_turns_with_any_form_of_the_name(site):
    jobs = {"a1": site.enqueue("a1", 3, "with-lock", "job/")}
    site.wait_for_job("a1")
    jobs["a2"] = site.enqueue("a2", 2, "with-lock", "job")
    jobs["a3"] = site.enqueue("a3", 2, "lock", "/job/")
    jobs["b1"] = site.enqueue("b1", 3, "lock", "/job/")
    jobs["b2"] = site.enqueue("b2", 2, "v3", "lock", "/job")
    jobs["b3"] = site.enqueue("b3", 3, "lock", "/job")
    order = ["a1", "b1", "a2", "b2", "a3", "b3"]
    for label, following in zip(order, [*order[1:], None], strict=True):
        site.wait_for_job(label)
        if following:
            jobs[following].says("held in the")
        site.end(label, jobs[label])
    assert (site.list_jobs(), site.count_contenders()) == (order, 0)


def test_holders_that_never_yield_are_awaited(site, upstream35):
    theirs = {label: site.enqueue(label, 3, "lock", "job", program=upstream35 / "etcdctl") for label in ("b1", "b2")}
    interrupted, ours = site.enqueue("never", 2), site.enqueue("a", 2)
    interrupted.says("held in the v3 keyspace")
    interrupted.terminate()
    assert interrupted.wait(TIMEOUT) == 143
    ours.says("held in the v3 keyspace")
    for label, process in [*theirs.items(), ("a", ours)]:
        site.wait_for_job(label)
        site.end(label, process)
    assert (site.list_jobs(), site.count_contenders()) == (["b1", "b2", "a"], 0)

    # The node of an earlier release.
    assert request(site.member.as_root(), "POST", "/v2/keys/job", "value=pid+1+0+on+old&ttl=600")[0] == 201
    interrupted, ours = site.enqueue("never", 3), site.enqueue("b3", 3)
    interrupted.says("held in the v2 keyspace")
    interrupted.terminate()
    assert interrupted.wait(TIMEOUT) == 1
    ours.says("held in the v2 keyspace")
    site.member.ctl("rm", "--recursive", "/job")
    site.end("b3", ours)
    assert (site.list_jobs()[3:], site.count_contenders()) == (["b3"], 0)


def test_stdout_is_that_of_etcd_after_yielding(site):
    assert request(site.member.as_root(), "POST", "/v2/keys/job", "value=after%3D999+pid+1&ttl=600")[0] == 201
    holder = site.processes.start("holder", site.etcdctl, "lock", "/job", env=site.environment(3), stderr=subprocess.DEVNULL)
    wait_for(lambda: "after=" in site.member.ctl("v3", "get", "--prefix", "/job/"), "it yields")
    assert site.processes.read_log("holder") == ""
    site.member.ctl("rm", "--recursive", "/job")
    wait_for(lambda: re.fullmatch(r"/job/[0-9a-f]+\n\n", site.processes.read_log("holder")), "it prints its key")
    holder.terminate()
    assert holder.wait(TIMEOUT) == 0


def test_data_longer_names_and_the_own_parent_are_no_holders(site):
    site.member.ctl("v3", "put", "/a/0", "data")
    site.member.ctl("set", "/b/1", "data")
    site.start(3, "lock", "/c/d").says("/c/d/")
    for api, name in (2, "/a"), (3, "/b"), (3, "/b/1/below"), (2, "/c"):
        assert site.run(api, "lock", name, "--", "echo", "ran") == "ran\n"
    for outer, inner in ("with-lock", "lock"), ("lock", "with-lock"):
        assert site.run(3, outer, "/e", "--", site.etcdctl, inner, "/e", "--", "echo", "ran") == "ran\n"


def test_a_hidden_v2_api_is_read_at_the_socket(programs, processes):
    site = Site(programs, processes, "-enable-v2=false")
    holder = site.enqueue("a", 2, ETCDCTL_ENDPOINTS=f"unix://{site.member.socket}")
    site.wait_for_job("a")
    assert WARNING in site.run(3, "lock", "/job", "true")
    waiter = site.enqueue("b", 3, ETCDCTL_STATUS_SOCKET=str(site.member.socket))
    waiter.says("held in the v2 keyspace")
    site.end("a", holder)
    site.end("b", waiter)


def test_a_hidden_v2_api_causes_no_warning_without_a_holder(programs, processes):
    site = Site(programs, processes, "-enable-v2=false")
    site.member.ctl("set", "/job/note", "data", "--ttl", "600")
    holder = site.enqueue("a", 2, ETCDCTL_ENDPOINTS=f"unix://{site.member.socket}")
    site.wait_for_job("a")
    assert WARNING in site.run(3, "lock", "job/", "true")
    assert site.run(3, "lock", "other job&", "true") == ""
    site.end("a", holder)
    assert site.run(3, "lock", "job", "true") == site.run(2, "v3", "lock", "job", "true") == ""

    lines = ["user add root:secret", "user add u:secret", "role add r", "user grant u --roles r"]
    for line in [*lines, "role grant r --key job/ --prefix --readwrite", "v3 auth enable"]:
        site.member.ctl(*line.split())
    assert site.run(3, "--user=u:secret", "--dial-timeout=30s", "lock", "job", "true") == ""
    for login, name, status in [("u:secret", "job", "200"), ("u:secret", "other", "401"), (None, "job", "401")]:
        curl = ["curl", "-so/dev/null", "-w%{http_code}", "-HX-Requested-With: test", *(["-u", login] if login else [])]
        assert subprocess.check_output([*curl, f"{site.url}/v2/locks/queue?name={name}"], text=True) == status


def test_a_user_who_may_not_read_the_other_keyspace_is_warned(site):
    grants = ["--path /v2/*", "--key /v3/ --prefix", "--path /both/*", "--key /both/ --prefix"]
    lines = ["user add root:secret", "user add u:secret", "role add r", "user grant u --roles r"]
    lines += [f"role grant r {grant} --readwrite" for grant in grants]
    for line in [*lines, "v3 auth enable"]:
        site.member.ctl(*line.split())
    for api in 2, 3:
        assert WARNING in site.run(api, "--user=u:secret", "--dial-timeout=30s", "lock", f"/v{api}/job", "--", "true")
        assert site.run(api, "--user=u:secret", "--dial-timeout=30s", "lock", "/both/job", "--", "true") == ""

    # The user may read only the other form of this name.
    holder = site.start(3, "--user=u:secret", "--dial-timeout=30s", "lock", "/both/job", "--ttl=60", "--", "sh", "-c", JOB, "a")
    site.wait_for_job("a")
    waiter = site.start(2, "--user=u:secret", "with-lock", "both/job", "--", "sh", "-c", JOB, "b")
    waiter.says("held in the v3 keyspace")
    site.end("a", holder)
    site.end("b", waiter)
    assert "v3 role grant-permission ROLE read both/job/ --prefix" in waiter.log()


def test_tls_and_an_etcd_without_v2(site, start_cluster):
    etcd = start_cluster(is_upstream=True, size=1, election_ms=500).members[0]
    assert site.run(3, "lock", "/job", "echo", "ran", ETCDCTL_ENDPOINTS=etcd.url) == "ran\n"
    cluster = start_cluster(size=1, has_tls=True)
    tls = {"ETCDCTL_ENDPOINTS": cluster.members[0].url, "ETCDCTL_CACERT": str(cluster.ca)}
    holder = site.start(3, "with-lock", "/job", "--", "sh", "-c", JOB, "a", **tls)
    site.wait_for_job("a")
    waiter = site.start(3, "lock", "/job", "--", "sh", "-c", JOB, "b", **tls)
    waiter.says("held in the v2 keyspace")
    site.end("a", holder)
    site.end("b", waiter)


def test_the_meaning_of_etcd_is_ready_and_warns_of_a_drain(site):
    holder = site.enqueue("a", 3)
    site.wait_for_job("a")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(site.folder / "notify"))
        systemd.settimeout(TIMEOUT)
        main = ["-c", 'SYSTEMD_EXEC_PID=$$ exec "$0" lock /job true', site.etcdctl]
        waiter = site.start(3, *main, program="sh", NOTIFY_SOCKET=systemd.getsockname())
        assert set(systemd.recv(4096).decode().splitlines()) == {"READY=1", "STATUS=waiting for /job"}
    site.member.ctl("host", "drain", "n1", "--force", "--reason", "new disk")
    holder.says("ignores that this host is drained: new disk")
    site.end("a", holder)
    assert waiter.wait(TIMEOUT) == 0 and "ignores that this host is drained" in waiter.log()
    site.start(3, "with-lock", "/job", "--", "true").says("not requesting /job: this host is drained")
