//! Counts the lost, unaccepted, duplicated and reordered messages of a run, and collects their latencies.

use super::estimate::Percentiles;
use super::layout::Experiment;
use super::metric::{Metric, RunSample, percent};
use super::observation::{ClientLog, IndexedHistory, Message, MessageArrival};
use broker_core::TopicName;
use broker_core::internal::topic::SubscriptionTrie;
use broker_core::time::{Duration, Instant};
use sim::history::{ClientIndex, QoS};
use std::collections::BTreeMap;

/// A clean session may miss a message if its connection ends within this time after the publish.
const IN_FLIGHT: Duration = Duration::from_secs(1);

/// The subscribers of one filter.
struct FilterSubscribers {
    is_shared: bool,
    members: BTreeMap<ClientIndex, QoS>,
}

#[derive(Clone, Copy, Debug, Default)]
struct LossCounts {
    readings: u64,
    unaccepted: u64,
    owed: u64,
    lost: u64,
}

impl LossCounts {
    fn undelivered_percent(self) -> Option<f64> {
        match (percent(self.unaccepted, self.readings), percent(self.lost, self.owed)) {
            (Some(unaccepted), Some(lost)) => {
                Some((unaccepted + (100.0 - unaccepted) * lost / 100.0).min(100.0))
            }
            (unaccepted, lost) => unaccepted.or(lost),
        }
    }
}

/// The counts of one run. See [`Metric`] for their definitions.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunTally {
    pub(crate) accepted: u64,
    /// Deliveries, without duplicates.
    pub(crate) delivered: u64,
    /// The first copies that arrived during the measurement, whenever their messages were produced.
    pub(crate) arrived_in_time: u64,
    acknowledged: LossCounts,
    qos0: LossCounts,
    pub(crate) duplicated: u64,
    pub(crate) reordered: u64,
    pub(crate) latencies_us: Vec<u64>,
    local_latencies_us: Vec<u64>,
    steady_latencies_us: Vec<u64>,
    busiest_cpu_percent: Option<f64>,
}

struct TallyBuilder<'a> {
    experiment: &'a Experiment,
    history: &'a IndexedHistory,
    clients: &'a [ClientLog],
    tally: RunTally,
}

impl RunTally {
    pub(crate) fn of(experiment: &Experiment, observation: &IndexedHistory) -> Self {
        let (mut groups, mut index) = (BTreeMap::new(), SubscriptionTrie::new());
        for (client, log) in (0..).map(ClientIndex).zip(&observation.clients) {
            for (text, (filter, qos)) in &log.filters {
                let new =
                    || FilterSubscribers { is_shared: filter.share().is_some(), members: BTreeMap::new() };
                groups.entry(text.as_str()).or_insert_with(new).members.insert(client, *qos);
                index.insert(filter, text.as_str(), ());
            }
        }
        let busiest_cpu_percent = experiment.environment.cpu.as_ref().map(|cpu| {
            let busiest_us =
                observation.operations.iter().map(|node| node.cost_us(cpu.costs_us)).fold(0.0, f64::max);
            busiest_us * 100.0 / cpu.counted.end.saturating_since(cpu.counted.start).as_micros() as f64
        });
        let tally = RunTally { busiest_cpu_percent, ..RunTally::default() };
        let mut counter =
            TallyBuilder { experiment, history: observation, clients: &observation.clients, tally };
        for (publisher, log) in observation.clients.iter().enumerate() {
            let mut matching = vec![Vec::new(); log.topics.len()];
            for (topic, matching) in log.topics.iter().zip(&mut matching) {
                index.for_each_match(topic, |filter, ()| matching.push(&groups[filter]));
            }
            counter.count_publisher(publisher, &matching);
        }
        counter.tally.steady_latencies_us.sort_unstable();
        counter.tally
    }

    /// The loss as an application sees it, whether or not the broker had accepted the readings.
    fn undelivered(&self) -> impl Iterator<Item = (Metric, f64)> {
        let reliable = Metric::UndeliveredPercent.with(self.acknowledged.undelivered_percent());
        reliable.into_iter().chain(Metric::UndeliveredQos0Percent.with(self.qos0.undelivered_percent()))
    }

    fn losses(&mut self, qos: QoS) -> &mut LossCounts {
        if qos == QoS::AtMostOnce { &mut self.qos0 } else { &mut self.acknowledged }
    }

    pub(crate) fn sample(&self) -> RunSample {
        let percentiles = |us: &[u64]| (!us.is_empty()).then(|| Percentiles::of(us.iter().copied(), 1_000.0));
        let (all, local, steady) = (
            percentiles(&self.latencies_us),
            percentiles(&self.local_latencies_us),
            &self.steady_latencies_us,
        );
        let count = self.latencies_us.len();
        let values = [
            Metric::LostPercent.with(percent(self.acknowledged.lost, self.acknowledged.owed)),
            Metric::LostQos0Percent.with(percent(self.qos0.lost, self.qos0.owed)),
            Metric::UnacceptedPercent.with(percent(
                self.acknowledged.unaccepted + self.qos0.unaccepted,
                self.acknowledged.readings + self.qos0.readings,
            )),
            Metric::DuplicatedPercent.with(percent(self.duplicated, self.delivered)),
            Metric::DuplicatedOrReorderedPercent
                .with(percent(self.duplicated + self.reordered, self.delivered)),
            Metric::MeanMs
                .with((count > 0).then(|| self.latencies_us.iter().sum::<u64>() as f64 / count as f64 / 1e3)),
            Metric::LocalPercent.with(percent(self.local_latencies_us.len() as u64, count as u64)),
            Metric::P50Ms.with(all.map(|all| all.p50)),
            Metric::P99Ms.with(all.map(|all| all.p99)),
            Metric::LocalP50Ms.with(local.map(|local| local.p50)),
            Metric::LocalP99Ms.with(local.map(|local| local.p99)),
            Metric::SteadyP90Ms.with(steady.get(steady.len() * 9 / 10).map(|us| *us as f64 / 1_000.0)),
            Metric::BusiestCpuPercent.with(self.busiest_cpu_percent),
        ];
        values.into_iter().flatten().collect()
    }
}

impl IndexedHistory {
    /// The loss, the latency and the rate of the deliveries that `tally` has counted.
    pub(super) fn delivery_metrics(&self, experiment: &Experiment, tally: &RunTally) -> RunSample {
        let mut sample = tally.sample();
        sample.extend(tally.undelivered().chain(self.delays(experiment).into_iter().flatten()));
        let seconds = self.measured.end.saturating_since(self.measured.start).as_secs_f64().max(0.001);
        sample.insert(Metric::DeliveredPerS, tally.arrived_in_time as f64 / seconds);
        // If no delivery was expected, a loss of 0 % would wrongly suggest that everything arrived.
        for (lost, undelivered) in [
            (Metric::LostPercent, Metric::UndeliveredPercent),
            (Metric::LostQos0Percent, Metric::UndeliveredQos0Percent),
        ] {
            if !sample.contains_key(&lost) && sample.get(&undelivered) == Some(&0.0) {
                sample.remove(&undelivered);
            }
        }
        if let Some(undelivered) = sample.get(&Metric::UndeliveredPercent).copied() {
            let unaccepted =
                percent(tally.acknowledged.unaccepted, tally.acknowledged.readings).unwrap_or(0.0);
            sample.insert(Metric::LostS, (undelivered - unaccepted).max(0.0) * seconds / 100.0);
            sample.insert(Metric::UnacceptedS, unaccepted * seconds / 100.0);
        }
        sample
    }
}

impl TallyBuilder<'_> {
    /// `groups` has the subscribers of each of the publisher's topics.
    fn count_publisher(&mut self, publisher: usize, groups: &[Vec<&FilterSubscribers>]) {
        let log = &self.clients[publisher];
        for (_, qos) in &log.discarded {
            let losses = self.tally.losses(*qos);
            (losses.readings, losses.unaccepted) = (losses.readings + 1, losses.unaccepted + 1);
        }
        // For each subscriber and topic, the earliest arrival of a later message.
        let mut later: BTreeMap<(ClientIndex, usize), Instant> = BTreeMap::new();
        for message in log.messages.iter().rev() {
            if let Some(topic) = message.topic {
                self.tally.arrived_in_time +=
                    self.arrived_in_time(message, &log.topics[topic], &groups[topic]);
            }
            let Some(produced) = message.produced else { continue };
            self.tally.accepted += u64::from(message.accepted.is_some());
            let losses = self.tally.losses(message.qos);
            losses.readings += 1;
            losses.unaccepted += u64::from(message.accepted.is_none() && message.arrivals.is_empty());
            let Some(topic_index) = message.topic else { continue };
            let topic = &log.topics[topic_index];
            for copies in by_client(message) {
                self.tally.delivered += 1;
                let MessageArrival { client, at, is_retained, .. } = copies[0];
                // Each new subscription gets a retained copy, so that is neither a duplicate nor a late
                // delivery.
                if is_retained {
                    continue;
                }
                let surplus =
                    copies[1..].iter().filter(|copy| !copy.is_retained && !copy.is_qos2_resend).count();
                if surplus > 0 {
                    self.tally.duplicated +=
                        (surplus + 1).saturating_sub(self.copies_allowed(client, topic)) as u64;
                }
                let earliest = later.entry((client, topic_index)).or_insert(at);
                self.tally.reordered += u64::from(*earliest < at);
                *earliest = at.min(*earliest);
                self.record_latency(publisher, produced, copies[0]);
            }
            for group in &groups[topic_index] {
                self.count_group(group, topic, message, produced);
            }
        }
    }

    /// A shared subscription counts once.
    fn arrived_in_time(&self, message: &Message, topic: &TopicName, groups: &[&FilterSubscribers]) -> u64 {
        let timely = || {
            by_client(message)
                .filter(|copies| self.history.measured.contains(&copies[0].at))
                .map(|it| it[0].client)
        };
        let surplus = |group: &&FilterSubscribers| {
            let members = timely().filter(|client| group.members.contains_key(client));
            members.filter(|client| self.copies_allowed(*client, topic) == 1).skip(1).count()
        };
        (timely().count() - groups.iter().filter(|group| group.is_shared).map(surplus).sum::<usize>()) as u64
    }

    fn record_latency(
        &mut self,
        publisher: usize,
        produced: Instant,
        MessageArrival { client, at, .. }: MessageArrival,
    ) {
        let (latency_us, wan) =
            (at.saturating_since(produced).as_micros() as u64, &self.experiment.environment.wan);
        self.tally.latencies_us.push(latency_us);
        if wan.site_at(ClientIndex(publisher as u32), produced) == wan.site_at(client, at) {
            self.tally.local_latencies_us.push(latency_us);
        }
        if produced.as_millis() >= self.experiment.midpoint_ms()
            && self.clients[client.index()].was_connected(produced, produced)
        {
            self.tally.steady_latencies_us.push(latency_us);
        }
    }

    fn count_group(
        &mut self,
        group: &FilterSubscribers,
        topic: &TopicName,
        message: &Message,
        produced: Instant,
    ) {
        let mut has_reached_group = false;
        if group.is_shared {
            let receivers = by_client(message)
                .map(|copies| copies[0].client)
                .filter(|client| group.members.contains_key(client));
            has_reached_group = receivers.clone().next().is_some();
            // Count only receivers without another matching subscription, which could explain their copy.
            let surplus =
                receivers.filter(|client| self.copies_allowed(*client, topic) == 1).skip(1).count() as u64;
            self.tally.duplicated += surplus;
            self.tally.delivered -= surplus;
        }
        if message.accepted.is_none() {
            return;
        }
        for (client, qos) in &group.members {
            if !self.is_owed(*client, produced) {
                continue;
            }
            let has_arrived = has_reached_group
                || message.arrivals.binary_search_by_key(client, |arrival| arrival.client).is_ok();
            let losses = self.tally.losses(message.qos.min(*qos));
            losses.owed += 1;
            losses.lost += u64::from(!has_arrived);
            if group.is_shared {
                break;
            }
        }
    }

    /// How many copies `client` may receive: one for each matching shared subscription, and one for all its
    /// other subscriptions together.
    fn copies_allowed(&self, client: ClientIndex, topic: &TopicName) -> usize {
        let mut matching =
            self.clients[client.index()].filters.values().filter(|(filter, _)| filter.matches(topic));
        matching.clone().filter(|(filter, _)| filter.share().is_some()).count()
            + usize::from(matching.any(|(filter, _)| filter.share().is_none()))
    }

    fn is_owed(&self, client: ClientIndex, produced: Instant) -> bool {
        let log = &self.clients[client.index()];
        log.subscribed.is_some_and(|subscribed| subscribed < produced)
            && (self.experiment.scenario.clients[client.index()].keeps_session()
                || log.was_subscribed(produced, produced + IN_FLIGHT))
    }
}

fn by_client(message: &Message) -> impl Iterator<Item = &[MessageArrival]> + Clone {
    message.arrivals.chunk_by(|one, next| one.client == next.client)
}
