"""Workers with a hook and a service, and etcdctl, for the members of `cluster`."""

import os
import shlex
from pathlib import Path

from harness import HOSTILE

# isort: split
from fixture.hooks import COMMAND, HookHost
from fixture.ports import free_ports
from fixture.processes import run, wait_for


class Worker(HookHost):
    """A worker of the cluster, with a folder for its hook."""

    def __init__(self, cluster, name):
        socket, [port] = f'{cluster.directory}/{name}.sock', free_ports(1)
        super().__init__(Path(cluster.program).parent, cluster.processes, name, f'unix://{socket}')
        self.url = f'http://127.0.0.1:{port}'
        peers = ','.join(member.peer_address for member in cluster.members.values())
        self.daemon = self.processes.start(
            name, self.etcdctl[0].with_name('etcd'), '-name', name, '-data-dir', self.folder / 'data', '-proxy', 'on',
            '-addr', f'127.0.0.1:{port}', '-peers', peers, '-unix-socket', socket)
        wait_for(lambda: os.path.exists(socket), f'{name} has a socket')

    def start_service(self, *announcer_options):
        """Start the hook `app`, and announce the service `web`, whose check prints the file `fault` and fails while that exists."""
        # The file is private, so that it may still get its value after a test has made that secret.
        template = {'dest': str(self.file), 'mode': '0600', 'inline': "{{ get('/config/app/value') }}"}
        self.configure(rollout={'at-once': 1}, templates=[template], command=f'echo {shlex.quote(HOSTILE)}; {COMMAND}').start()
        self.spawn('announce', f'/services/web/{self.name}', f'{self.name}:8080', '--ttl', '60', '--check-interval', '1',
                   '--check', '! cat fault 2>/dev/null', *announcer_options)
        return self

    def spawn(self, *arguments):
        self.processes.start(f'{self.name}-{arguments[0]}', *self.etcdctl, *arguments, cwd=self.folder)


def ctl(cluster, *arguments, stdin='', status=0):
    return run(cluster.program + 'ctl', '--no-sync', '-C', cluster.client['n1'], *arguments, stdin=stdin, status=status)
