//! The order in which backups, queues and the archive give way on one small disk.

use broker_core::internal::base::rng::Rng;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::ops::Range;
use std::process::Command;
use tests::small_disk::SmallDisk;
use tests::{
    Client, ConnectExt as _, Process, Workdir, eventually, poll_until, qos1, quorate_binary, run, succeed, v5,
};

const READING_BYTES: usize = 1 << 16;

/// A standalone node that archives `lab/#` on a small disk.
struct SmallDiskNode {
    node: Process,
    address: SocketAddr,
    dir: Workdir,
    disk: SmallDisk,
}

impl SmallDiskNode {
    fn start(disk_mib: u32) -> Option<Self> {
        SmallDiskNode::start_with(disk_mib, |disk, _| format!("data = '{disk}/data'"))
    }

    /// `config` gets the mount point, and a directory on a large disk.
    fn start_with(disk_mib: u32, config: fn(&str, &str) -> String) -> Option<Self> {
        let (disk, dir) = (SmallDisk::mount(disk_mib)?, Workdir::new());
        dir.write(
            "q.toml",
            format!(
                "listen = ['127.0.0.1:0']\n{}",
                config(&disk.folder().to_string_lossy(), &dir.path("data").to_string_lossy())
            ),
        );
        let mut node = Process::start(&mut command(&disk, &dir, "serve"));
        let lab = SmallDiskNode { address: node.address(), node, dir, disk };
        succeed(&mut lab.quorate("archive add lab/#"));
        Some(lab)
    }

    fn quorate(&self, line: &str) -> Command {
        command(&self.disk, &self.dir, line)
    }

    /// Publishes the `numbers` until one is refused, and returns the count of the accepted ones.
    fn publish(&self, topic: &str, numbers: Range<usize>) -> usize {
        let mut sensor = Client::connect(self.address, v5("sensor"));
        numbers.take_while(|number| sensor.offer(qos1(topic, incompressible(*number)))).count()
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

/// A payload that takes its full size in a block.
fn incompressible(seed: usize) -> Vec<u8> {
    let mut rng = Rng::from_seed(seed as u64);
    (0..READING_BYTES / 8).flat_map(|_| rng.next_u64().to_le_bytes()).collect()
}

fn command(disk: &SmallDisk, dir: &Workdir, line: &str) -> Command {
    let mut command = disk.command(quorate_binary());
    command.args(line.split(' ')).arg("--config").arg(dir.path("q.toml"));
    command
}

#[test]
fn a_forgotten_session_gives_way_before_the_archive() {
    let Some(lab) = SmallDiskNode::start(400) else { return };
    Client::connect(lab.address, v5("laptop").durable()).subscribe_and_leave("#");
    lab.publish("camera/1", 0..4_200);
    lab.record(0..1_500);
}

#[test]
fn a_backup_without_room_for_the_archive_saves_the_rest_and_takes_no_space() {
    let Some(lab) = SmallDiskNode::start(400) else { return };
    lab.record(0..2_300);
    let saved = lab.disk.folder().join("saved");
    let backup = run(&mut lab.quorate(&format!("backup --keep 2 {}/", saved.display())));
    backup.assert_failure(3, "too little free");
    let files = succeed(lab.disk.command("ls".as_ref()).arg("-A").arg(saved)).stdout;
    assert!(
        files.contains(".backup") && files.contains(".quorate-failed") && !files.contains(".db"),
        "{files}"
    );
    lab.record(2_300..2_400);
}

#[test]
fn a_stopped_archive_refuses_readings_until_it_has_room_and_loses_none() {
    let Some(mut lab) = SmallDiskNode::start_with(160, |disk, data| {
        format!("data = '{data}'\narchive.directory = '{disk}/archive'")
    }) else {
        return;
    };
    let mut accepted = 0;
    while let count @ 1.. = lab.publish("lab/spectrum", accepted..accepted + 50) {
        accepted += count;
        lab.status_with(accepted);
        assert!(accepted < 2_560, "the disk cannot hold that many");
    }
    let status = lab.status_with(accepted);
    assert!(accepted > 1_800 && status["gaps"][0]["reason"] == "disk_budget", "{accepted}: {status}");
    lab.node.expect_log("publishes that nobody else takes may be refused");
    let export = succeed(&mut lab.quorate("export lab/freezer"));
    assert!(export.stderr.contains("disk budget"), "{export:?}");

    let mut viewer = Client::connect(lab.address, v5("viewer"));
    viewer.subscribe("lab/door");
    assert_eq!([lab.publish("lab/door", 0..1), lab.publish("lab/freezer", 0..1)], [1, 0]);

    succeed(&mut lab.quorate("archive delete lab/spectrum --yes"));
    eventually(|| lab.publish("lab/freezer", 0..1) == 1);
    assert_eq!(succeed(&mut lab.quorate("export lab/freezer")).stdout.lines().count(), 2);
}
