//! The network between nodes. Each link runs through a relay, which delays or blocks the traffic as
//! the scenario says. Packet loss delays each read of each connection by its own retransmissions,
//! and also the opening and the closing of a connection. A connection between sites first crosses their link.

use super::site_links::{SitePipe, SiteRoute};
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use broker_core::time::Duration;
use bytes::{Buf as _, Bytes};
use quorate_node::transport::{Listener, Net as _, TokioNet};
use quorate_node::util::deadline_timer::DeadlineTimer;
use sans_io_sim::fault::retransmission_delay;
use sans_io_sim::parts::PipeSegment;
use sim::scenario_driver::LinkFaults;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

/// A limited link catches up for at most this delay of its timer.
const TIMER_LAG_MAX: Duration = Duration::from_millis(10);
/// The most bytes that are read at once.
const READ_BYTES: usize = 16 << 10;
/// How many bytes can be in flight in one direction before the sender must wait.
const IN_FLIGHT_BYTES_MAX: usize = 1 << 20;
/// The first retransmission timeout of a SYN (1 s) is this multiple of that of data (200 ms).
const SYN_TIMEOUT_FACTOR: u32 = 5;

/// All relays, by source and destination node.
#[derive(Default)]
pub(in crate::run) struct LinkRelays(BTreeMap<(NodeId, NodeId), Rc<LinkRelay>>);

/// The fault state of the traffic from one node to another.
struct LinkRelay {
    faults: Cell<LinkFaults>,
    /// The share of packets that is lost.
    loss_percent: Cell<u8>,
    rng: RefCell<Rng>,
    /// How often the connections opened in this direction were reset.
    resets: Cell<u64>,
    /// The number of bytes that were passed on in this direction.
    relayed_bytes: Cell<u64>,
    wakers: RefCell<Vec<Waker>>,
}

impl LinkRelays {
    /// Creates fault-free relays between all of these nodes.
    pub(in crate::run) fn between(nodes: &[NodeId], rng: &Rng) -> Self {
        let pairs = nodes.iter().flat_map(|from| nodes.iter().map(|to| (*from, *to)));
        let relay = |(from, to)| ((from, to), Rc::new(LinkRelay::new(rng.fork(&format!("{from} to {to}")))));
        LinkRelays(pairs.filter(|(from, to)| from != to).map(relay).collect())
    }

    /// Sets each relay's link faults and packet loss to the result of `faults`.
    pub(in crate::run) fn set(&self, faults: impl Fn(NodeId, NodeId) -> (LinkFaults, u8)) {
        for ((from, to), relay) in &self.0 {
            let (faults, loss_percent) = faults(*from, *to);
            relay.loss_percent.set(loss_percent);
            if relay.faults.replace(faults) != faults {
                relay.wake();
            }
        }
    }

    /// The source, the destination and the number of relayed bytes of each relay.
    pub(in crate::run) fn traffic(&self) -> impl Iterator<Item = (NodeId, NodeId, u64)> {
        self.0.iter().map(|((from, to), relay)| (*from, *to, relay.relayed_bytes.get()))
    }

    /// Closes every connection between two nodes.
    pub(in crate::run) fn reset(&self, a: NodeId, b: NodeId) {
        for relay in [(a, b), (b, a)].into_iter().filter_map(|pair| self.0.get(&pair)) {
            relay.resets.set(relay.resets.get() + 1);
            relay.wake();
        }
    }

    /// Forwards the connections that node `from` opens to `listener` to node `to`, which listens at
    /// `address`.
    pub(in crate::run) fn open(
        &self,
        from: NodeId,
        to: NodeId,
        listener: TcpListener,
        address: SocketAddr,
        route: Option<SiteRoute>,
    ) {
        serve(listener, address, [(from, to), (to, from)].map(|pair| self.0[&pair].clone()), route);
    }
}

/// Forwards the connections of remote clients to the node at `address`.
pub(super) fn open_for_clients(listener: TcpListener, address: SocketAddr, route: SiteRoute) {
    serve(listener, address, [(); 2].map(|()| Rc::new(LinkRelay::new(Rng::from_seed(0)))), Some(route));
}

fn serve(
    mut listener: TcpListener,
    address: SocketAddr,
    relays: [Rc<LinkRelay>; 2],
    route: Option<SiteRoute>,
) {
    spawn_local(async move {
        while let Ok((stream, _)) = Listener::accept(&mut listener).await {
            let pipes = route.as_ref().map_or([None, None], |route| route.open().map(Some));
            spawn_local(RelayedLink::run(stream, address, relays.clone(), pipes));
        }
    });
}

impl LinkRelay {
    fn new(rng: Rng) -> Self {
        let (faults, loss_percent, resets, relayed_bytes, wakers) = Default::default();
        LinkRelay { faults, loss_percent, rng: RefCell::new(rng), resets, relayed_bytes, wakers }
    }

    /// Draws the time that retransmissions add to the next packet.
    fn loss_delay(&self) -> Duration {
        retransmission_delay(|| self.rng.borrow_mut().chance(self.loss_percent.get().into(), 100))
    }

    fn wake(&self) {
        self.wakers.take().iter().for_each(Waker::wake_by_ref);
    }

    /// The current link faults. The task of `context` is woken when they change.
    fn watch(&self, context: &Context<'_>) -> LinkFaults {
        let mut wakers = self.wakers.borrow_mut();
        if !wakers.iter().any(|waker| waker.will_wake(context.waker())) {
            wakers.push(context.waker().clone());
        }
        self.faults.get()
    }
}

/// One connection between two nodes.
struct RelayedLink {
    forward: RelayDirection,
    reverse: RelayDirection,
    resets: u64,
}

impl RelayedLink {
    /// Relays a connection that a node has opened, until the connection ends.
    async fn run(
        mut inbound: TcpStream,
        address: SocketAddr,
        [forward, reverse]: [Rc<LinkRelay>; 2],
        [forward_pipe, reverse_pipe]: [Option<SitePipe>; 2],
    ) {
        let resets = forward.resets.get();
        let syn_delay = (forward.loss_delay() + reverse.loss_delay()) * SYN_TIMEOUT_FACTOR;
        if !syn_delay.is_zero() {
            sleep(syn_delay).await;
        }
        let mut link = RelayedLink {
            forward: RelayDirection::new(forward, forward_pipe),
            reverse: RelayDirection::new(reverse, reverse_pipe),
            resets,
        };
        if let Some(pipe) = &mut link.forward.site_pipe {
            pipe.put(PipeSegment::Open);
        }
        let mut timer = DeadlineTimer::new();
        // If the node gives up while the link is blocked, its peer never sees the connection.
        let gets_through = poll_fn(|context| {
            loop {
                link.forward.read_from(&mut inbound, context);
                let is_closed = [&link.forward, &link.reverse].map(|it| is_closed(it.relay.watch(context)));
                if link.is_reset() || link.forward.ended {
                    return Poll::Ready(false);
                }
                if link.forward.is_open && is_closed == [false; 2] {
                    return Poll::Ready(true);
                }
                if link.forward.crossing_due_at().is_none_or(|at| timer.poll(at, context).is_pending()) {
                    return Poll::Pending;
                }
            }
        });
        if !gets_through.await {
            return;
        }
        let Ok(mut outbound) = TokioNet.connect(address).await else { return };
        poll_fn(|context| link.poll(&mut inbound, &mut outbound, &mut timer, context)).await;
    }

    fn is_reset(&self) -> bool {
        self.forward.relay.resets.get() != self.resets
    }

    fn poll(
        &mut self,
        inbound: &mut TcpStream,
        outbound: &mut TcpStream,
        timer: &mut DeadlineTimer,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        loop {
            self.forward.read_from(inbound, context);
            self.reverse.read_from(outbound, context);
            let written = [self.forward.write_to(outbound, context), self.reverse.write_to(inbound, context)];
            let is_over = self.forward.shut && self.reverse.shut;
            let [Ok(forward), Ok(reverse)] = written else { return Poll::Ready(()) };
            if is_over || self.is_reset() {
                return Poll::Ready(());
            }
            let crossings = [&self.forward, &self.reverse].map(RelayDirection::crossing_due_at);
            let next = [forward, reverse].into_iter().chain(crossings).flatten().min();
            if next.is_none_or(|at| timer.poll(at, context).is_pending()) {
                return Poll::Pending;
            }
        }
    }
}

fn is_closed(faults: LinkFaults) -> bool {
    faults.blocked || faults.clogged
}

/// One direction of a connection.
struct RelayDirection {
    relay: Rc<LinkRelay>,
    /// The bytes in flight, and the earliest time at which they arrive.
    in_flight: VecDeque<(Instant, Bytes)>,
    bytes: usize,
    /// Whether the sender has closed this direction.
    ended: bool,
    /// The earliest time at which the receiver is told that the sender has closed.
    shut_at: Instant,
    /// Whether the receiver was told that the sender has closed.
    shut: bool,
    /// When a bandwidth-limited link can take more bytes.
    free_at: Instant,
    site_pipe: Option<SitePipe>,
    /// Whether the opening of the connection has crossed `site_pipe`.
    is_open: bool,
    /// Whether the end of the stream was read. It may not have crossed `site_pipe` yet.
    has_read_all: bool,
}

impl RelayDirection {
    fn new(relay: Rc<LinkRelay>, site_pipe: Option<SitePipe>) -> Self {
        RelayDirection {
            relay,
            in_flight: VecDeque::new(),
            bytes: 0,
            ended: false,
            shut_at: Instant::now(),
            shut: false,
            free_at: Instant::now(),
            is_open: site_pipe.is_none(),
            site_pipe,
            has_read_all: false,
        }
    }

    fn crossing_due_at(&self) -> Option<Instant> {
        self.site_pipe.as_ref()?.due_at()
    }

    /// Buffers the sender's available bytes.
    fn read_from(&mut self, from: &mut TcpStream, context: &mut Context<'_>) {
        let mut buffer = [0; READ_BYTES];
        while !self.has_read_all && self.bytes < IN_FLIGHT_BYTES_MAX {
            let mut read = ReadBuf::new(&mut buffer);
            let Poll::Ready(result) = Pin::new(&mut *from).poll_read(context, &mut read) else { break };
            self.bytes += read.filled().len();
            self.has_read_all = result.is_err() || read.filled().is_empty();
            let segment = match self.has_read_all {
                true => PipeSegment::End,
                false => PipeSegment::Data(Bytes::copy_from_slice(read.filled())),
            };
            match &mut self.site_pipe {
                Some(pipe) => pipe.put(segment),
                None => self.accept(segment),
            }
        }
        while let Some(segment) = self.site_pipe.as_mut().and_then(SitePipe::take) {
            self.accept(segment);
        }
    }

    fn accept(&mut self, segment: PipeSegment<Bytes>) {
        let at = Instant::now() + self.relay.loss_delay();
        match segment {
            PipeSegment::Open => self.is_open = true,
            PipeSegment::Data(bytes) => self.in_flight.push_back((at + self.relay.faults.get().extra, bytes)),
            PipeSegment::End | PipeSegment::Broken => (self.ended, self.shut_at) = (true, at),
        }
    }

    /// Passes on the bytes that have arrived. Returns when more bytes will arrive, or an error if
    /// the receiver is gone.
    fn write_to(&mut self, to: &mut TcpStream, context: &mut Context<'_>) -> Result<Option<Instant>, ()> {
        let faults = self.relay.watch(context);
        while !is_closed(faults) && !self.shut {
            let now = Instant::now();
            let Some((at, bytes)) = self.in_flight.front_mut() else {
                if self.ended && self.shut_at > now {
                    return Ok(Some(self.shut_at));
                }
                if self.ended && Pin::new(&mut *to).poll_shutdown(context).is_ready() {
                    self.shut = true;
                }
                return Ok(None);
            };
            let at = (*at).max(self.free_at);
            if at > now {
                return Ok(Some(at));
            }
            let write_max = faults
                .bytes_per_ms
                .map_or(usize::MAX, |bytes| usize::try_from(bytes.max(1)).unwrap_or(usize::MAX));
            match Pin::new(&mut *to).poll_write(context, &bytes[..bytes.len().min(write_max)]) {
                Poll::Pending => return Ok(None),
                Poll::Ready(Ok(count)) if count > 0 => {
                    bytes.advance(count);
                    self.bytes -= count;
                    self.relay.relayed_bytes.update(|total| total + count as u64);
                    if bytes.is_empty() {
                        self.in_flight.pop_front();
                    }
                    if let Some(per_ms) = faults.bytes_per_ms {
                        let took_us = 1_000 * count as u64 / per_ms.max(1);
                        // A timer fires late, and that time must not reduce the bandwidth.
                        let late = now.duration_since(at).min(TIMER_LAG_MAX);
                        self.free_at = now + Duration::from_micros(took_us) - late;
                    }
                }
                Poll::Ready(_) => return Err(()),
            }
        }
        Ok(None)
    }
}
