//! The three machines of the year. They run the output of `quorate prepare`, with small limits.

use super::calendar::{self, Calendar, WallClock};
use super::history::NODES;
use crate::experiments::brokers::{BrokerProcess, quorate, temp_dir};
use crate::experiments::failed;
use crate::experiments::prepared::{CLIENT_PORT, configure, free_hosts, prepare, text};
use quorate_common::backup_directory;
use quorate_common::error::Failure;
use quorate_loadgen::Endpoint;
use quorate_process::Signal;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::timeout;

/// The only user. The prepared access rules give it the topics below its name.
pub(super) const USER: &str = "lab";
const NAMES: [&str; NODES] = ["node 1", "node 2", "node 3"];
const BACKUPS_KEPT: usize = 7;
const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);
/// A position in the first chunk of a snapshot, and in the first record of a log segment.
const ROT_OFFSETS: [(&str, u64); 2] = [("snapshot-", 72), ("wal-", 516)];

/// The settings that depend on the length of the run.
pub(super) struct Settings {
    pub(super) queue_messages_max: usize,
    pub(super) backup_interval_days: u32,
    pub(super) certificate_days: u32,
}

/// On drop, the processes are killed, and then their files are removed.
pub(super) struct Nodes {
    brokers: Vec<BrokerProcess>,
    pub(super) clocks: Vec<WallClock>,
    pub(super) calendar: Arc<Calendar>,
    /// The output of each node's earlier processes.
    earlier_logs: [String; NODES],
    dir: TempDir,
}

impl Nodes {
    pub(super) async fn start(settings: &Settings, password_hash: &str) -> Result<Self, Failure> {
        let (dir, hosts) = (temp_dir()?, free_hosts::<NODES>()?);
        let clocks = (0..NODES).map(|node| WallClock::new(dir.path().join(format!("clock-{node}"))));
        let clocks = clocks.collect::<Result<_, _>>()?;
        let (brokers, calendar, earlier_logs) = Default::default();
        let mut nodes = Nodes { brokers, clocks, calendar, earlier_logs, dir };
        fs::write(nodes.dir.path().join("passwords"), format!("{USER}:{password_hash}\n"))
            .and_then(|()| fs::create_dir(nodes.backups()))
            .map_err(|error| failed("write to a temporary directory", error))?;
        prepare(nodes.dir.path(), &["."], &hosts)?;
        nodes.issue_certificates(settings.certificate_days).await?;
        let (backups, hours) = (nodes.backups(), 24 * settings.backup_interval_days + 6);
        configure(
            &nodes.dir_of(0),
            &format!("\n[backup]\ndirectory = {backups:?}\nage_hours_max = {hours}\n"),
        )?;
        for (node, host) in hosts.into_iter().enumerate() {
            configure(&nodes.dir_of(node), &limits(settings))?;
            let endpoint =
                Endpoint::encrypted((host, CLIENT_PORT).into(), &nodes.dir_of(node).join("ca.crt"))?;
            let endpoint = endpoint.with_clock(nodes.calendar.clone());
            let command = nodes.command(node, "serve --until-stdin-ends --config quorate.toml")?;
            nodes.brokers.push(BrokerProcess::spawn(NAMES[node], command, endpoint, temp_dir()?)?);
        }
        Ok(nodes)
    }

    pub(super) fn endpoints(&self) -> Vec<Endpoint> {
        self.brokers.iter().map(|broker| broker.endpoint().clone()).collect()
    }

    pub(super) fn monitoring_token(&self) -> Result<String, Failure> {
        let text = fs::read_to_string(self.dir_of(0).join("monitoring-token"));
        Ok(text.map_err(|error| failed("read the monitoring token", error))?.trim().to_owned())
    }

    /// Sets the date, and all clocks to it.
    pub(super) fn set_day(&self, day: u32) -> Result<(), Failure> {
        self.calendar.set(day);
        self.clocks.iter().try_for_each(|clock| clock.set(day))
    }

    /// Renews the certificate files of all nodes.
    pub(super) async fn issue_certificates(&self, days: u32) -> Result<(), Failure> {
        self.run(0, &format!("certs ../certs --days {days} node-1 node-2 node-3")).await
    }

    pub(super) fn reload(&mut self) -> Result<(), Failure> {
        self.brokers.iter_mut().try_for_each(|broker| broker.signal(Signal::HUP))
    }

    /// Runs the command of the packaged backup timer on the first machine.
    pub(super) async fn back_up(&self) -> Result<(), Failure> {
        self.run(0, &format!("backup --config quorate.toml --keep {BACKUPS_KEPT} ../backups/")).await?;
        let files =
            backup_directory::list(&self.backups()).map_err(|error| failed("list the backups", error))?;
        let newest = files.last().filter(|_| files.len() <= BACKUPS_KEPT);
        let newest =
            newest.ok_or_else(|| Failure::run(format!("the rotation left {} backups", files.len())))?;
        // The kernel dates the file by the host's clock.
        let dated = File::open(newest).and_then(|file| file.set_modified(self.calendar.now()));
        dated.map_err(|error| failed("set the date of a backup", error))
    }

    /// Flips a bit in the first file that `node` would read at a start, and returns that file.
    pub(super) fn flip_bit(&self, node: usize) -> io::Result<PathBuf> {
        let data = self.dir_of(node).join("data");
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

    pub(super) fn erase(&self, node: usize) -> Result<(), Failure> {
        fs::remove_dir_all(self.dir_of(node).join("data")).map_err(|error| failed("erase a disk", error))
    }

    pub(super) fn enable_rejoin(&self, node: usize) -> Result<(), Failure> {
        configure(&self.dir_of(node), "\n[recovery]\nrejoin = true\n")
    }

    pub(super) fn kill(&mut self, node: usize) {
        self.brokers[node].kill();
        calendar::clean_up_after(self.brokers[node].pid());
    }

    pub(super) fn restart(&mut self, node: usize) -> Result<(), Failure> {
        self.earlier_logs[node] = self.log(node)?;
        self.brokers[node].restart()
    }

    /// The output of all processes of `node`.
    pub(super) fn log(&self, node: usize) -> Result<String, Failure> {
        let latest = self.brokers[node].log().map_err(|error| failed("read a log", error))?;
        Ok(self.earlier_logs[node].clone() + &latest)
    }

    /// Runs `quorate` on the machine of `node`, and fails with its output unless it succeeds.
    pub(super) async fn run(&self, node: usize, arguments: &str) -> Result<(), Failure> {
        let action = format!("run `quorate {arguments}`");
        let mut command = tokio::process::Command::from(self.command(node, arguments)?);
        let output = async { timeout(COMMAND_TIMEOUT, command.kill_on_drop(true).output()).await? };
        let output = output.await.map_err(|error| failed(&action, error))?;
        if output.status.success() { Ok(()) } else { Err(failed(&action, text(&output))) }
    }

    fn command(&self, node: usize, arguments: &str) -> Result<Command, Failure> {
        let mut command = Command::new(quorate()?);
        self.clocks[node].attach(command.args(arguments.split(' ')).current_dir(self.dir_of(node)));
        Ok(command)
    }

    fn dir_of(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("node-{}", node + 1))
    }

    fn backups(&self) -> PathBuf {
        self.dir.path().join("backups")
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        (0..self.brokers.len()).for_each(|node| self.kill(node));
    }
}

/// Limits that a leak reaches within the run. The host's other files must not raise `disk_nearly_full`.
fn limits(Settings { queue_messages_max, .. }: &Settings) -> String {
    format!(
        "\n[protection]\nmemory_max_mib = 128\n\
         [storage]\nsegment_bytes = 262144\nsnapshot_log_bytes = 1048576\n\
         [limits]\nqueue_messages_max = {queue_messages_max}\n\
         sessions_max = 1000\nretained_messages_max = 1000\n\
         [alerts]\ndisk_free_percent_min = 1\n"
    )
}
