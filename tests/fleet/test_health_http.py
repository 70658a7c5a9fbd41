"""The HTTP health check agrees with curl about servers that bend the protocol."""

import contextlib
import socket
import subprocess
import threading

import pytest

OK = b"HTTP/1.1 200 OK\r\n"

# curl 7.88 and 8.14 both pass the first group, and both fail the second.
HEALTHY = {
    "folded header": OK + b"Content-Security-Policy: a;\r\n b\r\n\r\n",
    "bare line feeds": b"HTTP/1.0 200 OK\nA: b\n\n",
    "no reason": b"HTTP/1.1 200\r\n\r\n",
    "no space before the reason": b"HTTP/1.1 200OK\r\n\r\n",
    "lower case": b"http/1.1 200 OK\r\n\r\n",
    "version 2": b"HTTP/2 200\r\n\r\n",
    "only a status line": OK,
    "unfinished header": OK + b"A: b",
    "echo without -e": rb"HTTP/1.1 200 OK\r\n\r\nok" + b"\n",
    "odd names": OK + "A : b\r\nA b: c\r\n: d\r\nÄ: ü\r\n\r\n".encode(),
    "control characters": OK + b"A: \x01\x7f\rb\r\n\r\n",
    "500 headers": OK + b"A: b\r\n" * 500 + b"\r\n",
    "long header": OK + b"A: " + b"b" * 90_000 + b"\r\n\r\n",
    "interim response": b"HTTP/1.1 100 Continue\r\n\r\n" + OK + b"\r\n",
    "two lengths": OK + b"Content-Length: 1\r\nContent-Length: 2\r\n\r\nab",
    "chunks in HTTP/1.0": b"HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
}
UNHEALTHY = {
    "nothing": (b"", "without a response"),
    "unfinished status line": (b"HTTP/1.1 200 OK", "without a response"),
    "only an interim response": (b"HTTP/1.1 100 Continue\r\n\r\n", "without a response"),
    "error after early hints": (b"HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 500 Error\r\n\r\n", "status 500"),
    "error with a folded header": (b"HTTP/1.1 503 Busy\r\nA: b\r\n c\r\n\r\n", "status 503"),
    "only a body": (b"ok\n", "not HTTP"),
    "SSH": (b"SSH-2.0-x\r\n", "not HTTP"),
    "unknown version": (b"HTTP/1.2 200 OK\r\n\r\n", "not HTTP"),
    "two digits": (b"HTTP/1.1 20 OK\r\n\r\n", "not HTTP"),
    "no empty line": (OK + b"hello\n", "line 2 of the response"),
    "zero byte": (OK + b"A: b\r\nC: \0\r\n\r\n", "line 3 of the response"),
    "invalid length": (OK + b"Content-Length: -1\r\n\r\n", "Content-Length"),
    "endless headers": (OK + (b"A: " + b"b" * 50_000 + b"\r\n") * 20, "exceed 512 KiB"),
}


@contextlib.contextmanager
def serve(handle):
    """Call `handle` with each connection, and yield the port."""
    def accept_all():
        with contextlib.suppress(OSError):
            while True:
                with listener.accept()[0] as connection, contextlib.suppress(OSError):
                    handle(connection)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=accept_all)
        thread.start()
        try:
            yield listener.getsockname()[1]
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join()


def respond_with(response, requests=None):
    def handle(connection):
        request = connection.recv(65536)
        if requests is not None:
            requests.append(request)
        connection.sendall(response)

    return handle


def passes_curl(port, path="/", *flags):
    command = ["curl", "-fsg", "--noproxy", "*", *flags, f"http://127.0.0.1:{port}{path}"]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


@pytest.fixture
def probe(programs):
    """Return a function that returns the error of a check, or None."""
    def run_probe(port, path="/", *flags):
        command = [programs / "etcdctl", "site", "probe", "--port", str(port), "--path", path, *flags]
        done = subprocess.run(command, env={"ETCD_HOST_ADDRESS": "127.0.0.1"}, capture_output=True, text=True, check=False)
        return None if done.returncode == 0 else done.stderr

    return run_probe


@pytest.mark.parametrize("name", HEALTHY)
def test_a_response_that_curl_accepts_is_healthy(probe, name):
    with serve(respond_with(HEALTHY[name])) as port:
        assert passes_curl(port)
        assert probe(port) is None


@pytest.mark.parametrize("name", UNHEALTHY)
def test_a_response_that_curl_refuses_fails_with_its_reason(probe, name):
    response, reason = UNHEALTHY[name]
    with serve(respond_with(response)) as port:
        assert not passes_curl(port)
        assert reason in probe(port)


@pytest.mark.parametrize("response", [
    b"\r\n" + OK + b"\r\n",
    b"HTTP/1.1 101 Switching Protocols\r\n\r\n",
    OK + b"Content-Length: 10\r\n\r\nab",
    OK + b"Transfer-Encoding: chunked\r\n\r\nhello",
])
def test_a_response_that_release_0_7_accepts_stays_healthy(probe, response):
    with serve(respond_with(response)) as port:
        assert probe(port) is None


def test_a_server_may_respond_before_the_request(probe):
    def respond_at_once(connection):
        connection.sendall(OK + b"Content-Length: 2\r\n\r\nok")
        connection.shutdown(socket.SHUT_WR)
        connection.recv(65536)

    with serve(respond_at_once) as port:
        assert passes_curl(port)
        assert [probe(port) for _ in range(20)] == [None] * 20


@pytest.mark.parametrize("path", ['/q?x="a"', "/a{b}[c]|d^e\\f?g={h}[i]|j^k\\l", "/100%", "//a"])
def test_the_request_is_that_of_curl(probe, path):
    requests = []
    with serve(respond_with(OK + b"\r\n", requests)) as port:
        assert passes_curl(port, path, "-A", "etcdctl-probe", "-H", "Connection: close", "-H", "X-API-key: a")
        assert probe(port, path, "--header", "X-API-key:a") is None
    assert requests[1] == requests[0]
