"""A gRPC client for streams of many small messages. It costs little CPU time, because it shares the host with the servers.

A message is the concatenation of its fields. A response is a dictionary from field numbers to lists of values.
"""

import asyncio
import contextlib
import struct
from collections import defaultdict

DATA, HEADERS, RESET, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
INITIAL_WINDOW_SETTING, DEFAULT_WINDOW, RECEIVE_WINDOW = 4, 65_535, 1 << 30
FRAME_BYTES = 16_384


def encode_varint(number):
    return bytes([number & 127 | 128]) + encode_varint(number >> 7) if number > 127 else bytes([number])


def field(number, value):
    """Encode a protobuf field, which is an integer or bytes."""
    if isinstance(value, int):
        return encode_varint(number << 3) + encode_varint(value)
    return encode_varint(number << 3 | 2) + encode_varint(len(value)) + value


def decode(message):
    fields, position = defaultdict(list), 0

    def read_varint():
        nonlocal position
        number = shift = 0
        while True:
            byte, position = message[position], position + 1
            number, shift = number | (byte & 127) << shift, shift + 7
            if byte < 128:
                return number

    while position < len(message):
        tag, value = read_varint(), read_varint()
        if tag & 7:
            value, position = message[position : position + value], position + value
        fields[tag >> 3].append(value)
    return fields


def frame(kind, flags, stream, payload):
    return len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + payload


class Stream:
    def __init__(self, connection, number):
        self.connection, self.number, self.window = connection, number, connection.initial_window
        self.received, self.responses = bytearray(), asyncio.Queue()

    async def send(self, messages, is_last=False):
        """Send each message in frames of its own, as etcd's client does."""
        connection, frames = self.connection, []
        for message in messages:
            data = struct.pack(">BI", 0, len(message)) + message
            while data:
                size = min(len(data), FRAME_BYTES, self.window, connection.window)
                if size <= 0:
                    connection.writer.writelines(frames)
                    frames = []
                    connection.has_window.clear()
                    await connection.has_window.wait()
                    continue
                self.window, connection.window = self.window - size, connection.window - size
                frames.append(frame(DATA, END_STREAM if is_last and size == len(data) else 0, self.number, data[:size]))
                data = data[size:]
        connection.writer.writelines(frames)

    async def read(self):
        response = await self.responses.get()
        if response is None:
            raise ConnectionError("the call ended without a response")
        return decode(response)

    def receive(self, data):
        self.received += data
        while len(self.received) >= (end := 5 + int.from_bytes(self.received[1:5])):
            self.responses.put_nowait(bytes(self.received[5:end]))
            del self.received[:end]


class Connection:
    def __init__(self, writer):
        self.writer, self.streams, self.last_stream = writer, {}, -1
        self.window = self.initial_window = DEFAULT_WINDOW
        self.has_window = asyncio.Event()

    def open(self, method):
        """Begin a call such as `Watch/Watch`."""
        self.last_stream += 2
        stream = self.streams[self.last_stream] = Stream(self, self.last_stream)
        headers = {":method": "POST", ":scheme": "http", ":path": f"/etcdserverpb.{method}", ":authority": "localhost",
                   "content-type": "application/grpc", "te": "trailers"}
        block = "".join(f"\0{len(name):c}{name}{len(value):c}{value}" for name, value in headers.items())
        self.writer.write(frame(HEADERS, END_HEADERS, stream.number, block.encode()))
        return stream

    async def call(self, method, message=b""):
        stream = self.open(method)
        await stream.send([message], is_last=True)
        return await stream.read()

    async def read_frames(self, reader):
        while True:
            head = await reader.readexactly(9)
            kind, flags, number = struct.unpack(">BBI", head[3:])
            payload = await reader.readexactly(int.from_bytes(head[:3]))
            if kind == GOAWAY:
                raise ConnectionError(f"the server ended the connection: {payload}")
            if kind == SETTINGS and not flags:
                settings = dict(struct.iter_unpack(">HI", payload))
                self.initial_window = settings.get(INITIAL_WINDOW_SETTING, self.initial_window)
                self.writer.write(frame(SETTINGS, ACK, 0, b""))
                self.has_window.set()
            elif kind == PING and not flags:
                self.writer.write(frame(PING, ACK, 0, payload))
            elif kind == WINDOW_UPDATE and (owner := self.streams.get(number) if number else self):
                owner.window += int.from_bytes(payload)
                self.has_window.set()
            elif kind == DATA:
                self.streams[number].receive(payload)
            elif number in self.streams and (kind == RESET or (kind == HEADERS and flags & END_STREAM)):
                self.streams.pop(number).responses.put_nowait(None)


@contextlib.asynccontextmanager
async def connect(member):
    """Yield a connection to the v3 address of a member. It can receive 1 GiB."""
    reader, writer = await asyncio.open_connection("127.0.0.1", member.v3_port)
    writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
    writer.write(frame(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SETTING, RECEIVE_WINDOW)))
    writer.write(frame(WINDOW_UPDATE, 0, 0, RECEIVE_WINDOW.to_bytes(4)))
    connection = Connection(writer)
    with contextlib.closing(writer):
        async with asyncio.TaskGroup() as tasks:
            reading = tasks.create_task(connection.read_frames(reader))
            # The settings of the server come first.
            await connection.has_window.wait()
            yield connection
            reading.cancel()
