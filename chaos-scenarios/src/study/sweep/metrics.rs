//! The names of the metrics that a sweep measures.

use crate::study::experiment::Metric;

const MEASURED: &[Metric] = &[
    Metric::UndeliveredPercent,
    Metric::UndeliveredQos0Percent,
    Metric::UnacceptedPercent,
    Metric::LostPercent,
    Metric::LostQos0Percent,
    Metric::DuplicatedPercent,
    Metric::DuplicatedOrReorderedPercent,
    Metric::P50Ms,
    Metric::P99Ms,
    Metric::LocalP50Ms,
    Metric::LocalP99Ms,
    Metric::SteadyP90Ms,
    Metric::SteadyP99Ms,
    Metric::SteadyLocalP99Ms,
    Metric::SteadyDeliveries,
    Metric::LongestDelayMs,
    Metric::OutageMs,
    Metric::OngoingOutageMs,
    Metric::ReconnectMs,
    Metric::DeliveredPerS,
    Metric::CapacityPerS,
    Metric::BusiestCpuPercent,
    Metric::PeakPacketsPerS,
    Metric::FramesPerMessage,
    Metric::FrameKbPerS,
    Metric::MeanMs,
    Metric::LocalPercent,
    Metric::LinkKbPerS,
    Metric::LinkDataKbPerS,
    Metric::LinkSubscriptionsKbPerS,
    Metric::LinkUpkeepKbPerS,
    Metric::InitialSubscriptionsKb,
    Metric::BusiestLinkPercent,
    Metric::Machines,
    Metric::LostS,
    Metric::UnacceptedS,
    Metric::MissingReadings,
    Metric::LatencyMs,
];

/// The default columns of the table.
pub(super) const MAIN: &[Metric] = &[
    Metric::UndeliveredPercent,
    Metric::UndeliveredQos0Percent,
    Metric::P50Ms,
    Metric::P99Ms,
    Metric::OutageMs,
    Metric::CapacityPerS,
    Metric::MissingReadings,
    Metric::LatencyMs,
];

/// The further default columns of a file with a geography.
pub(super) const GEOGRAPHY: &[Metric] = &[Metric::LocalPercent, Metric::LinkKbPerS];

/// The columns that compare the designs for a site.
pub(super) const DESIGN_METRICS: &[Metric] = &[
    Metric::Machines,
    Metric::UnacceptedPercent,
    Metric::LostPercent,
    Metric::LostQos0Percent,
    Metric::DuplicatedPercent,
    Metric::P50Ms,
    Metric::P99Ms,
    Metric::LongestDelayMs,
    Metric::BusiestCpuPercent,
];

/// The suffixes of names, each with its unit.
const UNITS: [(&str, &str); 6] =
    [("_percent", "%"), ("_ms", "ms"), ("_kb_per_s", "kB/s"), ("_kb", "kB"), ("_per_s", "1/s"), ("_s", "s")];

/// The name in words, with its unit, such as `p99, ms`.
pub(super) fn heading(metric: Metric) -> String {
    let name = metric.name();
    let with_unit =
        UNITS.iter().find_map(|(suffix, unit)| Some(format!("{}, {unit}", name.strip_suffix(suffix)?)));
    with_unit.unwrap_or(name).replace("qos0", "QoS 0").replace("cpu", "CPU").replace('_', " ")
}

/// Like [`heading`], for the axis of a plot.
pub(super) fn axis_label(metric: Metric) -> String {
    let words = [
        ("p50", "median latency"),
        ("p90", "p90 latency"),
        ("p99", "p99 latency"),
        ("mean", "mean latency"),
        (", 1/s", " per second"),
        (", s", ", seconds of readings"),
    ];
    words.iter().fold(heading(metric), |label, (short, long)| label.replace(short, long))
}

/// The label of a varied key, with the unit that its values lack.
pub(super) fn key_label(key: &str) -> String {
    let mut parts: Vec<&str> = key.split('.').collect();
    let last = parts.pop().unwrap_or_default();
    let label = match last {
        "kbit_per_s" => "bandwidth, kbit/s",
        "loss" => "packet loss, %",
        "locality" => "locality, %",
        "delay" => "one-way delay",
        "apart_ms" => "one-way delay, ms",
        "every" if parts.last() != Some(&"outage") => "time between messages",
        "every_s" => "time between messages, s",
        "keep_alive_s" => "keep-alive, s",
        "payload" | "bytes" => "payload, bytes",
        "second" => "time, s",
        "seconds" => "duration, s",
        "qos" => "QoS",
        _ => &last.replace('_', " "),
    };
    let owner = parts.iter().skip(1).copied().filter(|part| *part != "*").collect::<Vec<_>>().join(" ");
    if owner.is_empty() { label.to_owned() } else { format!("{owner}: {label}") }
}

/// The metric with this name, whose unit may be left out.
pub(crate) fn metric_named(text: &str) -> Result<Metric, String> {
    let is_meant = |metric: &Metric| {
        matches!(
            metric.name().strip_prefix(text),
            Some("" | "_ms" | "_percent" | "_per_s" | "_kb" | "_kb_per_s")
        )
    };
    MEASURED.iter().copied().find(is_meant).ok_or_else(|| {
        let names: Vec<String> = MEASURED.iter().copied().map(Metric::name).collect();
        format!("there is no metric '{text}'; use one of: {}", names.join(", "))
    })
}
