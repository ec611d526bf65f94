"""Connects at the first input line, and publishes the others. Arguments: TOPIC PORT KEEP_ALIVE SESSION."""

import sys

import paho.mqtt.client as mqtt
from paho.mqtt.enums import CallbackAPIVersion

topic, port, keep_alive_s, session = sys.argv[1:]
client = mqtt.Client(CallbackAPIVersion.VERSION2, topic, clean_session=session == "clean")
print("loaded", flush=True)
sys.stdin.readline()
client.connect("127.0.0.1", int(port), int(keep_alive_s))
client.loop_start()
for line in sys.stdin:
    client.publish(topic, line, qos=1)
