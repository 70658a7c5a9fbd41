"""A CA whose own certificate has expired, while those that it has signed are valid."""

import json
import signal
import socket
import ssl
import subprocess
import time

import pytest
from fixture.ports import free_ports
from fixture.processes import TIMEOUT, run, wait_for


def sign_until(tls, end):
    """Return another certificate of the CA in `tls`, which expires at `end`."""
    (tls / "index").write_text("")
    (tls / "ca.conf").write_text(
        f"[ca]\ndefault_ca=own\n[own]\ndatabase={tls}/index\nnew_certs_dir={tls}\nrand_serial=yes\ndefault_md=sha256\n"
        "policy=names\nx509_extensions=root\npreserve=yes\n[names]\ncommonName=supplied\n[root]\nbasicConstraints=CA:TRUE\n"
    )
    signer = ["-config", tls / "ca.conf", "-cert", tls / "ca.crt", "-keyfile", tls / "ca.key"]
    dates = ["-startdate", "20200101000000Z", "-enddate", time.strftime("%Y%m%d%H%M%SZ", time.gmtime(end))]
    return run("openssl", "ca", "-batch", "-notext", *signer, *dates, "-ss_cert", tls / "ca.crt")


class Caller:
    """A client that resumes its last session."""

    def __init__(self, port, server, own):
        self.port, self.session, self.has_resumed = port, None, False
        self.context = ssl.create_default_context(cafile=server / "ca.crt")
        self.context.load_cert_chain(own / "client/etcd.cert", own / "client/etcd.key")

    def is_served(self):
        try:
            with (
                socket.create_connection(("127.0.0.1", self.port), TIMEOUT) as plain,
                self.context.wrap_socket(plain, server_hostname="127.0.0.1", session=self.session) as stream,
            ):
                stream.sendall(b"GET /version HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
                response = stream.recv(4096)
                self.session, self.has_resumed = stream.session, stream.session_reused
        except (ssl.SSLError, ConnectionError):
            return False
        return response.startswith(b"HTTP/1.1 ")


@pytest.mark.parametrize("options", ["etcd", "own"])
def test_an_expired_ca_admits_nobody_or_is_named(programs, folder, processes, options):
    new, old, bundle, ports = folder / "new", folder / "old", folder / "bundle", free_ports(2)
    for tls in (new, old):
        run(programs / "etcdctl", "tls", "init", tls, "--hosts", "m=127.0.0.1")
    # The current CA has been renewed, and its first certificate is still listed.
    current = sign_until(new, time.time() - 86400) + (new / "ca.crt").read_text()
    bundle.write_text(current + sign_until(old, time.time() - 86400))
    is_own = options == "own"
    names = ["addr", "peer-addr"] if is_own else ["listen-client-urls", "listen-peer-urls"]
    flags = [f"--{name}=https://127.0.0.1:{port}" for name, port in zip(names, ports, strict=True)]
    for prefix in ("--", "--peer-"):
        flags += [f"{prefix}{kind}-file={new}/m/etcd.{kind}" for kind in ("cert", "key")]
        flags.append(f"{prefix}trusted-ca-file={bundle}")
    member = processes.start("m", programs / "etcd", "--name=m", "--config=", *flags)
    for port in ports:
        wait_for(Caller(port, new, new).is_served, "the renewed CA admits")
        assert Caller(port, new, old).is_served() == is_own
    warning = "its certificates are " + ("still accepted" if is_own else "refused")
    wait_for(lambda: warning in processes.read_log("m"), "the log names the CA")
    assert processes.read_log("m").count(warning) == 1

    if is_own:
        client = [f"--{kind}-file={new}/client/etcd.{kind}" for kind in ("ca", "cert", "key")]
        doctor = [programs / "etcdctl", "-C", f"https://127.0.0.1:{ports[0]}", *client, "-o", "json", "doctor"]
        done = subprocess.run([*doctor, "--state-dir", folder], capture_output=True, timeout=TIMEOUT, check=False)
        assert [one["finding"] for one in json.loads(done.stdout) if one["check"] == "certificates"] == [
            f"m: the {port} port still accepts the certificates of an expired CA" for port in ("client", "peer")
        ]
        return

    # A slow host gets more time to open its sessions before the CA expires.
    for reloads, seconds in enumerate((2, 8, 32), 1):
        end = int(time.time()) + seconds
        bundle.write_text(current + sign_until(old, end))
        member.send_signal(signal.SIGHUP)
        wait_for(lambda count=reloads: processes.read_log("m").count("secrets reloaded") == count, "the reload")
        callers = [Caller(port, new, old) for port in ports]
        if all(one.is_served() and one.is_served() and one.has_resumed for one in callers):
            break
    else:
        pytest.fail("no session was resumed")
    wait_for(lambda: time.time() > end + 1, "the CA expires", TIMEOUT + seconds)
    for caller in callers:
        assert not caller.is_served()
        assert not Caller(caller.port, new, old).is_served()
        assert Caller(caller.port, new, new).is_served()
    wait_for(lambda: processes.read_log("m").count(warning) > 1, "the log names it without a reload")
