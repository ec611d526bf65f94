//! Measures the latencies that the broker is responsible for. A delivery is left out if its publisher or
//! subscriber was offline on schedule while it was under way.

use super::estimate::Percentiles;
use super::layout::Experiment;
use super::metric::Metric;
use super::observation::IndexedHistory;
use broker_core::time::Instant;
use sim::history::ClientIndex;
use sim::scenario::{Action, Trigger};
use std::ops::Range;

impl IndexedHistory {
    /// The longest delay, and the number and the latency of the deliveries in the second half of the run.
    pub(crate) fn delays(&self, experiment: &Experiment) -> [Option<(Metric, f64)>; 4] {
        let (absences, wan) = (absences(experiment), &experiment.environment.wan);
        let (mut longest_us, mut steady_us, mut local_us) = (None, Vec::new(), Vec::new());
        for (publisher, log) in self.clients.iter().enumerate() {
            for message in &log.messages {
                let Some(produced) = message.produced else { continue };
                for copies in message.arrivals.chunk_by(|one, next| one.client == next.client) {
                    let (first, subscriber) = (copies[0], copies[0].client.index());
                    let mut offline = absences[publisher].iter().chain(&absences[subscriber]);
                    if first.is_retained || offline.any(|time| time.start < first.at && produced < time.end) {
                        continue;
                    }
                    let latency_us = first.at.saturating_since(produced).as_micros() as u64;
                    longest_us = longest_us.max(Some(latency_us));
                    if produced.as_millis() >= experiment.midpoint_ms() {
                        steady_us.push(latency_us);
                        let is_local = wan.site_at(ClientIndex(publisher as u32), produced)
                            == wan.site_at(first.client, first.at);
                        local_us.extend(is_local.then_some(latency_us));
                    }
                }
            }
        }
        let p99 = |us: &[u64]| (!us.is_empty()).then(|| Percentiles::of(us.iter().copied(), 1_000.0).p99);
        [
            Metric::LongestDelayMs.with(longest_us.map(|us| us as f64 / 1_000.0)),
            Metric::SteadyDeliveries.with(steady_us.len() as f64),
            Metric::SteadyP99Ms.with(p99(&steady_us)),
            Metric::SteadyLocalP99Ms.with(p99(&local_us)),
        ]
    }
}

/// For each client, the periods from a scripted disconnection to its next scripted connection.
pub(super) fn absences(experiment: &Experiment) -> Vec<Vec<Range<Instant>>> {
    let mut absences = vec![Vec::new(); experiment.scenario.clients.len()];
    for step in &experiment.scenario.steps {
        let Trigger::At(at) = step.when else { continue };
        let periods = &mut absences[step.client.index()];
        if matches!(step.action, Action::Disconnect(_)) {
            periods.push(at..Instant::from_nanos(u64::MAX));
        } else if let (Action::Connect { .. }, Some(period)) = (&step.action, periods.last_mut()) {
            period.end = period.end.min(at);
        }
    }
    absences
}
