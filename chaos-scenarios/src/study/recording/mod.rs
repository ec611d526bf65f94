//! Subscribes to a running broker for `chaos record`, and describes its traffic as a file for
//! `chaos compare --deployment`.
//!
//! `recorder` counts the messages of a `target` in `traffic`. `groups` clusters the topics,
//! `rate` and `pattern` describe each group, and `model` formats the file.

mod groups;
mod model;
mod pattern;
mod rate;
mod recorder;
mod target;
#[cfg(test)]
mod tests;
mod traffic;

pub(crate) use recorder::RecordingObserver;
pub(crate) use target::RecordingTarget;

use broker_core::TopicFilter;
use model::TrafficModel;
use quorate_common::escape::plain;
use std::time::Duration;

/// The result of a recording.
pub(crate) struct TrafficRecording {
    /// The text of the deployment file.
    pub toml: String,
    /// A table of the groups of topics, for the terminal.
    pub summary: String,
}

/// Records for `duration`, or until `observer` ends the recording.
///
/// # Errors
/// If the first connection fails, or no message is published.
pub(crate) fn record(
    target: &RecordingTarget,
    duration: Duration,
    observer: RecordingObserver,
) -> Result<TrafficRecording, String> {
    // Errors can quote the broker.
    let traffic = recorder::record(target, duration, observer).map_err(|error| plain(&error).into_owned())?;
    if traffic.messages == 0 {
        return Err(format!(
            "no message was published in {:.1} s, so no file was written. Record for longer, or check \
             --topic and the user's read access: a broker may withhold messages without notice",
            traffic.seconds
        ));
    }
    let model = TrafficModel::of(&traffic);
    Ok(TrafficRecording { toml: model.to_toml(), summary: model.summary() })
}

/// Parses the values of `--topic`.
///
/// # Errors
/// If a filter is invalid or shared, or overlaps another.
pub(crate) fn filters(texts: &[String]) -> Result<Vec<TopicFilter>, String> {
    let mut filters: Vec<TopicFilter> = Vec::new();
    for text in texts {
        let shown = plain(text);
        let filter = TopicFilter::parse(&text.as_str().into())
            .map_err(|error| format!("--topic '{shown}' is not a valid topic filter: {error}"))?;
        // Some brokers also treat `$queue/` as a shared subscription.
        if filter.share().is_some() || text.starts_with("$queue/") {
            return Err(format!(
                "--topic '{shown}' is a shared subscription, which would take messages away from its other \
                 members; give the filter without the prefix"
            ));
        }
        if let Some(other) = filters.iter().find(|other| overlap(other.as_str(), text)) {
            return Err(format!(
                "--topic '{}' and '{shown}' overlap, so a message could be counted twice; narrow one",
                plain(other.as_str())
            ));
        }
        filters.push(filter);
    }
    Ok(filters)
}

/// Whether some topic matches both filters.
fn overlap(one: &str, other: &str) -> bool {
    // [MQTT-4.7.2-1]
    if one.starts_with('$') != other.starts_with('$') {
        return false;
    }
    let (mut one, mut other) = (one.split('/'), other.split('/'));
    loop {
        match (one.next(), other.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(left), Some(right)) if left == right || left == "+" || right == "+" => {}
            _ => return false,
        }
    }
}
