"""Upgrades, reboots, repairs and grows a cluster that was installed by hand, under reference sensors.

Each command is interrupted at every step. In the end, the archive must have every reading.
"""

import os
import shlex
import shutil
import subprocess
from datetime import UTC, datetime
from pathlib import Path

from machines import (
    ADDRESSES,
    CONNECTION,
    HOSTS,
    SENSORS,
    TOP,
    add_users,
    as_root,
    boot,
    check_archive,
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

RULES = """acl = [
    { access = "allow", action = "all", filter = "lab/%u/#" },
    { access = "allow", action = "subscribe", filter = "lab/#", user = "sensor-0" },
]
"""
# A version that passes all checks, but cannot serve.
BROKEN = """#include <stdio.h>
int main(int count, char **words) { puts("quorate 9.9.9"); return words[1][0] != '-' && words[1][0] != 'c'; }
"""


def install_by_hand(old: str) -> None:
    build = TOP / "real-runtime/deploy/debian/build"
    boot(*HOSTS, package=succeed(f"env DPKG_DEB_COMPRESSOR_TYPE=none {build} {old} .").strip())
    Path("rules.toml").write_text(RULES)
    succeed(f"{old} prepare lab --acl rules.toml {' '.join(ADDRESSES)}")
    for host in HOSTS:
        succeed(f"scp -qr lab/node-{host} lab-{host}:")
        succeed(f"ssh lab-{host} 'sudo quorate install node-{host} && sudo systemctl restart quorate'")
    change = f"{old} limits {CONNECTION} unset bytes_per_second_max"
    wait_until("the cluster accepts settings", lambda: run(change).returncode == 0)
    add_users(old)
    succeed(f"{old} recorder {CONNECTION} lab/+/reading old.db --setup-only")


def recorded_since(time: str) -> int:
    return run(f"quorate export old.db --since {time}").stdout.count("\n") - 1


def upgrade_to_release(released: str) -> None:
    refuse("quorate upgrade lab --yes", "is older than c8cb122c", *HOSTS)
    succeed(f"strip -o released {released}")
    succeed("./released upgrade lab --binary released --yes")


def upgrade() -> None:
    subprocess.run(["cc", "-x", "c", "-o", "broken", "-"], input=BROKEN, text=True, check=True)
    as_root(3, "mount -t tmpfs -o size=9m full /var/lib/quorate")
    refuse("quorate upgrade lab --yes", "free some space", *HOSTS)
    as_root(3, "umount /var/lib/quorate")
    before = as_root(1, "quorate --version")
    failed = run("quorate upgrade lab --binary broken --yes")
    assert "runs its previous version again" in failed.stderr, failed.stdout + failed.stderr
    assert [as_root(host, "quorate --version") for host in HOSTS] == [before] * 3
    report(failed.stderr.strip())

    interrupt_each_step("quorate upgrade lab --yes")
    version = succeed("quorate --version")
    assert all(member["commit"] in version for member in query("members")["members"])
    assert "before-upgrade-from" in as_root(1, "ls /var/lib/quorate-backups")
    print(succeed(f"quorate members --wide {CONNECTION}"))


def maintain() -> None:
    recorder = subprocess.Popen(shlex.split("quorate recorder old.db"), stderr=subprocess.DEVNULL)
    wait_until("the sensors send", lambda: recorded_since("1d") > SENSORS)
    upgrade_to_release(os.environ["RELEASED"] + "/quorate")
    upgrade()

    # The archive takes over from the recorder.
    succeed(f"quorate archive {CONNECTION} add lab/+/reading")
    started = datetime.now(UTC).isoformat()
    wait_until("the recorder has passed that time", lambda: recorded_since(started) > 3 * SENSORS)
    recorder.terminate()
    recorder.wait()
    report(succeed(f"quorate archive {CONNECTION} import old.db").strip())

    for host in HOSTS:
        as_root(host, "touch /run/before-reboot")
    interrupt_each_step("quorate reboot lab --yes")
    assert not any("before-reboot" in as_root(host, "ls /run") for host in HOSTS)

    destroy(1)
    boot(1, 4)
    interrupt_each_step("quorate replace-host lab 192.0.2.1 --yes")


def main() -> None:
    install_by_hand(os.environ["OUTDATED"] + "/quorate")
    with fleet():
        maintain()
    check_archive()

    shutil.rmtree("lab")
    subprocess.run(["bash", "-ec", "\n".join(commands("guide/deploy.md", "A lost directory"))], check=True)
    interrupt_each_step("quorate add-host lab lab-4 --yes")
    members = query("members")
    assert [member["node"] for member in members["members"]] == [2, 3, 4, 5] and not members["faults"], (
        members
    )


if __name__ == "__main__":
    main()
