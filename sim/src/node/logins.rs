//! Models the CPU time and the queues of TLS handshakes and password checks, as in the real runtime.
//!
//! Handshakes run on the event loop, and the core sees a connection only afterwards. A password that is not
//! cached is hashed by another thread on the same processor core. Each client identifier is one user.

use crate::measure::SecurityCosts;
use broker_core::Input;
use broker_core::ids::ConnId;
use broker_core::time::{Duration, Instant};
use bytestring::ByteString;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

/// The runtime's limits on concurrent handshakes, and on its listen backlog.
const HANDSHAKES_PER_TURN: usize = 128;
const BACKLOG_MAX: usize = 1_024;
/// The time after which a client retransmits a SYN that a full backlog has dropped.
const SYN_TIMEOUT: Duration = Duration::from_secs(1);
/// The CPU time that the hashing thread gets between two turns.
const TIME_SLICE_US: f64 = 1_000.0;

/// A password check that has missed the cache.
struct PasswordCheck {
    conn: ConnId,
    user: ByteString,
    remaining_us: f64,
}

pub(crate) struct LoginModel {
    security: SecurityCosts,
    /// The users with a verified password. The running members of a cluster share it without delay.
    cache: Rc<RefCell<BTreeSet<ByteString>>>,
    /// The inputs of each open connection that has had no handshake yet.
    withheld: BTreeMap<ConnId, Vec<Input>>,
    backlog: VecDeque<ConnId>,
    /// Each is retried in the first turn after its time.
    dropped_syns: VecDeque<(Instant, ConnId)>,
    checks: VecDeque<PasswordCheck>,
    /// The cache hits of the current turn.
    hits: u32,
}

impl LoginModel {
    /// Starts with the cache of a running `member` of the same cluster, or else with an empty one.
    pub(crate) fn new(security: SecurityCosts, member: Option<&LoginModel>) -> Self {
        LoginModel {
            security,
            cache: member.map(|member| member.cache.clone()).unwrap_or_default(),
            withheld: BTreeMap::new(),
            backlog: VecDeque::new(),
            dropped_syns: VecDeque::new(),
            checks: VecDeque::new(),
            hits: 0,
        }
    }

    /// Withholds new connections from `inbox`, and adds those whose handshake runs in this turn. Returns the
    /// CPU time in microseconds.
    pub(super) fn run_handshakes(&mut self, now: Instant, inbox: &mut VecDeque<Input>) -> f64 {
        if now < self.security.logins_charged_from {
            return 0.0;
        }
        while let Some((_, conn)) = self.dropped_syns.front().copied().filter(|(at, _)| *at <= now) {
            self.dropped_syns.pop_front();
            if self.withheld.contains_key(&conn) {
                self.on_syn(now, conn);
            }
        }
        for input in std::mem::take(inbox) {
            inbox.extend(self.filter(now, input));
        }
        // A connection that its client has given up in the backlog still costs a handshake.
        let count = self.backlog.len().min(HANDSHAKES_PER_TURN);
        for conn in self.backlog.drain(..count) {
            inbox.extend(self.withheld.remove(&conn).unwrap_or_default());
        }
        count as f64 * self.security.handshake_us
    }

    /// Begins a password check. Returns whether it has to wait for [`LoginModel::run_checks`].
    pub(super) fn begin_check(&mut self, now: Instant, conn: ConnId, user: &ByteString) -> bool {
        if now < self.security.logins_charged_from {
            self.cache.borrow_mut().insert(user.clone());
            return false;
        }
        if self.cache.borrow().contains(user) {
            self.hits += 1;
            return false;
        }
        self.checks.push_back(PasswordCheck {
            conn,
            user: user.clone(),
            remaining_us: self.security.first_login_us,
        });
        true
    }

    /// Hashes for one time slice. Returns the CPU time of that and of the turn's cache hits in microseconds,
    /// and the connection whose check is then complete.
    pub(super) fn run_checks(&mut self) -> (f64, Option<ConnId>) {
        let hits_us = f64::from(std::mem::take(&mut self.hits)) * self.security.cached_login_us;
        let Some(mut check) = self.checks.pop_front() else { return (hits_us, None) };
        if check.remaining_us > TIME_SLICE_US {
            check.remaining_us -= TIME_SLICE_US;
            self.checks.push_front(check);
            return (hits_us + TIME_SLICE_US, None);
        }
        self.cache.borrow_mut().insert(check.user);
        (hits_us + check.remaining_us, Some(check.conn))
    }

    /// Whether handshakes or checks need another turn.
    pub(super) fn has_work(&self) -> bool {
        !self.backlog.is_empty() || !self.checks.is_empty()
    }

    /// Returns `input` unless its connection still lacks a handshake.
    fn filter(&mut self, now: Instant, input: Input) -> Option<Input> {
        match input {
            Input::ClientOpened { conn, .. } => {
                self.withheld.insert(conn, vec![input]);
                self.on_syn(now, conn);
                None
            }
            Input::ClientBytes { conn, .. } => {
                let Some(inputs) = self.withheld.get_mut(&conn) else { return Some(input) };
                inputs.push(input);
                None
            }
            Input::ClientClosed { conn } => {
                self.checks.retain(|check| check.conn != conn);
                self.withheld.remove(&conn).is_none().then_some(input)
            }
            _ => Some(input),
        }
    }

    fn on_syn(&mut self, now: Instant, conn: ConnId) {
        match self.backlog.len() < BACKLOG_MAX {
            true => self.backlog.push_back(conn),
            false => self.dropped_syns.push_back((now + SYN_TIMEOUT, conn)),
        }
    }
}
