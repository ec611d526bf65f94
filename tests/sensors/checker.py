"""Compares an export with the sensors' own logs."""

from collections import Counter

import pandas as pd
from harness import Sensor


def violations(rows: pd.DataFrame, sensors: list[Sensor]) -> list[str]:
    """Each measured value must have a row with its sequence number, and at most one more for each resend."""
    stored = Counter(zip(rows["topic"], rows["seq"], rows["value"], strict=True))
    found = []
    for sensor in sensors:
        resends = Counter(sensor.resent())
        for seq, value in enumerate(sensor.values(), 1):
            copies, sends = stored.pop((sensor.topic, seq, value), 0), 1 + resends[seq]
            if copies == 0:
                found.append(f"missing: {sensor.topic} {seq}")
            elif copies > sends:
                found.append(f"repeated: {sensor.topic} {seq} (rows: {copies}, sends: {sends})")
    return found + [f"never measured: {topic} {seq} with value {value}" for topic, seq, value in stored]
