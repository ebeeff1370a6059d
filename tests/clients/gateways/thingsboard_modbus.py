"""thingsboard-gateway, and a simulated Modbus machine whose temperature rises. Arguments: port, token.

The machine says when the gateway writes one of its registers.
"""

import asyncio
import json
import os
import socket
import sys
import tempfile
import threading

from pymodbus.datastore import ModbusSequentialDataBlock, ModbusServerContext, ModbusSlaveContext
from pymodbus.server import ModbusTcpServer
from thingsboard_gateway.gateway.tb_gateway_service import TBGatewayService
from thingsboard_gateway.tb_utility.tb_updater import TBUpdater

TEMPERATURE, MODEL, COOLER, INTERVAL = range(4)
HOLDING = 3

port, token = sys.argv[1:]


class Machine(ModbusSlaveContext):
    temperature = 20

    def getValues(self, function, address, count=1):
        if address == TEMPERATURE:
            self.temperature += 1
            return [self.temperature]
        return super().getValues(function, address, count)

    def setValues(self, function, address, values):
        super().setValues(function, address, values)
        value = int.from_bytes(values[0].to_bytes(2, "big"), "big", signed=True)
        print(f"\n{'command' if address == COOLER else 'desired'} {value}", file=sys.__stdout__)


def register(tag, address, function):
    return {"tag": tag, "type": "16int", "address": address, "objectsCount": 1, "functionCode": function}


def run_gateway(machine_port):
    slave = {
        "host": "127.0.0.1", "port": machine_port, "type": "tcp", "method": "socket", "unitId": 1,
        "deviceName": "Boiler 1", "byteOrder": "BIG", "wordOrder": "BIG", "pollPeriod": 200, "timeout": 35,
        "timeseries": [register("temperature", TEMPERATURE, HOLDING)],
        "attributes": [register("model", MODEL, HOLDING)],
        "rpc": [register("cooler", COOLER, 16)],
        "attributeUpdates": [register("interval", INTERVAL, 16)],
    }
    gateway = {
        "thingsboard": {
            "host": "127.0.0.1", "port": int(port), "security": {"type": "accessToken", "accessToken": token},
            "remoteConfiguration": False, "statistics": {"enable": False},
        },
        "storage": {"type": "memory"},
        "connectors": [{"type": "modbus", "name": "Modbus", "configuration": "modbus.json"}],
    }
    folder = tempfile.mkdtemp(dir=".")
    for name, content in [("tb_gateway", gateway), ("modbus", {"master": {"slaves": [slave]}}), ("logs", {"version": 1})]:
        with open(os.path.join(folder, f"{name}.json"), "w") as file:
            json.dump(content, file)
    # Tests do not talk to the internet.
    TBUpdater.check_for_new_version = lambda _: None
    TBGatewayService(os.path.join(folder, "tb_gateway.json"))


async def main():
    machine = Machine(hr=ModbusSequentialDataBlock(0, [1] * 8))
    server = ModbusTcpServer(ModbusServerContext(machine), address=("127.0.0.1", 0))
    await server.serve_forever(background=True)
    machine_port = next(it for it in server.transport.sockets if it.family == socket.AF_INET).getsockname()[1]
    threading.Thread(target=run_gateway, args=[machine_port], daemon=True).start()
    await asyncio.Event().wait()


asyncio.run(main())
