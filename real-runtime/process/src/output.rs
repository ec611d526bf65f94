//! The output of a process: written to a log file, or collected line by line.

use crate::process::ChildProcess;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read};
use std::process::Command;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

/// Redirects the standard output and standard error of `command` to `file`.
pub fn log_to(command: &mut Command, file: File) -> io::Result<()> {
    command.stdout(file.try_clone()?).stderr(file);
    Ok(())
}

/// An output stream of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

/// The reason why a wait for output failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitError {
    /// The timeout expired.
    TimedOut,
    /// The process closed its output, usually by exiting.
    Closed,
}

/// Selects a line by its stream and its text.
type LineMatcher<'a> = &'a dyn Fn(Stream, &str) -> bool;

/// The lines of a process. Background threads read them, so the process never blocks on a full pipe. All
/// lines stay in memory; for a long-running process, use [`log_to`].
#[derive(Debug)]
pub struct OutputLines {
    incoming: Receiver<(Stream, String)>,
    lines: Vec<(Stream, String)>,
    /// For each stream, the index in `lines` after its previous match.
    cursors: [usize; 2],
}

impl OutputLines {
    /// Starts to read the piped streams of `process`.
    pub fn capture(process: &mut ChildProcess) -> Self {
        let (sender, incoming) = mpsc::channel();
        forward(process.take_stdout(), Stream::Stdout, sender.clone());
        forward(process.take_stderr(), Stream::Stderr, sender);
        OutputLines { incoming, lines: Vec::new(), cursors: [0; 2] }
    }

    /// All lines so far, in the order of their arrival.
    pub fn lines(&mut self) -> &[(Stream, String)] {
        self.lines.extend(self.incoming.try_iter());
        &self.lines
    }

    /// Waits for the first matching line since the start.
    pub fn first_match(&mut self, timeout: Duration, matches: LineMatcher<'_>) -> Result<&str, WaitError> {
        let index = self.find([0; 2], timeout, matches)?;
        Ok(&self.lines[index].1)
    }

    /// Waits for a matching line that follows this method's previous result from the same stream.
    pub fn next_match(&mut self, timeout: Duration, matches: LineMatcher<'_>) -> Result<&str, WaitError> {
        let index = self.find(self.cursors, timeout, matches)?;
        let (stream, line) = &self.lines[index];
        self.cursors[*stream as usize] = index + 1;
        Ok(line)
    }

    /// Waits until the process and its descendants have closed both streams.
    pub fn wait_until_closed(&mut self, timeout: Duration) -> Result<(), WaitError> {
        match self.first_match(timeout, &|_, _| false) {
            Err(WaitError::Closed) => Ok(()),
            other => other.map(drop),
        }
    }

    fn find(
        &mut self,
        from: [usize; 2],
        timeout: Duration,
        matches: LineMatcher<'_>,
    ) -> Result<usize, WaitError> {
        let (started, mut index) = (Instant::now(), 0);
        loop {
            while let Some((stream, line)) = self.lines.get(index) {
                if index >= from[*stream as usize] && matches(*stream, line) {
                    return Ok(index);
                }
                index += 1;
            }
            let remaining = timeout.checked_sub(started.elapsed()).ok_or(WaitError::TimedOut)?;
            match self.incoming.recv_timeout(remaining) {
                Ok(line) => self.lines.push(line),
                Err(RecvTimeoutError::Timeout) => return Err(WaitError::TimedOut),
                Err(RecvTimeoutError::Disconnected) => return Err(WaitError::Closed),
            }
        }
    }
}

/// Forwards the lines of `pipe` from a background thread, until the pipe or the channel is closed.
fn forward(pipe: Option<impl Read + Send + 'static>, stream: Stream, sender: Sender<(Stream, String)>) {
    let Some(pipe) = pipe else { return };
    thread::spawn(move || {
        // Not every payload is UTF-8.
        let mut lines = BufReader::new(pipe).split(b'\n').map_while(Result::ok);
        lines.try_for_each(|line| sender.send((stream, String::from_utf8_lossy(&line).into_owned())))
    });
}
