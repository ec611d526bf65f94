"""150 sensors crowd one of three nodes, until `quorate clients balance` moves them. Prints CSV.

Usage: balancing.py QUORATE. Needs paho-mqtt 2.
"""

import asyncio
import sys
import time

import paho.mqtt.client as mqtt
from harness import HOST, cluster, log_delays, print_csv, reading, running, until
from paho.mqtt.enums import CallbackAPIVersion

SENSORS, BALANCE_S, END_S, DRAIN_S = 150, 5, 30, 3


def sensor(number: int, ports: list[int]) -> mqtt.Client:
    """A durable client that starts at the first node, and then takes one of the others."""
    client = mqtt.Client(CallbackAPIVersion.VERSION2, f"sensor-{number}", clean_session=False)
    client.on_disconnect = lambda *_: client.connect_async(HOST, ports[1 + number % 2])
    client.connect(HOST, ports[0])
    client.loop_start()
    return client


async def balance(quorate: str, data: str) -> None:
    await asyncio.sleep(BALANCE_S)
    options = ("--prefix", "sensor-", "--yes", "--config", f"{data}/node-1/quorate.toml")
    async with running(quorate, "clients", "balance", *options) as command:
        output, _ = await command.communicate()
        if command.returncode != 0:
            raise RuntimeError(f"quorate clients balance failed: {output.decode()}")


async def main(quorate: str) -> None:
    async with cluster(quorate) as nodes:
        delays = await log_delays(nodes.ports[1])
        sensors = [sensor(number, nodes.ports) for number in range(SENSORS)]
        await until(lambda: all(client.is_connected() for client in sensors))
        balancing = asyncio.create_task(balance(quorate, nodes.data))
        rows: list[dict[str, object]] = []
        start = time.monotonic()
        for second in range(END_S):
            for node, port in enumerate(nodes.ports, 1):
                count = sum(client.is_connected() and client.port == port for client in sensors)
                rows.append({"node": node, "second": second, "round": 1, "clients": count})
            for number, client in enumerate(sensors):
                client.publish(f"lab/{number}", reading(), 1)
                await asyncio.sleep(start + second + (number + 1) / SENSORS - time.monotonic())
        await balancing
        await asyncio.sleep(DRAIN_S)
        totals = {
            "readings": SENSORS * END_S,
            "undelivered": SENSORS * END_S - len(delays),
            "longest_delay_ms": round(max(delays.values())),
        }
        print_csv([{**row, **totals} for row in rows])


asyncio.run(main(sys.argv[1]))
