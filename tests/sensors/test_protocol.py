"""Both reference sensors pass `chaos client`. SENSOR_SEEDS sets the number of schedules."""

import json
import os
import subprocess
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import EXAMPLES, INTERPRETERS

# The fault proxy speaks plain TCP.
SETTINGS = {"name": "sensor", "password": "any", "ca_file": None, "interval_s": 0.5, "timeout_s": 2}


def run_campaign(kind: str) -> subprocess.CompletedProcess[str]:
    folder = Path(tempfile.mkdtemp(prefix=f"{kind}-"))
    (folder / "sensor.json").write_text(json.dumps(SETTINGS))
    options = ["--json", "--timeout=60", "--seeds", os.environ.get("SENSOR_SEEDS", "8"), "--out", folder]
    sensor = [INTERPRETERS[kind], EXAMPLES / f"{kind}_sensor.py", folder / "sensor.json", "{host}:{port}"]
    return subprocess.run(["chaos", "client", *options, "--", *sensor], capture_output=True, text=True)


class Protocol(unittest.TestCase):
    def test_no_invariant_is_violated(self) -> None:
        with ThreadPoolExecutor() as pool:
            for kind, result in zip(INTERPRETERS, pool.map(run_campaign, INTERPRETERS), strict=True):
                with self.subTest(kind):
                    self.assertEqual(result.returncode, 0, result.stdout + result.stderr)
                    report = json.loads(result.stdout)
                    results = {
                        check["name"]: check["result"] for check in report["invariants"] + report["advice"]
                    }
                    # A loaded host can provoke the other advice, which test_sensors.py covers.
                    for name in ["ResendUnacknowledged", "DupOnResend", "Reconnect", "ProtectMessages"]:
                        self.assertEqual(results[name], "passed", f"{name}: {result.stdout}")
