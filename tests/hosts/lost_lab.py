"""Rebuilds a lab from its directory and a backup, under reference sensors.

Each command is interrupted at every step. The archive must lack only what the lost hosts had
acknowledged after the backup.
"""

import io
import json
import re
import shutil
import subprocess
from datetime import UTC, datetime
from pathlib import Path

import pandas as pd
from machines import (
    ADDRESSES,
    CONNECTION,
    HOSTS,
    SENSORS,
    add_users,
    as_root,
    boot,
    commands,
    destroy,
    fleet,
    interrupt_each_step,
    query,
    refuse,
    report,
    run,
    succeed,
    wait_until,
)

OPTIONS = {"latency_budget_ms": 60, "limits.queue_messages_max": 5000, "storage.sync_delay_max_ms": 100}


def readings() -> pd.DataFrame:
    export = f"quorate export {CONNECTION} lab/+/reading --fields seq,measured_ms"
    return pd.read_csv(io.StringIO(succeed(export)))


def now_ms() -> float:
    return datetime.now(UTC).timestamp() * 1000


def wait_for_all_sensors() -> None:
    began_ms = now_ms()

    def count() -> int:
        rows = readings()
        return len(set(rows[rows["measured_ms"] > began_ms]["topic"]))

    wait_until("all sensors send", lambda: count() == SENSORS)


def has_options(host: int) -> bool:
    text = as_root(host, "cat /etc/quorate/quorate.toml")
    return all(f"{option.split('.')[-1]} = {value}" in text for option, value in OPTIONS.items())


def rebuild_under_sensors() -> tuple[str, pd.DataFrame, float]:
    """Returns the command for the rebuild, the readings before the backup, and the time of the loss."""
    wait_for_all_sensors()
    boot(2)
    succeed("quorate replace-host lab lab-2 --yes")
    assert has_options(2)
    before_backup = readings()
    as_root(1, "systemctl start quorate-backup")
    fetch, rebuild = commands("guide/recovery.md", "All machines are lost")
    subprocess.run(["bash", "-ec", fetch], check=True)
    rebuild = rebuild.replace(
        "quorate-20270108T031207.415Z.backup", max(Path("backups").glob("*.backup")).name
    )
    wait_for_all_sensors()
    refuse(f"{rebuild.replace('lab-1 lab-2 lab-3', 'lab-4')} --yes", "still runs at", 4)
    refuse(f"{rebuild} --yes", "still runs here", *HOSTS)
    for host in HOSTS:
        as_root(host, "iptables -A INPUT -j DROP; systemctl kill --signal KILL quorate")
    lost_ms = now_ms()
    boot(*HOSTS)
    for host in HOSTS:
        as_root(host, "iptables -F")

    Path("backups").rename("saved")
    shutil.copytree("saved", "backups", ignore=shutil.ignore_patterns("archive-*"))
    refuse(f"{rebuild} --yes", "leaves out all readings", *HOSTS)
    shutil.copytree("saved", "backups", dirs_exist_ok=True)
    refuse("quorate deploy lab lab-1 lab-2 lab-3 --restore other.backup --yes", "another cluster", *HOSTS)
    plan = run(rebuild).stdout
    counts = re.search(rf"with {SENSORS} users and ([\d,]+) readings; its archive \w+ is that of lab", plan)
    assert counts and int(counts[1].replace(",", "")) >= len(before_backup), plan
    report(counts[0])
    interrupt_each_step(f"{rebuild} --yes")
    wait_for_all_sensors()
    assert "await_restore" not in as_root(3, "cat /etc/quorate/quorate.toml")
    assert has_options(3)
    succeed(f"{rebuild} --yes")
    older = min(Path("backups").glob("*.backup"))
    refuse(f"quorate deploy lab lab-1 lab-2 lab-3 --restore {older} --yes", "still runs here", *HOSTS)
    return rebuild, before_backup, lost_ms


def check_export(before_backup: pd.DataFrame, lost_ms: float) -> None:
    rows = readings()
    measured: dict[str, int] = json.loads(Path("sent.json").read_text())
    lost = 0
    for name, count in measured.items():
        own = rows[rows["topic"] == f"lab/{name}/reading"].set_index("seq")["measured_ms"].to_dict()
        missing = sorted(set(range(1, count + 1)) - set(own))
        saved = max(before_backup[before_backup["topic"] == f"lab/{name}/reading"]["seq"])
        assert missing and missing == list(range(missing[0], missing[-1] + 1)), f"{name} lacks {missing}"
        assert saved < missing[0], f"{name} lacks {missing}, but the backup had {saved}"
        # A sensor measures once a second, so it has kept every reading from the loss on.
        assert own[missing[-1] + 1] < lost_ms + 1500, f"{name} lacks {missing}, which it had kept"
        lost += len(missing)
    gaps = [copy["status"]["gaps"] for copy in query("archive")["copies"]]
    assert all(gaps), gaps
    report(f"{len(rows)} readings, and a gap of {lost} between the backup and the loss")
    print(succeed(f"quorate archive {CONNECTION}"))


def rebuild_elsewhere(rebuild: str) -> None:
    for host in HOSTS:
        destroy(host)
    refuse("quorate deploy lab lab-4 --yes", "add --restore", 4)
    succeed(f"{rebuild.replace('lab-1 lab-2 lab-3', 'lab-4')} --yes")
    assert len(set(readings()["topic"])) == SENSORS
    assert not any(address in Path("lab/connection.toml").read_text() for address in ADDRESSES)
    report("a single node at another address has the readings")


def main() -> None:
    boot(*HOSTS, 4)
    succeed("quorate deploy other lab-4 --yes")
    succeed("quorate backup --connection other/connection.toml other.backup")
    boot(4)
    succeed("quorate deploy lab lab-1 lab-2 lab-3 --yes")
    identity = [Path("lab", name).read_text() for name in ["certs/ca.crt", "admin-token"]]
    succeed("quorate configure lab --yes " + " ".join(f"{name}={value}" for name, value in OPTIONS.items()))
    add_users("quorate")
    with fleet():
        rebuild, before_backup, lost_ms = rebuild_under_sensors()
    check_export(before_backup, lost_ms)
    rebuild_elsewhere(rebuild)
    assert [Path("lab", name).read_text() for name in ["certs/ca.crt", "admin-token"]] == identity


if __name__ == "__main__":
    main()
