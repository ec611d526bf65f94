//! The last lines of the log, kept in memory for those who watch the node from afar.

use super::lines::name_of;
use crate::plain_text::plain;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields as _;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::layer::Context;

/// How many lines are kept.
const LINES_MAX: usize = 500;
/// The longest text that is kept, in bytes. Clients choose parts of it.
const TEXT_BYTES_MAX: usize = 2_048;

/// The last lines at info and above, whatever `log.level` lets through. Any thread can read them.
#[derive(Debug)]
pub struct Recent(Mutex<VecDeque<Line>>);

/// A line of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// Its number. Later lines have higher ones, also after a restart of the node.
    pub seq: u64,
    /// When it was written, in milliseconds since 1970.
    pub time_ms: u64,
    /// `info`, `warn` or `error`.
    pub level: &'static str,
    /// The name of the event, as in `docs/events.md`. Empty for lines of libraries.
    pub event: &'static str,
    /// What the log says behind time and level.
    pub text: String,
}

impl Recent {
    pub(super) const fn new() -> Self {
        Recent(Mutex::new(VecDeque::new()))
    }

    /// The lines with higher numbers than `seq`, oldest first. With 0 all that are kept.
    pub fn after(&self, seq: u64) -> Vec<Line> {
        let lines = self.lines();
        let first = lines.partition_point(|line| line.seq <= seq);
        lines.range(first..).cloned().collect()
    }

    /// The number of the last line; 0 if there is none.
    pub fn last(&self) -> u64 {
        self.lines().back().map_or(0, |line| line.seq)
    }

    fn add(&self, level: &'static str, event: &'static str, mut text: String) {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let time_ms = u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX);
        let mut lines = self.lines();
        // The first number comes from the clock, so that a reader who knows the numbers of before a
        // restart misses nothing.
        let seq = lines.back().map_or(time_ms, |line| line.seq + 1);
        if lines.len() == LINES_MAX {
            lines.pop_front();
        }
        lines.push_back(Line { seq, time_ms, level, event, text });
    }

    fn lines(&self) -> MutexGuard<'_, VecDeque<Line>> {
        // Each change is complete, whoever panics.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<S: Subscriber> Layer<S> for &'static Recent {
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

/// The message and the fields, as the log writes them.
fn text_of(fields: impl RecordFields) -> String {
    let mut text = String::new();
    // Writing to memory does not fail; if a value cannot be written, the rest still helps.
    let _ = DefaultFields::new().format_fields(Writer::new(&mut text), fields);
    plain(&text).into_owned()
}

#[cfg(test)]
mod tests {
    use super::{LINES_MAX, Line, Recent, TEXT_BYTES_MAX};
    use tracing::{debug, info, subscriber::with_default, warn};
    use tracing_subscriber::layer::SubscriberExt as _;
    use tracing_subscriber::registry;

    #[test]
    fn a_line_is_kept_with_its_name_and_its_text() {
        static RECENT: Recent = Recent::new();
        assert_eq!((RECENT.last(), RECENT.after(0)), (0, Vec::new()));
        with_default(registry().with(&RECENT), || {
            warn!(name: "limit_reached", limit = "receive_max", client = "a\nb", "limit reached");
            debug!("nothing to keep");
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
    fn only_the_last_lines_are_kept_and_none_is_long() {
        let recent = Recent::new();
        for number in 0..LINES_MAX + 10 {
            recent.add("info", "", format!("{number} {}", "é".repeat(TEXT_BYTES_MAX)));
        }
        let lines = recent.after(0);
        assert_eq!(lines.len(), LINES_MAX);
        assert!(lines[0].text.starts_with("10 é") && lines[0].text.len() <= TEXT_BYTES_MAX);
        assert!(lines.iter().map(|line: &Line| line.seq).is_sorted_by(|a, b| a + 1 == *b));
    }
}
