"""The maps of an SDM630 meter and of a SunSpec inverter, made from the tables of `sdm-modbus` and `pysunspec2`, with random values."""

import os
import random
import struct
import sys

from pymodbus.pdu import register_message
from sunspec2 import device, mb
from sunspec2.modbus.client import SunSpecModbusClientDeviceTCP

from machines import IP, Pymodbus, words_of

# sdm-modbus imports this module by its name in pymodbus 3.6.
sys.modules["pymodbus.register_read_message"] = register_message
import sdm_modbus

draw = random.Random(int(os.environ.get("SEED", "1")))


class Meter(Pymodbus):
    # The limit of the real meter.
    REGISTERS_MAX = 80

    def __init__(self):
        super().__init__()
        self.client, registers = sdm_modbus.SDM630(host=IP, port=self.port, timeout=60), {}
        for name, (address, _, table, kind, shown_as, *_) in self.client.registers.items():
            table, kind = table.name.lower(), kind.name.lower()
            registers[name] = {table: address, "type": kind}
            value = draw.randrange(2**24) if shown_as is int else draw.uniform(-1, 1) * 10 ** draw.randint(-2, 6)
            self.set(table, address, words_of(struct.pack({"float32": ">f", "uint32": ">I"}[kind], value)))
        self.type = {"modbus": {"base": 0, "order": "ABCD", "maxRegisters": self.REGISTERS_MAX, "maxGap": 20, "registers": registers}}

    def values(self):
        return {name: self.client.read(name) for name in self.client.registers}


class Inverter(Pymodbus):
    """Has the models 103 and 123. Its map counts from 1, as SunSpec's documents do."""

    TYPES = {"int16": "int16", "uint16": "uint16", "enum16": "uint16", "acc32": "uint32", "bitfield32": "uint32"}
    ABSENT = {"AphC", "TmpOt", "StVnd", "EvtVnd4"}

    def __init__(self):
        super().__init__()
        words, registers = words_of(b"SunS"), {}
        for model in (103, 123):
            points, addresses = device.get_model_def(model)["group"]["points"][2:], {}
            words += [model, sum(it["size"] for it in points)]
            for point in points:
                addresses[point["name"]] = 40001 + len(words)
                words += words_of(self.raw(point).to_bytes(2 * point["size"], "big"))
            registers |= {it["name"]: self.register(it, addresses) for it in points if it["type"] != "sunssf"}
        self.set("holding", 40000, [*words, mb.SUNS_END_MODEL_ID, 0])
        self.type = {"modbus": {"base": 1, "order": "ABCD", "registers": registers}}

    @staticmethod
    def unimplemented(point):
        return mb.unimpl_value[point["type"]] % 2 ** (16 * point["size"])

    def raw(self, point):
        if point["type"] == "sunssf":
            return (-1 if point["name"] == "WMaxLimPct_SF" else draw.randint(-4, 2)) % 2**16
        return self.unimplemented(point) if point["name"] in self.ABSENT else draw.getrandbits(16 * point["size"])

    def register(self, point, addresses):
        register = {"holding": addresses[point["name"]], "type": self.TYPES[point["type"]], "invalid": [f"0x{self.unimplemented(point):X}"]}
        if "sf" in point:
            register["exponentAt"] = addresses[point["sf"]]
        if point.get("access") == "RW":
            register["write"] = 16
        return register

    def values(self):
        client = SunSpecModbusClientDeviceTCP(ipaddr=IP, ipport=self.port, timeout=60)
        client.scan()
        points = {name: it for model in (103, 123) for name, it in client.models[model][0].points.items()}
        return {name: points[name].cvalue for name in self.type["modbus"]["registers"] if points[name].value is not None}
