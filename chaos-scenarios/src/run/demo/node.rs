//! The process of one node, which follows the requested fault.

use super::controls::Fault;
use quorate_node::os::child::{Child, ChildEvent};
use quorate_process::StatusLine;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::task::{Context, Poll};
use std::{fs, io};

/// A node, whether or not its process is running.
pub(super) struct Node {
    program: PathBuf,
    config: PathBuf,
    data: PathBuf,
    process: Option<Process>,
    /// The description of an exit that no fault explains. The node stays down until this is cleared.
    pub(super) failure: Option<String>,
}

struct Process {
    child: Child,
    is_listening: bool,
    /// Whether the node has reported that its cluster is ready.
    is_ready: bool,
    is_paused: bool,
    is_killed: bool,
    last_log_line: String,
}

impl Node {
    /// Writes the node's configuration `config`, with a data directory, to the new directory `directory`.
    pub(super) fn new(program: &Path, directory: &Path, mut config: Value) -> io::Result<Self> {
        let (path, data) = (directory.join("quorate.toml"), directory.join("data"));
        config["data"] = serde_json::to_value(&data)?;
        fs::create_dir_all(directory)?;
        fs::write(&path, toml::to_string(&config).map_err(io::Error::other)?)?;
        Ok(Node { program: program.to_owned(), config: path, data, process: None, failure: None })
    }

    /// Starts, signals or deletes the node as `fault` requires. A start or a deletion needs a further call
    /// after the previous process has exited.
    pub(super) fn apply(&mut self, fault: Option<Fault>) -> io::Result<()> {
        match (&mut self.process, fault) {
            (Some(process), _) if process.is_killed => {}
            (Some(process), Some(Fault::Killed | Fault::Lost)) => {
                process.child.kill()?;
                process.is_killed = true;
            }
            (Some(process), None | Some(Fault::Paused | Fault::Partitioned)) => {
                let is_paused = fault == Some(Fault::Paused);
                if std::mem::replace(&mut process.is_paused, is_paused) != is_paused {
                    process.child.pause(is_paused)?;
                }
            }
            (None, Some(Fault::Lost)) if self.data.exists() => fs::remove_dir_all(&self.data)?,
            (None, None | Some(Fault::Partitioned)) if self.failure.is_none() => self.start()?,
            (None, _) => {}
        }
        Ok(())
    }

    fn start(&mut self) -> io::Result<()> {
        let child = Child::start(&self.program, &self.config).map_err(|error| {
            let program = self.program.display();
            io::Error::other(format!("cannot run {program}: {error}; name the broker with --quorate"))
        })?;
        let (is_listening, is_ready, is_paused, is_killed, last_log_line) = Default::default();
        self.process = Some(Process { child, is_listening, is_ready, is_paused, is_killed, last_log_line });
        Ok(())
    }

    /// Handles the output and the exit of the process. The task of `context` is woken for more.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) {
        while let Some(process) = &mut self.process
            && let Poll::Ready(event) = process.child.poll_event(context)
        {
            match event {
                ChildEvent::Said(line) => match StatusLine::parse(&line) {
                    StatusLine::Listening { kind: "mqtt" | "mqtts", .. } => process.is_listening = true,
                    StatusLine::ClusterReady => process.is_ready = true,
                    _ => {}
                },
                ChildEvent::Logged(line) => process.last_log_line = line,
                ChildEvent::Ended(how) => {
                    self.failure = (!process.is_killed).then(|| match process.last_log_line.as_str() {
                        "" => format!("ended {how}"),
                        line => format!("ended {how}, after logging: {line}"),
                    });
                    self.process = None;
                }
            }
        }
    }

    /// Kills the process, and resolves when it has exited. If the signal fails, the process is dropped, which
    /// closes its standard input.
    pub(super) fn poll_stop(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.apply(Some(Fault::Killed)).is_err() {
            self.process = None;
        }
        self.poll(context);
        if self.process.is_none() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Whether the node listens for clients.
    pub(super) fn is_up(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.is_listening && !process.is_killed)
    }

    pub(super) fn is_ready(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.is_ready)
    }

    /// The node's state for the page.
    pub(super) fn to_json(&self) -> Value {
        let pid = self.process.as_ref().map(|process| process.child.pid());
        json!({ "pid": pid, "is_up": self.is_up(), "failure": self.failure })
    }
}
