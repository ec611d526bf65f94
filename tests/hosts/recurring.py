"""Changes options and renews certificates, under reference sensors.

Each command is interrupted at every step. In the end, the archive must have every reading.
"""

import socket
import ssl
from pathlib import Path

from machines import (
    ADDRESSES,
    CONNECTION,
    HOSTS,
    add_users,
    as_root,
    boot,
    check_archive,
    commands,
    fleet,
    interrupt_each_step,
    refuse,
    report,
    run,
    succeed,
    wait_until,
)


def process_ids() -> list[str]:
    return [as_root(host, "systemctl show --value --property MainPID quorate") for host in HOSTS]


def configurations() -> list[str]:
    return [as_root(host, "cat /etc/quorate/quorate.toml") for host in HOSTS]


def served_certificates() -> set[bytes | None]:
    context = ssl.create_default_context(cafile="lab/certs/ca.crt")
    found: set[bytes | None] = set()
    for address in ADDRESSES:
        with context.wrap_socket(socket.create_connection((address, 8883)), server_hostname=address) as tls:
            found.add(tls.getpeercert(binary_form=True))
    return found


def change_options(command: str) -> None:
    refuse("quorate configure lab log.levle=debug --yes", "no such option", *HOSTS)
    refuse("quorate configure lab latency_budget_ms=soon --yes", "latency_budget_ms", *HOSTS)
    refuse("quorate configure lab limits.receive_max=0 --yes", "options: `limits.receive_max` cannot", *HOSTS)
    refuse("""quorate configure lab 'tls.listen=["192.0.2.1:8884"]'""", "sensor.json", *HOSTS)
    assert "nothing changed" in succeed("quorate configure lab --unset log.format --yes")
    refuse("quorate configure lab data=/tmp --yes", "cannot change one host at a time", *HOSTS)
    refuse("""quorate configure lab 'websocket.listen_tls=["192.0.2.77:8084"]' --yes""", "192.0.2.77", *HOSTS)

    before = configurations()
    as_root(1, "systemd-run -q --unit busy systemd-socket-activate --listen 0.0.0.0:8084 --accept true")
    websocket = """quorate configure lab 'websocket.listen_tls=["192.0.2.1:8084"]' --yes"""
    failed = run(websocket)
    assert "runs its previous configuration again" in failed.stderr, failed.stdout + failed.stderr
    assert configurations() == before
    report(failed.stderr.strip())
    as_root(1, "systemctl stop busy")
    succeed(websocket)
    for address in ADDRESSES:
        socket.create_connection((address, 8084)).close()

    before = process_ids()
    interrupt_each_step(f"{command} --yes")
    assert not set(process_ids()) & set(before)
    assert succeed(f"quorate config reload {CONNECTION}").count("no option has changed") == 3
    assert all("latency_budget_ms = 60" in text for text in configurations())
    assert "latency_budget_ms = 60" in Path("lab/node-3/quorate.toml").read_text()

    before = process_ids()
    succeed("quorate configure lab log.level=warn --yes")
    succeed("quorate configure lab --unset log.level --yes")
    assert process_ids() == before and not any("warn" in text for text in configurations())


def renew(command: str) -> None:
    before, old = process_ids(), served_certificates()
    interrupt_each_step(f"{command} --yes")
    assert process_ids() == before and not served_certificates() & old

    # The members notice an expired certificate when they next connect.
    names = ["node-1", "node-192.0.2.2", "node-3"]
    succeed(f"faketime -f -900d quorate certs lab/certs {' '.join(names)}")
    for host, name in zip(HOSTS, names, strict=True):
        certificate = Path(f"lab/certs/{name}.crt").read_text()
        as_root(host, f"echo '{certificate}' >/etc/quorate/node.crt; systemctl restart quorate")
    wait_until("the cluster has stopped", lambda: run("ssh lab-1 sudo quorate health").returncode != 0)
    before = process_ids()
    as_root(3, "systemctl stop ssh")
    partial = run(f"{command} --yes")
    assert "renewed 2 of 3 nodes" in partial.stderr, partial.stdout + partial.stderr
    wait_until("two nodes serve", lambda: run(f"quorate health {CONNECTION}").returncode == 0)
    as_root(3, "systemctl start ssh")
    print(succeed(f"{command} --yes"))
    assert process_ids() == before and len(served_certificates()) == 3


def main() -> None:
    boot(*HOSTS)
    succeed("quorate deploy lab lab-1 lab-2 lab-3 --yes")
    add_users("quorate")
    succeed(f"quorate acl {CONNECTION} add allow subscribe lab/# --user sensor-0")
    configure, renewal = commands("guide/operations.md", "Change an option", "Renew the certificates")
    with fleet():
        boot(2)
        succeed("quorate replace-host lab lab-2 --yes")
        change_options(configure)
        renew(renewal)
    check_archive()


if __name__ == "__main__":
    main()
