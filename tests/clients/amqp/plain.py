"""A device and a back end on Qpid Proton, which knows nothing of Azure. They log in with SASL PLAIN."""

import os

from proton import ConnectionException, Message, SSLDomain
from proton.utils import BlockingConnection, LinkDetached

from hub import CA, HOST, KEY, PARTITIONS, PATIENCE_SECONDS, drover, same, token


def connect(user, password):
    tls = SSLDomain(SSLDomain.MODE_CLIENT)
    tls.set_trusted_ca_db(CA)
    tls.set_peer_authentication(SSLDomain.VERIFY_PEER_NAME)
    url = f"amqps://{HOST}:{os.environ['AMQPS_PORT']}"
    return BlockingConnection(url, timeout=PATIENCE_SECONDS, ssl_domain=tls, allowed_mechs="PLAIN", user=user, password=password)


def fails(operation, kind, text):
    try:
        operation()
    except kind as error:
        assert text in str(error), error
    else:
        raise AssertionError(f"no {text}")


def main():
    drover(f"devices create lamp --primary-key {KEY}")
    drover(f"policies put proton --permissions service-connect --primary-key {KEY}")
    device = connect(f"lamp@sas.{HOST}", token("/devices/lamp"))
    back_end = connect(f"proton@sas.root.{HOST}", token("", "proton"))

    # Larger than a frame. The body is an AMQP value, and the property is a number.
    body = "bright " * 20_000
    device.create_sender("/devices/lamp/messages/events").send(Message(body=body, properties={"watts": 7}))
    readers = [back_end.create_receiver(f"/messages/events/ConsumerGroups/$Default/Partitions/{number}", credit=10) for number in PARTITIONS]

    def of_lamp():
        messages = (message for reader in readers for message, _ in reader.fetcher.incoming)
        return [message for message in messages if message.annotations["iothub-connection-device-id"] == "lamp"]

    back_end.wait(of_lamp)
    same([(bytes(message.body).decode(), message.properties) for message in of_lamp()], [(body, {"watts": "7"})])

    back_end.create_sender("/messages/devicebound").send(Message(address="/devices/lamp/messages/devicebound", body=b"off", inferred=True))
    same(bytes(device.create_receiver("/devices/lamp/messages/devicebound").receive().body), b"off")

    fails(lambda: device.create_sender("/messages/devicebound").send(Message()), LinkDetached, "amqp:unauthorized-access")
    fails(lambda: connect(f"lamp@sas.{HOST}", token("/devices/lamp").replace("sig=", "sig=A")), ConnectionException, "amqp:unauthorized-access")


main()
