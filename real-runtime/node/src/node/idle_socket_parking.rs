//! Parks the sockets of idle clients to save memory.
//!
//! Most devices are idle most of the time. For each active socket, tokio keeps a task and an I/O
//! registration, which take as much memory as all the node's other state for that client. So an
//! idle socket is parked in an [`IdleSockets`] store, and unparked when it becomes readable or
//! there is something to write.
//!
//! ```text
//!                 idle for a while
//!   ClientTask ─────────────────────► IdleSockets
//!       ▲     bytes to read or write      │
//!       └─────────────────────────────────┘
//! ```
//! To avoid repeatedly parking a client that sends occasionally, the idle threshold is much longer
//! once a client has been active after its CONNECT.

use super::client::{ClientConnection, ClientTask, ConnectionActivity};
use super::{Node, SharedNode};
use crate::transport::{IdleSockets, ParkOutcome, Stream};
use crate::util::deadline_timer::DeadlineTimer;
use broker_core::Input;
use broker_core::ids::ConnId;
use broker_core::time::Instant;
use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Interval between idle checks of a new connection. The second check can park its socket, which
/// frees its task. So during a burst of connects, this interval bounds the memory in use.
const NEW_IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Interval between idle checks of a connection that is no longer new.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// A node's parked sockets, and the idle-check schedule of its active connections.
pub(super) struct ParkingState<S> {
    idle_sockets: Option<Box<dyn IdleSockets<S>>>,
    /// Connections with the time of their last idle check. `new` and `established` are both ordered
    /// by that time.
    new: VecDeque<(ConnId, Instant)>,
    established: VecDeque<(ConnId, Instant)>,
    waker: Waker,
}

impl<S> Default for ParkingState<S> {
    fn default() -> Self {
        let (new, established) = Default::default();
        ParkingState { idle_sockets: None, new, established, waker: Waker::noop().clone() }
    }
}

impl<S: Stream> ParkingState<S> {
    /// Schedules idle checks for a new connection.
    pub(super) fn track_new(&mut self, conn: ConnId, now: Instant) {
        if self.idle_sockets.is_some() {
            self.new.push_back((conn, now));
            if self.new.len() == 1 {
                self.waker.wake_by_ref();
            }
        }
    }
}

/// The task that parks idle sockets and unparks readable ones.
pub struct ParkingTask<S> {
    node: SharedNode<S>,
    deadline_timer: DeadlineTimer,
}

impl<S: Stream> ParkingTask<S> {
    /// Enables parking on `node`, using `idle_sockets`.
    pub(crate) fn new(node: SharedNode<S>, idle_sockets: Box<dyn IdleSockets<S>>) -> Self {
        node.borrow_mut().parking.idle_sockets = Some(idle_sockets);
        ParkingTask { node, deadline_timer: DeadlineTimer::new() }
    }
}

impl<S: Stream> Future for ParkingTask<S> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let task = &mut *self;
        let mut node = task.node.borrow_mut();
        if !node.parking.waker.will_wake(context.waker()) {
            node.parking.waker.clone_from(context.waker());
        }
        while let Some(Poll::Ready(conn)) =
            node.parking.idle_sockets.as_mut().map(|idle_sockets| idle_sockets.poll_next(context))
        {
            node.unpark(conn);
        }
        while let Some(at) = node.check_idle_connections() {
            if task.deadline_timer.poll(node.clock.timer(at), context).is_pending() {
                break;
            }
        }
        Poll::Pending
    }
}

impl<S: Stream> Node<S> {
    /// Runs the idle checks that are due, and asks idle connections to park their sockets. Returns
    /// the time of the next check.
    fn check_idle_connections(&mut self) -> Option<Instant> {
        let now = self.clock.now();
        let Node { clients, parking: ParkingState { new, established, .. }, .. } = self;
        let due = |queue: &VecDeque<_>, every| {
            queue.front().map(|(_, checked_at): &(ConnId, Instant)| *checked_at + every)
        };
        while due(new, NEW_IDLE_CHECK_INTERVAL).is_some_and(|at| at <= now) {
            let Some(conn) = new.pop_front().map(|(conn, _)| conn) else { break };
            match clients.get(&conn).map(|client| client.take_activity()) {
                Some(ConnectionActivity::New) => new.push_back((conn, now)),
                Some(ConnectionActivity::Active) => established.push_back((conn, now)),
                Some(ConnectionActivity::Idle) | None => {}
            }
        }
        while due(established, IDLE_CHECK_INTERVAL).is_some_and(|at| at <= now) {
            let Some(conn) = established.pop_front().map(|(conn, _)| conn) else { break };
            if clients.get(&conn).is_some_and(|client| client.take_activity() != ConnectionActivity::Idle) {
                established.push_back((conn, now));
            }
        }
        // Delay the next check a little, to batch it with others that are due soon.
        let next = due(new, NEW_IDLE_CHECK_INTERVAL).map(|at| at.max(now + NEW_IDLE_CHECK_INTERVAL / 2));
        let next_established =
            due(established, IDLE_CHECK_INTERVAL).map(|at| at.max(now + IDLE_CHECK_INTERVAL / 4));
        next.into_iter().chain(next_established).min()
    }

    /// Parks the socket of a connection if it is still idle. Otherwise returns the connection to
    /// its task.
    pub(super) fn park(&mut self, client: Rc<ClientConnection<S>>) -> Option<Rc<ClientConnection<S>>> {
        let conn = client.conn();
        let Some(idle_sockets) = self.parking.idle_sockets.as_mut().filter(|_| client.is_idle()) else {
            self.parking.established.push_back((conn, self.clock.now()));
            return Some(client);
        };
        self.clients.remove(&conn)?;
        let client = match Rc::try_unwrap(client) {
            Ok(client) => match idle_sockets.put(conn, client.into_stream()) {
                ParkOutcome::Done => return None,
                ParkOutcome::Lost => {
                    self.on_parking_error(conn);
                    return None;
                }
                ParkOutcome::Refused(stream) => Rc::new(ClientConnection::new(conn, stream)),
                ParkOutcome::NotYet(stream) => {
                    self.parking.established.push_back((conn, self.clock.now()));
                    Rc::new(ClientConnection::new(conn, stream))
                }
            },
            // Do not park the socket: another reference to the connection exists, so it is about to
            // be used.
            Err(client) => {
                self.parking.established.push_back((conn, self.clock.now()));
                client
            }
        };
        self.clients.insert(conn, client.clone());
        Some(client)
    }

    /// Looks up an open connection, unparking it if necessary.
    pub(super) fn client(&mut self, conn: ConnId) -> Option<&Rc<ClientConnection<S>>> {
        if !self.clients.contains_key(&conn) {
            self.unpark(conn);
        }
        self.clients.get(&conn)
    }

    /// Unparks the socket of a connection, if it is parked.
    pub(super) fn unpark(&mut self, conn: ConnId) {
        match self.parking.idle_sockets.as_mut().and_then(|idle_sockets| idle_sockets.take(conn)) {
            Some(Ok(stream)) => {
                self.spawn_client_task(conn, stream);
                self.parking.established.push_back((conn, self.clock.now()));
            }
            Some(Err(_)) => self.on_parking_error(conn),
            None => {}
        }
    }

    /// Spawns the task of a connection.
    pub(super) fn spawn_client_task(&mut self, conn: ConnId, stream: S) {
        let Some(node) = self.weak_self.upgrade() else { return };
        let client = Rc::new(ClientConnection::new(conn, stream));
        self.clients.insert(conn, client.clone());
        tokio::task::spawn_local(ClientTask::new(client, node));
    }

    fn on_parking_error(&mut self, conn: ConnId) {
        self.on_socket_closed();
        self.handle(Input::ClientClosed { conn });
    }
}
