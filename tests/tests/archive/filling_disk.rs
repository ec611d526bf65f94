//! The order in which backups, queues and the archive give way on one small disk.

use serde_json::{Value, json};
use std::net::SocketAddr;
use std::ops::Range;
use std::process::Command;
use tests::small_disk::SmallDisk;
use tests::{Client, ConnectExt as _, Process, Workdir, poll_until, qos1, quorate_binary, run, succeed, v5};

const READING_BYTES: usize = 1 << 16;

/// A standalone node that archives `lab/#` on a small disk.
struct Lab {
    _node: Process,
    address: SocketAddr,
    dir: Workdir,
    disk: SmallDisk,
}

impl Lab {
    fn start(disk_mib: u32) -> Option<Self> {
        let (disk, dir) = (SmallDisk::mount(disk_mib)?, Workdir::new());
        dir.write("q.toml", format!("data = '{}/data'\nlisten = ['127.0.0.1:0']", disk.folder().display()));
        let mut node = Process::start(&mut command(&disk, &dir, "serve"));
        let lab = Lab { address: node.address(), _node: node, dir, disk };
        succeed(&mut lab.quorate("archive add lab/#"));
        Some(lab)
    }

    fn quorate(&self, line: &str) -> Command {
        command(&self.disk, &self.dir, line)
    }

    /// Publishes the `numbers` until one is refused, and returns the count of the accepted ones.
    fn publish(&self, topic: &str, numbers: Range<usize>) -> usize {
        let mut sensor = Client::connect(self.address, v5("sensor"));
        let padding = " ".repeat(READING_BYTES - 16);
        numbers.take_while(|number| sensor.offer(qos1(topic, format!("{number}{padding}")))).count()
    }

    /// The status of the copy, once it has at least this many `readings`.
    fn status_with(&self, readings: usize) -> Value {
        let status = || {
            let output = succeed(&mut self.quorate("archive --json")).stdout;
            serde_json::from_str::<Value>(&output).expect(&output)["copies"][0]["status"].take()
        };
        poll_until(status, |status| status["readings"].as_u64() >= Some(readings as u64))
    }

    /// Publishes the next readings at the archive's pace, and asserts that it records all without a gap.
    fn record(&self, numbers: Range<usize>) {
        for first in numbers.step_by(100) {
            assert_eq!(self.publish("lab/spectrum", first..first + 100), 100, "from {first}");
            assert_eq!(self.status_with(first + 100)["gaps"], json!([]), "from {first}");
        }
    }
}

fn command(disk: &SmallDisk, dir: &Workdir, line: &str) -> Command {
    let mut command = disk.command(quorate_binary());
    command.args(line.split(' ')).arg("--config").arg(dir.path("q.toml"));
    command
}

#[test]
fn a_forgotten_session_gives_way_before_the_archive() {
    let Some(lab) = Lab::start(400) else { return };
    let mut laptop = Client::connect(lab.address, v5("laptop").durable());
    laptop.subscribe("#");
    laptop.disconnect();
    lab.publish("camera/1", 0..4_200);
    lab.record(0..1_500);
}

#[test]
fn a_backup_without_room_for_the_archive_saves_the_rest_and_takes_no_space() {
    let Some(lab) = Lab::start(400) else { return };
    lab.record(0..2_300);
    let saved = lab.disk.folder().join("saved");
    let backup = run(&mut lab.quorate(&format!("backup --keep 2 {}/", saved.display())));
    assert!(backup.status.code() == Some(3) && backup.stderr.contains("too little free"), "{backup:?}");
    let files = succeed(lab.disk.command("ls".as_ref()).arg("-A").arg(saved)).stdout;
    assert!(
        files.contains(".backup") && files.contains(".quorate-failed") && !files.contains(".db"),
        "{files}"
    );
    lab.record(2_300..2_400);
}
