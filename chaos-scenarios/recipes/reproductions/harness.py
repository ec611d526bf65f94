"""Starts a recipe's nodes and speaks MQTT 3.1.1 to them. Needs Linux and Python 3.11, and no packages."""

import contextlib
import os
import pathlib
import shlex
import socket
import subprocess
import sys
import tempfile
import time
import tomllib

CONNECT, CONNACK, PUBLISH, PUBACK, SUBSCRIBE, SUBACK = 0x10, 0x20, 0x30, 0x40, 0x82, 0x90
QOS_1 = 0x02
TIMEOUT_S = 45


def reserve_network():
    """Returns a loopback /24, and a socket that keeps concurrent runs from choosing it."""
    for number in range(255):
        with contextlib.suppress(OSError):
            return f"127.255.{number}", socket.create_server((f"127.255.{number}.254", 1883))
    sys.exit("cannot listen on port 1883 in 127.255.0.0/16; is another broker running?")


NET, RESERVATION = reserve_network()


@contextlib.contextmanager
def cluster():
    """Runs the recipe named on the command line. Yields its processes by node number."""
    if len(sys.argv) != 2 or not os.path.isfile(sys.argv[1]):
        sys.exit(f"usage: {sys.argv[0]} RECIPE.toml")
    recipe = tomllib.loads(pathlib.Path(sys.argv[1]).read_text())
    nodes = {}
    with tempfile.TemporaryDirectory() as root:
        try:
            for node in range(1, recipe.get("nodes", 1) + 1):
                nodes[node] = start(recipe, node, pathlib.Path(root, str(node)))
            time.sleep(recipe.get("settles_ms", 0) / 1000)
            for node in nodes:
                Client(node, f"probe{node}").close()
            yield nodes
        finally:
            for process in nodes.values():
                process.kill()
                process.wait()


def start(recipe, node, directory):
    def fill(text):
        for name, value in {"node": node, "net": NET, "host": f"{NET}.{node}", "dir": directory}.items():
            text = text.replace(f"{{{name}}}", str(value))
        return text

    directory.mkdir()
    for name, text in recipe.get("files", {}).items():
        (directory / name).write_text(fill(text))
    return subprocess.Popen(shlex.split(fill(recipe["start"])), cwd=directory, stdout=sys.stderr)


def string(text):
    return len(text).to_bytes(2) + text.encode()


class Client:
    """A persistent session that exchanges numbers on topic `t` with QoS 1. Packets are below 128 bytes."""

    def __init__(self, node, client_id):
        """Connects, and retries until the node accepts the client."""
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            try:
                self.socket = socket.create_connection((f"{NET}.{node}", 1883), TIMEOUT_S)
                self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self.send(CONNECT, string("MQTT") + bytes([4, 0, 0, 240]) + string(client_id))
                present, code = self.expect(CONNACK)
                if code:
                    raise ConnectionError(f"CONNACK has return code {code}")
                self.session_present = bool(present)
                return
            except OSError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.5)

    def subscribe(self):
        self.send(SUBSCRIBE, b"\0\1" + string("t") + b"\1")
        assert self.expect(SUBACK) == b"\0\1\1", "QoS 1 was not granted"

    def publish(self, number):
        """Publishes a positive number and waits for its PUBACK."""
        self.send(PUBLISH | QOS_1, string("t") + number.to_bytes(2) + str(number).encode())
        assert self.expect(PUBACK) == number.to_bytes(2), "PUBACK has another packet identifier"

    def receive(self, count, acknowledge=True):
        """Returns `count` distinct numbers in order of arrival, or fewer after TIMEOUT_S of silence."""
        numbers = []
        with contextlib.suppress(TimeoutError):
            while len(numbers) < count:
                body = self.expect(PUBLISH).removeprefix(string("t"))
                packet_id, number = body[:2], int(body[2:])
                if acknowledge:
                    self.send(PUBACK, packet_id)
                if number not in numbers:
                    numbers.append(number)
        return numbers

    def close(self):
        self.socket.close()

    def send(self, header, body):
        self.socket.sendall(bytes([header, len(body)]) + body)

    def expect(self, packet_type):
        header, length = self.read(2)
        assert header & 0xF0 == packet_type and length < 128, f"unexpected packet {header:#x}"
        return self.read(length)

    def read(self, length):
        data = b""
        while len(data) < length:
            chunk = self.socket.recv(length - len(data))
            if not chunk:
                raise ConnectionError("the broker closed the connection")
            data += chunk
        return data
