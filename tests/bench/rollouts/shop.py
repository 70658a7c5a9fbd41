"""The measured service, which runs on the hosts. It starts in 0.5 s, and SIGTERM ends it at once, with its requests."""

import socket
import socketserver
import sys
import time
from pathlib import Path

START_SECONDS = 0.5
SLOW_SECONDS = 2


class Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        request = self.rfile.readline()
        while self.rfile.readline().strip():
            pass

        if request:
            time.sleep(SLOW_SECONDS if b"/slow" in request else 0)
            body = f"{version} {socket.gethostname()}".encode()
            self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 128


if __name__ == "__main__":
    version = Path("/etc/shop.conf").read_text().strip()
    with Path("/srv/shop.starts").open("a") as starts:
        print(version, file=starts)

    time.sleep(max(0, START_SECONDS - time.process_time()))
    if version == "bad" or Path("/etc/shop.broken").exists():
        sys.exit("cannot start")
    Server(("", 8000), Handler).serve_forever()
