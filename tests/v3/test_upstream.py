"""Our etcdctl with upstream's etcd as its server: hooks with `api: v3`, and the move of the keys to oxetcd."""

import json

import pytest
from fixture.gateway import encode, get_revision, to_range
from fixture.processes import TIMEOUT, run, wait_for


@pytest.fixture
def member(start_cluster):
    return start_cluster(is_upstream=True, size=1, election_ms=1000).members[0]


@pytest.fixture
def start_hook(member, programs, processes):
    """A function that runs a hook with these settings on the keys below /app."""
    hooks = processes.folder / "hooks.d"
    hooks.mkdir(mode=0o755)

    def start(**settings):
        path = hooks / "app.yaml"
        path.write_text(json.dumps({"api": "v3", "key": "/app", **settings}))
        path.chmod(0o644)
        arguments = ["hook", "run", "--dir", hooks, "--state-dir", processes.folder, "app"]
        return processes.start("hook", programs / "etcdctl", "--endpoints", member.url, *arguments)

    return start


def wait_for_text(path, text):
    wait_for(lambda: path.exists() and path.read_text() == text, f"{path} has {text!r}")


def test_template_follows_keys_across_a_restart(member, start_hook, folder):
    gateway, rendered = member.gateway, folder / "rendered"
    gateway.put("/app/a", "1")
    gateway.put("/apple", "outside")
    template = "keys:{% for key in tree('/app') %} {{ key.key }}={{ key.value }}{% endfor %}."
    start_hook(templates=[{"dest": str(rendered), "inline": template}], command=["true"], wait={"min": "50ms", "max": 1})
    wait_for_text(rendered, "keys: /app/a=1.")
    gateway.put("/app/b/c", "2")
    wait_for_text(rendered, "keys: /app/a=1 /app/b/c=2.")
    member.kill()
    member.start()
    member.cluster.wait_until_serving()
    gateway.call("kv/deleterange", {"key": encode("/app/a")})
    wait_for_text(rendered, "keys: /app/b/c=2.")


def test_events_are_handled_once_across_a_stop_and_a_compaction(member, start_hook, folder):
    gateway, seen, lines = member.gateway, folder / "seen", []
    settings = {"recursive": True, "command": f'echo "$ETCD_WATCH_ACTION $ETCD_WATCH_KEY" >>{seen}'}

    def expect(*more):
        lines.extend(more)
        wait_for_text(seen, "".join(f"{line}\n" for line in lines))

    def stop(hook):
        hook.terminate()
        hook.wait(TIMEOUT)

    gateway.put("/app/a", "1")
    hook = start_hook(initial=True, **settings)
    expect("get /app/a")
    stop(hook)
    gateway.call("kv/txn", {"success": [{"request_put": {"key": encode(key)}} for key in ("/app/b", "/app/c")]})
    hook = start_hook(**settings)
    expect("set /app/b", "set /app/c")
    stop(hook)
    gateway.call("kv/deleterange", {"key": encode("/app/b")})
    gateway.call("kv/compaction", {"revision": get_revision(gateway.put("/other", "1"))})
    start_hook(**settings)
    expect("delete /app/b")


def test_export_moves_keys_and_leases(member, start_cluster, programs, folder):
    source, target = member.gateway, start_cluster(size=1).members[0]
    lease = source.call("lease/grant", {"TTL": 3600})["ID"]
    source.call("kv/put", {"key": encode("/leased"), "value": encode("1"), "lease": lease})
    # Bytes that are not UTF-8, an empty value, and keys that are no paths.
    source.call("kv/put", {"key": "/wD+", "value": "AP8KgA=="})
    for key in ("/a", "/a/", "/a//b", "plain"):
        source.put(key, key.strip("/a"))
    for batch in range(12):
        puts = [{"request_put": {"key": encode(f"/many/{batch}/{n}"), "value": encode(str(n))}} for n in range(100)]
        source.call("kv/txn", {"success": puts})

    run(programs / "etcdctl", "--endpoints", member.url, "export", folder / "export")
    run(programs / "etcdctl", "--endpoints", target.url, "import", folder / "export")

    def list_all(gateway):
        kvs = gateway.call("kv/range", {"key": encode("\0"), "range_end": encode("\0")})["kvs"]
        return [(kv["key"], kv.get("value"), "lease" in kv) for kv in kvs]

    assert len(list_all(source)) == 1206
    assert list_all(target.gateway) == list_all(source)
    [leased] = target.gateway.call("kv/range", to_range("/leased"))["kvs"]
    assert 3000 < int(target.gateway.call("lease/timetolive", {"ID": leased["lease"]})["TTL"]) <= 3600
