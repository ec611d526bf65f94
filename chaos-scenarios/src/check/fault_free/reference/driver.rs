//! Runs a script against the broker and the model in lockstep.
//!
//! An operation takes one or more *rounds*. In a round, clients send packets, the broker runs until it
//! is idle, and its packets are matched with the model. The model is nondeterministic, so the driver
//! keeps every model state that explains the packets so far. A mismatch leaves no such state.

use super::cause::MismatchInspector;
use super::choices::ChoicePath;
use super::client::{ScriptedClient, tag};
use super::describe::{self, event, seconds};
use super::journal::ModelJournal;
use super::model::ReferenceModel;
use super::queue::TOLERANCE_MS;
use super::quota::{self, QuotaKind};
use super::script::{LOW_SUBSCRIPTIONS_MAX, PayloadPadding, Request, Script, ScriptOperation};
use super::sessions::{ArchitectureDifferences, ModelSessions, shared_filter};
use super::transitions::{Operator, Transition, WINDOW};
use crate::check::fault_free::testbed::{self, ConnectionEvent, RESTART_MAX};
use broker_core::codec::packet::{
    Connect, Packet, Publish, PublishProperties, QoS, SubscribeFilter, Version,
};
use broker_core::ids::ConnId;
use broker_core::time::Instant;
use broker_core::{FeatureLevel, RoutingPolicy};
use bytestring::ByteString;
use quorate_testbed::{Config, DiskContents, NodeScheduling, Testbed};
use sim::scenario::Architecture;
use std::collections::BTreeMap;

/// A script ends early if the model has more states than this.
const STATES_MAX: usize = 256;

/// A gateway reports acknowledgements within this time. Only then do they free room in a queue.
const PROGRESS_MS: u64 = 150;

/// The time by which a transition may delay a round.
const TRANSITION_DELAY_MS: u64 = 200;

/// The reason why a script did not run to its end.
#[derive(Debug)]
pub(super) enum StopReason {
    Mismatch(String),
    /// The model has too many states, because shared subscriptions can choose members in too many ways.
    TooManyStates,
}

pub(super) struct ScriptDriver<'a> {
    architecture: Architecture,
    /// The number of nodes that have clients.
    nodes: usize,
    /// Exists from the first transition on.
    operator: Option<Operator>,
    quota: Option<QuotaKind>,
    /// The feature level with which the cluster has begun.
    first_level: FeatureLevel,
    testbed: Testbed,
    states: Vec<ReferenceModel>,
    clients: BTreeMap<ConnId, ScriptedClient>,
    /// The unreleased QoS 2 message of each client without a connection.
    unreleased: BTreeMap<ByteString, Option<Publish>>,
    serial: u32,
    /// Whether a client has acknowledged a delivery within the last [`PROGRESS_MS`].
    has_recent_ack: bool,
    transcript: Option<&'a mut Vec<String>>,
    inspector: Option<MismatchInspector>,
}

impl<'a> ScriptDriver<'a> {
    /// Runs `script`, and appends all packets to `transcript` if there is one. An `inspector` appends the
    /// cause to a mismatch.
    pub(super) fn run(
        architecture: Architecture,
        seed: u64,
        script: &Script,
        transcript: Option<&'a mut Vec<String>>,
        inspector: Option<MismatchInspector>,
    ) -> Result<(), StopReason> {
        let (deployment, quota) = (&script.deployment, script.deployment.quota);
        let mut limits = deployment.limits.clone();
        if let Some(quota) = quota {
            quota.lower(&mut limits);
        }
        let mut config = testbed::config(architecture, deployment.nodes, deployment.shards);
        // The model's full queue drops the newest message. Only a node with files logs such a policy.
        if quota.is_some_and(QuotaKind::limits_queues) {
            config.storage = DiskContents::Files;
            config.backlog.is_unlimited = false;
        }
        let mut testbed = testbed::start(Config {
            max_level: deployment.first_level,
            schedule: NodeScheduling::Shuffled,
            seed,
            limits: limits.clone(),
            snapshot_log_bytes: if deployment.snapshots { 1 } else { u64::MAX },
            ..config
        });
        testbed.config.max_level = FeatureLevel::NEWEST;
        if deployment.first_level < FeatureLevel::NEWEST {
            let upgraded = Vec::from_iter(1..deployment.nodes as u32);
            testbed::restart(&mut testbed, &upgraded, deployment.first_level);
        }
        let differences = ArchitectureDifferences {
            separate_nodes: policy(architecture).is_some(),
            local_groups: policy(architecture).is_some_and(|policy| policy != RoutingPolicy::Routes),
            local_dollar_topics: policy(architecture).is_some_and(|policy| policy != RoutingPolicy::Routes),
            shards: testbed.config.shape.shards,
        };
        let mut sessions = ModelSessions::new(testbed.now.as_millis(), differences, quota);
        sessions.journal =
            if inspector.is_some() { ModelJournal::enabled() } else { ModelJournal::default() };
        let states = vec![ReferenceModel::new(limits, sessions)];
        let (clients, unreleased) = (BTreeMap::new(), BTreeMap::new());
        let mut driver = ScriptDriver {
            architecture,
            nodes: testbed.running().len() - usize::from(deployment.has_spare),
            operator: None,
            quota,
            first_level: deployment.first_level,
            testbed,
            states,
            clients,
            unreleased,
            serial: 0,
            has_recent_ack: false,
            transcript,
            inspector,
        };
        let result = script.operations.iter().try_for_each(|operation| driver.perform(operation));
        let result = result.and_then(|()| driver.audit());
        if let (Err(StopReason::TooManyStates), Some(lines)) = (&result, driver.transcript) {
            lines.push(format!("the script ends early: the model has more than {STATES_MAX} states"));
        }
        result
    }

    fn perform(&mut self, operation: &ScriptOperation) -> Result<(), StopReason> {
        match operation {
            ScriptOperation::Connect { node, packet, manual_acks } => {
                self.connect(*node, (**packet).clone(), *manual_acks)
            }
            ScriptOperation::Send { client, requests } => {
                let Some(conn) = self.pick(*client) else { return Ok(()) };
                self.request(conn, requests)
            }
            ScriptOperation::End { client, how } => {
                let Some(conn) = self.pick(*client) else { return Ok(()) };
                match self.clients[&conn].last_packet(*how, &self.testbed.config.limits) {
                    Some(packet) => self.send(conn, &[packet]).and_then(|()| self.finish()),
                    None => self.close(conn),
                }
            }
            ScriptOperation::Wait { millis } => self.wait(*millis, 0),
            ScriptOperation::Restart { node } => self.restart(*node),
            ScriptOperation::Transitions(transitions) => self.begin_transitions(transitions),
        }
    }

    /// Makes the remaining state visible: resumes every session, and reads all retained messages.
    fn audit(&mut self) -> Result<(), StopReason> {
        let client_ids: Vec<ByteString> =
            self.unreleased.keys().filter(|id| !id.is_empty()).cloned().collect();
        for (node, client_id) in client_ids.into_iter().enumerate() {
            self.connect(
                node,
                Connect { clean_start: false, ..Connect::new(Version::V5, client_id) },
                false,
            )?;
        }
        self.connect(0, Connect::new(Version::V5, "c9"), false)?;
        // If a quota refuses the new client, another client reads the retained messages.
        let Some(&conn) = self.clients.keys().next_back() else { return Ok(()) };
        self.request(conn, &[Request::subscribe_to_all()])
    }

    fn pick(&self, client: usize) -> Option<ConnId> {
        self.clients.keys().nth(client.checked_rem(self.clients.len())?).copied()
    }

    fn connect(&mut self, node: usize, mut packet: Connect, manual_acks: bool) -> Result<(), StopReason> {
        let policy = policy(self.architecture);
        // In `flooding` and `tree`, a session exists only at its own node, so each client keeps to one.
        let home =
            packet.client_id.bytes().last().filter(|_| policy.is_some_and(|it| it != RoutingPolicy::Routes));
        let node = home.map_or(node, usize::from) % self.nodes;
        // In `routes`, a message that is published while its subscriber moves may arrive twice. The will
        // of a takeover is such a message, so the old connection ends first.
        if policy == Some(RoutingPolicy::Routes)
            && self.states[0].sessions.receives_own_will(&packet.client_id)
        {
            let is_moving =
                |old: &ScriptedClient| old.connect.client_id == packet.client_id && old.node != node;
            if let Some((&conn, _)) = self.clients.iter().find(|(_, old)| is_moving(old)) {
                self.close(conn)?;
            }
        }
        if let Some(will) = &mut packet.will {
            will.payload = tag(&will.payload, &mut self.serial);
            will.retain &=
                is_replicated(self.architecture, will.topic.as_str(), will.properties.message_expiry_s);
        }
        let mut client = ScriptedClient::new(packet, node, manual_acks);
        let packet = client.connect.clone();
        let previous = self.clients.values().find(|other| other.connect.client_id == packet.client_id);
        let stored = self.unreleased.entry(packet.client_id.clone()).or_default();
        client.unreleased.clone_from(previous.map_or(stored, |previous| &previous.unreleased));
        let conn = self.testbed.open(node as u32 + 1, packet.version);
        self.clients.insert(conn, client);
        let wire = Packet::Connect(Box::new(packet.clone()));
        self.log(conn, || format!("> {}", describe::packet(&wire)));
        self.testbed.write(conn, &[wire]);
        self.update(|model, choices| model.connect(conn, node, &packet, choices))?;
        self.finish()
    }

    fn request(&mut self, conn: ConnId, requests: &[Request]) -> Result<(), StopReason> {
        let has_low_quota = self.testbed.config.limits.subscriptions_max == LOW_SUBSCRIPTIONS_MAX;
        let mut packets = Vec::new();
        for request in requests {
            let mut request = request.clone();
            self.prepare_for_quota(conn, &mut request, &mut packets)?;
            match &mut request {
                Request::Publish { packet, copies, .. } => {
                    if self.states[0].sessions.has_shared_subscription() {
                        *copies = 1;
                    }
                    let expiry_s = packet.properties.message_expiry_s;
                    packet.retain &= is_replicated(self.architecture, &packet.topic, expiry_s);
                    // On a link of a federation, a retained message can overtake one with a higher QoS.
                    if packet.retain && policy(self.architecture).is_some() {
                        self.flush(conn, &mut packets)?;
                    }
                }
                // A clean session's shared filters count against the subscription quota on arrival, before
                // earlier filters that are still pending. To keep the order predictable, put shared filters
                // first and flush pending requests.
                Request::Subscribe { filters, .. } if has_low_quota => {
                    filters.sort_by_key(|request| shared_filter(&request.filter).is_none());
                    self.flush(conn, &mut packets)?;
                }
                Request::Unsubscribe { .. } if has_low_quota => self.flush(conn, &mut packets)?,
                // A message in transit may get the old or the new options of a replaced subscription.
                Request::Subscribe { filters, .. } if self.replaces_subscription(conn, filters, &packets) => {
                    self.flush(conn, &mut packets)?;
                }
                _ => {}
            }
            let client = self.clients.get_mut(&conn).expect("requests do not end a connection");
            client.request(&request, &self.testbed.config.limits, &mut self.serial, &mut packets);
        }
        self.flush(conn, &mut packets)
    }

    /// Adapts `request` to the quota, and flushes the earlier `packets` if their outcome must be known
    /// first.
    fn prepare_for_quota(
        &mut self,
        conn: ConnId,
        request: &mut Request,
        packets: &mut Vec<Packet>,
    ) -> Result<(), StopReason> {
        match self.quota {
            Some(QuotaKind::Receive(max)) => {
                return self.respect_receive_maximum(conn, usize::from(max), request, packets);
            }
            Some(quota) if quota.limits_queues() => self.flush(conn, packets)?,
            _ => {}
        }
        if let Request::Publish { packet, padding: Some(PayloadPadding::FillQuota { excess }), .. } = request
            && let Some(free) = self.states[0].sessions.free_bytes(packet)
        {
            if !self.clients[&conn].is_v5() {
                packet.properties = PublishProperties::default();
            }
            let tag_bytes = (self.serial + 1).to_string().len() as u64;
            let overhead = quota::size(packet) - packet.payload.len() as u64 + tag_bytes;
            if free + *excess > overhead {
                packet.payload = vec![b'.'; (free + *excess - overhead) as usize].into();
            }
        }
        Ok(())
    }

    /// Lets the client use the broker's whole Receive Maximum, and no more. [MQTT-3.3.4-7]
    fn respect_receive_maximum(
        &mut self,
        conn: ConnId,
        max: usize,
        request: &mut Request,
        packets: &mut Vec<Packet>,
    ) -> Result<(), StopReason> {
        let free = |client: &ScriptedClient, packets: &[Packet]| {
            let unreleased = client.unreleased.as_ref().map(|publish| publish.id);
            let pending = packets.iter().filter(|packet| match packet {
                Packet::Publish(publish) => publish.id.is_some() && Some(publish.id) != unreleased,
                other => matches!(other, Packet::PubRel(_)),
            });
            max.saturating_sub(pending.count() + usize::from(unreleased.is_some()))
        };
        match request {
            // Send a PINGREQ instead: a resend on the same connection would use the Receive Maximum twice.
            Request::Resend => *request = Request::Ping,
            Request::Publish { packet, copies, .. } if packet.qos != QoS::AtMostOnce => {
                if free(&self.clients[&conn], packets) == 0 {
                    self.flush(conn, packets)?;
                }
                // Bursts make the client reach the limit often.
                *copies = free(&self.clients[&conn], packets);
            }
            _ => {}
        }
        Ok(())
    }

    fn flush(&mut self, conn: ConnId, packets: &mut Vec<Packet>) -> Result<(), StopReason> {
        self.send(conn, &std::mem::take(packets))?;
        self.finish()
    }

    /// Whether one of `filters` is subscribed already, or will be by one of the `earlier` packets.
    fn replaces_subscription(&self, conn: ConnId, filters: &[SubscribeFilter], earlier: &[Packet]) -> bool {
        filters.iter().any(|SubscribeFilter { filter, .. }| {
            let subscribes = |packet: &Packet| {
                matches!(packet, Packet::Subscribe(it) if it.filters.iter().any(|it| it.filter == *filter))
            };
            self.states[0].is_subscribed(conn, filter) || earlier.iter().any(subscribes)
        })
    }

    fn send(&mut self, conn: ConnId, packets: &[Packet]) -> Result<(), StopReason> {
        if packets.is_empty() {
            return Ok(());
        }
        packets.iter().for_each(|packet| self.log(conn, || format!("> {}", describe::packet(packet))));
        self.has_recent_ack |= packets.iter().any(|it| matches!(it, Packet::PubAck(_) | Packet::PubRec(_)));
        self.testbed.write(conn, packets);
        self.update(|model, choices| packets.iter().for_each(|packet| model.handle(conn, packet, choices)))
    }

    fn close(&mut self, conn: ConnId) -> Result<(), StopReason> {
        self.log(conn, || "closes its connection".to_owned());
        self.forget(conn);
        self.testbed.close(conn);
        self.update(|model, choices| model.close(conn, choices))?;
        self.finish()
    }

    fn forget(&mut self, conn: ConnId) {
        if let Some(client) = self.clients.remove(&conn) {
            self.unreleased.insert(client.connect.client_id, client.unreleased);
        }
    }

    /// Waits for at least `millis`, and until no will or session expiry is due within the next
    /// `clear_ms` or so near that a timer may or may not have fired.
    fn wait(&mut self, millis: u64, clear_ms: u64) -> Result<(), StopReason> {
        self.pass_time(millis, clear_ms)?;
        self.finish()?;
        // The rounds can take time too.
        if self.clear_at_ms(0, clear_ms) > self.testbed.now.as_millis() {
            self.wait(0, clear_ms)
        } else {
            Ok(())
        }
    }

    fn pass_time(&mut self, millis: u64, clear_ms: u64) -> Result<(), StopReason> {
        let end_ms = self.clear_at_ms(millis, clear_ms);
        self.testbed.advance_to(Instant::from_millis(end_ms));
        self.update(|model, choices| model.sessions.advance_to(end_ms, choices))
    }

    fn clear_at_ms(&self, millis: u64, clear_ms: u64) -> u64 {
        let mut deadlines: Vec<u64> = self.states[0].sessions.deadlines_ms().collect();
        deadlines.sort_unstable();
        let mut end_ms = self.testbed.now.as_millis() + millis;
        for at_ms in deadlines {
            if at_ms <= end_ms + clear_ms + TOLERANCE_MS {
                end_ms = end_ms.max(at_ms + TOLERANCE_MS);
            }
        }
        end_ms
    }

    fn begin_transitions(&mut self, transitions: &[Transition]) -> Result<(), StopReason> {
        self.wait(0, transitions.len() as u64 * WINDOW.as_millis() as u64 + TRANSITION_DELAY_MS)?;
        for transition in transitions {
            let line = format!("{} {transition:?}", seconds(self.testbed.now));
            self.transcript.iter_mut().for_each(|lines| lines.push(line.clone()));
            let spare = self.nodes as u32 + 1;
            self.operator.get_or_insert_with(|| Operator::new(spare)).begin(&mut self.testbed, *transition);
        }
        let now_ms = self.testbed.now.as_millis();
        self.update(|model, choices| model.sessions.advance_to(now_ms, choices))
    }

    fn restart(&mut self, node: Option<usize>) -> Result<(), StopReason> {
        if self.operator.as_ref().is_some_and(|operator| operator.is_spare_absent(&self.testbed)) {
            return Ok(());
        }
        let count = self.testbed.running().len();
        let nodes: Vec<usize> = node.map_or_else(|| (0..count).collect(), |node| vec![node % count]);
        while let Some((&conn, _)) = self.clients.iter().find(|(_, client)| nodes.contains(&client.node)) {
            self.close(conn)?;
        }
        self.wait(0, RESTART_MAX.as_millis() as u64)?;
        let nodes: Vec<u32> = nodes.into_iter().map(|index| index as u32 + 1).collect();
        let names: Vec<String> = nodes.iter().map(u32::to_string).collect();
        let line = format!("{} restart of node {}", seconds(self.testbed.now), names.join(", "));
        self.transcript.iter_mut().for_each(|lines| lines.push(line.clone()));
        testbed::restart(&mut self.testbed, &nodes, self.first_level);
        self.wait(0, 0)
    }

    /// Runs rounds until no client has a reply left.
    fn finish(&mut self) -> Result<(), StopReason> {
        loop {
            if let Some(operator) = &mut self.operator {
                self.testbed.settle();
                operator.reap(&mut self.testbed);
                self.pass_time(TRANSITION_DELAY_MS, TRANSITION_DELAY_MS)?;
            }
            let mut observations = testbed::observe(&mut self.testbed);
            self.inspector.iter_mut().for_each(|it| it.begin_round(&self.testbed, &mut self.states));
            self.receive(&mut observations)?;
            self.match_round(&observations)?;
            let closed = observations.iter().filter(|observation| observation.packet.is_none());
            closed.for_each(|observation| self.forget(observation.conn));
            let replies = self.clients.iter_mut().map(|(conn, it)| (*conn, std::mem::take(&mut it.replies)));
            let replies: Vec<_> = replies.filter(|(_, packets)| !packets.is_empty()).collect();
            if replies.is_empty() {
                let must_wait = std::mem::take(&mut self.has_recent_ack)
                    && self.quota.is_some_and(QuotaKind::limits_queues);
                return if must_wait { self.wait(PROGRESS_MS, 0) } else { Ok(()) };
            }
            replies.iter().try_for_each(|(conn, packets)| self.send(*conn, packets))?;
        }
    }

    /// Passes the broker's packets to the clients, which normalize them.
    fn receive(&mut self, observations: &mut [ConnectionEvent]) -> Result<(), StopReason> {
        for observation in observations {
            let conn = observation.conn;
            self.log_at(observation.at, conn, || format!("< {}", event(observation)));
            if let (Some((packet, size)), Some(client)) =
                (&mut observation.packet, self.clients.get_mut(&conn))
                && let Err(objection) = client.receive(packet, *size)
            {
                return Err(StopReason::Mismatch(self.unexpected(observation, &objection)));
            }
        }
        Ok(())
    }

    /// Keeps the model states that explain a round. If none does, reports the state that got furthest.
    fn match_round(&mut self, observations: &[ConnectionEvent]) -> Result<(), StopReason> {
        let (mut states, inspector) = (Vec::new(), self.inspector.as_ref());
        let mut furthest: Option<(usize, String)> = None;
        for state in &self.states {
            let outcomes = ChoicePath::explore(|choices| {
                let mut model = state.clone();
                for (index, observation) in observations.iter().enumerate() {
                    let packet = observation.packet.as_ref().map(|(packet, _)| packet);
                    let result = model.observe(observation.conn, packet, observation.at.as_millis(), choices);
                    result.map_err(|objection| {
                        let cause =
                            inspector.map(|it| it.explain_unexpected(&model, observation.conn, packet));
                        (index, self.unexpected(observation, &objection) + &cause.unwrap_or_default())
                    })?;
                }
                let Err((conn, missing)) = model.check_idle() else { return Ok(model) };
                let cause = inspector.map(|it| it.explain_missing(&model, conn, &self.testbed));
                let (name, cause) = (self.name(conn), cause.unwrap_or_default());
                Err((observations.len(), format!("{name} did not receive {missing}{cause}")))
            });
            for (count, outcome) in outcomes.enumerate() {
                match outcome {
                    _ if count > STATES_MAX => return Err(StopReason::TooManyStates),
                    Ok(model) => insert(&mut states, model)?,
                    Err(mismatch) => furthest = furthest.max(Some(mismatch)),
                }
            }
        }
        self.states = states;
        match furthest.filter(|_| self.states.is_empty()) {
            Some((_, mismatch)) => Err(StopReason::Mismatch(mismatch)),
            None => Ok(()),
        }
    }

    /// Replaces each model state with all its successors under `step`.
    fn update(&mut self, step: impl Fn(&mut ReferenceModel, &mut ChoicePath)) -> Result<(), StopReason> {
        let mut states = Vec::new();
        for state in &self.states {
            let successors = ChoicePath::explore(|choices| {
                let mut model = state.clone();
                step(&mut model, choices);
                model
            });
            for (count, model) in successors.enumerate() {
                if count > STATES_MAX {
                    return Err(StopReason::TooManyStates);
                }
                insert(&mut states, model)?;
            }
        }
        self.states = states;
        Ok(())
    }

    fn unexpected(&self, observation: &ConnectionEvent, objection: &str) -> String {
        format!("{} received {}: {objection}", self.name(observation.conn), event(observation))
    }

    fn name(&self, conn: ConnId) -> String {
        let client = &self.clients[&conn];
        format!("'{}' (connection {conn}, node {})", client.connect.client_id, client.node + 1)
    }

    fn log(&mut self, conn: ConnId, text: impl FnOnce() -> String) {
        self.log_at(self.testbed.now, conn, text);
    }

    fn log_at(&mut self, at: Instant, conn: ConnId, text: impl FnOnce() -> String) {
        let line =
            self.transcript.is_some().then(|| format!("{} {} {}", seconds(at), self.name(conn), text()));
        if let Some(lines) = &mut self.transcript {
            lines.extend(line);
        }
    }
}

fn policy(architecture: Architecture) -> Option<RoutingPolicy> {
    match architecture {
        Architecture::Federated(federation) => Some(federation.policy),
        Architecture::Centralized | Architecture::Ownership { .. } => None,
    }
}

/// Whether a retained message reaches every node. A federation replicates neither topics that start with
/// `$` nor messages that have already expired.
fn is_replicated(architecture: Architecture, topic: &str, expiry_s: Option<u32>) -> bool {
    policy(architecture).is_none() || !(topic.starts_with('$') || expiry_s == Some(0))
}

fn insert(states: &mut Vec<ReferenceModel>, model: ReferenceModel) -> Result<(), StopReason> {
    if !states.contains(&model) {
        states.push(model);
    }
    if states.len() > STATES_MAX { Err(StopReason::TooManyStates) } else { Ok(()) }
}
