"""Small clients of MQTT and AMQP. Unlike libraries, they send any bytes. They connect again if the hub hangs up."""

import os
import socket
import ssl
import struct

from hub import TLS
from fleet import HOST, PATIENCE_SECONDS
from values import varint


class Link:
    socket = None

    def send(self, *message):
        """Returns whether the hub has accepted the message."""
        if not self.socket:
            plain = socket.create_connection((HOST, int(os.environ[self.PORT])), PATIENCE_SECONDS)
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.socket = TLS.wrap_socket(plain, server_hostname=HOST)
            self.input = self.socket.makefile("rb")
            self.log_in()
        try:
            return self.exchange(*message)
        except (EOFError, ConnectionError, ssl.SSLError):
            self.socket = self.input = None
            return False

    def read(self, count):
        if len(found := self.input.read(count)) < count:
            raise EOFError
        return found


def text(value):
    return struct.pack(">H", len(value.encode())) + value.encode()


class Mqtt(Link):
    """MQTT 3.1.1."""

    PORT = "MQTTS_PORT"

    def __init__(self, client, user, password="", filters=()):
        self.login, self.filters = text(client) + text(user) + text(password), filters

    def ask(self, kind, body, awaited):
        self.socket.sendall(bytes([kind]) + varint(len(body)) + body)
        while True:
            (kind,), length = self.read(1), 0
            for shift in range(0, 28, 7):
                (byte,) = self.read(1)
                length |= byte % 128 << shift
                if byte < 128:
                    break
            body = self.read(length)
            if kind == awaited:
                return body

    def log_in(self):
        assert self.ask(0x10, text("MQTT") + b"\x04\xc2\0\0" + self.login, 0x20)[1] == 0, "the login is refused"
        for it in self.filters:
            self.exchange(it, None)

    def exchange(self, topic, payload):
        """Subscribes if there is no payload."""
        if payload is None:
            return self.ask(0x82, b"\0\1" + text(topic) + b"\0", 0x90)[2] == 0
        return bool(self.ask(0x32, text(topic) + b"\0\1" + payload, 0x40))


NULL, FALSE, TRUE = b"\x40", b"\x42", b"\x41"


def sized(code, content):
    return struct.pack(">BI", code, len(content)) + content


def string(value):
    return sized(0xB1, value.encode())


def uint(value):
    return struct.pack(">BI", 0x70, value)


def described(code, *fields, of=0xD0):
    return bytes([0, 0x53, code]) + sized(of, struct.pack(">I", len(fields)) + b"".join(fields))


class Amqp(Link):
    """One sender, and one receiver if the address answers."""

    PORT = "AMQPS_PORT"

    def __init__(self, user, password, address, has_answers):
        self.login, self.address, self.has_answers = f"\0{user}\0{password}".encode(), address, has_answers

    def write(self, body, kind=0):
        self.socket.sendall(struct.pack(">IBBH", len(body) + 8, 2, kind, 0) + body)

    def until(self, code):
        while True:
            head = self.read(8)
            body = b"" if head.startswith(b"AMQP") else self.read(int.from_bytes(head[:4], "big") - 8)
            # Detach, end and close.
            if body[2:3] in (b"\x16", b"\x17", b"\x18"):
                raise EOFError(body)
            if body[2:3] == bytes([code]):
                return body

    def log_in(self):
        self.socket.sendall(b"AMQP\3\1\0\0")
        self.write(described(0x41, sized(0xB3, b"PLAIN"), sized(0xB0, self.login)), kind=1)
        self.until(0x44)
        self.socket.sendall(b"AMQP\0\1\0\0")
        self.write(described(0x10, string("hostile"), string(HOST)))
        self.write(described(0x11, NULL, uint(0), uint(2**30), uint(2**30)))
        self.count = None

    def attach(self):
        own, other, wide = string("hostile"), string(self.address), uint(2**30)
        if self.has_answers:
            self.write(described(0x12, string("in"), uint(1), TRUE, NULL, NULL, described(0x28, other), described(0x29, own)))
            self.write(described(0x13, uint(0), wide, uint(0), wide, uint(1), uint(0), wide))
            self.until(0x12)
        self.write(described(0x12, string("out"), uint(0), FALSE, NULL, NULL, described(0x28, own), described(0x29, other), NULL, NULL, uint(0)))
        self.until(0x12)
        self.until(0x13)
        self.count = 0

    def exchange(self, pairs, body):
        """The pairs are both annotations and application properties."""
        if self.count is None:
            self.attach()
        flat = [string(it) for pair in pairs.items() for it in pair]
        properties = described(0x73, string(f"m{self.count}"), NULL, string(pairs["to"]) if "to" in pairs else NULL, NULL, NULL, string("00000000-0000-4000-8000-000000000007"))
        message = described(0x72, *flat, of=0xD1) + properties + described(0x74, *flat, of=0xD1) + b"\0\x53\x75" + sized(0xB0, body)
        for start in range(0, len(message), 16000):
            has_more = TRUE if start + 16000 < len(message) else FALSE
            self.write(described(0x14, uint(0), uint(self.count), sized(0xB0, b"tag"), uint(0), FALSE, has_more) + message[start : start + 16000])
        self.count += 1
        return b"\0\x53\x24" in self.until(0x15)
