"""Two simulated ovens behind an encrypted OPC UA server, for asyncua 3.0. Usage: python3 ovens.py [PORT]

It keeps its key in the current folder, and admits the clients whose certificates are in the folder `trusted`.
"""

import asyncio
import hashlib
import logging
import math
import sys
import time
from pathlib import Path

from asyncua import Node, Server, ua
from asyncua.common.utils import ServiceError
from asyncua.crypto.cert_gen import setup_self_signed_certificate
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

URI = "urn:example:ovens"
KEY, CERTIFICATE, TRUSTED = Path("ovens.pem"), Path("ovens.der"), Path("trusted")


async def admit(client: x509.Certificate, _: ua.ApplicationDescription) -> None:
    if client not in [x509.load_der_x509_certificate(file.read_bytes()) for file in TRUSTED.glob("*.der")]:
        raise ServiceError(ua.StatusCodes.BadCertificateUntrusted)


async def add_number(oven: Node, name: str, value: float, unit: str) -> Node:
    variable = await oven.add_variable(oven.nodeid.NamespaceIndex, name, value, ua.VariantType.Float)
    await variable.add_property(0, "EngineeringUnits", ua.EUInformation(DisplayName=ua.LocalizedText(unit)))
    return variable


async def add_oven(line: Node, name: str, degrees: float, sensor: int) -> tuple[Node, Node]:
    """Returns its temperature and its setpoint. `sensor` is the status of its humidity."""
    namespace = line.nodeid.NamespaceIndex
    oven = await line.add_object(namespace, name)
    temperature = await add_number(oven, "Temperature", degrees, "°C")
    setpoint = await add_number(oven, "Setpoint", degrees, "°C")
    await setpoint.set_writable()
    humidity = await add_number(oven, "Humidity", 0.0, "%")
    await humidity.write_data_value(ua.DataValue(ua.Variant(12.5, ua.VariantType.Float), ua.StatusCode(sensor)))
    await oven.add_variable(namespace, "Recipe", "Rye <new>")
    return temperature, setpoint


async def main(port: str = "4840") -> None:
    logging.disable(logging.WARNING)
    TRUSTED.mkdir(exist_ok=True)
    await setup_self_signed_certificate(KEY, CERTIFICATE, URI, "localhost", [ExtendedKeyUsageOID.SERVER_AUTH], {})
    server = Server()
    await server.init()
    await server.set_application_uri(URI)
    await server.load_certificate(CERTIFICATE)
    await server.load_private_key(KEY)
    server.set_endpoint(f"opc.tcp://127.0.0.1:{port}")
    server.set_security_policy([ua.SecurityPolicyType.Basic256Sha256_SignAndEncrypt])
    server.set_certificate_validator(admit)

    line = await server.nodes.objects.add_folder(await server.register_namespace("urn:example:bakery"), "Line")
    ovens = [
        await add_oven(line, "Oven1", 210.0, ua.StatusCodes.Good),
        await add_oven(line, "Oven2", 180.0, ua.StatusCodes.UncertainSensorNotAccurate),
    ]
    async with server:
        print(f"The fingerprint is {hashlib.sha256(CERTIFICATE.read_bytes()).hexdigest()}.")
        print(f"The ovens listen at opc.tcp://127.0.0.1:{port}.")
        while True:
            for temperature, setpoint in ovens:
                degrees = await setpoint.read_value() + math.sin(time.time() / 3)
                await temperature.write_value(round(degrees, 1), ua.VariantType.Float)
            await asyncio.sleep(1)


asyncio.run(main(*sys.argv[1:]))
