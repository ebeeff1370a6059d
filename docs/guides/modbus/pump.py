"""A simulated pump that speaks Modbus TCP, for pymodbus 3.9.2. Usage: python3 pump.py [PORT]"""

import asyncio
import math
import struct
import sys
import time

from pymodbus.datastore import ModbusServerContext, ModbusSlaveContext
from pymodbus.server import ModbusTcpServer

READ_COILS, READ_HOLDING, READ_INPUT, WRITE_COIL, WRITE_HOLDING = 1, 3, 4, 5, 6
ILLEGAL_ADDRESS = 2


def words(value):
    """A float with its low word first, which is the order CDAB."""
    high, low = struct.unpack(">HH", struct.pack(">f", value))
    return [low, high]


class Pump(ModbusSlaveContext):
    speed = 500  # in tenths of a per cent
    running = True

    def getValues(self, function, address, count=1):
        # The drive accepts any speed, but keeps at most 80 %.
        speed = min(self.speed, 800)
        load = speed / 1000 * self.running * (1 + math.sin(time.time() / 3) / 50)
        table = {
            READ_INPUT: words(round(8.4 * load, 2)) + words(round(610 * load, 1)) + [round(200 + 400 * load)],
            READ_HOLDING: [speed],
            WRITE_HOLDING: [self.speed],
            READ_COILS: [self.running],
            WRITE_COIL: [self.running],
        }.get(function, [])
        return table[address : address + count] if address + count <= len(table) else ILLEGAL_ADDRESS

    def setValues(self, function, address, values):
        if (function, address) == (WRITE_HOLDING, 0):
            self.speed = values[0]
        elif (function, address) == (WRITE_COIL, 0):
            self.running = values[0]
        else:
            return ILLEGAL_ADDRESS


async def main(port=5020):
    server = ModbusTcpServer(ModbusServerContext({1: Pump()}, single=False), address=("127.0.0.1", int(port)))
    await server.serve_forever(background=True)
    print(f"The pump listens at 127.0.0.1:{port} as unit 1.")
    await server.serving


asyncio.run(main(*sys.argv[1:]))
