"""A local cluster, a logger and CSV output for the report's experiments with real programs."""

import asyncio
import contextlib
import csv
import re
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass

import paho.mqtt.client as mqtt
from paho.mqtt.enums import CallbackAPIVersion

HOST = "127.0.0.1"
TIMEOUT_S = 60


@dataclass
class Cluster:
    data: str
    ports: list[int]
    pids: list[int]


@contextlib.asynccontextmanager
async def running(*command: str) -> AsyncIterator[asyncio.subprocess.Process]:
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(*command, stdin=pipe, stdout=pipe)
    try:
        yield process
    finally:
        if process.returncode is None:
            process.terminate()
        await process.communicate()


@contextlib.asynccontextmanager
async def cluster(quorate: str) -> AsyncIterator[Cluster]:
    """Three nodes of `quorate dev`, on its default ports."""
    with tempfile.TemporaryDirectory() as data:
        async with running(quorate, "dev", "--data", data) as dev:
            assert dev.stdout
            output = await asyncio.wait_for(dev.stdout.readuntil(b"cluster ready"), TIMEOUT_S)
            nodes = sorted(re.findall(r"node (\d) mqtt \S+:(\d+) pid (\d+)", output.decode()))
            yield Cluster(data, [int(node[1]) for node in nodes], [int(node[2]) for node in nodes])


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(TIMEOUT_S):
        while not condition():
            await asyncio.sleep(0.02)


def reading() -> str:
    """A payload: the time of its production."""
    return repr(time.monotonic())


async def log_delays(port: int) -> dict[tuple[str, bytes], float]:
    """Subscribes to `lab/#`. The result then receives each reading's delay in ms, by topic and payload."""
    delays: dict[tuple[str, bytes], float] = {}
    subscribed: list[bool] = []

    def on_message(_client: object, _data: object, message: mqtt.MQTTMessage) -> None:
        delay_ms = (time.monotonic() - float(message.payload)) * 1000
        delays.setdefault((message.topic, message.payload), delay_ms)

    logger = mqtt.Client(CallbackAPIVersion.VERSION2, "logger", clean_session=False)
    logger.on_message = on_message
    logger.on_subscribe = lambda *_: subscribed.append(True)
    logger.connect(HOST, port)
    logger.loop_start()
    await until(logger.is_connected)
    logger.subscribe("lab/#", 1)
    await until(lambda: subscribed)
    return delays


def print_csv(rows: list[dict[str, object]]) -> None:
    writer = csv.DictWriter(sys.stdout, list(rows[0]), lineterminator="\n")
    writer.writeheader()
    writer.writerows(rows)
