//! The audit log: one JSON line for each client connect, refusal and disconnect, and for each
//! change to users, access rules or members. It never contains passwords or payloads.
//!
//! A dedicated thread writes the file, so a slow disk does not block the node. If the thread falls
//! behind, lines are dropped and a later line reports their number. The file is recreated if it is
//! renamed or removed.

use broker_core::auth::Credentials;
use broker_core::event::{Event, IncidentKind};
use broker_core::ids::ConnId;
use broker_core::time::WallTime;
use quorate_common::calendar::utc_string;
use quorate_common::escape::escape_json;
use quorate_common::output::EXIT_TIMEOUT;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant, SystemTime};

/// Capacity of the queue to the writer thread, in lines.
const QUEUED_MAX: usize = 10_000;
/// Minimum interval between checks for a renamed or removed file.
const ROTATION_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between checks whether the writer thread has ended.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Handle to the audit log. The default value is disabled and writes nothing.
#[derive(Debug, Default)]
pub struct AuditLog {
    lines: Option<SyncSender<String>>,
    writer: Option<JoinHandle<()>>,
    /// Number of lines dropped since the last one that was queued.
    dropped: u64,
    /// Peer address and user name of each connection whose CONNECT is still pending.
    pending_connects: BTreeMap<ConnId, (String, Option<String>)>,
}

impl AuditLog {
    /// Opens the file at `path` for appending and starts the writer thread.
    ///
    /// # Errors
    /// If the file cannot be opened.
    pub fn start(path: &Path) -> io::Result<Self> {
        let writer = AuditWriter::open(path)?;
        let (lines, queue) = sync_channel(QUEUED_MAX);
        let writer =
            thread::Builder::new().name("audit".to_owned()).spawn(move || writer.write_all(&queue))?;
        let mut audit = AuditLog { lines: Some(lines), writer: Some(writer), ..AuditLog::default() };
        audit.record(
            "started",
            json!({ "version": env!("CARGO_PKG_VERSION"), "process": std::process::id() }),
        );
        Ok(audit)
    }

    /// Remembers the address and user name of a connecting client for its `connected` line.
    pub(crate) fn on_connect(&mut self, conn: ConnId, credentials: &Credentials) {
        if self.lines.is_some() {
            let user = credentials.user_name.as_deref().map(str::to_owned);
            self.pending_connects.insert(conn, (credentials.peer.clone(), user));
        }
    }

    /// Discards the pending CONNECT details of a closed connection.
    pub(crate) fn forget(&mut self, conn: ConnId) {
        self.pending_connects.remove(&conn);
    }

    /// Writes a `stopped` line and flushes the queue. Gives up if the file blocks for seconds.
    pub(crate) fn finish(&mut self) {
        self.record("stopped", Value::Null);
        self.lines = None;
        let Some(writer) = self.writer.take() else { return };
        let deadline = Instant::now() + EXIT_TIMEOUT;
        while !writer.is_finished() && Instant::now() < deadline {
            thread::sleep(EXIT_POLL_INTERVAL);
        }
        if !writer.is_finished() {
            tracing::error!(
                name: "audit_failed", target: "auth",
                "cannot write the audit log in time, so its last entries are lost; check the disk or the reader of the file"
            );
        }
    }

    /// Records `event` if it is relevant to the audit log.
    pub(crate) fn record_event(&mut self, event: &Event) {
        if self.lines.is_none() {
            return;
        }
        match event {
            Event::Connected { conn, client_id, session_present, .. } => {
                let (address, user) = self.pending_connects.remove(conn).unwrap_or_default();
                let details = json!({
                    "connection": conn.0, "address": address, "client": &**client_id, "user": user,
                    "resumed": session_present,
                });
                self.record("connected", details);
            }
            // No client was accepted on this connection, so record nothing. It was either a probe
            // by a load balancer or monitor, or a client whose refusal is already in the audit log.
            Event::Disconnected { client_id: None, .. } => {}
            Event::Disconnected { conn, client_id, code, why } => {
                let details =
                    json!({ "connection": conn.0, "client": client_id.as_deref(), "code": code, "why": why });
                self.record("disconnected", details);
            }
            Event::ClientIncident { conn, who, incident, code, why } => {
                let event = match incident {
                    IncidentKind::Refused => "refused",
                    IncidentKind::Denied => "denied",
                    // A forced disconnect is recorded once, for the `Disconnected` event that
                    // follows.
                    IncidentKind::CutOff => return,
                };
                let details = json!({
                    "connection": conn.0, "address": who.peer, "client": who.client_id.as_deref(),
                    "user": who.user.as_deref(), "code": code, "why": why,
                });
                self.record(event, details);
            }
            _ => {}
        }
    }

    /// Queues a line for `event` with the non-null fields of `details`. Drops it if the queue is
    /// full.
    pub(crate) fn record(&mut self, event: &str, details: Value) {
        let Some(lines) = &self.lines else { return };
        let mut line = Map::new();
        line.insert("time".to_owned(), Value::from(time(SystemTime::now())));
        line.insert("event".to_owned(), Value::from(event));
        if self.dropped > 0 {
            line.insert("left_out".to_owned(), Value::from(self.dropped));
        }
        if let Value::Object(details) = details {
            line.extend(details.into_iter().filter(|(_, value)| !value.is_null()));
        }
        match lines.try_send(Value::Object(line).to_string()) {
            Ok(()) => self.dropped = 0,
            Err(TrySendError::Full(_) | TrySendError::Disconnected(_)) => self.dropped += 1,
        }
    }
}

/// The open audit file, owned by the writer thread.
struct AuditWriter {
    path: PathBuf,
    file: BufWriter<File>,
    inode: u64,
}

impl AuditWriter {
    fn open(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().append(true).create(true).mode(0o640).open(path)?;
        let inode = file.metadata()?.ino();
        Ok(AuditWriter { path: path.to_owned(), file: BufWriter::new(file), inode })
    }

    fn write_all(mut self, lines: &Receiver<String>) {
        let mut checked_at = SystemTime::now();
        let mut last_write_ok = true;
        while let Ok(line) = lines.recv() {
            if checked_at.elapsed().is_ok_and(|elapsed| elapsed >= ROTATION_CHECK_INTERVAL) {
                checked_at = SystemTime::now();
                self.reopen_if_rotated();
            }
            let rest = std::iter::from_fn(|| lines.try_recv().ok());
            let written = std::iter::once(line)
                .chain(rest.take(QUEUED_MAX))
                .try_for_each(|line| writeln!(self.file, "{}", escape_json(&line)))
                .and_then(|()| self.file.flush());
            if let Err(error) = &written
                && last_write_ok
            {
                tracing::error!(
                    name: "audit_failed", target: "auth",
                    %error, file = %self.path.display(), "cannot write the audit log, so entries are lost; check the free space and the permissions of the file"
                );
            }
            last_write_ok = written.is_ok();
        }
    }

    /// Reopens the path if the file was renamed or removed, for example by `logrotate`.
    fn reopen_if_rotated(&mut self) {
        let is_same_file = fs::metadata(&self.path).is_ok_and(|file| file.ino() == self.inode);
        if !is_same_file && let Ok(new) = AuditWriter::open(&self.path) {
            *self = new;
        }
    }
}

/// Formats `at` as an RFC 3339 timestamp in UTC.
pub fn time(at: SystemTime) -> String {
    let elapsed = at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    utc_string(WallTime::default() + elapsed)
}

#[cfg(test)]
mod tests {
    use super::{AuditLog, Duration, SystemTime, time};
    use serde_json::{Value, json};
    use std::fs;

    #[test]
    fn converts_days_to_dates() {
        let known =
            [(0, "1970-01-01"), (11_016, "2000-02-29"), (11_017, "2000-03-01"), (20_807, "2026-12-20")];
        for (days, expected) in known {
            assert!(time(SystemTime::UNIX_EPOCH + Duration::from_secs(days * 86_400)).starts_with(expected));
        }
        let at = SystemTime::UNIX_EPOCH + Duration::from_millis(1_797_000_000_123);
        assert_eq!(time(at), "2026-12-11T14:40:00.123Z");
    }

    #[test]
    fn control_characters_are_escaped_without_changing_the_value() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let path = dir.path().join("audit.log");
        let mut audit = AuditLog::start(&path).expect("writable");
        let client = "ü\u{7f}\u{85}\u{9b}2J\\\u{202e}\u{2066}\u{61c}\u{2028}\u{e0041}";
        audit.record("connected", json!({ "client": client }));
        audit.finish();
        let text = fs::read_to_string(&path).expect("the file exists");
        let line = text.lines().nth(1).expect("the line after `started`");
        assert!(line.contains(r"ü\u007f\u0085\u009b2J\\\u202e\u2066\u061c\u2028\udb40\udc41"), "{line}");
        assert_eq!(serde_json::from_str::<Value>(line).expect("an object")["client"], client);
    }

    #[test]
    #[cfg(not(madsim))]
    fn blocked_file_does_not_prevent_exit() {
        use std::os::fd::AsRawFd as _;
        let (_reader, pipe) = std::io::pipe().expect("a pipe");
        let mut audit = AuditLog::start(format!("/dev/fd/{}", pipe.as_raw_fd()).as_ref()).expect("writable");
        audit.record("changed", json!({ "what": "x".repeat(1 << 20) }));
        audit.finish();
    }

    #[test]
    fn renamed_file_is_recreated() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let path = dir.path().join("audit.log");
        let mut audit = AuditLog::start(&path).expect("writable");
        let wait_for = |text: &str| {
            while !fs::read_to_string(&path).is_ok_and(|contents| contents.contains(text)) {
                std::thread::yield_now();
            }
        };
        wait_for("started");
        fs::rename(&path, dir.path().join("audit.log.1")).expect("the file exists");
        // The writer checks for a renamed file at most once a second.
        while !path.exists() {
            audit.record("changed", json!({ "what": "a name with \n and \" in it", "nothing": null }));
            std::thread::sleep(Duration::from_millis(50));
        }
        audit.record("changed", json!({ "what": "the last" }));
        wait_for("the last");
        for line in fs::read_to_string(&path).expect("the file exists").lines() {
            let line: Value = serde_json::from_str(line).expect("an object");
            assert!(line["event"] == "changed" && line.get("nothing").is_none());
        }
    }
}
