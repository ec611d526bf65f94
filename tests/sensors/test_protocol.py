"""The reference sensors and the recorder pass `chaos client` over TLS, and a careless logger fails.

SENSOR_SEEDS sets the number of schedules.
"""

import json
import os
import subprocess
import sys
import tempfile
import unittest
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from harness import EXAMPLES, HERE, INTERPRETERS

# The timeout must cover a TLS handshake while all copies start at once.
SETTINGS = {"name": "sensor", "password": "any", "interval_s": 0.5, "timeout_s": 6}
SEEDS = f"--seeds={os.environ.get('SENSOR_SEEDS', '8')}"
LOGGER = [sys.executable, HERE.parents[1] / "chaos-scenarios/clients/logger.py", "{dir}/rows"]


def run_campaign(*arguments: str | Path) -> subprocess.CompletedProcess[str]:
    options = ["--json", "--timeout=60", "--out", tempfile.mkdtemp(prefix="client-")]
    return subprocess.run(["chaos", "client", *options, *arguments], capture_output=True, text=True)


class Protocol(unittest.TestCase):
    campaigns: dict[str, Future[subprocess.CompletedProcess[str]]]

    @classmethod
    def setUpClass(cls) -> None:
        folder = Path(tempfile.mkdtemp(prefix="protocol-"))
        subprocess.run(["quorate", "certs", folder, "proxy,127.0.0.1"], check=True, capture_output=True)
        settings, kill = folder / "sensor.json", folder / "kill.toml"
        settings.write_text(json.dumps(SETTINGS | {"ca_file": str(folder / "ca.crt")}))
        kill.write_text("[[fault]]\nkind = 'kill'\nat = 'client PUBACK'\nnth = 5\n" * 3)
        sensor = [SEEDS, "--sequence=seq", "--cert", folder / "proxy.crt", "--key", folder / "proxy.key"]
        logger = ["--replay", kill, "--stored=cat {dir}/rows"]
        recorder = ["quorate", "recorder", "lab/#", "{dir}/db", "--broker={url}", "--cafile={ca}"]
        arguments = {
            kind: [*sensor, "--", interpreter, EXAMPLES / f"{kind}_sensor.py", settings, "{host}:{port}"]
            for kind, interpreter in INTERPRETERS.items()
        }
        arguments["recorder"] = [SEEDS, "--tls", "--stored=quorate export {dir}/db", "--", *recorder]
        arguments["logger"] = [*logger, "--tls", "--", *LOGGER, "websocket"]
        arguments["careless logger"] = [*logger, "--", *LOGGER, "websocket", "ack-first"]
        # The campaigns mostly wait, so they run at once.
        with ThreadPoolExecutor(len(arguments)) as pool:
            cls.campaigns = {name: pool.submit(run_campaign, *one) for name, one in arguments.items()}

    def expect(self, campaign: str, expected: str, *names: str) -> None:
        result = self.campaigns[campaign].result()
        self.assertEqual(result.returncode, int(expected == "violated"), result.stdout + result.stderr)
        report = json.loads(result.stdout)
        results = {check["name"]: check["result"] for check in report["invariants"] + report["advice"]}
        for name in names:
            self.assertEqual(results[name], expected, f"{name}: {result.stdout}")

    def test_the_sensors_pass(self) -> None:
        for kind in INTERPRETERS:
            with self.subTest(kind):
                self.expect(kind, "passed", "KeepWorking", "KeepRate", "RestoreStatus", "PublishEveryReading")
                self.expect(kind, "passed", "ResendUnacknowledged", "DupOnResend")
                # A loaded host can provoke the other advice, which test_sensors.py covers.
                self.expect(kind, "passed", "Reconnect", "ProtectMessages")

    def test_the_recorder_passes(self) -> None:
        self.expect("recorder", "passed", "KeepWorking", "StoreEveryMessage")

    def test_a_logger_must_store_before_it_acknowledges(self) -> None:
        self.expect("logger", "passed", "KeepWorking", "StoreEveryMessage")
        self.expect("careless logger", "violated", "StoreEveryMessage")
