"""More and more sensors saturate one node of Quorate, and mosquitto. Prints CSV.

Usage: central.py QUORATE. Needs mosquitto, paho-mqtt 2, and a hard limit of 11,000 open files.
"""

import asyncio
import json
import resource
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

from harness import HOST, print_csv, running, until

SENSORS, ROUNDS = (100, 3000, 10000), 3
PORTS = (1883, 1884)
MOSQUITTO = f"""listener {PORTS[1]} {HOST}
allow_anonymous true
set_tcp_nodelay true
max_inflight_messages 256
max_queued_messages 100000
log_dest none
"""


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


async def measure(quorate: str, sensors: int, folder: Path) -> list[dict[str, object]]:
    config = folder / "mosquitto.conf"
    config.write_text(MOSQUITTO)
    async with (
        running(quorate, "serve", "--listen", f"{HOST}:{PORTS[0]}", "--data", str(folder / "data")) as node,
        running("mosquitto", "-c", str(config)) as peer,
    ):
        await until(lambda: all(map(is_listening, PORTS)))
        arguments = (
            f"bench {HOST}:{PORTS[0]} --process {node.pid} --beside mosquitto={HOST}:{PORTS[1]} "
            f"--process mosquitto={peer.pid} --workload logger --publishers {sensors} --window 1 "
            f"--warm-up 1 --seconds 2 --rounds {ROUNDS} --json"
        )
        (results,) = json.loads(subprocess.check_output([quorate, *arguments.split()]))
    return [
        {
            "broker": name,
            "sensors": sensors,
            "round": number,
            "cpu_us": round(run["broker"]["cpu_us_per_message"], 1),
            "memory_mib": round(run["broker"]["memory_bytes"] / 2**20, 1),
            "lost": run["lost"],
        }
        for name, broker in zip(("quorate", "mosquitto"), results["brokers"], strict=True)
        for number, run in enumerate(broker["rounds"], 1)
    ]


def main(quorate: str) -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    if any(map(is_listening, PORTS)):
        sys.exit(f"the ports {PORTS} must be free")
    rows: list[dict[str, object]] = []
    for sensors in SENSORS:
        with tempfile.TemporaryDirectory() as folder:
            rows += asyncio.run(measure(quorate, sensors, Path(folder)))
    print_csv(rows)


main(sys.argv[1])
