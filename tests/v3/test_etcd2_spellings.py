"""The short flags of etcdctl 2.3 and `noValueOnSuccess`, beside etcd 3.4, which still has that client and that API."""

import json
import re

from fixture.ports import free_ports
from fixture.processes import run, wait_for


def test_the_short_flags_do_what_they_do_in_etcdctl_2(start_cluster, programs, upstream, processes):
    url = start_cluster(size=1).members[0].client_url
    transcripts = []
    for program in upstream / "etcdctl", programs / "etcdctl":
        ctl = ["env", "ETCDCTL_API=2", program, "--endpoints", url]
        index = json.loads(run(*ctl, "-o", "json", "set", "/d/e/a", "1"))["node"]["modifiedIndex"]
        run(*ctl, "set", "/d/e/b", "2")
        run(*ctl, "set", "/d/e/b", "3")

        log = f"watch-{len(transcripts)}"
        processes.start(log, *ctl, "watch", "-r", "-f", "--after-index", str(index), "/d")
        wait_for(lambda log=log: {"2", "3"} <= set(processes.read_log(log).split()), "the watch prints both changes")

        transcripts.append([run(*ctl, *line.split()) for line in ("ls -r --sort /d", "ls -q /d", "get -q /d/e/a")])
        run(*ctl, "rm", "-r", "/d")
        assert "Key not found" in run(*ctl, "ls", "/d", status=4)

    assert transcripts[0] == transcripts[1] == ["/d/e\n/d/e/a\n/d/e/b\n", "/d/e\n", "1\n"]


REQUESTS = [
    "PUT a value=1",
    "PUT a value=2",
    "PUT a value=3&prevValue=2",
    "PUT a value=4&prevExist=true",
    "PUT a value=5&prevValue=wrong",
    "PUT b value=1&prevExist=false",
    "PUT d dir=true",
    "POST d value=1",
    "GET a",
    "DELETE a",
]


def list_shapes(url):
    """Return the status, the action and the fields of the response to each request."""
    shapes = []
    for request in REQUESTS:
        method, key, *form = request.split()
        target = f"{url}/v2/keys/{key}?noValueOnSuccess=true"
        printed = run("curl", "-s", "-w", "%{http_code}", "-X", method, target, *(f"-d{text}" for text in form))
        body, status = re.fullmatch(r"(?s)(.*)(\d{3})", printed).groups()
        response = json.loads(body)
        shapes.append((request, status, response.get("action"), sorted(response)))
    return shapes


def test_no_value_on_success_leaves_out_what_etcd_leaves_out(start_cluster, upstream, processes):
    client, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    options = [f"--listen-client-urls={client}", f"--advertise-client-urls={client}", f"--listen-peer-urls={peer}"]
    processes.start("etcd", upstream / "etcd", "--enable-v2", *options)
    wait_for(lambda: "serving insecure client requests" in processes.read_log("etcd"), "etcd serves")

    theirs = list_shapes(client)
    assert theirs[0][1:] == ("201", "set", ["action"])
    assert list_shapes(start_cluster(size=1).members[0].client_url) == theirs
