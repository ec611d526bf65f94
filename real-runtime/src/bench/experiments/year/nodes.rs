//! The three machines of the year. They run the output of `quorate prepare`, with small limits.
//!
//! They have TLS and a password. The limits are 128 MiB of memory, 1,000 sessions, 1,000 retained messages, 3,600
//! messages in a queue, and a snapshot for each MiB of log.

use super::calendar::{DAY_S, SimulatedCalendar};
use super::history::NODES;
use crate::experiments::brokers::Brokers;
use crate::experiments::brokers::commands::run;
use crate::experiments::{failed, failure};
use quorate_common::backup_directory;
use quorate_common::error::Failure;
use quorate_process::loopback::free_hosts;
use quorate_process::{FakeClock, Node, Signal};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;

/// The only user. The prepared access rules give it the topics below its name.
pub(super) const USER: &str = "year";
const BACKUPS_KEPT: usize = 7;
/// A position in the first chunk of a snapshot, and in the first record of a log segment.
const ROT_OFFSETS: [(&str, u64); 2] = [("snapshot-", 72), ("wal-", 516)];

/// The settings that depend on the length of the run.
pub(super) struct SoakSettings {
    pub(super) queue_messages_max: usize,
    pub(super) backup_interval_days: u32,
    pub(super) certificate_days: u32,
}

/// The cluster, with its clocks, certificates and backups.
pub(super) struct SoakCluster {
    pub(super) cluster: Brokers,
    clocks: Vec<FakeClock>,
    pub(super) calendar: Arc<SimulatedCalendar>,
}

impl SoakCluster {
    pub(super) async fn start(settings: &SoakSettings, password_hash: &str) -> Result<Self, Failure> {
        if !FakeClock::is_available() {
            return Err(failed("shift a clock", "libfaketime has no effect; install `faketime`"));
        }
        let mut cluster = Brokers::quorate(None)?;
        cluster.write("passwords", &format!("{USER}:{password_hash}\n")).map_err(failure)?;
        let backups = cluster.path("backups");
        fs::create_dir(&backups).map_err(|error| failed("write to a temporary directory", error))?;
        cluster.prepare(".", "", &free_hosts::<NODES>().map_err(failure)?)?;
        let hours = 24 * settings.backup_interval_days + 6;
        let backup_table = format!("\n[backup]\ndirectory = {backups:?}\nage_hours_max = {hours}\n");
        cluster[0].configure(&backup_table).map_err(failure)?;
        cluster.configure(&limits(settings))?;
        let clocks: io::Result<_> = cluster.iter_mut().map(Node::add_clock).collect();
        let clocks = clocks.map_err(|error| failed("shift a clock", error))?;
        let calendar = Arc::new(SimulatedCalendar::default());
        cluster.endpoints = cluster.endpoints.drain(..).map(|it| it.with_clock(calendar.clone())).collect();
        let mut nodes = SoakCluster { cluster, clocks, calendar };
        nodes.issue_certificates(settings.certificate_days).await?;
        nodes.cluster.start_all().map_err(failure)?;
        Ok(nodes)
    }

    /// Sets the date, and all clocks to it.
    pub(super) fn set_day(&self, day: u32) -> Result<(), Failure> {
        self.calendar.set(day);
        (0..NODES).try_for_each(|node| self.set_clock(node, day))
    }

    pub(super) fn set_clock(&self, node: usize, day: u32) -> Result<(), Failure> {
        let offset_ms = i64::from(day * DAY_S) * 1_000;
        self.clocks[node].set_offset_ms(offset_ms).map_err(|error| failed("shift a clock", error))
    }

    /// Renews the certificate files of all nodes.
    pub(super) async fn issue_certificates(&self, days: u32) -> Result<(), Failure> {
        run(&self.cluster[0], &format!("certs ../certs --days {days} node-1 node-2 node-3")).await
    }

    pub(super) fn reload(&mut self) -> Result<(), Failure> {
        self.cluster.check_running().map_err(failure)?;
        self.cluster.iter().try_for_each(|node| node.signal(Signal::HUP)).map_err(failure)
    }

    /// Runs the command of the packaged backup timer on the first machine.
    pub(super) async fn back_up(&self) -> Result<(), Failure> {
        run(&self.cluster[0], &format!("backup --config quorate.toml --keep {BACKUPS_KEPT} ../backups/"))
            .await?;
        let files = backup_directory::list(&self.cluster.path("backups"))
            .map_err(|error| failed("list the backups", error))?;
        let newest = files.last().filter(|_| files.len() <= BACKUPS_KEPT);
        let newest =
            newest.ok_or_else(|| Failure::run(format!("the rotation left {} backups", files.len())))?;
        // The kernel dates the file by the host's clock.
        let dated = File::open(newest).and_then(|file| file.set_modified(self.calendar.now()));
        dated.map_err(|error| failed("set the date of a backup", error))
    }

    /// Flips a bit in the first file that `node` would read at a start, and returns that file.
    pub(super) fn flip_bit(&self, node: usize) -> io::Result<PathBuf> {
        let data = self.cluster[node].data_dir();
        let names = fs::read_dir(&data)?.map(|file| Ok(file?.file_name().to_string_lossy().into_owned()));
        let names = names.collect::<io::Result<Vec<_>>>()?;
        let newest =
            |(prefix, offset)| Some((names.iter().filter(|it| it.starts_with(prefix)).max()?, offset));
        let (name, offset) = ROT_OFFSETS.into_iter().find_map(newest).ok_or(io::ErrorKind::NotFound)?;
        let (file, mut byte) = (File::options().read(true).write(true).open(data.join(name))?, [0]);
        file.read_exact_at(&mut byte, offset)?;
        file.write_all_at(&[byte[0] ^ 1], offset)?;
        file.sync_data().map(|()| data.join(name))
    }
}

/// Limits that a leak reaches within the run. The host's other files must not raise `disk_nearly_full`. The
/// visitors do not resend, so their subscriber's full queue must not refuse them.
fn limits(SoakSettings { queue_messages_max, .. }: &SoakSettings) -> String {
    format!(
        "\n[protection]\nmemory_max_mib = 128\n\
         [storage]\nsegment_bytes = 262144\nsnapshot_log_bytes = 1048576\n\
         [limits]\nqueue_messages_max = {queue_messages_max}\n\
         sessions_max = 1000\nretained_messages_max = 1000\n\
         [backlog]\nwhen_full = \"drop_newest\"\n\
         [alerts]\ndisk_free_percent_min = 1\n"
    )
}
