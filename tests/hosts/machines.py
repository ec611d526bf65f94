"""Controls the hosts of ci/hosts, and runs `quorate` on the workstation."""

import json
import os
import re
import shlex
import subprocess
import time
from collections.abc import Callable, Generator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

TOP = Path(__file__).resolve().parents[2]
# A line with which a command announces a step.
STEP = re.compile(r"(lab-\d|192\.0\.2\.\d): |creating |starting |sending ")
BEGAN = time.monotonic()
SENSORS = 20
HOSTS = (1, 2, 3)
ADDRESSES = [f"192.0.2.{host}" for host in HOSTS]
CONNECTION = "--connection lab/connection.toml"


def report(text: str) -> None:
    print(f"{time.monotonic() - BEGAN:4.0f} s  {text}", flush=True)


def boot(*hosts: int, package: str = "") -> None:
    """Replaces the hosts with empty machines."""
    commands = [[TOP / "tests/hosts/host", "boot", str(host), package] for host in hosts]
    with ThreadPoolExecutor() as pool:
        list(pool.map(subprocess.check_call, commands))


def destroy(host: int) -> None:
    subprocess.check_call([TOP / "tests/hosts/host", "destroy", str(host)])


def as_root(host: int, script: str) -> str:
    """Runs a script at the host's console."""
    command = ["podman", "exec", f"{os.environ['HOSTS']}-{host}", "sh", "-ec", script]
    return subprocess.check_output(command, text=True, stdin=subprocess.DEVNULL)


def state(host: int) -> str:
    """All that the commands can leave on a host, except the contents of its secrets and its data."""
    return as_root(
        host,
        r"""cd /; grep ^quorate: etc/passwd | cut -d: -f 1,6; cksum usr/bin/quorate 2>/dev/null || true
        find etc/quorate etc/systemd/system/*quorate* etc/systemd/system/*/quorate* usr/bin/*quorate* \
            usr/bin/.quorate* run/quorate-deploy var/lib/quorate* tmp/ var/tmp/ home/admin/ -maxdepth 1 \
            ! -path 'var/lib/quorate*/*' ! -name 'systemd-private*' ! -name '.sudo*' \
            -exec stat -c '%n %U %a' {} + 2>/dev/null | sort
        ls -d var/lib/quorate/node-* 2>/dev/null || true
        systemctl is-active quorate quorate-backup.timer || true""",
    )


def commands(page: str, *headings: str) -> list[str]:
    """The example commands in some sections of the manual."""
    sections = [
        part for part in (TOP / "docs" / page).read_text().split("\n## ") if part.startswith(headings)
    ]
    return re.findall(r"^\$ ((?:.*\\\n)*.*)", "\n".join(sections), re.MULTILINE)


def run(line: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(shlex.split(line), capture_output=True, text=True, timeout=600)


def succeed(line: str) -> str:
    result = run(line)
    assert result.returncode == 0, f"{line}:\n{result.stdout}{result.stderr}"
    return result.stdout


def query(line: str) -> dict[str, Any]:
    return json.loads(succeed(f"quorate {line} --connection lab/connection.toml --json"))


def wait_until(goal: str, is_reached: Callable[[], object], seconds: float = 120) -> None:
    deadline = time.monotonic() + seconds
    while not is_reached():
        assert time.monotonic() < deadline, f"timed out until {goal}"
        time.sleep(0.25)


def add_users(program: str) -> None:
    """Adds a user for each sensor of the fleet."""
    Path("users.csv").write_text("user\n" + "".join(f"sensor-{number}\n" for number in range(SENSORS)))
    succeed(f"{program} users {CONNECTION} import users.csv --yes")


@contextmanager
def fleet() -> Generator[None]:
    """Runs the reference sensors, which finally empty their buffers and write their counts to sent.json."""
    arguments = ["users-passwords.csv", "lab/certs/ca.crt", "sent.json", *(f"{it}:8883" for it in ADDRESSES)]
    sensors = subprocess.Popen(
        ["python", TOP / "tests/sensors/fleet.py", *arguments], stderr=subprocess.DEVNULL
    )
    yield
    sensors.terminate()
    assert sensors.wait(120) == 0


def check_archive() -> None:
    """Checks that all copies of the archive have every reading of the fleet."""
    urls = " ".join(f"https://{address}:9883" for address in ADDRESSES)
    check = f"python {TOP}/tests/sensors/check_archive.py users-passwords.csv sent.json {urls}"
    report(succeed(f"env SSL_CERT_FILE=lab/certs/ca.crt {check}").strip())


def refuse(line: str, message: str, *hosts: int) -> None:
    """Checks that a command fails with the message, and changes nothing, here or on the hosts."""

    def snapshot() -> object:
        return [state(host) for host in hosts], sorted(Path().rglob("*"))

    before, result = snapshot(), run(line)
    assert result.returncode != 0 and message in result.stderr, f"{line}:\n{result.stdout}{result.stderr}"
    assert snapshot() == before, f"{line} has changed something:\n{before}\n{snapshot()}"
    report(result.stderr.strip())


def interrupt_each_step(line: str) -> None:
    """Kills the command during its first step, repeats it and kills it during the next one, and so on."""
    seen: set[str] = set()
    while True:
        pipe = subprocess.PIPE
        with subprocess.Popen(shlex.split(line), stdout=pipe, stderr=subprocess.STDOUT, text=True) as process:
            output = ""
            for text in process.stdout or []:
                output += text
                # The checks change nothing, so they are interrupted at only one host.
                step = re.sub(r".*: (checking|trying) ", r"\1 ", text)
                if STEP.match(text) and step not in seen:
                    seen.add(step)
                    # This lets the step begin. Any other moment must be safe as well.
                    time.sleep(0.03)
                    process.kill()
                    break
        if process.returncode == 0:
            return report(f"{line}: interrupted at {len(seen)} steps, and finished")
        # The step of a killed command keeps its lock until it ends.
        assert process.returncode < 0 or "another run" in output, f"{line}:\n{output}"
