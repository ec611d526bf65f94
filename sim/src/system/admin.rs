//! Passes the operator's commands to the nodes, and records the results.

use super::BrokerSystem;
use crate::context::{BrokerTimeScheduler, SimEvent};
use crate::history::{EventKind, FaultId};
use crate::node::{QueuedCommand, is_blocked};
use crate::operator::REQUEST_TIMEOUT;
use crate::scenario::{Architecture, FaultKind, OperatorCommand};
use crate::world_config::engine_node;
use sans_io_sim::Node;
use sans_io_sim::world::World;

impl BrokerSystem<'_> {
    /// Queues the command of an `Admin` fault at the running nodes that execute it.
    pub(super) fn administer(&mut self, world: &mut World<Self>, fault: FaultId, kind: &FaultKind) {
        let FaultKind::Admin { node, command } = kind else { return };
        let client_id = command.client().map(|client| &*self.scenario.clients[client.index()].client_id);
        if client_id == Some("") || matches!(self.scenario.architecture, Architecture::Federated(_)) {
            return;
        }
        let receiver = engine_node(self.scenario, *node).0;
        let hosts = match command {
            OperatorCommand::SetAddress => return,
            // The real runtime forwards these commands to all members.
            OperatorCommand::Kick(_)
            | OperatorCommand::Ban(_)
            | OperatorCommand::Redirect(_)
            | OperatorCommand::List => 0..self.first_site_len(),
            // The real runtime asks all members for the message, and forwards the command to its leader.
            OperatorCommand::Skip(_) => {
                let client_id = client_id.unwrap_or_default();
                let leader = (0..self.first_site_len()).find(|host| {
                    self.with_process(world, Node(*host), |process, cx| {
                        is_blocked(process.broker_mut(), cx.local_now(), client_id)
                    }) == Some(true)
                });
                leader.map_or(0..0, |host| host..host + 1)
            }
            _ => receiver..receiver + 1,
        };
        for host in hosts.map(Node) {
            let (node, client_id) = (self.id(host), client_id.unwrap_or_default().into());
            self.with_process(world, host, |process, cx| {
                process.admin.commands.push(QueuedCommand {
                    fault,
                    node,
                    command: command.clone(),
                    client_id,
                });
                process.schedule_turn(cx);
            });
        }
    }

    /// Records the commands that `node` has started or finished while it handled an event.
    pub(super) fn record_commands(&mut self, world: &mut World<Self>, node: Node) {
        for event in self.processes[node.0].iter_mut().flat_map(|process| process.admin.events.drain(..)) {
            world.context.record(EventKind::Admin(Box::new(event)));
        }
    }

    /// Sends the operator's pending membership change to a running node of the first site. Each request tries the next
    /// node. A paused node gets none, because it does not answer the handshake that precedes a real request.
    pub(super) fn send_operator_request(&mut self, world: &mut World<Self>) {
        let Some((request, input)) = self.operator.next_request() else { return };
        let (first, count) = (usize::try_from(request).unwrap_or(0), self.first_site_len());
        let responds = |node: &Node| world.is_running(*node) && !world.host(*node).is_paused();
        if let Some(node) = (0..count).map(|offset| Node((first + offset) % count)).find(responds) {
            self.input(world, node, input);
        }
        world.context.schedule_in(REQUEST_TIMEOUT, SimEvent::OperatorTimeout(request));
    }
}
