//! Administers the bridges as an operator and the runtime's admin server do: changes their settings, polls
//! the members, and resends or discards dead letters.

use crate::context::{BrokerTimeScheduler as _, SimContext};
use crate::history::{BridgeEvent, DeadLetterAction, EventKind, MessageId};
use crate::node::Process;
use crate::scenario::BridgeCommand;
use crate::system::{BrokerSystem, running_nodes};
use broker_core::Broker;
use broker_core::internal::admin::browse::NodeBrowser;
use broker_core::internal::admin::{self, AdminCommand, AdminOutcome, RequestId};
use broker_core::internal::bridge::{self, BridgeState, ConfiguredBridge, DeadLetter};
use broker_core::time::{Duration, Instant};
use sans_io_sim::Node;
use sans_io_sim::fault::FaultId;
use sans_io_sim::world::{FaultPhase, World};
use std::collections::BTreeMap;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How long after the heal the operator waits for a bridge to dead-letter a message that blocks its queue.
const BLOCKAGE_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(super) struct BridgeOperator {
    /// The changes of the settings that apply now.
    changes: BTreeMap<FaultId, BridgeCommand>,
    /// Whether the bridges are configured with the remote broker's packet limit.
    knows_packet_limit: bool,
    /// The number of times that the settings have changed.
    version: usize,
    /// The work at each running node, by its index.
    work: BTreeMap<usize, DeadLetterWork>,
}

/// A node does this work after its next event, and therefore not while it is paused.
#[derive(Default)]
struct DeadLetterWork {
    poll_at: Instant,
    /// The actions to apply to the dead letters in the shards that the node leads.
    actions: Vec<DeadLetterAction>,
    /// The unanswered resends, each with the command that deletes its dead letter.
    resends: BTreeMap<RequestId, AdminCommand>,
}

impl BridgeOperator {
    pub(super) fn on_stopped(&mut self, node: Node) {
        self.work.remove(&node.0);
    }
}

impl BrokerSystem<'_> {
    /// Gives a running node the current settings of its bridges.
    pub(in crate::system) fn configure_bridges(&mut self, node: Node) {
        let Some(sites) = &self.sites else { return };
        let operator = &self.bridges.operator;
        let changes: Vec<_> = operator.changes.values().copied().collect();
        let own = self.paths.wan.bridge(self.scenario, self.id(node));
        let configs =
            own.map_or_else(|| self.scenario.bridges(sites, self.id(node), &changes), |own| vec![own]);
        // A key modulo the number of bridges is the index of its bridge.
        let (first_key, mut entries) = (operator.version * configs.len(), Vec::new());
        for (mut config, bridge) in configs.into_iter().zip(sites.bridges_of(self.site(node))) {
            if operator.knows_packet_limit {
                config.packet_bytes_max = sites.nodes[bridge.to][0].limits.packet_bytes_max;
            }
            entries.push(ConfiguredBridge { key: first_key + entries.len(), config, may_differ: false });
        }
        if let Some(mut port) = self.bridge_port(node) {
            port.reconfigure(entries);
        }
    }

    pub(in crate::system) fn administer_bridges(
        &mut self,
        world: &mut World<Self>,
        id: FaultId,
        command: BridgeCommand,
        phase: FaultPhase,
    ) {
        let operator = &mut self.bridges.operator;
        let fate = match command {
            BridgeCommand::Resend => DeadLetterAction::Resent,
            BridgeCommand::Discard => DeadLetterAction::Discarded,
            BridgeCommand::Remove | BridgeCommand::Narrow | BridgeCommand::LimitPackets => {
                match phase == FaultPhase::Started {
                    true => operator.changes.insert(id, command),
                    false => operator.changes.remove(&id),
                };
                return self.reconfigure_bridges(world);
            }
        };
        if phase == FaultPhase::Started {
            operator.work.values_mut().for_each(|work| work.actions.push(fate));
        }
    }

    fn reconfigure_bridges(&mut self, world: &mut World<Self>) {
        self.bridges.operator.version += 1;
        for node in (0..self.processes.len()).map(Node) {
            self.configure_bridges(node);
            self.with_process(world, node, Process::schedule_turn);
        }
    }

    /// Does the work that is due at `node`, which has just handled an event.
    pub(super) fn operate_bridges(&mut self, world: &mut World<Self>, node: Node) {
        let (now, mut work) =
            (world.context.core_now(), self.bridges.operator.work.remove(&node.0).unwrap_or_default());
        if now >= work.poll_at && self.sites.as_ref().is_some_and(|sites| sites.has_rules) {
            work.poll_at = now + POLL_INTERVAL;
            self.poll_bridges(world, node);
        }
        if !work.actions.is_empty() || !work.resends.is_empty() {
            self.with_process(world, node, |process, cx| {
                if work.handle_dead_letters(process.broker_mut(), cx.local_now(), cx.context) {
                    process.schedule_turn(cx);
                }
            });
        }
        self.bridges.operator.work.insert(node.0, work);
    }

    /// Gives `node` the reports of all running members of its site. If a message keeps blocking a bridge of
    /// `node`, also sets `packet_bytes_max`, as the guide advises.
    fn poll_bridges(&mut self, world: &mut World<Self>, node: Node) {
        let Some(process) = &mut self.processes[node.0] else { return };
        let (statuses, site) = (bridge::statuses(process.broker_mut()), self.site(node));
        let members: Vec<_> =
            (0..self.processes.len()).map(Node).filter(|it| self.site(*it) == site).collect();
        for status in statuses.iter().filter(|status| status.address.is_some()) {
            let report =
                |member: &Node| Some((self.id(*member), self.bridge_port(*member)?.report(&status.name)));
            let reports = members.iter().filter_map(report).collect();
            self.bridge_port(node).expect("the node has a bridge").on_poll(&status.name, reports);
        }
        if statuses.iter().any(|status| status.state == BridgeState::Degraded)
            && world.context.core_now() >= self.scenario.phases.heal_at() + BLOCKAGE_TIMEOUT
            && !std::mem::replace(&mut self.bridges.operator.knows_packet_limit, true)
        {
            self.reconfigure_bridges(world);
        }
    }

    /// Records the dead letters at the end of a run and, if the bridges have settled, the retained messages.
    pub(in crate::system) fn inspect_sites(&self, context: &mut SimContext) {
        let Some(sites) = &self.sites else { return };
        let is_settled = context.is_healed() && self.are_bridges_settled();
        for site in 0..sites.nodes.len() {
            let mut messages = BTreeMap::new();
            for node in running_nodes(self.scenario, &self.processes, Some(sites), site) {
                dead_letters(node.broker)
                    .iter()
                    .for_each(|(_, it)| record(context, it, DeadLetterAction::Kept));
                for message in browse(node.broker).iter().flat_map(|browser| browser.retained(None)) {
                    messages.insert(
                        message.topic.text().clone(),
                        String::from_utf8_lossy(&message.payload).into(),
                    );
                }
            }
            if is_settled {
                context.record(EventKind::Bridge(BridgeEvent::Retained { site, messages }));
            }
        }
    }
}

impl DeadLetterWork {
    /// Submits the commands that are due, and returns whether there were any. As in `quorate bridges resend`,
    /// a dead letter is deleted only after its message is queued.
    fn handle_dead_letters(
        &mut self,
        broker: &mut dyn Broker,
        now: Instant,
        context: &mut SimContext,
    ) -> bool {
        let letters = if self.actions.is_empty() { Vec::new() } else { dead_letters(broker) };
        let mut has_submitted = !letters.is_empty();
        let fate = self.actions.pop();
        let Some(admin) = admin::of_mut(broker) else { return false };
        for (request, outcome) in admin.take_outcomes() {
            if let (Some(deletion), Ok(AdminOutcome::Published { matched: true })) =
                (self.resends.remove(&request), outcome)
            {
                admin.submit(now, deletion);
                has_submitted = true;
            }
        }
        let Some(fate) = fate else { return has_submitted };
        for (bridge, letter) in letters {
            record(context, &letter, fate);
            let deletion = AdminCommand::DiscardDeadLetter { bridge: bridge.clone(), id: letter.id };
            if fate == DeadLetterAction::Resent {
                let request =
                    admin.submit(now, AdminCommand::ResendDeadLetter { bridge, message: Box::new(letter) });
                self.resends.insert(request, deletion);
            } else {
                admin.submit(now, deletion);
            }
        }
        has_submitted
    }
}

/// The shards that `broker` leads, as of its last event.
pub(super) fn browse(broker: &dyn Broker) -> Option<NodeBrowser<'_>> {
    NodeBrowser::of(broker, Instant::ZERO)
}

/// The dead letters in the shards that `broker` leads, oldest first, each with the name of its bridge.
fn dead_letters(broker: &dyn Broker) -> Vec<(String, DeadLetter)> {
    let Some(browser) = browse(broker) else { return Vec::new() };
    let mut letters = Vec::new();
    for status in bridge::statuses(broker) {
        letters.extend(browser.dead_letters(&status.name).map(|letter| (status.name.clone(), letter)));
    }
    letters.sort_by_key(|(_, letter)| letter.id);
    letters
}

fn record(context: &mut SimContext, letter: &DeadLetter, fate: DeadLetterAction) {
    let (topic, tag) = (letter.message.topic.text().clone(), MessageId::parse(&letter.message.payload));
    context.record(EventKind::Bridge(BridgeEvent::DeadLetter {
        topic,
        tag,
        reason: letter.reason.clone(),
        fate,
    }));
}
