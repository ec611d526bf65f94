//! Owns the links between sites, and counts the bytes that arrive over them: the frames of nodes, and the MQTT
//! packets of remote clients and of bridges.

use super::link_queue::{LinkQueue, ScenarioClock};
use super::{MeasurementEnvironment, Measurements};
use crate::scenario::Scenario;
use broker_core::internal::architecture::{split_by_purpose, traffic::TrafficClass};
use broker_core::time::Instant as ScenarioTime;
use sans_io_sim::world::SharedLink;
use sans_io_sim::{Duration, Instant, Rng};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

/// The sending and the receiving site.
type SitePair = (usize, usize);

/// The bytes from one site to another, without the headers of TCP and of frames.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkBytes {
    /// Messages, with their acknowledgements and their replication.
    pub data: u64,
    /// Sessions and their subscriptions.
    pub subscriptions: u64,
    /// Heartbeats, elections, pings, and the control messages of an overlay.
    pub upkeep: u64,
    /// Like `subscriptions`, before the measurement window.
    pub initial_subscriptions: u64,
    /// The time of the measurement window in which the link was transmitting, headers and lost packets included.
    pub busy: Duration,
    /// All bytes of the run.
    total: u64,
}

/// The links between the sites of one run. All its times are those of the network.
pub struct SiteNetwork {
    window: Range<ScenarioTime>,
    clock: ScenarioClock,
    queues: BTreeMap<SitePair, Rc<LinkQueue>>,
    links: BTreeMap<SitePair, LinkBytes>,
    overloaded: Option<SitePair>,
}

/// One direction of an MQTT connection between two sites.
#[derive(Debug)]
pub struct PacketStream {
    sites: SitePair,
    /// The incomplete fixed header of the next packet.
    header: Vec<u8>,
    /// The bytes of the current packet that have yet to pass.
    remaining: usize,
}

impl SiteNetwork {
    /// The links of `environment`, without traffic.
    pub fn new(scenario: &Scenario, environment: &MeasurementEnvironment, clock: ScenarioClock) -> Self {
        let whole_run = ScenarioTime::ZERO..scenario.phases.end_at();
        let window = environment.cpu.as_ref().map_or(whole_run, |cpu| cpu.counted.clone());
        let mut queues = BTreeMap::new();
        for (&(one, other), link) in &environment.wan.links {
            for (from, to) in [(one, other), (other, one)] {
                let rng = Rng::from_seed(scenario.seed).fork(&format!("link {from} {to}"));
                queues.insert(
                    (from, to),
                    Rc::new(LinkQueue::new(link.clone(), window.clone(), clock.clone(), rng)),
                );
            }
        }
        SiteNetwork { window, clock, queues, links: BTreeMap::new(), overloaded: None }
    }

    /// The queue from one site to another, if they have a link.
    pub fn link(&self, sites: SitePair) -> Option<Rc<dyn SharedLink>> {
        Some(self.queues.get(&sites)?.clone())
    }

    /// Whether no data waits for a link.
    pub fn is_idle(&self, now: Instant) -> bool {
        self.queues.values().all(|queue| queue.is_idle(now))
    }

    /// Counts a frame that has reached a node.
    pub fn on_frame(&mut self, now: Instant, sites: SitePair, frame: &[u8]) {
        if sites.0 != sites.1 {
            self.check_capacity(now, sites, frame.len());
            split_by_purpose(frame, &mut |purpose, bytes| self.count(now, sites, purpose, bytes));
        }
    }

    /// Counts bytes that have reached the end of `stream`.
    pub fn on_mqtt(&mut self, now: Instant, stream: &mut PacketStream, bytes: &[u8]) {
        self.check_capacity(now, stream.sites, bytes.len());
        for (purpose, bytes) in stream.split(bytes) {
            self.count(now, stream.sites, purpose, bytes);
        }
    }

    /// Stores the traffic in `measurements`.
    ///
    /// # Errors
    /// If more bytes have arrived over a link than it can have carried.
    pub fn finish(&mut self, measurements: &mut Measurements) -> Result<(), String> {
        for (sites, queue) in &self.queues {
            self.links.entry(*sites).or_default().busy = queue.busy.get();
        }
        measurements.traffic = std::mem::take(&mut self.links);
        self.overloaded.map_or(Ok(()), |(from, to)| {
            Err(format!(
                "violated: the link from site {from} to site {to} has carried more than its capacity"
            ))
        })
    }

    fn check_capacity(&mut self, now: Instant, sites: SitePair, bytes: usize) {
        let total = &mut self.links.entry(sites).or_default().total;
        *total += bytes as u64;
        if self.queues.get(&sites).is_some_and(|queue| !queue.can_have_carried(now, *total)) {
            self.overloaded.get_or_insert(sites);
        }
    }

    fn count(&mut self, now: Instant, sites: SitePair, purpose: TrafficClass, bytes: usize) {
        let (now, link) = ((self.clock)(now), self.links.entry(sites).or_default());
        let counter = match purpose {
            TrafficClass::Subscriptions if now < self.window.start => &mut link.initial_subscriptions,
            _ if !self.window.contains(&now) => return,
            TrafficClass::Data => &mut link.data,
            TrafficClass::Subscriptions => &mut link.subscriptions,
            TrafficClass::Upkeep => &mut link.upkeep,
        };
        *counter += bytes as u64;
    }
}

impl PacketStream {
    /// A stream from the first site to the second.
    pub fn new(sites: SitePair) -> Self {
        PacketStream { sites, header: Vec::new(), remaining: 0 }
    }

    /// The purpose and the length of each packet whose fixed header ends in `bytes`.
    fn split(&mut self, mut bytes: &[u8]) -> Vec<(TrafficClass, usize)> {
        let mut packets = Vec::new();
        loop {
            let skipped = self.remaining.min(bytes.len());
            self.remaining -= skipped;
            let Some((&byte, rest)) = bytes[skipped..].split_first() else { return packets };
            bytes = rest;
            self.header.push(byte);
            // The Remaining Length has up to four bytes. Its last byte has no continuation bit.
            if self.header.len() == 5 || (self.header.len() > 1 && byte < 0x80) {
                let digits = self.header[1..].iter().rev();
                self.remaining = digits.fold(0, |length, digit| length << 7 | usize::from(digit & 0x7F));
                packets.push((TrafficClass::of_packet(self.header[0]), self.header.len() + self.remaining));
                self.header.clear();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Instant, MeasurementEnvironment, Measurements, PacketStream, Rc, Scenario, SiteNetwork, TrafficClass,
    };

    #[test]
    fn bytes_that_bypass_a_link_fail_the_run() {
        let mut environment = MeasurementEnvironment::default();
        environment.wan.links.entry((0, 1)).or_default();
        let scenario = Scenario::cluster("bypass", 0, 2, 1, 1);
        let mut network = SiteNetwork::new(&scenario, &environment, Rc::new(crate::time::to_core));
        network.on_mqtt(Instant::from_millis(1), &mut PacketStream::new((1, 0)), &[0xC0, 0]);
        let error =
            network.finish(&mut Measurements::default()).expect_err("no packet has entered the queue");
        assert!(error.contains("from site 1 to site 0"), "{error}");
    }

    #[test]
    fn packets_are_counted_wherever_the_stream_is_cut() {
        let bytes = [&[0x30, 0x80, 0x01][..], &[0xC0; 128], &[0xC0, 0], &[0x82, 1, 0x30]].concat();
        for size in 1..bytes.len() {
            let mut stream = PacketStream::new((0, 1));
            let packets: Vec<_> = bytes.chunks(size).flat_map(|chunk| stream.split(chunk)).collect();
            assert_eq!(
                packets,
                [(TrafficClass::Data, 131), (TrafficClass::Upkeep, 2), (TrafficClass::Subscriptions, 3)]
            );
        }
    }
}
