//! Bridges to other MQTT brokers. See `docs/internals/bridges.md`.
//!
//! A bridge is an MQTT client of two brokers: of the remote one through a socket of the driver, and of its own
//! node through an internal connection to the durable session `$bridge/NAME`.

mod backoff;
pub(crate) mod config;
mod context;
mod dead_letter_writer;
mod election;
mod in_flight;
mod incoming;
mod local;
pub(crate) mod members;
mod outgoing;
mod poison_messages;
pub(crate) mod port;
mod postponed;
mod relay;
mod remote;
mod retained_buffer;
mod retained_repair;
mod runner;
mod stage;
pub(crate) mod status;
mod subscriptions;
mod warnings;

use crate::admin::AdminError;
use crate::api::{Output, TimerKind};
use crate::architecture::Architecture;
use crate::architecture::admin::{AdminStepResult, AdminStepResults};
use crate::base::collect::CollectBTree as _;
use crate::base::rng::Rng;
use crate::gateway::Gateway;
use crate::ids::{ConnId, NodeId};
use crate::message::{BRIDGE_ID_PREFIX, dead_letters};
use context::{BridgeContext, ID_RANGE, SharedBridgeState};
use members::MemberReport;
use port::{ConfiguredBridge, SocketCommand, SocketEvent, SocketId};
use runner::BridgeRunner;
use status::{BridgeState, BridgeStatus};
use std::collections::BTreeMap;

/// All bridges of a node.
#[derive(Debug, Default)]
pub(crate) struct Bridges {
    runners: Vec<BridgeRunner>,
    /// The configuration that the next turn applies.
    pending: Option<Vec<ConfiguredBridge>>,
    /// Whether the node has ever had a bridge. Outputs and responses can still arrive for a removed bridge.
    is_used: bool,
    /// Seeds the jitter of the backoffs.
    seed: u64,
    shared: SharedBridgeState,
    events: Vec<(SocketId, SocketEvent)>,
    responses: AdminStepResults,
}

impl Bridges {
    pub(crate) fn new(seed: u64) -> Self {
        Bridges { seed, ..Bridges::default() }
    }

    /// Sets the configuration, which takes effect in the next turn.
    pub(crate) fn reconfigure(&mut self, entries: Vec<ConfiguredBridge>) {
        self.is_used |= !entries.is_empty();
        self.pending = self.is_used.then_some(entries);
    }

    /// Whether the node has never had a bridge.
    pub(crate) fn is_empty(&self) -> bool {
        !self.is_used
    }

    /// The answer of this `node` to another member's poll for the bridge `name`.
    pub(crate) fn report(&self, node: NodeId, routing: &dyn Architecture, name: &str) -> MemberReport {
        let config = match &self.pending {
            Some(entries) => entries.iter().map(|entry| &entry.config).find(|config| config.name == name),
            None => self.runners.iter().map(|runner| &runner.config).find(|config| config.name == name),
        };
        let rules = config.into_iter().flat_map(|config| &config.outgoing);
        MemberReport {
            filters: rules.map(|rule| (rule.filter().clone(), rule.qos)).collect(),
            session: election::session_report(node, routing, &format!("{BRIDGE_ID_PREFIX}{name}")),
        }
    }

    pub(crate) fn on_poll(&mut self, name: &str, reports: Vec<(NodeId, MemberReport)>) {
        if let Some(members) = self.shared.members.get_mut(format!("{BRIDGE_ID_PREFIX}{name}").as_str()) {
            members.on_poll(reports);
        }
    }

    /// Whether a bridge has submitted the shard request with this number.
    pub(crate) fn owns_request(number: u64) -> bool {
        ID_RANGE.contains(&number)
    }

    pub(crate) fn push_response(&mut self, number: u64, response: Result<AdminStepResult, AdminError>) {
        self.responses.push((number, response));
    }

    pub(crate) fn push_event(&mut self, socket: SocketId, event: SocketEvent) {
        self.events.push((socket, event));
    }

    pub(crate) fn take_commands(&mut self) -> Vec<(SocketId, SocketCommand)> {
        std::mem::take(&mut self.shared.commands)
    }

    /// Handles the queued events, and removes the outputs for the bridges' local connections from `outputs`.
    /// Returns true if the gateway or the shards have new work.
    pub(crate) fn advance(
        &mut self,
        node: NodeId,
        gateway: &mut Gateway,
        routing: &mut dyn Architecture,
        outputs: &mut Vec<Output>,
    ) -> bool {
        let cx = &mut BridgeContext { node, now: gateway.now(), gateway, routing, shared: &mut self.shared };
        for output in outputs.extract_if(.., |output| local_conn(output).is_some()) {
            let is_owner =
                |runner: &&mut BridgeRunner| local_conn(&output).is_some_and(|conn| runner.has_conn(conn));
            if let Some(runner) = self.runners.iter_mut().find(is_owner) {
                runner.on_output(output, cx);
            }
        }
        if let Some(entries) = self.pending.take() {
            apply(&mut self.runners, entries, &Rng::from_seed(self.seed), cx);
        }
        if !self.runners.is_empty() && buggify!(ReconfigureBridge) {
            for runner in &mut self.runners {
                let rng = Rng::from_seed(self.seed).fork(&runner.config.name);
                let old =
                    std::mem::replace(runner, BridgeRunner::new(runner.key, runner.config.clone(), rng));
                runner.continue_from(old, cx);
            }
        }
        for (number, response) in self.responses.drain(..) {
            self.runners.iter_mut().for_each(|runner| runner.on_response(number, &response, cx));
        }
        for (socket, event) in self.events.drain(..) {
            if let Some(runner) = self.runners.iter_mut().find(|runner| runner.has_socket(socket)) {
                runner.on_socket_event(event, cx);
            }
        }
        self.runners.iter_mut().for_each(|runner| runner.advance(cx));
        match self.runners.iter().filter_map(BridgeRunner::deadline).min() {
            Some(at) => gateway.timers().set(TimerKind::Bridge, at),
            None => gateway.timers().clear(TimerKind::Bridge),
        }
        std::mem::take(&mut self.shared.has_local_work)
    }

    /// Whether all bridges queue their outgoing messages, as far as this node's replicas show.
    pub(crate) fn are_subscribed(&self, routing: &dyn Architecture) -> bool {
        self.pending.is_none()
            && self.runners.iter().all(|runner| {
                election::home_shard(routing, &runner.session).is_none_or(|home| {
                    local::setup_requests(home.session_of(&runner.session), &runner.config).is_empty()
                        && home.outbox_shards().next().is_none()
                })
            })
    }

    /// The configured bridges, and those that have only a session or a queue in the shards that this node leads.
    pub(crate) fn statuses(&self, routing: &dyn Architecture) -> Vec<BridgeStatus> {
        let mut all: BTreeMap<&str, BridgeStatus> =
            self.runners.iter().map(|runner| (runner.config.name.as_str(), runner.status())).collect_btree();
        let unconfigured = |name: &&str| BridgeStatus { name: (*name).to_owned(), ..BridgeStatus::default() };
        for shard in routing.led_states() {
            for name in shard.detached_bridges() {
                all.entry(name).or_insert_with_key(unconfigured).state = BridgeState::Stopped;
            }
            for runner in &self.runners {
                let is_home = routing.admin().placement().session_shard(&runner.session) == shard.shard();
                if is_home && shard.session_of(&runner.session).is_none() {
                    all.entry(&runner.config.name).or_default().state = BridgeState::Stopped;
                }
            }
            for (name, (messages, bytes)) in shard.bridge_queues() {
                let status = all.entry(name).or_insert_with_key(unconfigured);
                status.queued_messages += u64::from(messages);
                status.queued_bytes += bytes;
            }
            for stored in dead_letters::filter("+").iter().flat_map(|all| shard.retained_matching(Some(all)))
            {
                let name = stored.topic.levels().nth(1);
                let Some(name) = name.filter(|name| !name.starts_with(dead_letters::SESSION_PREFIX)) else {
                    continue;
                };
                all.entry(name).or_insert_with_key(unconfigured).dead_letters += 1;
            }
        }
        all.into_values().collect()
    }
}

/// Restarts the bridges whose configuration has changed (a new key), and stops those not in `entries`.
fn apply(
    runners: &mut Vec<BridgeRunner>,
    entries: Vec<ConfiguredBridge>,
    rng: &Rng,
    cx: &mut BridgeContext<'_>,
) {
    let mut former = std::mem::take(runners);
    for ConfiguredBridge { key, config, may_differ } in entries {
        let old = former.extract_if(.., |runner| runner.config.name == config.name).next();
        let rng = rng.fork(&config.name);
        let mut runner = BridgeRunner::new(key, config, rng);
        cx.shared.members.entry(runner.session.clone()).or_default().may_differ = may_differ;
        match old {
            Some(old) if old.key == key => runner = old,
            Some(old) => runner.continue_from(old, cx),
            None => {}
        }
        runners.push(runner);
    }
    for mut removed in former {
        removed.stop(cx);
        cx.shared.members.remove(&removed.session);
    }
}

/// The bridge's local connection that `output` concerns, if any.
fn local_conn(output: &Output) -> Option<ConnId> {
    output.conn().filter(|conn| ID_RANGE.contains(&conn.0))
}
