"""A logger with Paho 2 for `chaos client --stored`. It appends each message of lab/# to FILE.

usage: logger.py FILE [websocket] [ack-first]

With `ack-first` it leaves the writing to a timer, so Paho acknowledges a message before it is stored.
"""

import os
import sys
import threading

from paho.mqtt.client import Client, MQTTMessage
from paho.mqtt.enums import CallbackAPIVersion


def store(payload: bytes) -> None:
    with open(sys.argv[1], "ab", buffering=0) as file:
        file.write(payload + b"\n")
        os.fsync(file)


def on_message(_client: Client, _data: object, message: MQTTMessage) -> None:
    if "ack-first" in sys.argv:
        threading.Timer(0.1, store, [message.payload]).start()
    else:
        store(message.payload)


def on_connect(client: Client, *_: object) -> None:
    client.subscribe("lab/#", qos=1)


transport = "websockets" if "websocket" in sys.argv else "tcp"
logger = Client(CallbackAPIVersion.VERSION2, "logger", clean_session=False, transport=transport)
logger.on_connect, logger.on_message = on_connect, on_message
if "MQTT_CA_FILE" in os.environ:
    logger.tls_set(os.environ["MQTT_CA_FILE"])
logger.connect_async(os.environ["MQTT_HOST"], int(os.environ["MQTT_PORT"]), keepalive=5)
logger.loop_forever(retry_first_connection=True)
