//! Measures the outage: the longest time for which a subscriber has lacked a publisher's newest reading.
//!
//! Unlike a latency, it covers lost readings, and unlike a gap between deliveries, it excludes the pauses of
//! the publisher.

use super::delays::absences;
use super::layout::Experiment;
use super::metric::{Metric, RunSample};
use super::observation::{ClientLog, IndexedHistory};
use broker_core::internal::topic::SubscriptionTrie;
use broker_core::time::Instant;
use std::collections::BTreeMap;
use std::ops::Range;

impl IndexedHistory {
    /// A wait is left out if one of its clients was offline on schedule meanwhile, or if it precedes the
    /// subscription. If the subscription was not granted before publishing ended, all of its waits count.
    pub(crate) fn outage(&self, experiment: &Experiment) -> RunSample {
        // A receiver is one subscriber, or all members of a shared subscription.
        let mut receivers: BTreeMap<(&str, Option<usize>), Vec<usize>> = BTreeMap::new();
        let mut index = SubscriptionTrie::new();
        for (client, log) in self.clients.iter().enumerate() {
            for (text, (filter, _)) in &log.filters {
                let key = (text.as_str(), filter.share().is_none().then_some(client));
                receivers.entry(key).or_default().push(client);
                index.insert(filter, key, ());
            }
        }
        let (absences, end) = (absences(experiment), Instant::from_millis(experiment.end_ms));
        let (mut longest, mut ongoing) = (None, None);
        for (publisher, log) in self.clients.iter().enumerate() {
            for (topic, name) in log.topics.iter().enumerate() {
                index.for_each_match(name, |key, ()| {
                    let members = &receivers[key];
                    let subscribed = members.iter().filter_map(|it| self.clients[*it].subscribed).min();
                    for wait in waits(readings(log, topic, members), end) {
                        let mut offline =
                            members.iter().flat_map(|it| &absences[*it]).chain(&absences[publisher]);
                        if subscribed.is_none_or(|at| at < wait.start || at >= end)
                            && !offline.any(|time| time.start < wait.end && wait.start < time.end)
                        {
                            let time = Some(wait.end.saturating_since(wait.start));
                            longest = longest.max(time);
                            if wait.end == end {
                                ongoing = ongoing.max(time);
                            }
                        }
                    }
                });
            }
        }
        let Some(longest) = longest else { return RunSample::new() };
        RunSample::from([
            (Metric::OutageMs, longest.as_secs_f64() * 1_000.0),
            (Metric::OngoingOutageMs, ongoing.map_or(0.0, |time| time.as_secs_f64() * 1_000.0)),
        ])
    }
}

/// The production of each reading on `topic`, and its first arrival at one of the sorted `members`. A reading
/// that was never sent counts for each topic of its publisher.
fn readings(publisher: &ClientLog, topic: usize, members: &[usize]) -> Vec<(Instant, Option<Instant>)> {
    let messages = publisher.messages.iter().filter(|message| message.topic.is_none_or(|own| own == topic));
    let kept = messages.filter_map(|message| {
        let first = message.arrivals.partition_point(|it| it.client.index() < members[0]);
        let candidates =
            message.arrivals[first..].iter().take_while(|it| it.client.index() <= members[members.len() - 1]);
        let arrivals = candidates.filter(|it| members.binary_search(&it.client.index()).is_ok());
        Some((message.produced?, arrivals.map(|it| it.at).min()))
    });
    kept.chain(publisher.discarded.iter().map(|(at, _)| (*at, None))).collect()
}

/// The time from each reading until it or a later one arrives, or else until `end`. The newest comes first.
fn waits(
    mut readings: Vec<(Instant, Option<Instant>)>,
    end: Instant,
) -> impl Iterator<Item = Range<Instant>> {
    readings.sort_unstable();
    let mut earliest: Option<Instant> = None;
    readings.into_iter().rev().map(move |(produced, arrived)| {
        earliest = earliest.into_iter().chain(arrived).min();
        produced..earliest.unwrap_or(end)
    })
}

#[cfg(test)]
mod tests {
    use super::{Instant, waits};

    #[test]
    fn a_lost_or_overtaken_reading_waits_for_the_next_one() {
        let at = Instant::from_millis;
        let readings = [(0, Some(1)), (10, None), (20, Some(90)), (30, Some(32)), (40, None)];
        let readings = readings.map(|(produced, arrived)| (at(produced), arrived.map(at))).to_vec();
        let waits = waits(readings, at(100)).map(|wait| wait.end.saturating_since(wait.start).as_millis());
        assert_eq!(waits.collect::<Vec<_>>(), [60, 2, 12, 22, 1]);
    }
}
