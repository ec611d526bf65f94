"""Deploys to empty machines: the refusals, the commands of the guide, and the same under interruptions."""

import json
import os
import pty
import shlex
import shutil
import ssl
import subprocess
import urllib.request
from pathlib import Path

from machines import (
    HOSTS,
    as_root,
    boot,
    commands,
    interrupt_each_step,
    query,
    refuse,
    report,
    run,
    state,
    succeed,
    wait_until,
)

PASSWORD = "--sudo-password-file ../sudo-password"
DEPLOY = f"quorate deploy lab lab-1 lab-2 lab-3 --yes {PASSWORD}"


def boot_lab() -> None:
    """On lab-2, sudo needs a password. On lab-3, the package has started an empty node.

    The startup file on lab-1 prints an unfinished line, and starts another shell.
    """
    boot(1, 2)
    boot(3, package=os.environ["PACKAGE"])
    as_root(1, "echo 'printf welcome; exec sh' >/home/admin/.bashrc")
    as_root(2, "echo 'admin ALL = ALL' >/etc/sudoers.d/admin")


def check_refusals() -> None:
    refuse(DEPLOY.replace("lab-3", "wrong-key"), "Permission denied", *HOSTS)
    refuse(DEPLOY.replace(PASSWORD, ""), "sudo needs a password", *HOSTS)
    refuse(DEPLOY.replace("lab-3", "lab-3=192.0.2.77"), "one of the host's own addresses", *HOSTS)
    refuse(f"faketime -f +2h {DEPLOY}", "behind this computer's", *HOSTS)
    refuse(DEPLOY.replace("--yes", ""), "pass --yes", *HOSTS)
    for host, cause, message, remedy in [
        (
            2,
            "mkdir /var/lib/quorate; mount -t tmpfs -o size=9m full /var/lib/quorate",
            "free some space",
            "umount /var/lib/quorate; rmdir /var/lib/quorate",
        ),
        (
            2,
            "systemd-run -q --unit busy systemd-socket-activate --listen 0.0.0.0:8883 --accept true",
            "already in use",
            "systemctl stop busy",
        ),
        (
            1,
            "cp /home/admin/.bashrc /root; echo 'cat >/dev/null' >/home/admin/.bashrc",
            "the start of the shell has not finished",
            "cp /root/.bashrc /home/admin",
        ),
        (1, "mkdir -p /var/lib/quorate/node-1/x", "has the data of a node", "rm -r /var/lib/quorate"),
        (3, "mosquitto_pub -q 1 -r -t a -m 1", "has the data of a node", "mosquitto_pub -q 1 -r -t a -n"),
        (3, "iptables -A INPUT -p tcp --dport 7001 -j REJECT", "cannot reach 192.0.2.3:7001", "iptables -F"),
    ]:
        as_root(host, cause)
        refuse(DEPLOY, message, *HOSTS)
        as_root(host, remedy)


def run_in_terminal(line: str, answers: dict[str, str]) -> str:
    terminal, device = pty.openpty()
    process = subprocess.Popen(shlex.split(line), stdin=device, stdout=device, stderr=device)
    os.close(device)
    output = ""
    try:
        while True:
            output += os.read(terminal, 4096).decode()
            for prompt in [prompt for prompt in answers if output.endswith(prompt)]:
                os.write(terminal, answers.pop(prompt).encode() + b"\n")
    except OSError:
        assert process.wait() == 0 and not answers, output
    return output


def has_history(address: str, topic: str) -> bool:
    """Whether the route of the dashboard's History has a point."""
    url = f"https://{address}:9883/api/v1/archive/plot?topic={topic}&field=celsius"
    login = {"Authorization": "Bearer " + Path("lab/admin-token").read_text().strip()}
    context = ssl.create_default_context(cafile="lab/certs/ca.crt")
    with urllib.request.urlopen(urllib.request.Request(url, headers=login), context=context) as response:
        return bool(json.load(response)["points"])


def follow_the_guide() -> None:
    deploy, add_sensor, sensor = commands("guide/deploy.md", "Start the cluster", "Connect a sensor")
    output = run_in_terminal(deploy, {"sudo on lab-2: ": "open sesame", "[y/N] ": "y"})
    print(output + succeed(add_sensor))
    with subprocess.Popen(shlex.split(sensor)) as process:
        try:
            wait_until("the history has a reading", lambda: has_history("192.0.2.3", "lab/freezer/reading"))
        finally:
            process.kill()
    report("three commands have led to a reading in the history")
    script = "\n".join(commands("guide/deploy.md", "Look at the readings"))
    answers = {"Password: ": "wonder", "Repeat the password: ": "wonder"}
    print(run_in_terminal(shlex.join(["bash", "-ec", script]), answers))
    export = "quorate export --connection lab/connection.toml --user alice"
    assert "lab/freezer/reading" in succeed(f"env QUORATE_PASSWORD=wonder {export}")

    secrets = ["open sesame", Path("lab/certs/ca.key").read_text().splitlines()[1]]
    secrets += [Path(f"lab/node-1/{name}").read_text().strip() for name in ["admin-token", "cluster-secret"]]
    for host in HOSTS:
        log = as_root(host, "journalctl --no-pager; ps axww")
        assert "sudo" in log and not any(secret in log + output for secret in secrets)
        assert secrets[1] not in as_root(host, "cat /etc/quorate/*")


def check_existing_cluster() -> None:
    succeed("ssh lab-1 'sudo quorate add-sensor fridge && test -r fridge/sensor.json'")
    refuse(DEPLOY.replace("deploy lab", "deploy lost"), "is not from lost", *HOSTS)
    refuse(f"quorate replace-host lab lab-2 --yes {PASSWORD}", "is running, so it is not replaced", *HOSTS)
    # This run waits for its confirmation.
    terminal, device = pty.openpty()
    with subprocess.Popen(shlex.split(f"quorate reboot lab {PASSWORD}"), stdin=device, stderr=device):
        question = b""
        while b"Continue?" not in question:
            question += os.read(terminal, 4096)
        refuse(f"quorate reboot lab --yes {PASSWORD}", "another run", *HOSTS)
        os.write(terminal, b"n\n")

    # A node that has lost only its data keeps its installation.
    as_root(2, "systemctl stop quorate; rm -r /var/lib/quorate/node-2")
    interrupt_each_step(f"quorate replace-host lab lab-2 --yes {PASSWORD}")
    assert [member["node"] for member in query("members")["members"]] == [1, 3, 4]
    assert "192.0.2.2" in as_root(1, "quorate members --wide")

    boot(3, 4)
    refuse(DEPLOY, "quorate replace-host lab lab-3", *HOSTS)
    refuse(f"faketime -f +2h quorate replace-host lab lab-3 --yes {PASSWORD}", "behind this computer's", 3)
    refuse(f"quorate replace-host lab lab-3 wrong-key --yes {PASSWORD}", "Permission denied", 3)
    as_root(3, "systemd-run -q --unit busy systemd-socket-activate --listen 0.0.0.0:7001 --accept true")
    refuse(f"quorate replace-host lab lab-3 --yes {PASSWORD}", "already in use", 3)
    as_root(3, "systemctl stop busy; mkdir -p /var/lib/quorate/node-3/x")
    refuse(f"quorate replace-host lab lab-3 --yes {PASSWORD}", "has the data of a node", 3)
    as_root(3, "rm -r /var/lib/quorate")
    succeed(f"quorate replace-host lab lab-3 behind-jump --yes {PASSWORD}")
    assert "192.0.2.3" not in Path("lab/connection.toml").read_text()
    report("a host behind a jump host has replaced lab-3")


def check_single_node() -> None:
    shutil.rmtree("lab")
    deploy = "quorate deploy lab lab-3 --keep 30d --yes"
    as_root(3, "mkdir /var/lib/quorate-backups; mount -t tmpfs -o nr_inodes=1 full /var/lib/quorate-backups")
    failed = run(deploy)
    assert "cannot take a backup" in failed.stderr, failed.stdout + failed.stderr
    as_root(3, "umount /var/lib/quorate-backups")
    succeed(deploy)
    succeed("quorate add-sensor lab oven")
    succeed("quorate reboot lab --yes")
    assert "keep" in succeed("quorate upgrade lab --yes")
    assert query("archive")["policy"]["filters"][0]["keep_s"] == 30 * 86_400

    # The backup before an upgrade has the latest readings.
    succeed("quorate publish --connection lab/connection.toml lab/oven/reading 180.5")
    succeed("scp -q lab-3:/usr/bin/quorate rebuilt")
    with open("rebuilt", "ab") as program:
        program.write(b"\0")
    succeed("quorate upgrade lab --binary rebuilt --yes")
    assert "180.5" in as_root(3, "quorate export /var/lib/quorate-backups/archive-*.db")
    report("one host gives a single node")


def check_both_ip_versions() -> None:
    """SSH reaches lab-1 by IPv6, at a name that means loopback there. The others have IPv4 addresses."""
    shutil.rmtree("lab")
    boot(1, 2, 3, 4)
    for host in [1, 2, 4, 9]:
        namespace = f"{os.environ['HOSTS']}-{host}"
        succeed(f"ip -n {namespace} address add 2001:db8::{host}/64 dev eth0 nodad")
    print(succeed("quorate deploy lab by-ipv6 lab-2 lab-3 --yes"))
    succeed("quorate add-host lab lab-4 --yes")
    succeed("quorate add-sensor lab dual")
    settings = json.loads(Path("dual/sensor.json").read_text())
    assert sorted(settings["brokers"]) == [f"192.0.2.{host}:8883" for host in [1, 2, 3, 4]], settings
    login = f"-u dual -P {settings['password']} --cafile lab/certs/ca.crt"
    for address in [f"{network}{host}" for network in ["192.0.2.", "2001:db8::"] for host in [1, 2, 4]]:
        succeed(f"mosquitto_pub -h {address} -p 8883 {login} -q 1 -t lab/dual/reading -m 1")
    assert query("health --url https://[2001:db8::4]:9883")["is_ready"]
    report("hosts with both kinds of address serve both")


def main() -> None:
    Path("../sudo-password").write_text("open sesame\n")
    boot_lab()
    check_refusals()
    follow_the_guide()
    expected = [state(host) for host in HOSTS]

    boot_lab()
    shutil.rmtree("lab")
    interrupt_each_step(DEPLOY)
    assert [state(host) for host in HOSTS] == expected, f"{expected}\n{[state(host) for host in HOSTS]}"
    archive = query("archive")
    assert [copy["status"]["readings"] for copy in archive["copies"]] == [0, 0, 0], archive
    assert archive["policy"]["deletions"] == [], archive
    check_existing_cluster()
    check_single_node()
    check_both_ip_versions()


if __name__ == "__main__":
    main()
