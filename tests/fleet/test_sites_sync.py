"""The sync of a site's steps. The case `power` of tests/system has the power cuts. Needs root."""

import os

import pytest
from fixture.processes import wait_for
from fixture.sites import SiteFleet

# Nothing reads the requests of this mount, so every access blocks, as with a lost server.
STUCK_MOUNT = """
mkdir /srv/remote
exec 3<>/dev/fuse
mount --internal-only --no-canonicalize -t fuse.sshfs -o fd=3,rootmode=40000,user_id=0,group_id=0 server: /srv/remote
touch /run/mounted
exec sleep infinity
"""


@pytest.mark.skipif(not os.path.exists("/dev/fuse"), reason="needs FUSE")
def test_a_stuck_network_mount_delays_no_step(programs, processes):
    site = SiteFleet(programs, processes)
    [host] = site.start_site(["w1"])
    processes.start("mount", *host.enter, "sh", "-ec", STUCK_MOUNT)
    wait_for(lambda: host.read("/run/mounted") is not None, "the mount exists")
    assert host.run("sh", "-c", "timeout 1 ls /srv/remote; echo $?").strip() == "124"

    site.write_groups({"web": {"hosts": ["w1"], "services": ["web"]}})
    site.write_service("web", {}, restart="web", prepare="echo 1 >/srv/release")
    assert site.apply() == {"w1": "changed"}
    assert "cannot sync /srv/remote" not in processes.read_log("w1-hooks")
