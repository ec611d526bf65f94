"""Reads the archive of each node with pandas, and checks that it has every reading of fleet.py.

usage: check_archive.py PASSWORDS_CSV RESULT_JSON URL...

The first user of the list must be allowed to subscribe to all readings. For HTTPS, set SSL_CERT_FILE.
"""

import base64
import csv
import json
import sys
from pathlib import Path

import pandas as pd


def main(passwords: str, result: str, *urls: str) -> None:
    with open(passwords, encoding="utf-8-sig") as file:
        user, password = list(csv.reader(file))[1][:2]
    login = {"Authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()}
    query = "/api/v1/archive/readings?filter=lab/%2B/reading&fields=seq"
    first, *others = [pd.read_csv(url + query, storage_options=login) for url in urls]
    if not all(first.equals(other) for other in others):
        sys.exit(f"the exports differ; they have {[len(rows) for rows in [first, *others]]} rows")
    measured: dict[str, int] = json.loads(Path(result).read_text())
    for name, count in measured.items():
        found = set(first.loc[first["topic"] == f"lab/{name}/reading", "seq"])
        if count == 0 or found != set(range(1, count + 1)):
            missing = sorted(set(range(1, count + 1)) - found)
            sys.exit(f"{name} has measured {count} readings, and lacks {missing}")
    total = sum(measured.values())
    print(f"{len(urls)} identical exports: {len(measured)} sensors, {total} readings, none missing", end="")
    print(f", {len(first) - total} resent")


if __name__ == "__main__":
    main(*sys.argv[1:])
