"""Publishes numbered messages of QoS 2 at some nodes until standard input ends, and reports losses and duplicates.

    load.py CA.CRT USER PASSWORD PORT...

Publishers and subscribers begin at different ports of this machine. When a node ends their connection they go on at the next one.
"""

import collections
import ssl
import sys
import threading
import time

import paho.mqtt.client as mqtt

PAIRS = 3
PAUSE_S = 0.01
# How long a message may take to be acknowledged and to arrive, and how long this program runs at most.
LIMIT_S = 60
RUN_LIMIT_S = 600


class Traveller:
    """A client with a persistent session, which fails over to the next port when it is disconnected."""

    def __init__(self, name, place):
        self.place = place
        self.connected = threading.Event()
        self.moves = -1
        self.client = mqtt.Client(
            mqtt.CallbackAPIVersion.VERSION2, client_id=name, clean_session=False, protocol=mqtt.MQTTv311
        )
        self.client.tls_set(ca_certs=CA, tls_version=ssl.PROTOCOL_TLS_CLIENT)
        self.client.username_pw_set(USER, PASSWORD)
        self.client.reconnect_delay_set(min_delay=1, max_delay=1)
        self.client.on_connect = self._on_connect
        self.client.on_disconnect = lambda *_: self._go_on()
        self.client.on_connect_fail = lambda *_: self._go_on()

    def start(self):
        """Connects, and returns when that was accepted."""
        self.client.connect("localhost", PORTS[self.place % len(PORTS)], keepalive=10)
        self.client.loop_start()
        assert self.connected.wait(LIMIT_S), "no node accepts this client"

    def _on_connect(self, _client, _data, _flags, code, _properties):
        if not code.is_failure:
            self.moves += 1
            self.connected.set()

    def _go_on(self):
        self._keep_pending_pubrels()
        self.place += 1
        # The loop of this client connects there next.
        self.client.connect_async("localhost", PORTS[self.place % len(PORTS)], keepalive=10)

    def _keep_pending_pubrels(self):
        """Works around a QoS 2 defect of Paho 2.1.

        A connection attempt changes a message from `wait_for_pubcomp` to `resend_pubrel`. If that attempt gets no CONNACK, the next
        attempt changes it to `publish`. The client then repeats the PUBLISH after its PUBREL, against [MQTT-4.3.3-1], and every
        broker has to treat that as a new message.
        """
        with self.client._out_message_mutex:
            for message in self.client._out_messages.values():
                if message.state == mqtt.mqtt_ms_resend_pubrel:
                    message.state = mqtt.mqtt_ms_wait_for_pubcomp


class Subscriber(Traveller):
    """Counts how often each message arrives."""

    def __init__(self, number):
        super().__init__(f"subscriber-{number}", number)
        self.seen = collections.Counter()
        self.subscribed = threading.Event()
        self.client.on_message = lambda _client, _data, message: self.seen.update([message.payload])
        self.client.on_subscribe = lambda *_: self.subscribed.set()

    def start(self):
        super().start()
        self.client.subscribe(f"{USER}/load/#", qos=2)
        assert self.subscribed.wait(LIMIT_S), "a subscription is not acknowledged"


class Publisher(Traveller):
    """Publishes one message after the other, whether it is connected or not."""

    def __init__(self, number):
        super().__init__(f"publisher-{number}", number + 1)
        self.number = number
        self.sent = []
        self.acknowledged = 0
        self.client.on_publish = self._on_publish

    def publish(self):
        """Publishes the next message."""
        payload = f"{self.number}.{len(self.sent)}".encode()
        self.client.publish(f"{USER}/load/{self.number}", payload, qos=2)
        self.sent.append(payload)

    def _on_publish(self, *_):
        self.acknowledged += 1


def main():
    subscribers = [Subscriber(number) for number in range(PAIRS)]
    publishers = [Publisher(number) for number in range(PAIRS)]
    travellers = subscribers + publishers
    for traveller in travellers:
        traveller.start()
    print("load: begins", flush=True)
    ended = threading.Event()
    threading.Thread(target=lambda: (sys.stdin.read(), ended.set()), daemon=True).start()
    stop_at = time.monotonic() + RUN_LIMIT_S
    while not ended.wait(PAUSE_S) and time.monotonic() < stop_at:
        for publisher in publishers:
            publisher.publish()

    sent = [message for publisher in publishers for message in publisher.sent]
    give_up_at = time.monotonic() + LIMIT_S
    while time.monotonic() < give_up_at:
        if all(p.acknowledged == len(p.sent) for p in publishers) and all(len(s.seen) == len(sent) for s in subscribers):
            break
        time.sleep(0.1)
    # A second copy would come soon after the first one.
    time.sleep(1)
    waiting = len(sent) - sum(publisher.acknowledged for publisher in publishers)
    lost = sum(payload not in s.seen for payload in sent for s in subscribers)
    doubled = sum(count > 1 for s in subscribers for count in s.seen.values())
    moves = sum(traveller.moves for traveller in travellers)
    for traveller in travellers:
        traveller.client.disconnect()
        traveller.client.loop_stop()
    print(
        f"load: {len(sent)} messages to {PAIRS} subscribers, {moves} changes of node:"
        f" {waiting} not acknowledged, {lost} lost, {doubled} doubled"
    )
    return 1 if waiting or lost or doubled or not sent else 0


if __name__ == "__main__":
    CA, USER, PASSWORD = sys.argv[1:4]
    PORTS = [int(port) for port in sys.argv[4:]]
    sys.exit(main())
