"""thingsboard-gateway with the files of the guide, and a simulated Modbus machine whose temperature rises. Arguments: port, token, CA.

The machine says when the gateway writes one of its registers.
"""

import asyncio
import json
import re
import shutil
import socket
import sys
import tempfile
import threading
from pathlib import Path

from pymodbus.datastore import ModbusSequentialDataBlock, ModbusServerContext, ModbusSlaveContext
from pymodbus.server import ModbusTcpServer
from thingsboard_gateway.gateway.tb_gateway_service import TBGatewayService
from thingsboard_gateway.tb_utility.tb_updater import TBUpdater

TEMPERATURE, MODEL, COOLER, INTERVAL = range(4)
GUIDE = Path(__file__).parents[3] / "docs/guides/devices/thingsboard.md"

port, token, ca = sys.argv[1:]


class Machine(ModbusSlaveContext):
    temperature = 20

    def getValues(self, function, address, count=1):
        if address == TEMPERATURE:
            self.temperature += 1
            return [self.temperature]
        if address == MODEL:
            return [21]
        return super().getValues(function, address, count)

    def setValues(self, function, address, values):
        super().setValues(function, address, values)
        value = int.from_bytes(values[0].to_bytes(2, "big"), "big", signed=True)
        print(f"\n{'command' if address == COOLER else 'desired'} {value}", file=sys.__stdout__)


def run_gateway(machine_port):
    gateway, modbus = map(json.loads, re.findall(r"```json\n(.*?)```", GUIDE.read_text(), re.DOTALL))
    gateway["thingsboard"].update(host="localhost", port=int(port))
    gateway["thingsboard"]["security"]["accessToken"] = token
    modbus["master"]["slaves"][0].update(host="127.0.0.1", port=machine_port)
    folder = Path(tempfile.mkdtemp(dir=".")).resolve()
    (folder / "tb_gateway.json").write_text(json.dumps(gateway))
    (folder / "modbus.json").write_text(json.dumps(modbus))
    shutil.copy(ca, folder / "ca.pem")
    # Tests do not talk to the internet.
    TBUpdater.check_for_new_version = lambda _: None
    TBGatewayService(str(folder / "tb_gateway.json"))


async def main():
    machine = Machine(hr=ModbusSequentialDataBlock(0, [1] * 8))
    server = ModbusTcpServer(ModbusServerContext(machine), address=("127.0.0.1", 0))
    await server.serve_forever(background=True)
    machine_port = next(it for it in server.transport.sockets if it.family == socket.AF_INET).getsockname()[1]
    threading.Thread(target=run_gateway, args=[machine_port], daemon=True).start()
    await asyncio.Event().wait()


asyncio.run(main())
