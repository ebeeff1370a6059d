"""Modbus servers on pymodbus and libmodbus, a proxy that stands before one, and `mbpoll`. All run in threads of the script."""

import asyncio
import contextlib
import ctypes
import logging
import re
import select
import socket
import struct
import subprocess
import threading
from typing import NamedTuple

from pymodbus import FramerType
from pymodbus.datastore import ModbusSequentialDataBlock, ModbusServerContext, ModbusSlaveContext
from pymodbus.framer import FramerRTU
from pymodbus.server import ModbusTcpServer

# The only loopback address that the hub may dial.
IP = "127.0.0.2"
FRAME_BYTES_MAX = 260


def in_background(task, *arguments):
    threading.Thread(target=task, args=arguments, daemon=True).start()


def listen(serve):
    """Calls `serve` in a thread for each connection. Returns the port."""
    listener = socket.create_server((IP, 0))

    def accept():
        while True:
            in_background(serve, listener.accept()[0])

    in_background(accept)
    return listener.getsockname()[1]


logging.getLogger("pymodbus").setLevel(logging.CRITICAL)
loop = asyncio.new_event_loop()
in_background(loop.run_forever)


class Pymodbus:
    """Serves the same tables in both framings, as unit 1. Other units do not respond."""

    def __init__(self, block=ModbusSequentialDataBlock):
        # Version 3.9.2 ignores the other tables unless it gets `di`.
        self.unit = ModbusSlaveContext(**{table: block(0, [0] * 65537) for table in ("di", "co", "ir", "hr")})
        self.port, self.rtu_port = (asyncio.run_coroutine_threadsafe(self.serve(it), loop).result() for it in (FramerType.SOCKET, FramerType.RTU))

    async def serve(self, framer):
        server = ModbusTcpServer(ModbusServerContext({1: self.unit}, single=False), framer=framer, address=(IP, 0), ignore_missing_slaves=True)
        await server.listen()
        return server.transport.sockets[0].getsockname()[1]

    def set(self, table, address, words):
        self.unit.setValues({"coil": 1, "discrete": 2, "holding": 3, "input": 4}[table], address, list(words))


class Libmodbus:
    """Has the addresses 0 to 199 in each table, and answers others with exception 2."""

    SIZE = 200

    def __init__(self):
        self.library = ctypes.CDLL("libmodbus.so.5")
        self.library.modbus_new_tcp.restype = self.library.modbus_mapping_new.restype = ctypes.c_void_p
        self.tables = ctypes.c_void_p(self.library.modbus_mapping_new(*[self.SIZE] * 4))
        self.port = listen(self.serve)

    def serve(self, client):
        context, request = ctypes.c_void_p(self.library.modbus_new_tcp(None, 0)), ctypes.create_string_buffer(FRAME_BYTES_MAX)
        with client:
            self.library.modbus_set_socket(context, client.fileno())
            while (length := self.library.modbus_receive(context, request)) > 0:
                self.library.modbus_reply(context, request, length, self.tables)
        self.library.modbus_free(context)


def mbpoll(server, kind, address, *values):
    """Reads one value, or writes some. `kind` is that of `-t`, and may be followed by options."""
    options = ["-0", "-1", "-o", "10", "-p", str(server.port), "-r", str(address), "-t", *kind.split()]
    said = subprocess.run(["mbpoll", *options, IP, "--", *map(str, values)], text=True, capture_output=True, check=True).stdout
    return None if values else float(re.search(r"^\[\d+\]:\s+(\S+)", said, re.M)[1])


def words_of(data):
    return list(struct.unpack(f">{len(data) // 2}H", data))


class Request(NamedTuple):
    unit: int
    function: int
    address: int
    # The number of registers, or the value of the functions 5 and 6.
    argument: int

    @property
    def is_write(self):
        return self.function > 4


class Exchange:
    """One request at a proxy. A *body* is a frame without its header and checksum: the unit, the function and the data."""

    def __init__(self, proxy, client, server, frame):
        self.proxy, self.client, self.server, self.frame = proxy, client, server, frame
        self.is_rtu = proxy.framing == "rtu"
        self.request = Request(*struct.unpack_from(">BBHH", self.body_of(frame)))

    def body_of(self, frame):
        return frame[:-2] if self.is_rtu else frame[6:]

    def framed(self, body):
        if self.is_rtu:
            return body + FramerRTU.compute_CRC(body).to_bytes(2, "big")
        return self.frame[:4] + len(body).to_bytes(2, "big") + body

    def ask(self):
        """Lets the server execute the request, and returns the body of its response."""
        self.server.sendall(self.frame)
        if self.client in select.select([self.server, self.client], [], [])[0]:
            raise ConnectionAbortedError("the hub has given up")
        response = self.server.recv(FRAME_BYTES_MAX)
        if self.request.is_write:
            self.proxy.writes.append(self.request)
        return self.body_of(response)

    def answer(self, body):
        self.client.sendall(self.framed(body))

    def relay(self):
        self.answer(self.ask())

    def hang_up(self):
        self.client.shutdown(socket.SHUT_RDWR)


class Proxy:
    """Gives each request to `handle`. It lists the requests that it has got, and the writes that the server has answered."""

    def __init__(self, server, framing="tcp", handle=Exchange.relay):
        self.server, self.framing, self.handle = server, framing, handle
        self.requests, self.writes, self.clients = [], [], set()
        # Connections that began while the hub had another one. Many machines would refuse them.
        self.overlaps = 0
        # A serial gateway sends a late response to its next client.
        self.late = b""
        self.port = listen(self.serve)

    def serve(self, client):
        poll = select.poll()
        others = [it.fileno() for it in list(self.clients) if it.fileno() >= 0]
        for other in others:
            poll.register(other, select.POLLRDHUP)
        self.overlaps += len(others) - len(poll.poll(0))
        self.clients.add(client)
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        port = self.server.rtu_port if self.framing == "rtu" else self.server.port
        with client, socket.create_connection((IP, port)) as server:
            with contextlib.suppress(OSError):
                late, self.late = self.late, b""
                client.sendall(late)
                # On loopback, a request arrives in one piece.
                while frame := client.recv(FRAME_BYTES_MAX):
                    exchange = Exchange(self, client, server, frame)
                    self.requests.append(exchange.request)
                    self.handle(exchange)
            self.clients.remove(client)

    def at_next_write(self, handle):
        """Gives the next write to `handle`, and relays all other requests."""

        def once(exchange):
            if exchange.request.is_write:
                self.handle = Exchange.relay
                handle(exchange)
            else:
                exchange.relay()

        self.handle = once
