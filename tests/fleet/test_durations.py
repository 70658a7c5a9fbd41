"""Durations with units, in flags, variables and files."""

import json

import pytest
from fixture.hooks import HookHost
from fixture.processes import run, wait_for


@pytest.fixture
def host(programs, processes, start_cluster):
    return HookHost(programs, processes, "h", start_cluster(size=1, election_ms=None).members[0].client_url)


def test_flags_of_etcdctl(host, processes):
    for line, seconds in [("set /a v --ttl 1d", 86400), ("mkdir /d --ttl 1.5h", 5400), ("updatedir /d --ttl 0x1d0", 464)]:
        assert seconds - 60 < json.loads(host.ctl("-o", "json", *line.split()))["node"]["ttl"] <= seconds
    assert "TTL(90s)" in host.ctl("v3", "lease", "grant", "1m30s")
    host.ctl("config", "set", "removeDelay", "2h")
    assert float(host.ctl("config", "get", "removeDelay")) == 7200
    assert "without a unit" in host.ctl("config", "set", "activeSize", "1m", status=1)
    for lock in (["lock"], ["v3", "lock"]):
        assert host.ctl(*lock, "/l", "--ttl", "1m", "--", "echo", "held") == "held\n"
    processes.start("announcer", "env", "ETCD_ANNOUNCE_TTL=1h", *host.etcdctl, "announce", "/d/a", "v", "--check-interval", "1m")
    wait_for(lambda: "/d/a" in host.ctl("ls", "/d"), "the key is announced")
    assert 3500 < json.loads(host.ctl("-o", "json", "get", "/d/a"))["node"]["ttl"] <= 3600
    for line in ["set /a v --ttl", "token new --ttl", "announce /a v --check-timeout", "exec-watch /a --debounce", "tls renew --days"]:
        assert "not a whole number of" in host.ctl(*line.split(), "1s500us", status=1)


def test_a_hook_file(host):
    host.put("one")
    host.configure(timeout="250ms", command="sleep 100", on_failure=None).start()
    wait_for(lambda: "after 0.25 s" in host.read_log(), "the command is terminated")


def test_options_of_etcd(programs, folder):
    file = folder / "etcd.conf"
    file.write_text('ETCD_RETRY_INTERVAL=1m\n[peer]\nelection_timeout = "2s"\n[cluster]\nremove_delay = "1d"\n')
    etcd = [programs / "etcd", "-config", file, "-print-config", "-peer-heartbeat-interval"]
    file.write_text(run(*etcd, "1s"))
    run(*etcd, "1000")
    assert "twice" in run(*etcd, "1001ms", status=78)
    assert "not a whole number of milliseconds" in run(*etcd, "1500us", status=78)


def test_a_cloud_config(programs, folder):
    file = folder / "user-data"
    coreos = {
        "etcd": {"peer-election-timeout": "2s", "cluster-remove-delay": "1h"},
        "announce": [{"unit": "web.service", "value": "v", "ttl": "2m"}],
        "exec-watch": [{"name": "h", "key": "/a", "command": "true", "timeout": "5m", "debounce": "2s"}],
    }
    file.write_text(f"#cloud-config\ncoreos: {json.dumps(coreos)}\n")
    root = folder / "root"
    root.mkdir()
    run(programs / "etcd-cloudinit", "--root", root, "--from-file", file)
    written = "".join(path.read_text() for path in root.rglob("*") if path.is_file())
    for text in ["ELECTION_TIMEOUT=2s", "REMOVE_DELAY=1h", "ANNOUNCE_TTL=120", "timeout: 5m", "debounce: 2s"]:
        assert text in written


def test_a_cloud_config_with_the_other_forms_that_earlier_releases_accept(programs, folder):
    file, root = folder / "user-data", folder / "root"
    coreos = {
        "etcd": {"peer-election-timeout": "PT2S", "cluster-remove-delay": "0.333h"},
        "announce": [{"unit": "web.service", "value": "v", "ttl": "PT90S"}],
        "exec-watch": [{"name": "h", "key": "/a", "command": "true", "timeout": "00:01:30"}],
    }
    file.write_text(f"#cloud-config\ncoreos: {json.dumps(coreos)}\n")
    root.mkdir()
    run(programs / "etcd-cloudinit", "--root", root, "--from-file", file)

    written = "".join(path.read_text() for path in root.rglob("*") if path.is_file())
    for text in ["ELECTION_TIMEOUT=PT2S", "REMOVE_DELAY=0.333h", "ANNOUNCE_TTL=90", "00:01:30"]:
        assert text in written
