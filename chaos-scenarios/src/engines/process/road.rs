//! The network between nodes. Each link runs through a relay, which delays or blocks the traffic as
//! the scenario says. Packet loss delays each read of each connection by its own retransmissions,
//! and also the opening and the closing of a connection.

use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use broker_core::time::Duration;
use bytes::{Buf as _, Bytes};
use real_runtime::internal::util::deadline_timer::DeadlineTimer;
use real_runtime::{Listener, Net as _, TokioNet};
use sans_io_sim::fault::retransmission_delay;
use sim::conductor::PeerWeather;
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

/// The most bytes that are read at once.
const READ_BYTES: usize = 16 << 10;
/// How many bytes can be in flight in one direction before the sender must wait.
const UNDER_WAY_BYTES: usize = 1 << 20;
/// The first timeout of a SYN is this many times that of data: 1 s and 200 ms.
const SYN_TIMEOUT_FACTOR: u32 = 5;

/// All roads, by the nodes where they begin and end.
#[derive(Default)]
pub(super) struct Roads(BTreeMap<(NodeId, NodeId), Rc<Road>>);

/// The road from one node to another.
struct Road {
    weather: Cell<PeerWeather>,
    /// The share of packets that is lost.
    loss_percent: Cell<u8>,
    rng: RefCell<Rng>,
    /// How often the links that began here were reset.
    resets: Cell<u64>,
    travellers: RefCell<Vec<Waker>>,
}

impl Roads {
    /// Creates roads without any faults between all of these nodes.
    pub(super) fn between(nodes: &[NodeId], rng: &Rng) -> Self {
        let pairs = nodes.iter().flat_map(|from| nodes.iter().map(|to| (*from, *to)));
        let road = |(from, to)| ((from, to), Rc::new(Road::new(rng.fork(&format!("{from} to {to}")))));
        Roads(pairs.filter(|(from, to)| from != to).map(road).collect())
    }

    /// Sets the weather and the packet loss of each road to what `weather` returns for it.
    pub(super) fn set(&self, weather: impl Fn(NodeId, NodeId) -> (PeerWeather, u8)) {
        for ((from, to), road) in &self.0 {
            let (weather, loss_percent) = weather(*from, *to);
            road.loss_percent.set(loss_percent);
            if road.weather.replace(weather) != weather {
                road.wake();
            }
        }
    }

    /// Closes every connection between two nodes.
    pub(super) fn reset(&self, a: NodeId, b: NodeId) {
        for road in [(a, b), (b, a)].into_iter().filter_map(|pair| self.0.get(&pair)) {
            road.resets.set(road.resets.get() + 1);
            road.wake();
        }
    }

    /// Lets node `from` reach node `to` through `listener`, for ever. Node `to` listens at
    /// `address`.
    pub(super) fn open(&self, from: NodeId, to: NodeId, mut listener: TcpListener, address: SocketAddr) {
        let (there, back) = (self.0[&(from, to)].clone(), self.0[&(to, from)].clone());
        spawn_local(async move {
            while let Ok((stream, _)) = Listener::accept(&mut listener).await {
                spawn_local(Link::carry(stream, address, there.clone(), back.clone()));
            }
        });
    }
}

impl Road {
    fn new(rng: Rng) -> Self {
        let (weather, loss_percent, resets, travellers) = Default::default();
        Road { weather, loss_percent, rng: RefCell::new(rng), resets, travellers }
    }

    /// Draws the time that retransmissions add to the next packet.
    fn loss_delay(&self) -> Duration {
        retransmission_delay(|| self.rng.borrow_mut().chance(self.loss_percent.get().into(), 100))
    }

    fn wake(&self) {
        self.travellers.take().iter().for_each(Waker::wake_by_ref);
    }

    /// The current weather. The task of `context` is woken when the weather changes.
    fn look(&self, context: &Context<'_>) -> PeerWeather {
        let mut travellers = self.travellers.borrow_mut();
        if !travellers.iter().any(|waker| waker.will_wake(context.waker())) {
            travellers.push(context.waker().clone());
        }
        self.weather.get()
    }
}

/// One connection between two nodes.
struct Link {
    there: Way,
    back: Way,
    resets: u64,
}

impl Link {
    /// Carries a connection that a node has opened, until the connection ends.
    async fn carry(mut near: TcpStream, address: SocketAddr, there: Rc<Road>, back: Rc<Road>) {
        let resets = there.resets.get();
        let syn_delay = (there.loss_delay() + back.loss_delay()) * SYN_TIMEOUT_FACTOR;
        if !syn_delay.is_zero() {
            sleep(syn_delay).await;
        }
        let mut link = Link { there: Way::new(there), back: Way::new(back), resets };
        // If the node gives up before the road is free, the other node never hears of it.
        let gets_through = poll_fn(|context| {
            link.there.take_in(&mut near, context);
            let is_closed = [&link.there, &link.back].map(|way| is_closed(way.road.look(context)));
            match (link.is_reset() || link.there.ended, is_closed) {
                (true, _) => Poll::Ready(false),
                (false, [false, false]) => Poll::Ready(true),
                (false, _) => Poll::Pending,
            }
        });
        if !gets_through.await {
            return;
        }
        let Ok(mut far) = TokioNet.connect(address).await else { return };
        let mut alarm = DeadlineTimer::new();
        poll_fn(|context| link.poll(&mut near, &mut far, &mut alarm, context)).await;
    }

    fn is_reset(&self) -> bool {
        self.there.road.resets.get() != self.resets
    }

    fn poll(
        &mut self,
        near: &mut TcpStream,
        far: &mut TcpStream,
        alarm: &mut DeadlineTimer,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        loop {
            self.there.take_in(near, context);
            self.back.take_in(far, context);
            let handed = [self.there.hand_out(far, context), self.back.hand_out(near, context)];
            let is_over = self.there.shut && self.back.shut;
            let [Ok(there), Ok(back)] = handed else { return Poll::Ready(()) };
            if is_over || self.is_reset() {
                return Poll::Ready(());
            }
            let next = there.into_iter().chain(back).min();
            if next.is_none_or(|at| alarm.poll(at, context).is_pending()) {
                return Poll::Pending;
            }
        }
    }
}

fn is_closed(weather: PeerWeather) -> bool {
    weather.blocked || weather.clogged
}

/// One direction of a connection.
struct Way {
    road: Rc<Road>,
    /// The bytes in flight, and the earliest time at which they arrive.
    under_way: VecDeque<(Instant, Bytes)>,
    bytes: usize,
    /// Whether the sender has closed this direction.
    ended: bool,
    /// The earliest time at which the receiver is told that the sender has closed.
    shut_at: Instant,
    /// Whether the receiver was told that the sender has closed.
    shut: bool,
    /// When a road with limited bandwidth can take more bytes.
    free_at: Instant,
}

impl Way {
    fn new(road: Rc<Road>) -> Self {
        let (under_way, now) = (VecDeque::new(), Instant::now());
        Way { road, under_way, bytes: 0, ended: false, shut_at: now, shut: false, free_at: now }
    }

    /// Reads what the sender has sent.
    fn take_in(&mut self, from: &mut TcpStream, context: &mut Context<'_>) {
        let mut buffer = [0; READ_BYTES];
        while !self.ended && self.bytes < UNDER_WAY_BYTES {
            let mut read = ReadBuf::new(&mut buffer);
            match Pin::new(&mut *from).poll_read(context, &mut read) {
                Poll::Pending => return,
                Poll::Ready(Ok(())) if !read.filled().is_empty() => {
                    let at = Instant::now() + self.road.weather.get().extra + self.road.loss_delay();
                    self.bytes += read.filled().len();
                    self.under_way.push_back((at, Bytes::copy_from_slice(read.filled())));
                }
                Poll::Ready(_) => {
                    self.ended = true;
                    self.shut_at = Instant::now() + self.road.loss_delay();
                }
            }
        }
    }

    /// Passes on the bytes that have arrived. Returns when more bytes will arrive, or an error if
    /// the receiver is gone.
    fn hand_out(&mut self, to: &mut TcpStream, context: &mut Context<'_>) -> Result<Option<Instant>, ()> {
        let weather = self.road.look(context);
        while !is_closed(weather) && !self.shut {
            let now = Instant::now();
            let Some((at, bytes)) = self.under_way.front_mut() else {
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
            let most = weather
                .bytes_per_ms
                .map_or(usize::MAX, |bytes| usize::try_from(bytes.max(1)).unwrap_or(usize::MAX));
            match Pin::new(&mut *to).poll_write(context, &bytes[..bytes.len().min(most)]) {
                Poll::Pending => return Ok(None),
                Poll::Ready(Ok(count)) if count > 0 => {
                    bytes.advance(count);
                    self.bytes -= count;
                    if bytes.is_empty() {
                        self.under_way.pop_front();
                    }
                    if let Some(per_ms) = weather.bytes_per_ms {
                        let took_us = 1_000 * count as u64 / per_ms.max(1);
                        self.free_at = now + Duration::from_micros(took_us);
                    }
                }
                Poll::Ready(_) => return Err(()),
            }
        }
        Ok(None)
    }
}
