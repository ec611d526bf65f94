//! One node of a [`Cluster`](crate::Cluster), across its restarts.

use crate::disk::{DiskModel, DiskUsage, MountedDisk};
use crate::output::log_to;
use crate::process::{ChildProcess, failed};
use crate::status_line::StatusLine;
use crate::wall_clock::FakeClock;
use rustix::process::Signal;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

/// The output of all of a node's processes.
pub(crate) const LOG_FILE: &str = "output.log";
const LOG_BYTES_MAX: u64 = 1 << 30;

/// A broker with its own files, whether or not its process is running. Dropping it kills the process.
#[derive(Debug)]
pub struct Node {
    /// The name in error messages.
    pub name: String,
    /// The command of the next start.
    pub command: Command,
    dir: PathBuf,
    config: PathBuf,
    data_dir: PathBuf,
    /// The stage at which the node serves clients.
    pub(crate) serving_stage: StartupStage,
    clock: Option<FakeClock>,
    disk: Option<MountedDisk>,
    process: Option<ChildProcess>,
    stage: StartupStage,
    /// The offset in the log file at which the output of the latest process begins.
    log_offset: u64,
}

/// The progress that a Quorate node has reported since its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StartupStage {
    /// The node was killed, or does not listen yet.
    Down,
    /// The node listens for clients.
    Listening,
    /// The member knows a leader for every shard.
    Ready,
}

impl Node {
    pub(crate) fn new(name: String, command: Command, config: PathBuf, data_dir: PathBuf) -> Self {
        Node {
            name,
            command,
            dir: config.parent().expect("a file has a directory").to_owned(),
            config,
            data_dir,
            serving_stage: StartupStage::Ready,
            clock: None,
            disk: None,
            process: None,
            stage: StartupStage::Down,
            log_offset: 0,
        }
    }

    /// The directory with the node's configuration and log.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.data_dir.clone()
    }

    /// Appends TOML to the configuration.
    pub fn configure(&self, text: &str) -> io::Result<()> {
        let written = append_to(&self.config).and_then(|mut file| file.write_all(text.as_bytes()));
        written.map_err(|error| self.failed("configure", error))
    }

    /// Gives the node's later processes and subcommands a wall clock of their own.
    pub fn add_clock(&mut self) -> io::Result<FakeClock> {
        let clock = FakeClock::new(self.config.with_extension("clock"))?;
        clock.attach(&mut self.command);
        Ok(self.clock.insert(clock).clone())
    }

    /// Mounts an empty modelled disk on the data directory, which must not exist yet.
    pub fn add_disk(&mut self, model: DiskModel) -> io::Result<()> {
        let disk = MountedDisk::create(&self.dir, &self.data_dir(), model).map_err(|error| {
            let advice = "run as root on Linux, with FUSE, loop devices and mkfs.ext4";
            failed(&format!("create the disk of {}", self.name), format!("{error}; {advice}"))
        })?;
        self.disk = Some(disk);
        Ok(())
    }

    /// The requests to the modelled disk since the previous call or power cut.
    pub fn take_disk_usage(&self) -> DiskUsage {
        self.disk.as_ref().map(MountedDisk::take_usage).unwrap_or_default()
    }

    /// Ends the process and the disk's writes, without waiting.
    pub(crate) fn power_off(&mut self, survives: &mut dyn FnMut() -> bool) -> io::Result<()> {
        // The signal comes first, because a disk without power still confirms syncs.
        self.signal(Signal::KILL)?;
        self.disk()?.power_off(survives).map_err(|error| self.failed("cut the power of", error))
    }

    /// Mounts the disk again after [`Node::power_off`].
    pub(crate) fn power_on(&mut self) -> io::Result<()> {
        self.kill()?;
        self.disk()?.power_on().map_err(|error| self.failed("restore the power of", error))
    }

    /// A subcommand on the node's machine. The `arguments` are separated by spaces.
    pub fn subcommand(&self, arguments: &str) -> Command {
        let mut command = Command::new(self.command.get_program());
        command.args(arguments.split_whitespace()).current_dir(&self.dir);
        self.clock.iter().for_each(|clock| clock.attach(&mut command));
        command
    }

    /// Starts a process on the existing data, in place of any previous process.
    pub fn start(&mut self) -> io::Result<()> {
        self.kill()?;
        let log =
            append_to(&self.dir.join(LOG_FILE)).map_err(|error| self.failed("open the log of", error))?;
        self.log_offset = log.metadata()?.len();
        log_to(&mut self.command, log)?;
        self.spawn().map(drop)
    }

    /// Like [`Node::start`], but the caller reads the output from the pipes of the process. The node then has
    /// no [log](Node::log) and no [stage](Node::stage).
    pub fn start_piped(&mut self) -> io::Result<&mut ChildProcess> {
        self.kill()?;
        self.command.stdout(Stdio::piped()).stderr(Stdio::piped());
        self.spawn()
    }

    /// The process, from a start until the next kill.
    pub fn process(&mut self) -> Option<&mut ChildProcess> {
        self.process.as_mut()
    }

    /// Hands the process over to the caller. The node then counts as stopped.
    pub fn take_process(&mut self) -> Option<ChildProcess> {
        self.stage = StartupStage::Down;
        self.process.take()
    }

    /// Kills the process, if there is one, and waits until it has exited.
    pub fn kill(&mut self) -> io::Result<()> {
        let Some(mut process) = self.take_process() else { return Ok(()) };
        process.kill().map_err(|error| self.failed("kill", error))?;
        if self.clock.is_some() {
            FakeClock::clean_up_after(process.pid());
        }
        Ok(())
    }

    /// Kills the process, and deletes the data directory if it exists.
    pub fn wipe(&mut self) -> io::Result<()> {
        self.kill()?;
        match fs::remove_dir_all(self.data_dir()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result.map_err(|error| self.failed("erase the disk of", error)),
        }
    }

    /// Sends `signal` to the process, if there is one. SIGSTOP freezes the node, and SIGCONT resumes it.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        let sent = self.process.iter().try_for_each(|process| process.signal(signal));
        sent.map_err(|error| self.failed("send a signal to", error))
    }

    /// The process ID, from a start until the next kill.
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(ChildProcess::pid)
    }

    /// The status of a process that has exited without [`Node::kill`].
    pub fn exit_status(&mut self) -> io::Result<Option<ExitStatus>> {
        self.process.as_mut().map_or(Ok(None), ChildProcess::try_wait)
    }

    /// Reads the node's progress from its output.
    pub fn stage(&mut self) -> io::Result<StartupStage> {
        if self.process.is_some() && self.stage < StartupStage::Ready {
            let stage_of = |line: &str| match StatusLine::parse(line) {
                StatusLine::Listening { kind: "mqtt" | "mqtts", .. } => StartupStage::Listening,
                StatusLine::ClusterReady => StartupStage::Ready,
                StatusLine::Listening { .. } | StatusLine::Other => StartupStage::Down,
            };
            self.stage = self.log()?.lines().map(stage_of).fold(StartupStage::Down, StartupStage::max);
        }
        Ok(self.stage)
    }

    /// Standard output and standard error since the latest start.
    pub fn log(&self) -> io::Result<String> {
        let mut bytes = Vec::new();
        let read = File::open(self.dir.join(LOG_FILE)).and_then(|mut file| {
            file.seek(SeekFrom::Start(self.log_offset))?;
            file.take(LOG_BYTES_MAX).read_to_end(&mut bytes)
        });
        read.map_err(|error| self.failed("read the log of", error))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    fn disk(&mut self) -> io::Result<&mut MountedDisk> {
        self.disk.as_mut().ok_or_else(|| io::Error::other(format!("{} has no modelled disk", self.name)))
    }

    fn spawn(&mut self) -> io::Result<&mut ChildProcess> {
        let action = format!("run {}", self.command.get_program().display());
        let process = ChildProcess::spawn(&mut self.command).map_err(|error| failed(&action, error))?;
        Ok(self.process.insert(process))
    }

    fn failed(&self, action: &str, error: io::Error) -> io::Error {
        failed(&format!("{action} {}", self.name), error)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Err(error) = self.kill() {
            eprintln!("{error}");
        }
    }
}

fn append_to(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).open(path)
}
