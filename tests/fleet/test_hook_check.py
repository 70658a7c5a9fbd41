"""The hook-level `check`, which sees all new files in place. Needs root.

A failed check is retried with the new files in place, so the tests wait for the old files instead of asserting them.
"""

import contextlib
import os
import ssl
import subprocess
from pathlib import Path

import pytest
from fixture.backends import Site
from fixture.hooks import HookHost
from fixture.ports import free_ports
from fixture.processes import TIMEOUT, run, wait_for

VALUE = "{{ get('/config/app/value') }}"

# It waits while the file pause-VALUE exists, and refuses the value `invalid`.
CHECK = """set +e; read -r value _ <app.conf; echo "$HOST checks $value" >>"$JOURNAL"
while [ -e "pause-$value" ]; do sleep 0.1; done
[ "$value" != invalid ]
"""

both_modes = pytest.mark.parametrize("settings", [{"on_failure": None}, {"rollout": {"at-once": 1}}], ids=["plain", "rollout"])


@pytest.fixture
def host(programs, processes, start_cluster):
    return HookHost(programs, processes, "h", start_cluster(size=1, election_ms=None).members[0].client_url)


def create_pair(folder, name):
    """Return a self-signed certificate and its key."""
    certificate = folder / f"{name}.crt"
    key = folder / f"{name}.key"
    algorithm = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"]
    run("openssl", "req", "-x509", *algorithm, "-nodes", "-subj", f"/CN={name}", "-out", certificate, "-keyout", key)
    return certificate.read_text(), key.read_text()


def fetch_certificate(port):
    with contextlib.suppress(OSError):
        return ssl.get_server_certificate(("127.0.0.1", port), timeout=TIMEOUT)
    return None


def list_temporaries(host):
    return [name for name in os.listdir(host.folder) if name.startswith(".etcd-")]


@both_modes
def test_nginx_never_loads_a_certificate_with_the_wrong_key(host, settings):
    old_certificate, old_key = create_pair(host.folder, "old")
    new_certificate, new_key = create_pair(host.folder, "new")
    [port] = free_ports(1)

    def put(name, text):
        host.ctl("set", "--", f"/config/app/{name}", text)

    modules = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    paths = " ".join(f"{module}_temp_path temp;" for module in modules)
    server = f"listen 127.0.0.1:{port} ssl; ssl_certificate web.crt; ssl_certificate_key web.key;"
    config = f"daemon off; pid pid; error_log stderr; events {{}} http {{ access_log off; {paths} server {{ {server} }} }}"
    nginx = ["nginx", "-e", "stderr", "-p", str(host.folder), "-c", str(host.file)]
    certificate = host.folder / "web.crt"
    templates = [
        {"dest": str(host.file), "inline": config},
        {"dest": str(certificate), "source-key": "/config/app/crt"},
        {"dest": str(host.folder / "web.key"), "source-key": "/config/app/key", "mode": "0600"},
    ]
    reload = 'echo "$HOST reloads nginx" >>"$JOURNAL"; [ ! -s pid ] || kill -HUP $(cat pid)'

    # On a new host, no file passes without the other two.
    put("crt", old_certificate)
    put("key", old_key)
    host.configure(templates=templates, check=[*nginx, "-t"], command=reload, **settings).start()
    host.wait_for("up to date", config)
    host.processes.start("nginx", *nginx)
    wait_for(lambda: fetch_certificate(port) == old_certificate, "nginx has the old certificate")

    put("crt", new_certificate)
    host.wait_for("failing", config, "check: exit 1")
    wait_for(lambda: "key values mismatch" in host.read_log(), "the log has the message of nginx")
    wait_for(lambda: certificate.read_text() == old_certificate, "the old certificate is restored")

    put("key", new_key)
    wait_for(lambda: fetch_certificate(port) == new_certificate, "nginx has the new certificate")
    assert host.count("reloads", "nginx") == 2
    assert Path(f"{host.state}/backups{certificate}~").read_text() == old_certificate
    assert list_temporaries(host) == []


@both_modes
def test_a_hook_that_was_killed_in_its_check_restores_the_files_without_a_cluster(host, settings):
    new = host.folder / "new"
    link = host.folder / "link"
    link.symlink_to("app.conf")
    host.file.write_text("original")
    inode = host.file.stat().st_ino

    pause = host.flag("pause-one")
    host.put("one")
    templates = [{"dest": str(dest), "inline": VALUE} for dest in (host.file, new, link)]
    host.configure(templates=templates, check=CHECK, **settings).start()
    host.wait_for_count("checks", "one")
    host.kill()
    assert (host.read(), new.read_text(), link.is_symlink()) == ("one", "one", False)

    endpoint = host.etcdctl[-1]
    host.etcdctl[-1] = f"unix://{host.folder}/absent"
    host.start()
    wait_for(lambda: "restored the old files" in host.read_log(), "the hook finds the interrupted check")
    assert (host.read(), host.file.stat().st_ino) == ("original", inode)
    assert (new.exists(), link.is_symlink(), list_temporaries(host)) == (False, True, [])

    host.kill()
    pause.unlink()
    host.etcdctl[-1] = endpoint
    host.start().wait_for_count("serves", "one")
    assert [event for _, event, _ in host.read_journal()] == ["checks", "checks", "begins", "serves"]


def test_a_failed_check_withdraws_no_service(programs, processes):
    site = Site(programs, processes, "v2", 2)
    host = site.backends[0]
    host.configure(check=CHECK, services=["web"]).start()
    site.wait_for_phase("applied", host)

    host.put("invalid")
    wait_for(lambda: site.read_rollout()["halt"], "the rollout halts")
    host.wait_for("failing", "first w1\n", "check: exit 1")
    assert "withdrawing" not in host.read_log()

    host.put("second")
    wait_for(lambda: host.read_served() == "second", "the service has the valid value")
    assert "withdrawing" in host.read_log()
    assert (host.count("begins", "invalid"), host.count("begins", "first")) == (0, 0)


def test_a_new_file_that_is_overwritten_during_the_withdrawal_is_written_again(programs, processes):
    site = Site(programs, processes, "v2", 2)
    host = site.backends[0]
    host.configure(check=CHECK, services=["web"], drift="report").start()
    site.wait_for_phase("applied", host)

    # The withdrawal lasts until this follower has reloaded.
    balancer = HookHost(programs, processes, "n1", f"unix://{site.member.socket}")
    template = {"dest": str(balancer.file), "inline": "{{ ls('/services/web') | length }}"}
    balancer.configure(key="/services/web", templates=[template], on_failure=None).start().wait_for("up to date", "2")
    wait_for(lambda: "/services/web" in balancer.ctl("host", "show", "n1"), "the follower is reported", interval=0.5)
    hold = balancer.flag("hold-1")

    host.put("second")
    balancer.wait_for_count("begins", "1")
    host.file.write_text("saved by the old process\n")
    hold.unlink()

    wait_for(lambda: host.read_served() == "second", "the service has the new value")
    assert host.count("begins", "saved") == 0


def test_a_command_that_fails_after_the_check_is_rolled_back(host):
    host.put("one")
    host.configure(check=CHECK).start().wait_for("up to date", "one")

    host.put("bad")
    host.wait_for("rolled back", "one")
    assert (host.count("checks", "bad"), host.count("serves", "one")) == (1, 2)
    assert "drift" not in host.read_status()


def test_hook_check_warns_of_checks_that_cannot_work(host):
    def read_warnings(status=0, **settings):
        host.configure(**settings)
        command = [*host.etcdctl, "hook", "check", "--dir", host.hook_file.parent]
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        assert done.returncode == status, done
        return done.stderr

    host.put("one")
    checked = {"dest": str(host.file), "inline": VALUE, "check": "test -s {{path}}"}
    other = {"dest": str(host.folder / "other"), "inline": VALUE}

    assert read_warnings(templates=[checked]) == ""
    assert "add a hook-level `check`" in read_warnings(templates=[checked, other])
    assert read_warnings(templates=[checked, other], check="true") == ""
    assert "no-such-checker" in read_warnings(check=["no-such-checker"])

    for setting, name in ("command", "`command`"), ("verify", "`verify`"), ("check", "the hook-level `check`"):
        assert f"error: {{{{path}}}} stays literal in {name}" in read_warnings(1, **{setting: "cat {{ path }}"})
