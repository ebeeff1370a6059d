"""An OPC UA server on asyncua, with the nodes of `plant.json`. `servers.py` describes its options and commands."""

import asyncio
import json
import logging
import pathlib
import sys

from asyncua import Server, ua
from asyncua.common.callback import CallbackType
from asyncua.common.structures104 import new_enum
from asyncua.common.utils import ServiceError
from asyncua.crypto.cert_gen import setup_self_signed_certificate
from asyncua.crypto.permission_rules import User, UserRole
from asyncua.server.internal_session import InternalSession
from cryptography.x509.oid import ExtendedKeyUsageOID

URI = "urn:test:server"
POLICIES = {
    "None": ua.SecurityPolicyType.NoSecurity,
    "Basic256": ua.SecurityPolicyType.Basic256_SignAndEncrypt,
    "Sign": ua.SecurityPolicyType.Basic256Sha256_Sign,
    "Basic256Sha256": ua.SecurityPolicyType.Basic256Sha256_SignAndEncrypt,
    "Aes128_Sha256_RsaOaep": ua.SecurityPolicyType.Aes128Sha256RsaOaep_SignAndEncrypt,
    "Aes256_Sha256_RsaPss": ua.SecurityPolicyType.Aes256Sha256RsaPss_SignAndEncrypt,
}

options = json.loads(sys.argv[1])
writes, variables = [], {}
seen = {"logins": 0, "largestRead": 0}


class Users:
    def get_user(self, _server, username=None, password=None, certificate=None):
        seen["logins"] += 1
        return User(role=UserRole.User) if options.get("login", [None, None]) == [username, password] else None


def variant(kind, value):
    if kind == "Range":
        return ua.Variant.from_python(ua.Range(value["low"], value["high"]))
    if kind in ("Float", "Double") and not isinstance(value, list):
        value = float(value)
    return ua.Variant(value, ua.VariantType["Int32" if kind == "Enumeration" else kind])


async def add_nodes(server):
    uris = ["urn:other", "urn:plant"] if options.get("reordered") else ["urn:plant", "urn:other"]
    indexes = {uri: await server.register_namespace(uri) for uri in uris}
    plant, folders = indexes["urn:plant"], {(): server.nodes.objects}
    for it in json.loads(pathlib.Path(__file__).with_name("plant.json").read_text()) + options.get("nodes", []):
        names, index = tuple(it["path"].split("/")), indexes[it.get("namespace", "urn:plant")]
        for depth in range(1, len(names)):
            if names[:depth] not in folders:
                folder = ua.NodeId(".".join(names[:depth]), plant), ua.QualifiedName(names[depth - 1], plant)
                folders[names[:depth]] = await folders[names[: depth - 1]].add_object_with_id(*folder)
        data_type = (await new_enum(server, plant, f"{names[-1]}Type", it["states"])).nodeid if "states" in it else None
        named = ua.NodeId(".".join(names), index), ua.QualifiedName(names[-1], index)
        node = await folders[names[:-1]].add_variable_with_id(*named, variant(it["type"], it["value"]), datatype=data_type)
        await node.set_writable(it.get("write", False))
        if "unit" in it:
            unit = ua.EUInformation(DisplayName=ua.LocalizedText(it["unit"]))
            await node.add_property_with_id(ua.NodeId(0, plant), ua.QualifiedName("EngineeringUnits", 0), ua.Variant.from_python(unit))
        variables.setdefault(it["path"], (node, it["type"]))


def note_read(event, _dispatcher):
    if event.is_external:
        count = len(event.request_params.NodesToRead)
        if count > options.get("nodesPerRead", count):
            raise ServiceError(ua.StatusCodes.BadTooManyOperations)
        seen["largestRead"] = max(seen["largestRead"], count)


def note_write(event, _dispatcher):
    for it in event.request_params.NodesToWrite if event.is_external else []:
        path, value = it.NodeId.Identifier.replace(".", "/"), it.Value
        writes.append({"path": path, "type": value.Value.VariantType.name, "value": value.Value.Value, "stamped": bool(value.SourceTimestamp)})


async def distrust(_certificate, _description):
    raise ServiceError(ua.StatusCodes.BadCertificateUntrusted)


async def obey(server, command):
    if "set" in command:
        node, kind = variables[command["set"]]
        status = ua.StatusCode(getattr(ua.StatusCodes, command.get("status", "Good")))
        # asyncua sends each surrogate as the byte that it stands for.
        value = command["value"].encode("latin-1").decode(errors="surrogateescape") if "latin1" in command else command["value"]
        await server.write_attribute_value(node.nodeid, ua.DataValue(variant(kind, value), status))
    if "state" in command:
        state = ua.Variant(ua.ServerState[command["state"]].value, ua.VariantType.Int32)
        await server.write_attribute_value(ua.NodeId(ua.ObjectIds.Server_ServerStatus_State), ua.DataValue(state))
    if "namespace" in command:
        await server.register_namespace(command["namespace"])
    return {"sessions": InternalSession._current_connections, "writes": writes, **seen}


async def main():
    logging.disable(logging.CRITICAL)
    server = Server(user_manager=Users())
    await server.init()
    await server.set_application_uri(URI)
    server.set_endpoint(f"opc.tcp://{options['ip']}:{options.get('port', 0)}")
    server.set_security_policy([POLICIES[it] for it in options.get("policies", ["Basic256Sha256"])])
    server.set_identity_tokens([ua.UserNameIdentityToken if "login" in options else ua.AnonymousIdentityToken])
    key, certificate = (pathlib.Path(options["folder"], f"{options.get('certificate', 'first')}.{it}") for it in ("pem", "der"))
    await setup_self_signed_certificate(key, certificate, URI, "plc.invalid", [ExtendedKeyUsageOID.SERVER_AUTH], {})
    await server.load_certificate(certificate)
    await server.load_private_key(key)
    if options.get("distrusts"):
        server.set_certificate_validator(distrust)
    await add_nodes(server)
    server.subscribe_server_callback(CallbackType.PreRead, note_read)
    server.subscribe_server_callback(CallbackType.PreWrite, note_write)
    async with server:
        print(json.dumps({"port": server.bserver.port}), flush=True)
        while line := await asyncio.to_thread(sys.stdin.readline):
            print(json.dumps(await obey(server, json.loads(line))), flush=True)


asyncio.run(main())
