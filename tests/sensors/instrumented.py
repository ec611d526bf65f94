"""Runs a reference sensor with its own `measure`, as a user would. It works in CPython and MicroPython.

Each value is logged, so the tests know the readings without trusting the sensor's sequence numbers.
Measurements fail while the file `paused` exists, and raise an unexpected exception if `broken` does.

usage: instrumented.py FOLDER MODULE
"""

import os
import sys


def measure() -> dict[str, float]:
    if "paused" in os.listdir("."):
        raise OSError("paused")
    if "broken" in os.listdir("."):
        raise RuntimeError("broken")
    value = int.from_bytes(os.urandom(4), "big")
    sys.stderr.write(f"measured {value}\n")
    return {"value": value}


sys.path.insert(0, sys.argv[1])
sensor = __import__(sys.argv[2])
sensor.__dict__["measure"] = measure
sensor.main()
