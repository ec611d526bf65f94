"""Compares `export --every` and the plot with pandas, on random readings across a change of summer time.

Usage: summaries.py QUORATE CONFIG HTTP_ADDRESS SEEDS. The node must archive `lab/#`.
"""

import csv
import io
import json
import math
import random
import subprocess
import sys
import tempfile
import urllib.parse
import urllib.request
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pandas as pd

QUORATE, CONFIG, ADDRESS, SEEDS = sys.argv[1:]
ZONE = "Europe/Berlin"
# The days before the two changes.
FIRST_DAYS = [datetime(2025, 10, 25, tzinfo=ZoneInfo(ZONE)), datetime(2026, 3, 28, tzinfo=ZoneInfo(ZONE))]

# The lowest, the mean and the highest value and their number, by the Unix time at which the step starts.
Steps = dict[int, tuple[float, float, float, int]]


def quorate(*words: str) -> str:
    done = subprocess.run([QUORATE, *words, "--config", CONFIG], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def iso(seconds: int) -> str:
    return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%dT%H:%M:%S.000Z")


def measure(rng: random.Random, since: int, until: int) -> dict[int, float]:
    """Values by their time, in bursts and with silences. Some are outside the range."""
    values, time = {}, since - 3600
    while time < until + 3600:
        interval = rng.choice([2, 60, 600, 9000])
        for _ in range(rng.randint(1, 3 if interval > 600 else 30)):
            time += rng.randint(1, interval)
            values[time] = round(rng.uniform(-80, 3000), 2)
    return values


def send(rng: random.Random, topic: str, values: dict[int, float]) -> None:
    """Imports the values as single readings, lists and SenML packs. Many arrive late and out of order."""
    with tempfile.NamedTemporaryFile("w", suffix=".csv", newline="") as file:
        table = csv.writer(file)
        table.writerow(
            ["time", "topic", "payload", "payload_base64", "qos", "retain", "properties", "arrived"]
        )
        remaining = list(values.items())
        while remaining:
            count = rng.choice([1, 1, 5])
            part, remaining = remaining[:count], remaining[count:]
            objects = [
                {"measured_ms": time * 1000, "w": rng.choice([value, str(value)])} for time, value in part
            ]
            pack = [{"n": "w", "t": time, "v": value} for time, value in part]
            payload = rng.choice([objects[0] if count == 1 else objects, pack])
            last = part[-1][0]
            arrived = last + rng.choice([-30, 0, 0, 18_000, 80 * 86_400])
            table.writerow([iso(last), topic, json.dumps(payload), "", 1, "false", "", iso(arrived)])
        file.flush()
        quorate("archive", "import", file.name)


def summarize(values: dict[int, float], since: int, until: int, length: str, origin: str) -> Steps:
    """The steps that have values. A grid of seconds lets each value hold until the next one in its step."""
    seconds = pd.to_datetime(list(range(since, until)), unit="s", utc=True).tz_convert(ZONE)
    series = pd.Series(list(values.values()), pd.to_datetime(list(values), unit="s", utc=True)).reindex(
        seconds
    )
    steps = series.resample(length, origin=origin)
    means = steps.transform(lambda step: step.ffill()).resample(length, origin=origin).mean()
    starts = [int(start.timestamp()) for start in means.index.tolist()]
    figures = zip(
        steps.min().tolist(), means.tolist(), steps.max().tolist(), steps.count().tolist(), strict=True
    )
    return {start: step for start, step in zip(starts, figures, strict=True) if step[3] > 0}


def compare(name: str, found: Steps, expected: Steps) -> None:
    assert len(expected) > 1 and list(found) == list(expected), f"{name}: {list(found)} and {list(expected)}"
    for start, figures in expected.items():
        is_equal = all(math.isclose(a, b, abs_tol=1e-6) for a, b in zip(found[start], figures, strict=True))
        assert is_equal, f"{name}: the step at {iso(start)} has {found[start]}, and not {figures}"


def check(seed: int) -> None:
    rng, topic, first = random.Random(seed), f"lab/{seed}", FIRST_DAYS[seed % 2]
    since, until = int(first.timestamp()), int((first + timedelta(days=3)).timestamp())
    values = measure(rng, since, until)
    send(rng, topic, values)
    for length, pandas_length in [("15min", "15min"), ("1h", "1h"), ("1d", "1D")]:
        period = ["--since", str(since), "--until", str(until), "--time-zone", ZONE]
        rows = csv.DictReader(io.StringIO(quorate("export", topic, "--every", length, *period)))
        found = {
            int(datetime.fromisoformat(row["time"]).timestamp()): (
                float(row["min"]),
                float(row["mean"]),
                float(row["max"]),
                int(row["count"]),
            )
            for row in rows
            if row["count"] != "0"
        }
        compare(
            f"seed {seed}, --every {length}",
            found,
            summarize(values, since, until, pandas_length, "start_day"),
        )

    step = rng.choice([600, 1200, 3600])
    query = {"topic": topic, "field": "w", "since": since, "until": until, "steps": (until - since) // step}
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(
        f"http://{ADDRESS}/api/v1/archive/plot?{urllib.parse.urlencode(query)}", timeout=60
    ) as response:
        points = json.load(response)["points"]
    found = {
        it["time_ms"] // 1000 // step * step: (it["min"], it["mean"], it["max"], it["count"]) for it in points
    }
    compare(f"seed {seed}, plot", found, summarize(values, since, until, f"{step}s", "start"))


for number in range(int(SEEDS)):
    check(number)
