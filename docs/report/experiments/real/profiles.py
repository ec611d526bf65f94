"""Runs ../profiles.toml with the real client libraries: a sensor's node goes silent. Prints CSV.

Usage: profiles.py QUORATE. Needs paho-mqtt 2, MQTT.js 5 in NODE_PATH, cc and libpaho-mqtt-dev.
"""

import asyncio
import contextlib
import itertools
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

from harness import HOST, cluster, log_delays, print_csv, reading, running, until

HERE = Path(__file__).parent
KEEP_ALIVES_S, EVERY_S = (5, 10), 0.5
# The simulated sensor connects 0.6 s into a run of 60 s, whose fault is at 24 s.
FAULT_S, END_S = 23.4, 59.4
DRAIN_S = 3


class Failover:
    """Forwards a sensor's first connection to node 1, and later ones to node 3, like a load balancer."""

    def __init__(self, ports: list[int]) -> None:
        self.ports = ports
        self.connections = 0

    async def forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        port = self.ports[0 if self.connections == 1 else 2]
        node_reader, node_writer = await asyncio.open_connection(HOST, port)
        await asyncio.gather(copy(reader, node_writer), copy(node_reader, writer))


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(ConnectionError):
        while data := await reader.read(65536):
            writer.write(data)


async def main(quorate: str) -> None:
    async with cluster(quorate) as nodes, contextlib.AsyncExitStack() as stack:
        compiled = f"{nodes.data}/sensor"
        subprocess.run(["cc", HERE / "sensor.c", "-lpaho-mqtt3a", "-o", compiled], check=True)
        programs = {
            "paho-python": [sys.executable, str(HERE / "sensor.py")],
            "paho-c": [compiled],
            "mqtt-js": ["node", str(HERE / "sensor.mjs")],
        }
        cases = list(itertools.product(programs, ("clean", "durable"), KEEP_ALIVES_S))
        delays = await log_delays(nodes.ports[1])
        inputs: list[asyncio.StreamWriter] = []
        proxies = [Failover(nodes.ports) for _ in cases]
        for number, (profile, session, keep_alive_s) in enumerate(cases):
            server = await asyncio.start_server(proxies[number].forward, HOST, 0)
            arguments = map(str, (f"lab/{number}", server.sockets[0].getsockname()[1], keep_alive_s, session))
            sensor = await stack.enter_async_context(running(*programs[profile], *arguments))
            assert sensor.stdin and sensor.stdout
            await sensor.stdout.readuntil(b"loaded")
            inputs.append(sensor.stdin)
        # Paho for Python connects last, because the times of its pings count from then.
        for sensor_input, proxy in zip(reversed(inputs), reversed(proxies), strict=True):
            sensor_input.write(b"connect\n")
            await until(lambda proxy=proxy: proxy.connections)
        asyncio.get_running_loop().call_later(FAULT_S, os.kill, nodes.pids[0], signal.SIGSTOP)
        stack.callback(os.kill, nodes.pids[0], signal.SIGCONT)
        start, readings = time.monotonic(), int(END_S / EVERY_S)
        for count in range(1, readings + 1):
            await asyncio.sleep(start + count * EVERY_S - time.monotonic())
            for sensor_input in inputs:
                sensor_input.write(f"{reading()}\n".encode())
        await asyncio.sleep(DRAIN_S)
        rows: list[dict[str, object]] = []
        for number, (profile, session, keep_alive_s) in enumerate(cases):
            arrived = [delay for (topic, _), delay in delays.copy().items() if topic == f"lab/{number}"]
            rows.append(
                {
                    "profile": profile,
                    "session": session,
                    "keep_alive_s": keep_alive_s,
                    "round": 1,
                    "undelivered_percent": round(100 - 100 * len(arrived) / readings, 1),
                    "longest_delay_ms": round(max(arrived)),
                }
            )
        print_csv(rows)


asyncio.run(main(sys.argv[1]))
