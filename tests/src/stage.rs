//! Tracks the available nodes and each client's node, so that clients fail over until their work is done.

use crate::cluster::Cluster;
use crate::link::Link;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

/// The maximum time that a client waits for an available node.
const LIMIT: Duration = Duration::from_secs(60);

/// How long a client waits before it connects again.
const AGAIN_AFTER: Duration = Duration::from_millis(50);

/// The available nodes, and the node of each client.
#[derive(Debug)]
pub struct Stage {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug)]
struct State {
    nodes: BTreeMap<u8, SocketAddr>,
    /// The node of each client.
    places: Vec<u8>,
    goes_on: bool,
    abandoned: bool,
}

impl Stage {
    /// Makes all nodes of `cluster` available. `places` has the first node of each client.
    pub fn new(cluster: &Cluster, places: &[u8]) -> Self {
        let nodes = cluster.nodes().map(|node| (node, cluster.address(node))).collect();
        let state = State { nodes, places: places.to_vec(), goes_on: true, abandoned: false };
        Stage { state: Mutex::new(state), changed: Condvar::new() }
    }

    /// Makes a node available to clients.
    pub fn open(&self, node: u8, address: SocketAddr) {
        self.change(|state| state.nodes.extend([(node, address)]));
    }

    /// Makes a node unavailable to clients.
    pub fn close(&self, node: u8) {
        self.change(|state| state.nodes.retain(|open, _| *open != node));
    }

    /// The node of a client.
    pub fn node_of(&self, client: usize) -> u8 {
        self.state().places[client]
    }

    /// Whether publishers should continue. False after the test has failed, so that it can join their
    /// threads.
    pub fn goes_on(&self) -> bool {
        let state = self.state();
        state.goes_on && !state.abandoned
    }

    /// Tells the publishers to finish.
    pub fn finish(&self) {
        self.change(|state| state.goes_on = false);
    }

    /// Calls `run` with the address of one node after another, until it succeeds.
    ///
    /// # Panics
    /// If the error is not that of an unavailable node, if no node becomes available in time, or if the test
    /// has failed.
    pub fn persist(&self, client: usize, mut run: impl FnMut(SocketAddr) -> io::Result<()>) {
        let mut moves = false;
        loop {
            let address = self.go(client, moves);
            match run(address) {
                Ok(()) => return,
                Err(error) if Link::was_lost(&error) || Link::was_sent_away(&error) => {}
                Err(error) => panic!("client {client} at {address}: {error}"),
            }
            moves = true;
            thread::sleep(AGAIN_AFTER);
        }
    }

    /// Waits until a node is available for `client`: its current one, or the next one if it must move.
    fn go(&self, client: usize, moves: bool) -> SocketAddr {
        let waits = |state: &mut State| !state.abandoned && state.nodes.is_empty();
        let waited = self.changed.wait_timeout_while(self.state(), LIMIT, waits);
        let (mut state, timeout) = waited.expect("the mutex is not poisoned");
        assert!(!state.abandoned && !timeout.timed_out(), "no node is available for client {client}");
        let first = state.places[client] + u8::from(moves);
        let in_turn = state.nodes.range(first..).chain(state.nodes.range(..first));
        let (node, address) =
            in_turn.map(|(node, address)| (*node, *address)).next().expect("the value is present");
        state.places[client] = node;
        address
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("the mutex is not poisoned")
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state());
        self.changed.notify_all();
    }
}

/// Stops the clients when the test fails.
#[derive(Debug)]
pub struct AbandonOnPanic<'a>(pub &'a Stage);

impl Drop for AbandonOnPanic<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            self.0.change(|state| state.abandoned = true);
        }
    }
}
