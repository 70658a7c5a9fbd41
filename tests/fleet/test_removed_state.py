"""How long a host keeps the state of a removed hook, and the copies of removed files. Needs root."""

import os
import time

import pytest
from fixture.hooks import HookHost
from fixture.processes import TIMEOUT, wait_for

DAY = 24 * 3600


@pytest.fixture
def host(programs, processes, start_cluster):
    """A host with the hook `app`, which prunes, and a second hook that stays."""
    host = HookHost(programs, processes, "h", start_cluster(size=1, election_ms=None).members[0].client_url)
    host.put("1")
    host.configure(templates=[{"dest": str(host.folder / "other.conf"), "inline": "other"}], command="true")
    host.hook_file.rename(host.hook_file.with_name("other.yaml"))
    host.configure(prune=True, retire_command="true").start().wait_for("up to date", "1")
    wait_for((host.state / "other.rendered").exists, "the other hook has run")
    return host


def list_state(host, name):
    claims = [path for path in host.state.glob(".*.claim") if path.read_text() == name]
    return {path.name for path in [*host.state.glob(f"{name}.*"), *host.state.glob(f".{name}.*"), *claims]}


def restart_after(host, days):
    """Restart the hook service as if that time had passed, and wait until it has handled a change."""
    host.process.terminate()
    host.process.wait(TIMEOUT)
    then = time.time() - days * DAY
    for path in host.state.iterdir():
        os.utime(path, (then, then))

    (host.folder / "other.conf").unlink()
    host.start()
    wait_for((host.folder / "other.conf").exists, "the other hook runs again")


def test_the_state_of_a_removed_hook_goes_after_14_days(host):
    host.hook_file.unlink()
    wait_for(lambda: host.read() is None and not (host.state / "app.status").exists(), "the hook is retired")

    restart_after(host, 13)
    assert "app.origin" in list_state(host, "app")

    others = list_state(host, "other")
    restart_after(host, 15)
    assert list_state(host, "app") == set()
    assert list_state(host, "other") >= others


def test_a_disabled_hook_keeps_its_state(host):
    host.hook_file.rename(host.hook_file.with_name("app.yaml.off"))
    wait_for(lambda: not (host.state / "app.status").exists(), "the hook has stopped")
    host.file.unlink()

    restart_after(host, 15)
    assert "app.rendered" in list_state(host, "app")


def test_only_the_files_of_permanent_keys_leave_a_copy(host):
    peers = host.folder / "peers"
    host.put("stays", "peers/stays")
    host.put("1", "peers/permanent")
    for name in ("expiring", "edited"):
        host.ctl("set", f"/config/app/peers/{name}", "1", "--ttl=600")
    host.configure(prune=True, drift="report", files=[{"dest": str(peers), "copy-dir": "/config/app/peers"}])
    wait_for((peers / "expiring").exists, "the keys are copied")

    host.ctl("set", "/config/app/peers/expiring", "2", "--ttl=600")
    wait_for(lambda: (peers / "expiring").read_text() == "2", "the new value is copied")
    (peers / "edited").write_text("by hand")
    for name in ("permanent", "expiring", "edited"):
        host.ctl("rm", f"/config/app/peers/{name}")
    wait_for(lambda: not (peers / "permanent").exists() and not (peers / "expiring").exists(), "the files are pruned")
    wait_for(lambda: not (peers / "edited").exists(), "the edited file is pruned")

    copies = {path.name for path in host.state.rglob("*~") if path.parent.name == "peers"}
    assert copies == {"permanent~", "edited~"}
