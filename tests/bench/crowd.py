"""Many connections to one member at once, from one thread."""
import select
import socket

# More than the range of ports of one address.
PORTS_PER_ADDRESS = 200


class Crowd:
    """Connections to one port, from many addresses, each with the requests of `request(number)`."""

    def __init__(self, port, count, buffer=None):
        self.sockets, self.poll = {}, select.epoll()
        for number in range(count):
            address, one = divmod(number, PORTS_PER_ADDRESS)
            connection = socket.socket()
            if buffer:
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, buffer)
            connection.bind((f"127.0.{1 + address}.{1 + one}", 0))
            connection.connect(("127.0.0.1", port))
            connection.setblocking(False)
            self.sockets[connection.fileno()] = connection
            self.poll.register(connection, select.EPOLLIN)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.poll.close()
        for connection in self.sockets.values():
            connection.close()

    def send(self, request):
        for number, connection in enumerate(self.sockets.values()):
            connection.sendall(request(number))

    def receive(self, take, files=None, timeout=60):
        """Read until `take(text, connection)` returned None once for each connection, or for each of `files`. `text` is
        what a connection received, with what the last call returned in front."""
        left, kept = set(self.sockets if files is None else files), {}
        while left:
            ready = self.poll.poll(timeout)
            if not ready:
                raise TimeoutError(f"{len(left)} connections receive nothing")
            for file, _ in ready:
                received = self.sockets[file].recv(1 << 16)
                if not received and file in left:
                    raise ConnectionError("the member closed a connection")
                text = take(kept.get(file, b"") + received, file)
                if text is None:
                    left.discard(file)
                kept[file] = text or b""


def get(path):
    return f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode()


def put(path, value):
    """A PUT with this value, or without one if it is None."""
    body = b"" if value is None else b"value=" + value
    head = f"PUT {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/x-www-form-urlencoded\r\n"
    return head.encode() + b"Content-Length: %d\r\n\r\n" % len(body) + body


def fill(port, paths, value, connections=128, ahead=16):
    """Write each of the paths: each connection sends some requests ahead."""
    paths = iter(paths)
    with Crowd(port, connections) as crowd:
        waiting = dict.fromkeys(crowd.sockets, 0)

        def send(file):
            requests = [put(path, value) for _, path in zip(range(ahead), paths)]
            waiting[file] = len(requests)
            if not requests:
                return None
            crowd.sockets[file].sendall(b"".join(requests))
            return b""

        def take(text, file):
            is_answered = text.count(b"HTTP/1.1 ") >= waiting[file] and text.rstrip().endswith(b"}")
            if is_answered and text.count(b"HTTP/1.1 20") < waiting[file]:
                raise RuntimeError(f"a write was refused: {text[-500:]}")
            return send(file) if is_answered else text

        crowd.receive(take, [file for file in waiting if send(file) is not None])
