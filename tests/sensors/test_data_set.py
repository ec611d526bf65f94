"""Every reading of 100 sensors reaches pandas, while the nodes, the recorder and its disk fail."""

import errno
import json
import re
import subprocess
import time
import unittest
from pathlib import Path

import pandas as pd
from checker import violations
from harness import INTERPRETERS, Lab, Process, Sensor, end_measurements, wait_for_readings, wait_until

SENSORS_PER_KIND = 50
STARTING_MAX = 10
DISK_FULL = "disk is full"


class DataSet(unittest.TestCase):
    def test_no_reading_is_lost_and_only_resends_are_repeated(self) -> None:
        began = time.monotonic()
        names = [f"{kind}-{number}" for number in range(SENSORS_PER_KIND) for kind in INTERPRETERS]
        self.lab = Lab(names)
        self.sensors: list[Sensor] = []
        for name in names:
            self.sensors.append(
                self.lab.start_sensor(name, {"interval_s": 1.5, "timeout_s": 8}, is_paused=True)
            )
            # Too many starting interpreters would starve the nodes of a loaded host.
            self.sensors[-STARTING_MAX:][0].wait_for("^connected to")
        for sensor in self.sensors:
            sensor.pause_file.unlink()
        wait_for_readings(self.sensors, 1)
        self.lab.wait_until_recorded(self.sensors)

        for fault in [
            self.kill_node,
            self.freeze_node,
            self.stop_node,
            self.interrupt_recorder,
            self.fill_disk,
            self.kill_nodes_and_recorder,
        ]:
            print(f"{time.monotonic() - began:3.0f} s: {fault.__name__}", flush=True)
            fault()
            self.lab.wait_until_ready()
            self.lab.wait_until_recorded(self.sensors)

        # A repeat could still be on its way. A sensor reports its status only after its resend.
        self.lab.wait_for_status(self.sensors, "the measurement failed: .*")
        wait_until("the recorder's queue is empty", self.queues_are_empty)
        self.lab.recorder.stop()
        rows = self.lab.export()
        self.assertEqual(violations(rows, self.sensors), [])
        self.check_that_damage_is_detected(rows)
        readings = sum(len(sensor.values()) for sensor in self.sensors)
        resends = sum(len(sensor.resent()) for sensor in self.sensors)
        self.assertGreater(resends, 0, "no fault interrupted a publish")
        print(f"{readings} readings, none missing; {len(rows) - readings} repeats from {resends} resends")

    def kill_node(self) -> None:
        node = self.node_of_recorder()
        node.kill()
        self.record_new_readings()
        node.start()

    def freeze_node(self) -> None:
        node = self.node_of_recorder()
        node.freeze()
        self.record_new_readings()
        node.resume()

    def stop_node(self) -> None:
        node = self.node_of_recorder()
        node.stop()
        self.record_new_readings()
        node.start()

    def interrupt_recorder(self) -> None:
        """Freezes the recorder, and then ends it as soon as it writes some of its backlog."""
        recorder, wal = self.lab.recorder, self.lab.disk / "readings.db-wal"
        for end in [recorder.kill, recorder.stop]:
            self.lab.wait_until_recorded(self.sensors)
            recorder.freeze()
            wait_for_readings(self.sensors, 2)
            modified = wal.stat().st_mtime_ns
            recorder.resume()
            wait_until("the recorder writes", lambda old=modified: wal.stat().st_mtime_ns != old, 0.0005)
            end()
            wait_for_readings(self.sensors, 1)
            recorder.start()

    def fill_disk(self) -> None:
        """The recorder waits for space. If it is killed meanwhile, the waiting readings must come again."""
        recorder, filler = self.lab.recorder, self.lab.disk / "filler"
        for is_killed in [True, False]:
            self.lab.wait_until_recorded(self.sensors)
            self.fill_until_reported(filler, warnings=len(recorder.logged(DISK_FULL)))
            wait_for_readings(self.sensors, 1)
            if is_killed:
                recorder.kill()
                recorder.start()
                self.fill_until_reported(filler, warnings=0)
            filler.unlink()

    def fill_until_reported(self, filler: Path, warnings: int) -> None:
        """The recorder frees space by truncating its write-ahead log, so filling once is not enough."""

        def is_reported() -> bool:
            with self.assertRaises(OSError) as raised, filler.open("ab", buffering=0) as file:
                while True:
                    file.write(bytes(1 << 20))
            self.assertEqual(raised.exception.errno, errno.ENOSPC)
            return len(self.lab.recorder.logged(DISK_FULL)) > warnings

        wait_until("the recorder reports the full disk", is_reported)

    def kill_nodes_and_recorder(self) -> None:
        """The last readings are measured during this outage, so no later traffic flushes them."""
        processes = [*self.lab.nodes.values(), self.lab.recorder]
        for process in processes:
            process.kill()
        wait_for_readings(self.sensors, 1)
        end_measurements(self.sensors)
        for process in processes:
            process.start()

    def record_new_readings(self) -> None:
        """While a node is down, this ends only when its sensors and the recorder have failed over."""
        wait_for_readings(self.sensors, 1)
        self.lab.wait_until_recorded(self.sensors)

    def node_of_recorder(self) -> Process:
        hosts: list[str] = []

        def is_connected() -> bool:
            sockets = subprocess.check_output(["ss", "-tnp", "state", "established"], text=True)
            hosts.extend(re.findall(rf"([\d.]+):8883 .*pid={self.lab.recorder.child.pid},", sockets))
            return bool(hosts)

        wait_until("the recorder is connected", is_connected)
        return self.lab.nodes[hosts[0]]

    def queues_are_empty(self) -> bool:
        sessions = json.loads(self.lab.quorate("sessions", "list", "--json"))["items"]
        return len(sessions) > len(self.sensors) and all(session["messages"] == 0 for session in sessions)

    def check_that_damage_is_detected(self, rows: pd.DataFrame) -> None:
        sensor = self.sensors[0]
        own, last = rows["topic"] == sensor.topic, len(sensor.values())
        sent_once = own & (rows["seq"] == min(set(range(2, last)) - set(sensor.resent())))
        for damaged, expected in [
            (rows.loc[~(own & (rows["seq"] == 1))], ["missing"]),
            (rows.loc[~sent_once], ["missing"]),
            (rows.loc[~(own & (rows["seq"] == last))], ["missing"]),
            (rows.loc[~own], ["missing"] * last),
            (pd.concat([rows, rows.loc[sent_once]]), ["repeated"]),
            (rows.assign(value=rows["value"] + sent_once), ["missing", "never measured"]),
        ]:
            self.assertEqual([line.split(":")[0] for line in violations(damaged, self.sensors)], expected)
