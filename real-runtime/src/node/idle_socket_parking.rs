//! Parks the sockets of idle clients to save memory.
//!
//! Most devices are idle most of the time. For each active socket, tokio keeps a task and an I/O
//! registration, which take as much memory as all the node's other state for that client. So an
//! idle socket is parked on a [`IdleSockets`], and unparked when it becomes readable or there is
//! something to write.
//!
//! ```text
//!               idle for a while
//!   LinkTask ─────────────────────► Shelf
//!      ▲    bytes to read or write    │
//!      └──────────────────────────────┘
//! ```
//! To avoid repeatedly parking a client that sends occasionally, the idle threshold is much longer
//! once a client has been active after its CONNECT.

use super::link::{Link, LinkTask, Seen};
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

/// Interval of idle checks for new connections, which can be parked at the second check. In a burst
/// of connects, this determines how many connections use their full memory at once.
const NEW_IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Interval of idle checks for all other connections.
const LOOK_EVERY: Duration = Duration::from_secs(3);

/// A node's parked sockets, and the idle-check schedule of its active connections.
pub(super) struct Silent<S> {
    shelf: Option<Box<dyn IdleSockets<S>>>,
    /// Connections with the time of their last idle check. Both queues are ordered by that time.
    new: VecDeque<(ConnId, Instant)>,
    others: VecDeque<(ConnId, Instant)>,
    waker: Waker,
}

impl<S> Default for Silent<S> {
    fn default() -> Self {
        let (new, others) = Default::default();
        Silent { shelf: None, new, others, waker: Waker::noop().clone() }
    }
}

impl<S: Stream> Silent<S> {
    /// Schedules idle checks for a new connection.
    pub(super) fn note_new(&mut self, conn: ConnId, now: Instant) {
        if self.shelf.is_some() {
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
    alarm: DeadlineTimer,
}

impl<S: Stream> ParkingTask<S> {
    /// Enables parking on `node`, using `shelf`.
    pub fn new(node: SharedNode<S>, shelf: Box<dyn IdleSockets<S>>) -> Self {
        node.borrow_mut().silent.shelf = Some(shelf);
        ParkingTask { node, alarm: DeadlineTimer::new() }
    }
}

impl<S: Stream> Future for ParkingTask<S> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let rounds = &mut *self;
        let mut node = rounds.node.borrow_mut();
        if !node.silent.waker.will_wake(context.waker()) {
            node.silent.waker.clone_from(context.waker());
        }
        while let Some(Poll::Ready(conn)) = node.silent.shelf.as_mut().map(|shelf| shelf.poll_next(context)) {
            node.fetch(conn);
        }
        while let Some(at) = node.check_idle_connections() {
            if rounds.alarm.poll(node.clock.timer(at), context).is_pending() {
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
        let Node { links, silent: Silent { new, others, .. }, .. } = self;
        let due = |queue: &VecDeque<_>, every| {
            queue.front().map(|(_, looked_at): &(ConnId, Instant)| *looked_at + every)
        };
        while due(new, NEW_IDLE_CHECK_INTERVAL).is_some_and(|at| at <= now) {
            let Some(conn) = new.pop_front().map(|(conn, _)| conn) else { break };
            match links.get(&conn).map(|link| link.look()) {
                Some(Seen::New) => new.push_back((conn, now)),
                Some(Seen::Something) => others.push_back((conn, now)),
                Some(Seen::Nothing) | None => {}
            }
        }
        while due(others, LOOK_EVERY).is_some_and(|at| at <= now) {
            let Some(conn) = others.pop_front().map(|(conn, _)| conn) else { break };
            if links.get(&conn).is_some_and(|link| link.look() != Seen::Nothing) {
                others.push_back((conn, now));
            }
        }
        // Delay the next check a little, to batch it with others that are due soon.
        let next = due(new, NEW_IDLE_CHECK_INTERVAL).map(|at| at.max(now + NEW_IDLE_CHECK_INTERVAL / 2));
        let next_of_others = due(others, LOOK_EVERY).map(|at| at.max(now + LOOK_EVERY / 4));
        next.into_iter().chain(next_of_others).min()
    }

    /// Parks the socket of a connection if it is still idle. Otherwise returns the link to its
    /// task.
    pub(super) fn park(&mut self, link: Rc<Link<S>>) -> Option<Rc<Link<S>>> {
        let conn = link.conn();
        let Some(shelf) = self.silent.shelf.as_mut().filter(|_| link.is_silent()) else {
            self.silent.others.push_back((conn, self.clock.now()));
            return Some(link);
        };
        self.links.remove(&conn)?;
        let stays = match Rc::try_unwrap(link) {
            Ok(link) => match shelf.put(conn, link.into_stream()) {
                ParkOutcome::Done => return None,
                ParkOutcome::Lost => {
                    self.lose(conn);
                    return None;
                }
                ParkOutcome::Refused(stream) => Rc::new(Link::new(conn, stream)),
                ParkOutcome::NotYet(stream) => {
                    self.silent.others.push_back((conn, self.clock.now()));
                    Rc::new(Link::new(conn, stream))
                }
            },
            // The link is still referenced elsewhere and about to be used.
            Err(link) => {
                self.silent.others.push_back((conn, self.clock.now()));
                link
            }
        };
        self.links.insert(conn, stays.clone());
        Some(stays)
    }

    /// Looks up an open connection, unparking it if necessary.
    pub(super) fn link(&mut self, conn: ConnId) -> Option<&Rc<Link<S>>> {
        if !self.links.contains_key(&conn) {
            self.fetch(conn);
        }
        self.links.get(&conn)
    }

    /// Unparks the socket of a connection, if it is parked.
    pub(super) fn fetch(&mut self, conn: ConnId) {
        match self.silent.shelf.as_mut().and_then(|shelf| shelf.take(conn)) {
            Some(Ok(stream)) => {
                self.start(conn, stream);
                self.silent.others.push_back((conn, self.clock.now()));
            }
            Some(Err(_)) => self.lose(conn),
            None => {}
        }
    }

    /// Spawns the task of a connection.
    pub(super) fn start(&mut self, conn: ConnId, stream: S) {
        let Some(node) = self.me.upgrade() else { return };
        let link = Rc::new(Link::new(conn, stream));
        self.links.insert(conn, link.clone());
        tokio::task::spawn_local(LinkTask::new(link, node));
    }

    fn lose(&mut self, conn: ConnId) {
        self.ended();
        self.handle(Input::ClientClosed { conn });
    }
}
