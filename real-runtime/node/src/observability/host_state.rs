//! The facts about a node's host that the core does not know, and their consequences for the node's health.

use broker_core::MemoryPressure;
use broker_core::internal::alerts::Condition;
use broker_core::view::health::HealthProblem;
use quorate_common::admin_types::archive::CopyStatus;
use std::net::SocketAddr;

#[derive(Clone, Debug, Default)]
pub struct HostState {
    /// The bound addresses of the client listeners.
    pub client_addresses: Vec<SocketAddr>,
    /// The bound address of the listener for other members.
    pub member_address: Option<SocketAddr>,
    /// The pressure that the core was last told.
    pub memory: MemoryPressure,
    /// Why the current certificate files cannot be loaded. The node then uses the previous ones.
    pub certificate_error: Option<String>,
    /// The faults of the host that keep the node from serving. They are part of its health.
    pub problems: Vec<HealthProblem>,
    /// Why the node, which still runs, could not return after a restart.
    pub restart_obstacle: Option<String>,
    /// The node's copy of the archive, if it is a holder.
    pub archive: Option<CopyStatus>,
    /// The archive's conditions for alerts.
    pub archive_conditions: Vec<Condition>,
}

impl HostState {
    /// Records that the listener at `old` has moved to `new`.
    pub fn move_listener(&mut self, old: SocketAddr, new: SocketAddr) {
        let addresses = self.client_addresses.iter_mut().chain(&mut self.member_address);
        addresses.filter(|address| **address == old).for_each(|address| *address = new);
    }
}
