"""Three members on loopback, and requests to them."""

import concurrent.futures
import http.client
import json
import os
import sys
import time
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

sys.path.append(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
from fixture import members
from fixture.processes import Processes


class Cluster:
    """Members n1, n2 and n3; n3 has a read-only console."""

    def __init__(self, program, directory, size=3, options=()):
        self.program = program
        self.directory = directory
        self.processes = Processes(Path(directory))
        cluster = members.Cluster(program, self.processes, size, election_ms=None, options=options)
        self.members = {f'n{number + 1}': member for number, member in enumerate(cluster.members)}
        self.client = {name: member.client_url for name, member in self.members.items()}
        for name, member in self.members.items():
            member.name, member.directory = name, f'{directory}/{name}'
            member.options = [] if name == 'n3' else ['-console', 'edit']
        cluster.form()

    def start(self, name):
        self.members[name].start()

    def kill(self, name):
        self.members[name].kill()

    def stop(self):
        self.processes.close()

    def wait(self, name, condition):
        """Wait until the health of a member is as expected."""
        deadline = time.monotonic() + 120
        while time.monotonic() < deadline:
            try:
                if condition(json.loads(self.request(name, 'GET', '/health'))):
                    return
            except (OSError, KeyError):
                pass
            time.sleep(0.1)
        self.stop()
        raise SystemExit(f'{name} is not healthy; see {self.directory}/{name}.log')

    def request(self, name, method, path, form=None, headers=None):
        """Send a request, with a form as its body, or with JSON as text."""
        kind = 'application/json' if isinstance(form, str) else 'application/x-www-form-urlencoded'
        body = form.encode() if isinstance(form, str) else urllib.parse.urlencode(form or {}).encode()
        headers = {'Content-Type': kind, **(headers or {})}
        request = urllib.request.Request(self.client[name] + path, body or None, headers, method=method)
        with urllib.request.urlopen(request, timeout=10) as answer:
            return answer.read()

    def put(self, key, value, member='n2', **parameters):
        """Write a key as another client would; returns its index."""
        path = '/v2/keys' + urllib.parse.quote(key)
        answer = json.loads(self.request(member, 'PUT', path, {'value': value, **parameters}))
        return answer['node']['modifiedIndex']

    def put_many(self, prefix, count, member='n2'):
        """Write `count` keys on parallel connections, so that the members sync many writes at once."""
        address = self.client[member].removeprefix('http://')

        def put(numbers):
            connection = http.client.HTTPConnection(address)
            for number in numbers:
                connection.request('PUT', f'/v2/keys{prefix}{number:05}?value=value-of-{number}')
                connection.getresponse().read()
            connection.close()

        with concurrent.futures.ThreadPoolExecutor(32) as pool:
            list(pool.map(put, [range(first, count, 32) for first in range(32)]))

    def get(self, key, member='n2'):
        """The value of a key; None if it does not exist."""
        try:
            answer = self.request(member, 'GET', '/v2/keys' + urllib.parse.quote(key) + '?quorum=true')
        except urllib.error.HTTPError as error:
            if error.code == 404:
                return None
            raise
        return json.loads(answer)['node'].get('value')
