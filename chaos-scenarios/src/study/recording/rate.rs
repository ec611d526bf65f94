//! Estimates the mean interval between the messages of a group's topics.
//!
//! The message count divided by the recorded time is an unbiased rate for any traffic, but coarse for
//! periodic devices: a period of 40 s gives one or two messages in a minute. The mean of the observed
//! intervals is exact for those devices, but too low for random traffic, because long intervals rarely fit in
//! the recording. So the intervals are used only if they are regular and explain the count.

use super::traffic::{RecordedTraffic, StreamCounters};

/// The highest coefficient of variation of periodic intervals.
const JITTER_MAX: f64 = 0.2;
/// The highest accepted relative bias of the mean interval.
const BIAS_MAX: f64 = 0.01;
/// A rate is uncertain if two standard errors exceed this share of it.
const ERROR_MAX: f64 = 0.1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PublishPattern {
    Periodic,
    Irregular,
    /// Irregular, with too few messages or bursts for an accurate rate.
    Sparse,
    /// Most topics had one message. The group may have more and slower devices, at the same total rate.
    SeenOnce,
}

/// The mean interval of one of the `streams`, in seconds.
pub(super) fn estimate(streams: &[&StreamCounters], traffic: &RecordedTraffic) -> (f64, PublishPattern) {
    let sum =
        |value: &dyn Fn(&StreamCounters) -> f64| streams.iter().map(|stream| value(stream)).sum::<f64>();
    let (count, seconds) = (streams.len() as f64, traffic.seconds);
    let (messages, intervals) = (sum(&|s| s.messages as f64), sum(&|s| s.intervals as f64));
    if intervals >= (count / 10.0).max(2.0) {
        let period = sum(&|s| s.interval_sum_s) / intervals;
        let variation = sum(&|s| s.interval_square_sum) / intervals / period.powi(2) - 1.0;
        // The bias is about the squared coefficient of variation, divided by the intervals of one stream.
        let is_regular = variation <= JITTER_MAX.powi(2).min(BIAS_MAX * intervals / count);
        // On each connection, the phase of a periodic stream changes its count by less than one message.
        let tolerance = count * f64::from(traffic.connections) + BIAS_MAX * messages;
        if is_regular && (count * seconds / period - messages).abs() <= tolerance {
            return (period, PublishPattern::Periodic);
        }
    }
    let timing = if 2.0 * sum(&|s| f64::from(s.messages == 1)) > count {
        PublishPattern::SeenOnce
    } else if 2.0 * sum(&|s| count_variance(s, seconds)).sqrt() > ERROR_MAX * messages {
        PublishPattern::Sparse
    } else {
        PublishPattern::Irregular
    };
    (count * seconds / messages, timing)
}

/// The variance of a stream's count as a renewal process: the count times the squared coefficient of
/// variation, plus one for the phase. The time outside the observed intervals counts as further intervals, so
/// that a single regular burst has a high variance.
fn count_variance(stream: &StreamCounters, seconds: f64) -> f64 {
    let messages = stream.messages as f64;
    let outside = (seconds - stream.interval_sum_s).powi(2) / (stream.messages - stream.intervals) as f64;
    messages * (messages * (stream.interval_square_sum + outside) / seconds.powi(2) - 1.0) + 1.0
}
