"""The promises of docs/guide/sensors.md, for both reference sensors."""

import itertools
import json
import signal
import socket
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

from checker import violations
from harness import (
    EXAMPLES,
    INTERPRETERS,
    TIMEOUT_S,
    Lab,
    Sensor,
    end_measurements,
    wait_for_readings,
    wait_until,
)

CASES = ["ca", "host", "password", "overflow", "reboot", "idle", "stop", "unreachable", "failing", "mark"]


class Sensors(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.lab = Lab([f"{kind}-{case}" for kind in INTERPRETERS for case in CASES])
        # The recorder begins at the first node, so freezing this one rarely delays it.
        cls.node = cls.lab.nodes["127.0.0.3"]

    def start(
        self, case: str, kinds: tuple[str, ...] = tuple(INTERPRETERS), **settings: object
    ) -> list[Sensor]:
        settings = {"interval_s": 0.2, "brokers": ["127.0.0.3:8883"]} | settings
        sensors = [self.lab.start_sensor(f"{kind}-{case}", settings) for kind in kinds]
        self.addCleanup(self.clean_up, sensors)
        return sensors

    def clean_up(self, sensors: list[Sensor]) -> None:
        self.node.resume()
        for sensor in sensors:
            sensor.close()

    def expect_refusal(self, sensors: list[Sensor], reason: str) -> None:
        for sensor in sensors:
            self.assertNotIn("connected to", sensor.wait_for(f"connected to|{reason}"))

    def test_a_certificate_from_another_ca_is_rejected(self) -> None:
        self.lab.quorate("certs", "other", "broker,127.0.0.1")
        sensors = self.start("ca", ca_file="../other/ca.crt")
        self.expect_refusal(sensors, "certificate verify failed|not correctly signed")

    def test_a_certificate_for_another_host_is_rejected(self) -> None:
        self.expect_refusal(self.start("host", brokers=["localhost:8883"]), "mismatch|does not match")

    def test_a_refused_sensor_says_why_and_backs_off_with_jitter(self) -> None:
        sensors = self.start("password", password="wrong")
        self.expect_refusal(sensors, "refused the connection: (?:Bad|wrong) user name or password")
        limits = [0.25, 0.5, 1, 2, 4]
        for sensor in sensors:
            delays = [float(delay) for delay in sensor.wait_for(r"retrying in (\S+) s", len(limits))]
            for delay, limit in zip(delays, limits, strict=False):
                self.assertTrue(round(limit / 2, 2) <= delay <= limit, delays)
            self.assertNotEqual(delays[: len(limits)], limits)

    def test_a_wrong_address_is_explained(self) -> None:
        self.expect_refusal(self.start("closed", brokers=["127.0.0.1:1"]), "[Cc]onnection refused")
        self.expect_refusal(self.start("plain", ca_file=None), "needs TLS")
        for sensor in self.start("portless", brokers=["127.0.0.1"]):
            sensor.expect_exit(1)
            self.assertTrue(sensor.logged("as HOST:PORT"))

    def test_a_faulty_settings_file_is_explained_in_one_line(self) -> None:
        valid = {"name": "a", "password": "b", "brokers": ["127.0.0.1:1"], "ca_file": None}
        cases = [
            (None, "cannot read sensor.json"),
            ('{"name": "a" ', "not valid JSON"),
            ("[]", "in braces"),
            (json.dumps({"name": "a"}), '"password" is missing'),
            (json.dumps(valid | {"password": 1234}), '"password" must be'),
            (json.dumps(valid | {"name": "a/#"}), '"name" must be'),
            (json.dumps(valid | {"brokers": "127.0.0.1:1"}), '"brokers" must be'),
            (json.dumps(valid | {"brokers": ["127.0.0.1:88830"]}), "as HOST:PORT"),
            (json.dumps(valid | {"brokers": ["127.0..1:1"]}), "as HOST:PORT"),
            (json.dumps(valid | {"brokers": ["mqtts://localhost:1"]}), "as HOST:PORT"),
            (json.dumps(valid | {"brokers": [" 127.0.0.1:1"]}), "as HOST:PORT"),
            (json.dumps(valid | {"name": "k\xfchl"}, ensure_ascii=False), "save it as UTF-8"),
            (json.dumps(valid | {"interval_s": 0}), '"interval_s" must be'),
            (json.dumps(valid | {"interval_s": "5"}), '"interval_s" must be'),
            (json.dumps(valid | {"timeout_s": 0.5}), '"timeout_s" must be'),
            (json.dumps(valid | {"ca_file": "absent.crt"}), "absent.crt"),
            (json.dumps(valid | {"ca_file": "sensor.json"}), "cannot use the certificate"),
        ]
        # A board has no Windows paths.
        windows = [
            (json.dumps(valid).replace("null", r'"C:\Users\ca.crt"'), "write / in a path"),
            (json.dumps(valid).replace("null", r'"C:\temp\root.crt"'), "a path with /"),
        ]
        for kind, (text, message) in [
            *itertools.product(INTERPRETERS, cases),
            *itertools.product(["paho"], windows),
        ]:
            with self.subTest(kind, text=text), tempfile.TemporaryDirectory() as folder:
                if text is not None:
                    Path(folder, "sensor.json").write_text(text, "cp1252")
                command = [INTERPRETERS[kind], EXAMPLES / f"{kind}_sensor.py", "sensor.json"]
                result = subprocess.run(
                    command, cwd=folder, capture_output=True, text=True, timeout=TIMEOUT_S
                )
                lines = (result.stdout + result.stderr).splitlines()
                self.assertEqual((result.returncode, len(lines)), (1, 1), lines)
                self.assertIn(message, lines[0])

    def test_a_byte_order_mark_is_accepted_and_a_misspelled_setting_is_named(self) -> None:
        for sensor in self.start("mark"):
            sensor.kill()
            path = sensor.log.with_name("sensor.json")
            path.write_text(json.dumps(json.loads(path.read_text()) | {"intervall_s": 1}), "utf-8-sig")
            sensor.start()
            sensor.wait_for("^connected to")
            self.assertTrue(sensor.logged('unknown setting "intervall_s"'))

    def test_an_ipv6_address_in_brackets_is_reached(self) -> None:
        for kind in INTERPRETERS:
            with self.subTest(kind), socket.create_server(("::1", 0), family=socket.AF_INET6) as server:
                server.settimeout(TIMEOUT_S)
                self.start("ipv6", kinds=(kind,), brokers=[f"[::1]:{server.getsockname()[1]}"])
                server.accept()[0].close()

    def test_a_failed_measurement_is_in_the_status_and_a_bug_is_in_the_log(self) -> None:
        sensors = self.start("failing", timeout_s=4)
        self.lab.wait_for_status(sensors, "online")
        end_measurements(sensors)
        self.lab.wait_for_status(sensors, "the measurement failed: .*paused.*")
        for sensor in sensors:
            sensor.pause_file.unlink()
        self.lab.wait_for_status(sensors, "online")
        for sensor in sensors:
            sensor.log.with_name("broken").touch()
            sensor.expect_exit(1)
            self.assertTrue(sensor.logged("^RuntimeError: broken"))

    def test_connection_attempts_time_out_and_leak_no_socket(self) -> None:
        # Linux drops the connection requests to a listener whose backlog is full.
        address = ("127.0.0.1", 1883)
        with socket.create_server(address, backlog=0), socket.create_connection(address):
            for sensor in self.start("unreachable", brokers=["127.0.0.1:1883"], timeout_s=1):
                sensor.wait_for("TimeoutError", 3)
                files = Path(f"/proc/{sensor.child.pid}/fd").iterdir()
                self.assertLessEqual(sum(file.is_socket() for file in files), 1, sensor.name)

    def test_a_full_buffer_leaves_a_gap_that_later_readings_explain(self) -> None:
        self.node.freeze()
        sensors = self.start("overflow", buffer_max=5)
        for sensor in sensors:
            self.assertEqual(sensor.wait_for(r"dropped reading (\d+)", 3)[:3], ["6", "7", "8"])
        self.node.resume()
        for sensor in sensors:
            wait_until(
                "a drop is reported", lambda topic=sensor.topic: any(self.lab.export(topic)["dropped"])
            )
            rows = self.lab.export(sensor.topic).drop_duplicates("seq").sort_values("seq")
            self.assertEqual(list(rows["seq"])[:5], [1, 2, 3, 4, 5])
            self.assertEqual(list(rows["seq"] - rows["dropped"]), list(range(1, len(rows) + 1)))

    def test_a_reboot_publishes_the_will_and_begins_a_new_sequence(self) -> None:
        began_ms = time.time_ns() // 1_000_000
        sensors = self.start("reboot")
        for _ in range(2):
            wait_for_readings(sensors, 2)
            self.lab.wait_until_recorded(sensors)
            self.lab.wait_for_status(sensors, "online")
            for sensor in sensors:
                sensor.kill()
            self.lab.wait_for_status(sensors, "offline")
            for sensor in sensors:
                sensor.start()
        for sensor in sensors:
            rows = self.lab.export(sensor.topic)
            self.assertEqual(list(rows.drop_duplicates("boot")["seq"])[:2], [1, 1])
            self.assertTrue(all(began_ms <= at <= time.time() * 1000 for at in rows["measured_ms"]))

    def test_an_idle_sensor_leaves_a_frozen_node(self) -> None:
        sensors = self.start("idle", interval_s=3600, timeout_s=4)
        for sensor in sensors:
            sensor.wait_for("^connected to")
        failures = [len(sensor.logged("retrying")) for sensor in sensors]
        self.node.freeze()
        for sensor, before in zip(sensors, failures, strict=True):
            sensor.wait_for("retrying", before + 1)

    def test_paho_without_a_broker_says_why_it_does_not_exit(self) -> None:
        [sensor] = self.start("waiting", kinds=("paho",), brokers=["127.0.0.1:1"])
        wait_for_readings([sensor], 2)
        sensor.child.send_signal(signal.SIGINT)
        sensor.wait_for(r"wait for a broker: [1-9].*again to exit")
        sensor.child.send_signal(signal.SIGINT)
        sensor.expect_exit(-signal.SIGINT)

    def test_paho_without_readings_exits_without_a_broker(self) -> None:
        [sensor] = self.start("empty", kinds=("paho",), brokers=["127.0.0.1:1"], interval_s=3600)
        sensor.wait_for("retrying")
        sensor.child.terminate()
        sensor.expect_exit(0)

    def test_paho_empties_its_buffer_before_it_exits(self) -> None:
        self.node.freeze()
        [sensor] = self.start("stop", kinds=("paho",))
        wait_for_readings([sensor], 5)
        sensor.child.terminate()
        self.node.resume()
        sensor.expect_exit(0)
        self.lab.wait_until_recorded([sensor])
        self.assertEqual(violations(self.lab.export(sensor.topic), [sensor]), [])
        self.lab.wait_for_status([sensor], "offline")
