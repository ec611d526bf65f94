"""Real nodes, sensors and the recorder.

ci/sensors runs each test file in its own network, mount and PID namespaces. So the default ports are free,
and neither a process nor a mount outlives the tests.
"""

import io
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Callable
from pathlib import Path

import pandas as pd

HERE = Path(__file__).resolve().parent
EXAMPLES = HERE.parents[1] / "real-runtime/examples/sensors"
INTERPRETERS = {"paho": sys.executable, "micropython": "micropython"}
HOSTS = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
# Only a failing test waits this long.
TIMEOUT_S = 180


def wait_until(description: str, condition: Callable[[], object], interval_s: float = 0.2) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {description}"
        time.sleep(interval_s)


class Process:
    """A restartable program. The output of all its runs goes to one log."""

    def __init__(self, log: Path, *command: str | Path) -> None:
        self.log, self.command = log, command
        self.start()
        unittest.addModuleCleanup(self.close)

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.log_start = log.tell()
            self.child = subprocess.Popen(
                self.command, cwd=self.log.parent, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def logged(self, pattern: str) -> list[str]:
        """The matches in the complete lines of the current run, which must not have exited by itself."""
        text = self.log.read_bytes()[self.log_start :].rpartition(b"\n")[0].decode()
        was_ended = self.child.returncode is not None
        assert was_ended or self.child.poll() is None, f"{self.log}: the process exited:\n{text[-2000:]}"
        return re.findall(pattern, text, re.MULTILINE)

    def wait_for(self, pattern: str, count: int = 1) -> list[str]:
        wait_until(f"{self.log} has {count} of {pattern!r}", lambda: len(self.logged(pattern)) >= count)
        return self.logged(pattern)

    def freeze(self) -> None:
        self.child.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        self.child.send_signal(signal.SIGCONT)

    def kill(self) -> None:
        self.child.kill()
        self.expect_exit(-signal.SIGKILL)

    def stop(self) -> None:
        self.child.terminate()
        self.expect_exit(0)

    def close(self) -> None:
        self.child.kill()
        self.child.wait()

    def expect_exit(self, expected: int) -> None:
        status = self.child.wait(TIMEOUT_S)
        assert status == expected, f"{self.log}: exit status {status}:\n{self.log.read_text()[-2000:]}"


class Sensor(Process):
    """A reference sensor. Its name begins with its kind, as in `paho-7`."""

    def __init__(self, folder: Path, settings: dict[str, object], is_paused: bool) -> None:
        self.name = folder.name
        self.topic = f"lab/{self.name}/reading"
        folder.mkdir()
        self.pause_file = folder / "paused"
        if is_paused:
            self.pause_file.touch()
        (folder / "sensor.json").write_text(json.dumps(settings))
        kind = self.name.split("-")[0]
        program = [INTERPRETERS[kind], HERE / "instrumented.py", EXAMPLES, f"{kind}_sensor"]
        # Real sensors have their own processors, so their handshakes do not starve the nodes.
        super().__init__(folder / "log", "nice", "-n", "5", *program)

    def values(self) -> list[int]:
        return [int(value) for value in self.logged(r"^measured (\d+)")]

    def resent(self) -> list[int]:
        """The sequence number of each resend."""
        return [int(seq) for seq in self.logged(r'^resending .*"seq": (\d+)')]


def wait_for_readings(sensors: list[Sensor], count: int) -> None:
    """Waits until each sensor has measured `count` more readings."""
    for sensor, before in [(sensor, len(sensor.values())) for sensor in sensors]:
        sensor.wait_for("^measured", before + count)


def end_measurements(sensors: list[Sensor]) -> None:
    for sensor in sensors:
        sensor.pause_file.touch()
    for sensor, before in [(sensor, len(sensor.logged("measurement failed"))) for sensor in sensors]:
        sensor.wait_for("measurement failed", before + 1)


def mount_tmpfs(folder: Path, size: str) -> None:
    folder.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size},mode=700", "none", folder], check=True)


class Lab:
    """A cluster from `quorate prepare` with a user for each sensor, and a recorder on a small disk."""

    def __init__(self, users: list[str]) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="lab-"))
        # With Argon2 instead of mosquitto's cheap hashes, the logins would dominate the CPU time.
        passwords = self.folder / "passwords"
        passwords.touch(0o600)
        passwords.write_text("".join(f"{user}:secret-of-{user}\n" for user in users))
        subprocess.run(["mosquitto_passwd", "-U", passwords], check=True)
        self.quorate("prepare", "lab", *HOSTS)
        # Other jobs can stall the host's disk, and a killed process loses no written data on either.
        for node in self.folder.glob("lab/node-*"):
            mount_tmpfs(node / "data", "2g")
        self.nodes = {
            host: Process(self.folder / f"lab/node-{number}/log", "quorate", "serve", "--config=quorate.toml")
            for number, host in enumerate(HOSTS, 1)
        }
        self.wait_until_ready()
        self.quorate("acl", "add", "allow", "publish", "lab/%u/#", "--yes")

        self.disk = self.folder / "disk"
        mount_tmpfs(self.disk, "32m")
        self.database = self.disk / "readings.db"
        self.quorate("recorder", "lab/#", self.database, "--setup-only")
        self.recorder = Process(self.folder / "log", "quorate", "recorder", self.database)

    def quorate(self, *arguments: str | Path, stdin: str = "") -> str:
        result = subprocess.run(
            ["quorate", *arguments],
            cwd=self.folder,
            env=os.environ | {"QUORATE_CONNECTION": "lab/connection.toml"},
            input=stdin,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
        )
        assert result.returncode == 0, f"quorate {arguments}: {result.stderr}"
        return result.stdout

    def wait_until_ready(self) -> None:
        for node in self.nodes.values():
            node.wait_for("^cluster ready")

    def start_sensor(self, name: str, settings: dict[str, object], is_paused: bool = False) -> Sensor:
        defaults = {
            "name": name,
            "password": f"secret-of-{name}",
            "brokers": [f"{host}:8883" for host in self.nodes],
            "ca_file": "../lab/certs/ca.crt",
            "buffer_max": 5000,
        }
        return Sensor(self.folder / name, defaults | settings, is_paused)

    def export(self, topics: str = "lab/+/reading") -> pd.DataFrame:
        fields = "--fields=boot,seq,measured_ms,dropped,value"
        return pd.read_csv(io.StringIO(self.quorate("export", self.database, topics, fields)))

    def wait_until_recorded(self, sensors: list[Sensor]) -> None:
        """Waits until the export has the reading that each sensor has last measured before this call."""
        missing = {(sensor.topic, sensor.values()[-1]) for sensor in sensors}

        def is_recorded() -> bool:
            assert self.recorder.child.poll() is None, (
                f"the recorder exited:\n{self.recorder.log.read_text()}"
            )
            rows = self.export()
            missing.difference_update(zip(rows["topic"], rows["value"], strict=True))
            return not missing

        try:
            wait_until("the newest readings are recorded", is_recorded, interval_s=1)
        except AssertionError as error:
            error.add_note(f"missing topics and values: {sorted(missing)}")
            raise

    def wait_for_status(self, sensors: list[Sensor], status: str) -> None:
        def has_status() -> bool:
            items = json.loads(self.quorate("retained", "list", "lab/+/status", "--json"))["items"]
            retained = {item["topic"]: item["text"] for item in items}
            return all(re.fullmatch(status, retained.get(f"lab/{one.name}/status", "")) for one in sensors)

        wait_until(f"the retained status of the sensors is {status}", has_status)
