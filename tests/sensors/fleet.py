"""Runs a reference sensor for each user of a password list, until SIGTERM.

usage: fleet.py PASSWORDS_CSV CA_FILE RESULT_JSON HOST:PORT...

The sensors then deliver their buffers, and the result has the number of readings that each one has measured.
"""

import csv
import json
import signal
import sys
import threading
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "real-runtime/examples/sensors"))

import paho_sensor  # pyright: ignore[reportMissingImports]


def main(passwords: str, ca_file: str, result: str, *brokers: str) -> None:
    with open(passwords, encoding="utf-8-sig") as file:
        logins = [row[:2] for row in csv.reader(file)][1:]
    measured = {name: 0 for name, _ in logins}

    def measure() -> dict[str, float]:
        measured[threading.current_thread().name] += 1
        return {"celsius": 21.5}

    paho_sensor.measure = measure
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    sensors, threads = [], []
    for name, password in logins:
        sensor = paho_sensor.Sensor({"name": name, "password": password, "ca_file": ca_file, "interval_s": 1})
        sensors.append(sensor)
        threads.append(threading.Thread(target=sensor.sample, name=name))
        threads.append(threading.Thread(target=sensor.deliver, args=[list(brokers)]))
    for thread in threads:
        thread.start()
    signal.sigwait([signal.SIGTERM])
    for sensor in sensors:
        sensor.stopping.set()
    for thread in threads:
        thread.join()
    Path(result).write_text(json.dumps(measured))


if __name__ == "__main__":
    main(*sys.argv[1:])
