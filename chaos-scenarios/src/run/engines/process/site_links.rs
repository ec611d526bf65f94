//! The links between the sites of a real run. They are those of the simulator, driven by the host's clock.

use super::frame_reader::FrameReader;
use bytes::Bytes;
use sans_io_sim::parts::{PipeSegment, SimPipe};
use sans_io_sim::{Duration, Instant};
use sim::measure::{MeasurementEnvironment, Measurements, PacketStream, ScenarioClock, SiteNetwork};
use sim::scenario::Scenario;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

pub(super) struct SiteLinks {
    network: RefCell<SiteNetwork>,
    started: tokio::time::Instant,
    /// The number of open connections of the bridge of the cluster with each index.
    bridges: RefCell<BTreeMap<usize, usize>>,
}

/// The kind of a relayed connection.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Protocol {
    Peer,
    Client,
    /// The bridge of the cluster with this index.
    Bridge(usize),
}

/// The path of a relay's connections.
#[derive(Clone)]
pub(in crate::run) struct SiteRoute {
    pub(super) links: Rc<SiteLinks>,
    /// The site that opens the connections, and the site that accepts them.
    pub(super) sites: (usize, usize),
    pub(super) protocol: Protocol,
}

/// One direction of a connection between two sites.
pub(super) struct SitePipe {
    route: SiteRoute,
    pipe: SimPipe<Bytes>,
    frames: FrameReader,
    packets: PacketStream,
}

impl SiteLinks {
    pub(super) fn new(
        scenario: &Scenario,
        environment: &MeasurementEnvironment,
        clock: ScenarioClock,
    ) -> Self {
        let network = RefCell::new(SiteNetwork::new(scenario, environment, clock));
        SiteLinks { network, started: tokio::time::Instant::now(), bridges: RefCell::default() }
    }

    /// Whether no data waits for a link, and each of the `bridges` is connected.
    pub(super) fn is_idle(&self, bridges: usize) -> bool {
        let connected = self.bridges.borrow().values().filter(|count| **count > 0).count();
        connected == bridges && self.network.borrow().is_idle(self.now())
    }

    /// See [`SiteNetwork::finish`].
    pub(super) fn finish(&self, measurements: &mut Measurements) -> Result<(), String> {
        self.network.borrow_mut().finish(measurements)
    }

    fn now(&self) -> Instant {
        Instant::ZERO + self.started.elapsed()
    }
}

impl SiteRoute {
    /// The directions of a new connection: from its opener, and back.
    pub(super) fn open(&self) -> [SitePipe; 2] {
        [self.sites, (self.sites.1, self.sites.0)].map(|sites| {
            if let Protocol::Bridge(cluster) = self.protocol {
                *self.links.bridges.borrow_mut().entry(cluster).or_default() += 1;
            }
            let pipe = SimPipe::over(self.links.network.borrow().link(sites));
            let route = SiteRoute { sites, ..self.clone() };
            SitePipe { route, pipe, frames: FrameReader::default(), packets: PacketStream::new(sites) }
        })
    }
}

impl SitePipe {
    pub(super) fn put(&mut self, segment: PipeSegment<Bytes>) {
        self.pipe.put(self.route.links.now(), Duration::ZERO, segment);
    }

    /// Takes the next segment that has crossed the link, and counts its bytes.
    pub(super) fn take(&mut self) -> Option<PipeSegment<Bytes>> {
        let SiteRoute { links, sites, protocol } = &self.route;
        let now = links.now();
        self.pipe.polled(now);
        let segment = self.pipe.take(now)?;
        if let PipeSegment::Data(bytes) = &segment {
            let mut network = links.network.borrow_mut();
            match protocol {
                Protocol::Peer => {
                    self.frames.push(bytes).iter().for_each(|it| network.on_frame(now, *sites, it));
                }
                Protocol::Client | Protocol::Bridge(_) => network.on_mqtt(now, &mut self.packets, bytes),
            }
        }
        Some(segment)
    }

    /// The time at which [`SitePipe::take`] has work.
    pub(super) fn due_at(&self) -> Option<tokio::time::Instant> {
        Some(self.route.links.started + self.pipe.due_at()?.saturating_since(Instant::ZERO))
    }
}

impl Drop for SitePipe {
    fn drop(&mut self) {
        if let Protocol::Bridge(cluster) = self.route.protocol {
            *self.route.links.bridges.borrow_mut().entry(cluster).or_default() -= 1;
        }
    }
}
