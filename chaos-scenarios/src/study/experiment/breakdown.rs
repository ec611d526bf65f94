//! Divides the deliveries of a run into parts, and measures each part like a whole run.

use super::layout::Experiment;
use super::metric::{Metric, RunSample};
use super::observation::{ClientLog, IndexedHistory};
use super::tally::RunTally;
use broker_core::time::Instant;
use serde::{Deserialize, Serialize};
use sim::history::ClientIndex;
use std::ops::Range;

/// A longer run gets intervals of several seconds.
const INTERVALS_MAX: u64 = 60;
const PERCENTILES: [usize; 14] = [1, 5, 10, 20, 30, 40, 50, 60, 70, 80, 90, 95, 99, 100];

/// The parts into which a run is divided.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Breakdown {
    /// The readings that each group of clients publishes; or else those that it receives
    Group,
    /// The readings that are published at each site
    Site,
    /// The readings of each interval of the run
    Second,
    /// The latency at each percentile
    Percentile,
}

impl Breakdown {
    /// The value of `--by`, and the column that names the parts.
    pub(crate) fn key(self) -> &'static str {
        ["group", "site", "second", "percentile"][self as usize]
    }
}

impl IndexedHistory {
    /// The name and the metrics of each part. `tally` is that of the whole run.
    pub(super) fn parts(
        &self,
        experiment: &Experiment,
        by: Breakdown,
        tally: &RunTally,
    ) -> Vec<(String, RunSample)> {
        let measure = |name: &str, part: IndexedHistory| {
            let mut sample = part.delivery_metrics(experiment, &RunTally::of(experiment, &part));
            sample.extend(part.outage(experiment));
            (name.to_owned(), sample)
        };
        let site_at = |client: usize, at| experiment.environment.wan.site_at(ClientIndex(client as u32), at);
        match by {
            Breakdown::Group => {
                experiment.groups.iter().map(|(name, it)| measure(name, self.of_group(it))).collect()
            }
            Breakdown::Site => {
                let part = |site| self.of_publishers(|client, at| site_at(client, at) == site);
                let sites =
                    experiment.map.names.iter().enumerate().map(|(site, name)| measure(name, part(site)));
                // A site without publishers is no part.
                sites.filter(|(_, sample)| sample.contains_key(&Metric::UnacceptedPercent)).collect()
            }
            Breakdown::Second => {
                let Experiment { start_ms, end_ms, .. } = *experiment;
                let step_ms = (end_ms - start_ms).div_ceil(INTERVALS_MAX * 1_000).max(1) * 1_000;
                let part = |from_ms: u64| {
                    let until_ms = end_ms.min(from_ms + step_ms);
                    let interval = Instant::from_millis(from_ms)..Instant::from_millis(until_ms);
                    (
                        ((until_ms - start_ms) as f64 / 1e3).to_string(),
                        self.measure_interval(experiment, interval),
                    )
                };
                (start_ms..end_ms).step_by(step_ms as usize).map(part).collect()
            }
            Breakdown::Percentile => {
                let mut latencies_us = tally.latencies_us.clone();
                latencies_us.sort_unstable();
                let part = |percent: usize| {
                    let us = latencies_us[(latencies_us.len() * percent).div_ceil(100).checked_sub(1)?];
                    Some((percent.to_string(), RunSample::from([(Metric::LatencyMs, us as f64 / 1e3)])))
                };
                PERCENTILES.into_iter().filter_map(part).collect()
            }
        }
    }

    /// Keeps only the readings for whose publisher and time of production `is_selected` holds.
    fn of_publishers(&self, is_selected: impl Fn(usize, Instant) -> bool) -> Self {
        let mut part = self.clone();
        for (client, log) in part.clients.iter_mut().enumerate() {
            log.discarded.retain(|(at, _)| is_selected(client, *at));
            log.messages
                .retain(|message| is_selected(client, message.produced.unwrap_or(self.measured.start)));
        }
        part
    }

    fn of_group(&self, group: &Range<usize>) -> Self {
        if self.clients[group.clone()].iter().any(|log| !log.messages.is_empty() || !log.discarded.is_empty())
        {
            return self.of_publishers(|client, _| group.contains(&client));
        }
        let filters = Vec::from_iter(self.clients[group.clone()].iter().flat_map(|log| log.filters.values()));
        let is_source = |log: &ClientLog| {
            log.topics.iter().any(|topic| filters.iter().any(|(filter, _)| filter.matches(topic)))
        };
        let sources = Vec::from_iter(self.clients.iter().map(is_source));
        let mut part = self.of_publishers(|client, _| sources[client]);
        for (client, log) in part.clients.iter_mut().enumerate() {
            log.filters.retain(|_, _| group.contains(&client));
            log.messages
                .iter_mut()
                .for_each(|it| it.arrivals.retain(|it| group.contains(&it.client.index())));
        }
        part
    }

    /// Loss and latency are those of the readings from `interval`, and the rate is that of the arrivals in it.
    fn measure_interval(&self, experiment: &Experiment, interval: Range<Instant>) -> RunSample {
        let (mut part, mut missing) = (IndexedHistory::clone(self), 0_u32);
        for log in &mut part.clients {
            log.discarded.retain(|(at, _)| interval.contains(at));
            for message in &mut log.messages {
                let has_arrived = message.arrivals.iter().any(|arrival| arrival.at < interval.end);
                missing += u32::from(!has_arrived && message.produced.is_some_and(|at| at < interval.end));
                message.produced.take_if(|at| !interval.contains(at));
            }
        }
        part.measured = interval;
        let mut sample = part.delivery_metrics(experiment, &RunTally::of(experiment, &part));
        sample.insert(Metric::MissingReadings, missing.into());
        sample
    }
}
