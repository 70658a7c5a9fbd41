"""Three members on loopback, and requests to them."""

import concurrent.futures
import http.client
import json
import os
import socket
import subprocess
import time
import urllib.error
import urllib.parse
import urllib.request


class Cluster:
    """Members n1, n2 and n3; n3 has a read-only console."""

    def __init__(self, program, directory, size=3):
        self.program = program
        self.directory = directory
        ports = free_ports(6)
        self.client = {f'n{number + 1}': f'http://127.0.0.1:{ports[number]}' for number in range(size)}
        self.peer = {f'n{number + 1}': f'127.0.0.1:{ports[number + 3]}' for number in range(size)}
        self.processes = {}
        for name in self.client:
            self.start(name)
            self.wait(name, lambda health: health['votes'])

    def start(self, name):
        arguments = [self.program, '-name', name, '-data-dir', f'{self.directory}/{name}',
                     '-addr', self.client[name].removeprefix('http://'), '-peer-addr', self.peer[name]]
        if name != 'n1':
            arguments += ['-peers', self.peer['n1']]
        if name != 'n3':
            arguments += ['-console', 'edit']
        with open(f'{self.directory}/{name}.log', 'ab') as log:
            self.processes[name] = subprocess.Popen(arguments, stderr=log, stdout=log)

    def kill(self, name):
        self.processes[name].kill()
        self.processes.pop(name).wait()

    def stop(self):
        for name in list(self.processes):
            self.kill(name)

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


def free_ports(count):
    """Ports that are free now, below the range of those for outgoing connections."""
    found = []
    port = 20000 + os.getpid() % 10000
    while len(found) < count:
        port += 1
        with socket.socket() as tried:
            try:
                tried.bind(('127.0.0.1', port))
                found.append(port)
            except OSError:
                pass
    return found
