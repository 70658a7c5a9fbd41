"""Promises about the fleet's secret that no test of a feature depends on. Needs root."""

import base64

from fixture.fleet import Fleet, Host, request
from fixture.processes import wait_for
from fixture.sites import SiteFleet

PATHS = [
    "/v2/secrets",
    "/v2/hosts",
    "/v2/members",
    "/v2/self",
    "/v2/fleet",
    "/v2/history?values=true&secrets=true",
    "/v2/keys/_etcd?recursive=true",
    "/metrics",
]


def list_spellings(secret):
    raw = bytes.fromhex(secret)
    encoded = [encode(raw).decode().rstrip("=") for encode in (base64.b64encode, base64.urlsafe_b64encode)]
    return [secret, secret.upper(), *encoded]


def test_no_response_has_the_old_or_the_new_secret(programs, processes):
    site = SiteFleet(programs, processes)
    site.start_site([])
    site.ctl("site", "replace-secret", "--yes", "--add-only")
    old = site.fleet.secret.strip()
    new = (site.home / ".config/etcdctl/sites/production/fleet.secret.new").read_text().strip()
    assert new != old

    responses = {path: request(site.member.as_root(), "GET", path) for path in PATHS}
    assert {path: status for path, (status, _) in responses.items()} == dict.fromkeys(PATHS, 200)

    # A parser's error would quote the value that it could not read.
    mistakes = {"no approval": {"secret": new}, "wrong approval": {"secret": new, "approval": "00" * 32}, "a string": f'"{new}"'}
    for name, body in mistakes.items():
        responses[name] = request(site.member.as_root(), "PUT", "/v2/secrets/next", body)
        assert responses[name][0] in (400, 403), name

    spellings = [*list_spellings(old), *list_spellings(new)]
    assert [name for name, (_, body) in responses.items() if any(spelling in body for spelling in spellings)] == []


def start_as_etcd(host, members, state, *options):
    """Start a host with etcd 3's options, in which `members` are the initial cluster."""
    client, peer = (f"https://127.0.0.1:{port}" for port in (host.port, host.peer_port))
    urls = ["--listen-client-urls", client, "--advertise-client-urls", client]
    urls += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]
    listed = ",".join(f"{member.label}=https://127.0.0.1:{member.peer_port}" for member in members)
    cluster = ["--initial-cluster", listed, "--initial-cluster-state", state]
    own = ["--name", host.label, "--data-dir", host.data, "-unix-socket", host.socket, "-config="]
    host.process = host.fleet.processes.start(host.label, host.fleet.programs / "etcd", *own, *urls, *cluster, *options)
    return host


def test_with_managed_tls_an_added_member_still_needs_the_secret(programs, processes):
    fleet = Fleet(programs, processes, 0)
    first, second = Host(fleet, "first"), Host(fleet, "second")
    managed = ["-tls", "managed", "-peer-secret-file", fleet.secret_file]
    start_as_etcd(first, [first], "new", *managed).wait_until_served()
    first.ctl("member", "add", "second", "--peer-urls", f"https://127.0.0.1:{second.peer_port}")

    start_as_etcd(second, [first, second], "existing", "--auto-tls", "--peer-auto-tls", "-tls", "off")
    second.wait_for_log("this cluster uses managed TLS")
    second.process.kill()
    second.process.wait()
    assert "unstarted" in first.ctl("member", "list")

    start_as_etcd(second, [first, second], "existing", *managed)
    wait_for(lambda: "unstarted" not in first.ctl("member", "list"), "the host joins with the secret")
