"""load.py HOST[:PORT] [PATH...]: send 20 requests a second, to each path in turn.

Prints the time, the status and the first line of each page.
"""

import contextlib
import itertools
import os
import sys
import time
from datetime import UTC, datetime
from http.client import HTTPConnection, HTTPException


def fetch(address, path):
    try:
        with contextlib.closing(HTTPConnection(address, timeout=10)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            page = response.read().decode().partition("\n")[0]
            return response.status, page if response.status == 200 else response.reason
    except (OSError, HTTPException) as error:
        return "error", repr(error)


def main(address, *paths):
    for path in itertools.cycle(paths or ["/"]):
        started = datetime.now(UTC)
        status, page = fetch(address, path)
        # Use one write, so that neither a reader nor SIGTERM finds a partial line.
        os.write(sys.stdout.fileno(), f"{started:%T.%f} {status} {page}\n".encode())
        time.sleep(0.05)


if __name__ == "__main__":
    main(*sys.argv[1:])
