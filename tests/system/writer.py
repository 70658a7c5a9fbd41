"""writer.py CONNINFO: insert 20 rows a second into the table `writes`, and print the id of each acknowledged row.

An id is the client's time in milliseconds. A sequence would hide a lost row, because a new primary could repeat its number.
"""

import contextlib
import os
import sys
import time

import psycopg2


def write_for_a_second(conninfo):
    """Use a new connection, because an old one survives a reload that leaves HAProxy without a server."""
    with contextlib.closing(psycopg2.connect(conninfo)) as connection, connection.cursor() as cursor:
        connection.autocommit = True
        for _ in range(20):
            row = time.time_ns() // 1_000_000
            cursor.execute("INSERT INTO writes VALUES (%s)", [row])
            # Use one write, so that neither a reader nor SIGTERM finds a partial line.
            os.write(sys.stdout.fileno(), f"{row}\n".encode())
            time.sleep(0.05)


def main(conninfo):
    while True:
        try:
            write_for_a_second(conninfo)
        except psycopg2.Error as error:
            print(error, file=sys.stderr)
            time.sleep(0.2)


if __name__ == "__main__":
    main(*sys.argv[1:])
