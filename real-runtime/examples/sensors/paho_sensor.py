"""A sensor for Paho 2 that keeps each reading until a broker acknowledges it. See docs/guide/sensors.md.

usage: python3 paho_sensor.py [SETTINGS [HOST:PORT ...]]
"""

import itertools
import json
import os
import queue
import random
import signal
import sys
import threading
import time
from collections.abc import Callable

from paho.mqtt.client import Client, error_string
from paho.mqtt.enums import CallbackAPIVersion

BACKOFF_MIN_S, BACKOFF_MAX_S = 0.25, 15
# The test and the description of each setting. The first four are required.
SETTINGS = [
    ("name", lambda it: type(it) is str and it and not set(it) & set("+#"), "a text without + and #"),
    ("password", lambda it: type(it) is str, "a text in quotes"),
    ("brokers", lambda it: type(it) is list, 'a list, such as ["192.0.2.1:8883"]'),
    # In JSON, the backslash of a path such as C:\temp begins a control character.
    ("ca_file", lambda it: it is None or (type(it) is str and it.isprintable()), "a path with /, or null"),
    ("interval_s", lambda it: type(it) in (int, float) and it > 0, "a number of seconds above 0"),
    ("timeout_s", lambda it: type(it) is int and 0 < it < 65536, "a whole number from 1 to 65535"),
    ("buffer_max", lambda it: type(it) is int and it > 0, "a whole number above 0"),
]


def measure() -> dict[str, float]:
    """Replace this with your measurement. Raise OSError if it fails."""
    return {"celsius": round(random.uniform(20, 22), 2)}


class Sensor:
    def __init__(self, settings: dict) -> None:
        self.topic = f"lab/{settings['name']}"
        self.interval_s: float = settings.get("interval_s", 5)
        self.timeout_s: int = settings.get("timeout_s", 10)
        # None marks the end of the readings.
        self.buffer: queue.Queue[str | None] = queue.Queue(settings.get("buffer_max", 100_000))
        self.status = "online"
        self.in_flight: str | None = None
        self.backoff_s = BACKOFF_MIN_S
        self.acknowledged = 0
        self.stopping = threading.Event()
        self.stopped_empty = threading.Event()
        # A TLS port closes a plain connection without an explanation.
        self.hint = "" if settings["ca_file"] else "; if this port needs TLS, set ca_file"
        self.client = Client(CallbackAPIVersion.VERSION2, settings["name"], clean_session=False)
        self.client.username_pw_set(settings["name"], settings["password"])
        self.client.will_set(f"{self.topic}/status", "offline", qos=1, retain=True)
        self.client.connect_timeout = self.timeout_s
        self.client.on_connect = lambda _client, _data, _flags, reason, _properties: self.on_connack(reason)
        self.client.on_publish = self.on_puback
        if settings["ca_file"] is not None:
            self.client.tls_set(settings["ca_file"])  # Verifies the certificate and the host name.

    def sample(self) -> None:
        """Fills the buffer. It has its own thread, so that it never waits for the network."""
        boot, seq, dropped = random.getrandbits(48), 0, 0
        try:
            while not self.stopping.wait(self.interval_s):
                try:
                    values = measure()
                    self.status = "online"
                    seq += 1
                    header = {"boot": boot, "seq": seq, "measured_ms": time.time_ns() // 1_000_000}
                    # The values come first, because a preview shows only the start of a payload.
                    self.buffer.put_nowait(json.dumps({**values, **header, "dropped": dropped}))
                except queue.Full:
                    dropped += 1
                    log(f"the buffer is full: dropped reading {seq}")
                except OSError as error:
                    self.status = f"the measurement failed: {error!r}"
                    log(self.status)
            if waiting := seq - dropped - self.acknowledged:
                log(f"stopping; readings that wait for a broker: {waiting}. Press Ctrl-C again to exit now")
            else:
                self.stopped_empty.set()
        finally:
            self.buffer.put(None)

    def deliver(self, brokers: list[str]) -> None:
        """Tries the brokers in turn, until the last reading is acknowledged."""
        for broker in itertools.cycle(random.sample(brokers, len(brokers))):
            try:
                return self.run_connection(broker)
            except OSError as error:
                if connection := self.client.socket():
                    connection.close()
                # Jitter keeps the sensors of a failed node from reconnecting all at once.
                delay_s = self.backoff_s * random.uniform(0.5, 1)
                self.backoff_s = min(2 * self.backoff_s, BACKOFF_MAX_S)
                log(f"{broker} failed: {error!r}; retrying in {delay_s:.2f} s")
                if self.stopped_empty.wait(delay_s):
                    return None

    def run_connection(self, broker: str) -> None:
        host, port = broker.rsplit(":", 1)
        self.client.connect(host.strip("[]"), int(port), keepalive=self.timeout_s)
        # Paho resends the unacknowledged message after CONNACK. An earlier publish would overtake it.
        self.poll_until(lambda: self.client.is_connected() and self.in_flight is None)
        self.publish("status", reported := self.status, retain=True)
        log(f"connected to {broker}")
        while True:
            if reported != self.status:
                self.publish("status", reported := self.status, retain=True)
            try:
                reading = self.buffer.get(timeout=self.timeout_s / 4)
            except queue.Empty:
                self.poll(0)  # Sends PINGREQ when it is due.
                continue
            if reading is None:
                return  # Without DISCONNECT, the broker publishes the will.
            self.publish("reading", reading)
            self.backoff_s = BACKOFF_MIN_S

    def publish(self, subtopic: str, payload: str, retain: bool = False) -> None:
        self.in_flight = payload
        self.client.publish(f"{self.topic}/{subtopic}", payload, qos=1, retain=retain)
        self.poll_until(lambda: self.in_flight is None)

    def poll_until(self, done: Callable[[], bool]) -> None:
        # A frozen node keeps its connections open, so only a timeout detects it.
        deadline = time.monotonic() + self.timeout_s
        while not done():
            if time.monotonic() > deadline:
                raise TimeoutError("the broker does not answer")
            self.poll(0.5)

    def poll(self, timeout_s: float) -> None:
        if error := self.client.loop(timeout_s):
            raise ConnectionError(error_string(error).rstrip(".") + self.hint)

    def on_connack(self, reason: object) -> None:
        self.hint = ""
        if not self.client.is_connected():
            log(f"the broker refused the connection: {reason}")
        elif self.in_flight:
            log(f"resending {self.in_flight}")

    def on_puback(self, *_: object) -> None:
        if self.in_flight and self.in_flight.startswith("{"):  # Unlike a status, a reading is JSON.
            self.acknowledged += 1
        self.in_flight = None


def log(line: str) -> None:
    sys.stderr.write(line + "\n")  # Unlike `print`, one write cannot interleave with the other thread's.


def find(name: str, beside: str) -> str:
    """A relative path starts in the working directory, or else in the directory of the file `beside`."""
    return name if os.path.exists(name) else os.path.join(os.path.dirname(beside), name)


def is_address(broker: object) -> bool:
    host, _, port = str(broker).rpartition(":")
    labels = host.strip("[]").rstrip(".").split(".")
    is_host = all(it.isalpha() or it.isdigit() or it in ".-_:%" for it in host.strip("[]"))
    return is_host and all(0 < len(it) < 64 for it in labels) and port.isdigit() and 0 < int(port) < 65536


def read_settings(path: str, brokers: list[str]) -> dict:
    """Raises a ValueError that explains the fault. Any `brokers` replace those of the file."""
    try:
        with open(path, "rb") as file:
            settings = json.load(file)  # Detects the encoding, and skips a byte order mark.
    except OSError as error:
        raise ValueError(f"cannot read {path}: {error}; `quorate add-sensor` writes that file") from None
    except UnicodeError:
        raise ValueError(f"{path} has an unknown encoding; save it as UTF-8") from None
    except ValueError as error:
        hint = "; write / in a path, and \\\\ for any other backslash" if "escape" in str(error) else ""
        raise ValueError(f"{path} is not valid JSON: {error}{hint}") from None
    if type(settings) is not dict:
        raise ValueError(f"{path} must have its settings in braces")
    if brokers:
        settings["brokers"] = brokers
    for index, (key, is_valid, description) in enumerate(SETTINGS):
        if key not in settings and index < 4:
            raise ValueError(f'{path}: "{key}" is missing')
        if key in settings and not is_valid(settings[key]):
            raise ValueError(f'{path}: "{key}" must be {description}')
    for key in set(settings) - {key for key, _, _ in SETTINGS}:
        log(f'{path}: ignoring the unknown setting "{key}"')
    if not settings["brokers"] or not all(is_address(broker) for broker in settings["brokers"]):
        raise ValueError(f"give each broker as HOST:PORT, such as 192.0.2.1:8883, not {settings['brokers']}")
    return settings


def main(path: str = find("sensor.json", __file__), *brokers: str) -> None:
    try:
        settings = read_settings(path, list(brokers))
    except ValueError as error:
        sys.exit(str(error))
    if settings["ca_file"] is not None:
        settings["ca_file"] = find(settings["ca_file"], path)
    try:
        sensor = Sensor(settings)
    except OSError as error:
        sys.exit(f"cannot use the certificate {settings['ca_file']}: {error}")

    def stop(*_: object) -> None:
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, signal.SIG_DFL)  # A second signal exits without emptying the buffer.
        sensor.stopping.set()

    signal.signal(signal.SIGINT, stop)
    signal.signal(signal.SIGTERM, stop)
    sampler = threading.Thread(target=sensor.sample, daemon=True)
    sampler.start()
    sensor.deliver(settings["brokers"])
    sampler.join()  # Lets the thread print its exception.
    sys.exit(0 if sensor.stopping.is_set() else 1)


if __name__ == "__main__":
    main(*sys.argv[1:])
