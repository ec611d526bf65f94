//! Writes log lines to standard error, as human-readable text or as JSON.

use super::recent::{RecentLogs, name_of};
use quorate_common::config::{LogFormat, LogLevel, LogOptions};
use quorate_common::escape::{escape_json, plain};
use quorate_common::output::write_stderr;
use std::fmt;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::{Format, Full, Json, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, format, layer};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer as _, Registry, reload};

/// Ring buffer of this process's most recent log lines.
static RECENT: RecentLogs = RecentLogs::new();

/// The most recent log lines of this process. Empty before [`start`].
pub fn recent() -> &'static RecentLogs {
    &RECENT
}

/// Handle for changing the log level and format at runtime. Unset before [`start`].
static CONTROL: OnceLock<LogControl> = OnceLock::new();

#[derive(Debug)]
struct LogControl {
    filter: reload::Handle<Targets, Registry>,
    is_json: Arc<AtomicBool>,
}

/// Installs the global subscriber, which logs to standard error.
pub fn start(options: &LogOptions) {
    let is_json = Arc::new(AtomicBool::new(options.format == LogFormat::Json));
    let (filter, handle) = reload::Layer::new(targets(options.level));
    // The layer would report its own errors with `eprintln!`, which can block or panic.
    let lines = layer()
        .with_writer(|| StderrWriter)
        .with_ansi(false)
        .log_internal_errors(false)
        .event_format(LineFormat::new(is_json.clone()));
    tracing_subscriber::registry()
        .with(lines.with_filter(filter))
        .with(recent().with_filter(LevelFilter::INFO))
        .init();
    // Cannot fail: on a second call, `init` would already have panicked.
    let _ = CONTROL.set(LogControl { filter: handle, is_json });
}

/// Applies the level and format in `options` to all subsequent log lines.
pub fn change(options: &LogOptions) {
    let Some(control) = CONTROL.get() else { return };
    control.is_json.store(options.format == LogFormat::Json, Ordering::Relaxed);
    // Fails only if the subscriber has been dropped.
    let _ = control.filter.reload(targets(options.level));
}

/// Builds the filter for `level`. Each log area in the configuration is a `tracing` target.
fn targets(level: LogLevel) -> Targets {
    Targets::new().with_default(level.rest()).with_targets(level.areas())
}

/// Adapts [`write_stderr`] to the layer, which passes each line in one call.
struct StderrWriter;

impl io::Write for StderrWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        write_stderr(&String::from_utf8_lossy(line));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Formats an event as text or JSON, depending on the current setting.
#[derive(Debug)]
struct LineFormat {
    is_json: Arc<AtomicBool>,
    text: Format<Full>,
    json: Format<Json>,
}

impl LineFormat {
    fn new(is_json: Arc<AtomicBool>) -> Self {
        let json = format().json().with_target(false);
        LineFormat {
            is_json,
            text: format().with_target(false),
            json: json.flatten_event(true).with_current_span(false).with_span_list(false),
        }
    }
}

impl<S, N> FormatEvent<S, N> for LineFormat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        // Any field or message may hold a client's text, so the whole line is escaped.
        let mut line = String::new();
        if !self.is_json.load(Ordering::Relaxed) {
            self.text.format_event(context, Writer::new(&mut line), event)?;
            return writeln!(writer, "{}", plain(line.trim_end_matches('\n')));
        }
        self.json.format_event(context, Writer::new(&mut line), event)?;
        let line = escape_json(line.trim_end_matches('\n'));
        let Some(fields) = line.strip_suffix('}') else { return writeln!(writer, "{line}") };
        write!(writer, "{fields}")?;
        // The JSON formatter of tracing-subscriber omits the event name, so append it.
        if let Some(name) = name_of(event.metadata()) {
            write!(writer, ",\"event\":\"{name}\"")?;
        }
        writeln!(writer, "}}")
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, AtomicBool, LineFormat, LogFormat, layer};
    use std::io::{self, Write};
    use std::sync::Mutex;
    use tracing::{info, subscriber::with_default};
    use tracing_subscriber::layer::SubscriberExt as _;

    #[derive(Clone, Default)]
    struct CapturedLog(Arc<Mutex<Vec<u8>>>);

    impl Write for CapturedLog {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().expect("the mutex is not poisoned").write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Runs `log` and returns the output that follows the timestamp.
    fn written(format: LogFormat, log: impl FnOnce()) -> String {
        let buffer = CapturedLog::default();
        let writer = buffer.clone();
        let is_json = Arc::new(AtomicBool::new(format == LogFormat::Json));
        let lines = layer().with_writer(move || writer.clone()).with_ansi(false);
        with_default(tracing_subscriber::registry().with(lines.event_format(LineFormat::new(is_json))), log);
        let text =
            String::from_utf8(buffer.0.lock().expect("the mutex is not poisoned").clone()).expect("text");
        text.split_once('Z').expect("the time is in UTC").1.to_owned()
    }

    #[test]
    fn control_characters_are_escaped_in_messages_and_fields() {
        let text = "a\n\u{9b}\u{202e}b";
        for format in [LogFormat::Text, LogFormat::Json] {
            let line = written(format, || info!(quoted = text, shown = %text, "{text}"));
            assert!(line.is_ascii() && line.lines().count() == 1, "{line:?}");
            assert_eq!(line.matches("202e").count(), 3, "{line:?}");
        }
    }

    #[test]
    fn only_json_lines_include_the_event_name() {
        let named = || info!(name: "cut_off", client = "lamp", "cut off");
        assert_eq!(written(LogFormat::Text, named), "  INFO cut off client=\"lamp\"\n");
        let json = r#"","level":"INFO","message":"cut off","client":"lamp","event":"cut_off"}"#;
        assert_eq!(written(LogFormat::Json, named), format!("{json}\n"));
        let json = "\",\"level\":\"INFO\",\"message\":\"plain\"}\n";
        assert_eq!(written(LogFormat::Json, || info!("plain")), json);
    }
}
