"""`etcdctl doctor`, whose problems the console must show too."""

import json
import subprocess

from harness import expect

# isort: split
from fixture.processes import TIMEOUT

# The exit status of `doctor` with a problem.
FAILED = 5


def run_doctor(cluster, *options):
    """Return the output of `doctor`, which must find a problem."""
    command = [cluster.program + 'ctl', '--no-sync', '-C', cluster.client['n1'], *options, 'doctor', '--state-dir', f'{cluster.directory}/none']
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    expect(done.returncode == FAILED, done)
    return done.stdout


def list_problems(cluster):
    """Return the problems that `doctor` finds, except one that depends on the load of the machine."""
    findings = json.loads(run_doctor(cluster, '-o', 'json'))
    return [found for found in findings if found['level'] == 'problem' and found['check'] != 'disk latency']
