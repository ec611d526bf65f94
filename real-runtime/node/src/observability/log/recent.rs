//! An in-memory ring buffer of recent log lines, for remote monitoring.

use quorate_common::escape::plain;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields as _;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::layer::Context;

/// Capacity of the buffer, in lines.
const LINES_MAX: usize = 500;
/// Lines are truncated to this many bytes, because they can contain client-supplied text.
const TEXT_BYTES_MAX: usize = 2_048;

/// The most recent log lines at info level and above, regardless of `log.level`. Thread-safe.
#[derive(Debug)]
pub struct RecentLogs(Mutex<VecDeque<LogLine>>);

/// A line of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    /// Sequence number. It keeps increasing across restarts of the node.
    pub seq: u64,
    /// Time of the line, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// `info`, `warn` or `error`.
    pub level: &'static str,
    /// The event name, as listed in `docs/reference/events.md`. Empty for lines from libraries.
    pub event: &'static str,
    /// The message and fields, without timestamp and level.
    pub text: String,
}

impl RecentLogs {
    pub(super) const fn new() -> Self {
        RecentLogs(Mutex::new(VecDeque::new()))
    }

    /// The lines with a sequence number above `seq`, oldest first. 0 returns all buffered lines.
    pub(crate) fn after(&self, seq: u64) -> Vec<LogLine> {
        let lines = self.lines();
        let first = lines.partition_point(|line| line.seq <= seq);
        lines.range(first..).cloned().collect()
    }

    /// The sequence number of the newest line, or 0 if there is none.
    pub(crate) fn last(&self) -> u64 {
        self.lines().back().map_or(0, |line| line.seq)
    }

    fn add(&self, level: &'static str, event: &'static str, mut text: String) {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let time_ms = u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX);
        let mut lines = self.lines();
        // Seed the sequence from the wall clock, so that a reader with a cursor from before a
        // restart misses no lines.
        let seq = lines.back().map_or(time_ms, |line| line.seq + 1);
        if lines.len() == LINES_MAX {
            lines.pop_front();
        }
        lines.push_back(LogLine { seq, time_ms, level, event, text });
    }

    fn lines(&self) -> MutexGuard<'_, VecDeque<LogLine>> {
        // Poisoning can be ignored: a panic cannot leave the buffer inconsistent.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<S: Subscriber> Layer<S> for &'static RecentLogs {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let level = match *event.metadata().level() {
            Level::ERROR => "error",
            Level::WARN => "warn",
            Level::INFO => "info",
            Level::DEBUG | Level::TRACE => return,
        };
        self.add(level, name_of(event.metadata()).unwrap_or_default(), text_of(event));
    }
}

/// Formats the message and fields as in the text log.
fn text_of(fields: impl RecordFields) -> String {
    let mut text = String::new();
    // Writing to a `String` cannot fail. If a value fails to format, keep the partial text.
    let _ = DefaultFields::new().format_fields(Writer::new(&mut text), fields);
    plain(&text).into_owned()
}

/// The explicit name of an event, such as `limit_reached`. `None` for unnamed events, such as those
/// from libraries.
pub(super) fn name_of(metadata: &Metadata<'static>) -> Option<&'static str> {
    // `tracing` names an unnamed event after its source location: `event src/main.rs:7`.
    Some(metadata.name()).filter(|name| !name.contains(' '))
}

#[cfg(test)]
mod tests {
    use super::{LINES_MAX, LogLine, RecentLogs, TEXT_BYTES_MAX};
    use tracing::{debug, info, subscriber::with_default, warn};
    use tracing_subscriber::layer::SubscriberExt as _;
    use tracing_subscriber::registry;

    #[test]
    fn a_line_is_kept_with_its_name_and_its_text() {
        static RECENT: RecentLogs = RecentLogs::new();
        assert_eq!((RECENT.last(), RECENT.after(0)), (0, Vec::new()));
        with_default(registry().with(&RECENT), || {
            warn!(name: "limit_reached", limit = "receive_max", client = "a\nb", "limit reached");
            debug!("below the buffered level");
            info!("plain");
        });
        let lines = RECENT.after(0);
        let shown: Vec<_> = lines.iter().map(|line| (line.level, line.event, &*line.text)).collect();
        let limit = "limit reached limit=\"receive_max\" client=\"a\\nb\"";
        assert_eq!(shown, [("warn", "limit_reached", limit), ("info", "", "plain")]);
        assert_eq!(RECENT.after(lines[0].seq), lines[1..]);
        assert_eq!(RECENT.after(RECENT.last()), []);
    }

    #[test]
    fn old_lines_are_evicted_and_long_lines_truncated() {
        let recent = RecentLogs::new();
        for number in 0..LINES_MAX + 10 {
            recent.add("info", "", format!("{number} {}", "é".repeat(TEXT_BYTES_MAX)));
        }
        let lines = recent.after(0);
        assert_eq!(lines.len(), LINES_MAX);
        assert!(lines[0].text.starts_with("10 é") && lines[0].text.len() <= TEXT_BYTES_MAX);
        assert!(lines.iter().map(|line: &LogLine| line.seq).is_sorted_by(|a, b| a + 1 == *b));
    }
}
