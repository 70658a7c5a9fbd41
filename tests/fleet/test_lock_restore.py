"""After a restore or recovery, a lock waits for the holders that the new cluster may lack."""

import shutil
import time

import pytest
from test_lock_keyspaces import Site

TTL = 4


@pytest.mark.parametrize("api", [2, 3])
@pytest.mark.parametrize("repair", ["restore", "recovery"])
def test_a_lock_waits_for_its_ttl_from_the_start_of_the_new_cluster(programs, processes, api, repair):
    site = Site(programs, processes)
    member, backup = site.member, processes.folder / "backup"

    # A lock that waited here would outlast the test's timeout.
    site.run(api, "lock", "/job", "--ttl=600", "--", "true")
    member.ctl("snapshot", "save", backup)
    member.stop()

    options = ["-force-new-cluster"]
    if repair == "restore":
        options = []
        shutil.rmtree(member.data)
        member.fleet.ctl("snapshot", "restore", backup, "--data-dir", member.data, "--name", member.label)

        # The old cluster may run until the new one starts, so this time must not count.
        time.sleep(TTL)

    started = time.monotonic()
    member.start(*options).wait_until_served()
    site.run(api, "lock", "/job", f"--ttl={TTL}", "--", "true")
    assert time.monotonic() - started >= TTL

    assert "restored cluster" not in site.run(api, "lock", "/job", f"--ttl={TTL}", "--", "true")
    assert "/_etcd/recovered" not in member.ctl("export", "-")
