"""The edge node plant:python of pysparkplug, with the device oven. Arguments: port, password."""

import sys
import threading
import time

import pysparkplug as psp

port, password = sys.argv[1:]
commanded = threading.Event()


def metric(name, datatype, value):
    return psp.Metric(timestamp=psp.get_current_timestamp(), name=name, datatype=datatype, value=value)


def take(_node, message):
    for written in message.payload.metrics:
        print({"cooler": "command", "interval": "desired"}[written.name], written.value)
        commanded.set()


metrics = [
    metric("temperature", psp.DataType.FLOAT, 20.0),
    metric("cooler", psp.DataType.INT16, -1),
    metric("interval", psp.DataType.UINT32, 1),
    metric("Properties/model", psp.DataType.STRING, "X1"),
]
node = psp.EdgeNode("plant", "python", [], psp.Client(username="plant:python", password=password))
node.register(psp.Device("oven", metrics, take))
node.connect("127.0.0.1", port=int(port))
while not commanded.is_set():
    time.sleep(0.2)
    # The library has no public way to tell that it is connected.
    if node._connected:
        node.update_device("oven", [metric("temperature", psp.DataType.FLOAT, 30.5)])
sys.stdin.read()
