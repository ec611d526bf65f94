"""A sensor for MicroPython that keeps each reading until a broker acknowledges it.

It needs no MQTT library. See docs/guide/sensors.md.

usage: micropython micropython_sensor.py [SETTINGS [HOST:PORT ...]], or as main.py on a board
"""

import asyncio
import errno
import gc
import json
import os
import select
import socket
import ssl
import struct
import sys
import time

BACKOFF_MIN_S, BACKOFF_MAX_S = 0.25, 15
POLL_S = 0.05
CONNECT, PUBLISH_QOS1, DUP, RETAIN = 0x10, 0x32, 0x08, 0x01
CONNACK, PUBACK, PINGREQ, PINGRESP = b"\x20\x02", b"\x40\x02", b"\xc0\x00", b"\xd0\x00"
# A user name, a password, a retained will with QoS 1, and a persistent session.
CONNECT_FLAGS = 0b1110_1100
REFUSALS = {3: "server unavailable", 4: "wrong user name or password", 5: "not authorized"}
TLS_ALERT = b"\x15\x03"
# Some boards count time from the year 2000.
EPOCH_MS = 946_684_800_000 if time.gmtime(0)[0] == 2000 else 0
# The test and the description of each setting. The first four are required.
SETTINGS = [
    ("name", lambda it: type(it) is str and it and not set(it) & set("+#"), "a text without + and #"),
    ("password", lambda it: type(it) is str, "a text in quotes"),
    ("brokers", lambda it: type(it) is list, 'a list, such as ["192.0.2.1:8883"]'),
    ("ca_file", lambda it: it is None or type(it) is str, "a file name in quotes, or null"),
    ("interval_s", lambda it: type(it) in (int, float) and it > 0, "a number of seconds above 0"),
    ("timeout_s", lambda it: type(it) is int and 0 < it < 65536, "a whole number from 1 to 65535"),
    ("buffer_max", lambda it: type(it) is int and it > 0, "a whole number above 0"),
]


def measure() -> dict[str, float]:
    """Replace this with your measurement. Raise OSError if it fails."""
    return {"celsius": 20 + random_int(1) / 128}


class Sensor:
    def __init__(self, settings: dict) -> None:
        self.name: str = settings["name"]
        self.password: str = settings["password"]
        self.topic = f"lab/{self.name}"
        self.interval_s: float = settings.get("interval_s", 5)
        self.timeout_s: int = settings.get("timeout_s", 10)
        self.buffer_max: int = settings.get("buffer_max", 300)
        self.buffer: list[str] = []
        self.sampled = asyncio.Event()
        self.status = "online"
        self.in_flight: tuple[str, str, int] | None = None
        self.packet_id = 1
        self.backoff_s = BACKOFF_MIN_S
        self.tls = None
        if settings["ca_file"] is not None:
            self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            self.tls.verify_mode = ssl.CERT_REQUIRED  # By default, MicroPython accepts any certificate.
            self.tls.load_verify_locations(cafile=settings["ca_file"])

    async def sample(self) -> None:
        """Fills the buffer. It has its own task, so that it continues while the network is down."""
        boot, seq, dropped = random_int(6), 0, 0
        while True:
            await asyncio.sleep(self.interval_s)
            try:
                values = measure()
            except OSError as error:
                self.status = f"the measurement failed: {describe(error)}"
                print(self.status)
                continue
            self.status = "online"
            seq += 1
            if len(self.buffer) >= self.buffer_max:
                dropped += 1
                print("the buffer is full: dropped reading", seq)
                continue
            now_ms = EPOCH_MS + time.time_ns() // 1_000_000
            self.buffer.append(
                json.dumps(dict(values, boot=boot, seq=seq, measured_ms=now_ms, dropped=dropped))
            )
            self.sampled.set()

    async def deliver(self, brokers: list[str]) -> None:
        """Tries the brokers in turn, forever."""
        index = random_int(2)
        while True:
            index = (index + 1) % len(brokers)
            try:
                await self.run_connection(brokers[index])
            # A rejected certificate raises ValueError.
            except (OSError, ValueError, asyncio.TimeoutError) as error:
                # Jitter keeps the sensors of a failed node from reconnecting all at once.
                delay_s = self.backoff_s * (0.5 + random_int(1) / 510)
                self.backoff_s = min(2 * self.backoff_s, BACKOFF_MAX_S)
                print(f"{brokers[index]} failed: {describe(error)}; retrying in {delay_s:.2f} s")
                await asyncio.sleep(delay_s)
            gc.collect()  # Frees the old connection before the next handshake needs its memory.

    async def run_connection(self, broker: str) -> None:
        host, port = broker.rsplit(":", 1)
        host = host.strip("[]")
        family, _, _, _, address = socket.getaddrinfo(host, int(port), 0, socket.SOCK_STREAM)[0]
        # `asyncio.open_connection` would leak its socket after a timeout, and poll TLS every millisecond.
        connection = tcp = socket.socket(family)
        try:
            await asyncio.wait_for(connect(tcp, address), self.timeout_s)
            if self.tls:
                connection = self.tls.wrap_socket(tcp, server_hostname=host, do_handshake_on_connect=False)
            # In MicroPython, a plain socket also has `read` and `write`.
            self.stream: ssl.SSLSocket = connection  # pyright: ignore[reportAttributeAccessIssue]
            await self.log_in()
            print("connected to", broker)
            await self.publish_readings()
        finally:
            connection.close()
            tcp.close()

    async def log_in(self) -> None:
        header = strings("MQTT") + struct.pack("!BBH", 4, CONNECT_FLAGS, self.timeout_s)
        fields = strings(self.name, f"{self.topic}/status", "offline", self.name, self.password)
        _session_present, code = await self.request(packet(CONNECT, header + fields), CONNACK)
        if code:
            raise OSError(f"the broker refused the connection: {REFUSALS.get(code, code)}")
        if self.in_flight:
            subtopic, payload, flags = self.in_flight
            print("resending", payload)
            await self.publish(subtopic, payload, flags | DUP)
        await self.publish_status()

    async def publish_status(self) -> None:
        self.reported = self.status
        await self.publish("status", self.status, RETAIN)

    async def publish_readings(self) -> None:
        while True:
            if self.reported != self.status:
                await self.publish_status()
            while self.buffer:
                await self.publish("reading", self.buffer.pop(0))
                self.backoff_s = BACKOFF_MIN_S
            self.sampled.clear()
            try:
                await asyncio.wait_for(self.sampled.wait(), 0.75 * self.timeout_s)
            except asyncio.TimeoutError:
                await self.request(PINGREQ, PINGRESP)

    async def publish(self, subtopic: str, payload: str, flags: int = 0) -> None:
        self.in_flight = (subtopic, payload, flags)
        packet_id = struct.pack("!H", self.packet_id)
        body = strings(f"{self.topic}/{subtopic}") + packet_id + payload.encode()
        await self.request(packet(PUBLISH_QOS1 | flags, body), PUBACK + packet_id)
        self.in_flight = None
        self.packet_id = self.packet_id % 65535 + 1

    async def request(self, data: bytes, expected: bytes) -> bytes:
        """Sends a packet, and returns the body of the response, which must begin with `expected`."""
        # A frozen node keeps its connections open, so only a timeout detects it.
        response = await asyncio.wait_for(exchange(self.stream, data, 2 + expected[1]), self.timeout_s)
        if response.startswith(TLS_ALERT):
            raise OSError("this port needs TLS; set ca_file")
        if not response.startswith(expected):
            raise OSError(f"expected {expected!r} from the broker, but received {response!r}")
        return response[2:]


async def connect(tcp: socket.socket, address: tuple) -> None:
    tcp.setblocking(False)
    try:
        tcp.connect(address)
    except OSError as error:
        if error.errno != errno.EINPROGRESS:
            raise
    poller = select.poll()
    poller.register(tcp, select.POLLOUT)
    while not poller.poll(0):
        await asyncio.sleep(POLL_S)


async def exchange(stream: ssl.SSLSocket, data: bytes, response_bytes: int) -> bytes:
    # `write` and `read` return None if they would block. The first writes perform the TLS handshake.
    while data := data[stream.write(data) or 0 :]:
        await asyncio.sleep(POLL_S)
    response = b""
    while len(response) < response_bytes:
        await asyncio.sleep(POLL_S)
        received = stream.read(response_bytes - len(response))
        if received == b"":
            raise OSError("the broker closed the connection")
        response += received or b""
    return response


def describe(error: Exception) -> str:
    if error.args == (errno.ECONNREFUSED,):
        return "connection refused"
    return str(error).strip() or repr(error)


def packet(first_byte: int, body: bytes) -> bytes:
    header, length = [first_byte], len(body)
    while length > 127:
        header.append(length & 127 | 128)
        length >>= 7
    return bytes(header + [length]) + body


def strings(*texts: str) -> bytes:
    return b"".join(struct.pack("!H", len(text.encode())) + text.encode() for text in texts)


def random_int(size_bytes: int) -> int:
    return int.from_bytes(os.urandom(size_bytes), "big")


def is_address(broker: object) -> bool:
    host, _, port = str(broker).rpartition(":")
    labels = host.strip("[]").rstrip(".").split(".")
    is_host = all(it.isalpha() or it.isdigit() or it in ".-_:%" for it in host.strip("[]"))
    return is_host and all(0 < len(it) < 64 for it in labels) and port.isdigit() and 0 < int(port) < 65536


def read_settings(path: str, brokers: list[str]) -> dict:
    """Raises a ValueError that explains the fault. Any `brokers` replace those of the file."""
    try:
        with open(path, "rb") as file:
            # Some editors begin a file with a byte order mark.
            settings = json.loads(file.read().lstrip(b"\xef\xbb\xbf").decode())
    except OSError as error:
        raise ValueError(f"cannot read {path}: {error}; `quorate add-sensor` writes that file") from None
    except UnicodeError:
        raise ValueError(f"{path} has an unknown encoding; save it as UTF-8") from None
    except ValueError as error:
        raise ValueError(f"{path} is not valid JSON: {error}") from None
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
        print(f'{path}: ignoring the unknown setting "{key}"')
    if not settings["brokers"] or not all(is_address(broker) for broker in settings["brokers"]):
        raise ValueError(f"give each broker as HOST:PORT, such as 192.0.2.1:8883, not {settings['brokers']}")
    return settings


def main(path: str = "sensor.json", *brokers: str) -> None:
    try:
        settings = read_settings(path, list(brokers))
    except ValueError as error:
        print(error)
        sys.exit(1)
    try:
        sensor = Sensor(settings)
    except (OSError, ValueError) as error:
        print(f"cannot use the certificate {settings['ca_file']}: {error}")
        sys.exit(1)

    async def run() -> None:
        await asyncio.gather(sensor.sample(), sensor.deliver(settings["brokers"]))

    asyncio.run(run())


if __name__ == "__main__":
    main(*sys.argv[1:])
