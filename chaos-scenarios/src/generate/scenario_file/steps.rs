//! The `[[step]]` tables.

use super::diagnostic::{Diagnostic, excerpt, suggestion};
use super::fields::{EnumCodec, TableVisitor, TomlCodec, TomlItem};
use super::limits::{PAYLOAD_BYTES_MAX, STEPS_MAX};
use super::numbers::{BYTES, COUNT, MILLIS, NANOS, POSITIVE, SECONDS};
use super::values::{
    BoolCodec, ClientRef, ListCodec, NodeRef, OptionalCodec, PairCodec, SubscriptionCodec, TextCodec,
};
use broker_core::time::Instant;
use sim::history::{ClientIndex, Disconnect, QoS, Version};
use sim::scenario::{
    Action, ProtocolViolation, PublishSpec, Scenario, ScriptStep, StepId, StepProgress, Trigger,
};
use std::collections::{BTreeMap, BTreeSet};

const MILESTONES: [(&str, StepProgress); 3] =
    [("done", StepProgress::Done), ("sent", StepProgress::Sent), ("pubrec", StepProgress::Received)];

pub(super) const VIOLATIONS: [(&str, ProtocolViolation); 7] = [
    ("bytes", ProtocolViolation::Bytes(Vec::new())),
    ("random-bytes", ProtocolViolation::RandomBytes { count: 0 }),
    ("half-packet", ProtocolViolation::HalfPacket),
    ("second-connect", ProtocolViolation::SecondConnect),
    ("too-many-in-flight", ProtocolViolation::TooManyInFlight),
    ("stray-acks", ProtocolViolation::StrayAcks),
    ("wildcard-topic", ProtocolViolation::WildcardTopic),
];

/// The reason codes that a client may send in DISCONNECT. \[MQTT-3.14.2-1\]
const DISCONNECT_REASONS: [u8; 14] =
    [0x00, 0x04, 0x80, 0x81, 0x82, 0x83, 0x90, 0x93, 0x94, 0x95, 0x96, 0x97, 0x98, 0x99];
/// The largest Variable Byte Integer of MQTT.
const SUBSCRIPTION_ID_MAX: i128 = (1 << 28) - 1;
/// The shrinker's placeholder for a removed client, in a step that waits for that client to get a message.
const REMOVED_CLIENT: ClientIndex = ClientIndex(u32::MAX);

pub(super) fn actions() -> [(&'static str, Action); 8] {
    [
        ("connect", Action::Connect { clean_start: None, node: None }),
        ("publish", Action::Publish(PublishSpec::new("", QoS::AtLeastOnce))),
        ("subscribe", Action::Subscribe { filters: Vec::new(), subscription_id: None }),
        ("unsubscribe", Action::Unsubscribe { filters: Vec::new() }),
        ("disconnect", Action::Disconnect(Disconnect::default())),
        ("drop", Action::Drop),
        ("ping", Action::Ping),
        ("violate-protocol", Action::Misdeed(ProtocolViolation::HalfPacket)),
    ]
}

pub(super) fn visit(
    fields: &mut TableVisitor<'_>,
    scenario: &mut Scenario,
    nodes: NodeRef<'_>,
    clients: ClientRef<'_>,
) {
    let (actions, end) = (actions(), scenario.phases.heal_at());
    let (mut names, mut ids, mut next_id) = (BTreeMap::new(), BTreeSet::new(), StepId(0));
    let (specs, mut dependencies) = (&scenario.clients, Vec::new());
    let blank = ScriptStep {
        id: next_id,
        when: Trigger::At(Instant::ZERO),
        client: ClientIndex(0),
        action: Action::Ping,
    };
    fields.array("step", (&mut scenario.steps, &blank), STEPS_MAX, |fields, step| {
        fields.optional("id", &mut step.id, next_id, &COUNT.at_most(i32::MAX.into()));
        next_id = StepId(step.id.0.saturating_add(1));
        fields.ensure(ids.insert(step.id), "id", || {
            format!("an earlier step has the id {}; give this step another `id`", step.id.0)
        });
        fields.required("client", &mut step.client, &clients);
        visit_trigger(fields, step, &StepRef(&names), clients);
        match step.when {
            Trigger::At(at) if at >= end => {
                let message = "this step is not before the end of `duration`, so it never happens";
                fields.warn(fields.diagnostic("at", message.to_owned()));
            }
            Trigger::After { step: earlier, .. } => {
                let message = format!("no other step has the id {}, so this step never happens", earlier.0);
                dependencies.push((step.id, earlier, fields.diagnostic("after", message)));
            }
            Trigger::At(_) | Trigger::Received { .. } => {}
        }
        fields.variant("action", &mut step.action, &actions);
        visit_action(fields, &mut step.action, nodes);
        if let Action::Disconnect(disconnect) = step.action {
            let is_v311 =
                specs.get(step.client.index()).is_some_and(|client| client.version == Version::V311);
            fields.ensure(!is_v311 || disconnect == Disconnect::default(), "action", || {
                "MQTT 3.1.1 has no `reason` or `session_expiry` in DISCONNECT; remove them, or set the \
                 client's `version` to \"5.0\""
                    .to_owned()
            });
        }
        let mut name = String::new();
        fields.visit("name", &mut name, false, &TextCodec::Name);
        fields.ensure(name.is_empty() || names.insert(name.clone(), step.id).is_none(), "name", || {
            format!("an earlier step has the name \"{}\"; rename this step", excerpt(&name))
        });
    });
    for (step, earlier, warning) in dependencies {
        if step == earlier || !ids.contains(&earlier) {
            fields.warn(warning);
        }
    }
}

fn visit_trigger(
    fields: &mut TableVisitor<'_>,
    step: &mut ScriptStep,
    steps: &StepRef<'_>,
    clients: ClientRef<'_>,
) {
    const TRIGGERS: [&str; 3] = ["at", "after", "after_messages"];
    if fields.contains("after") {
        step.when = Trigger::After { step: StepId(0), milestone: StepProgress::Done, delay_ms: 0 };
    } else if fields.contains("after_messages") {
        step.when = Trigger::Received { client: step.client, count: 1, delay_ms: 0 };
    }
    match &mut step.when {
        Trigger::At(at) => fields.required("at", at, &NANOS),
        Trigger::After { step, milestone, delay_ms } => {
            fields.required("after", step, steps);
            fields.optional("milestone", milestone, StepProgress::Done, &EnumCodec(&MILESTONES));
            fields.optional("delay", delay_ms, 0, &MILLIS);
        }
        Trigger::Received { client, count, delay_ms } => {
            fields.required("after_messages", count, &POSITIVE);
            let mut receiver = Some(*client);
            fields.optional("receiver", &mut receiver, Some(step.client), &OptionalCodec(clients));
            *client = receiver.unwrap_or(REMOVED_CLIENT);
            fields.optional("delay", delay_ms, 0, &MILLIS);
        }
    }
    TRIGGERS.into_iter().for_each(|key| fields.allow(key));
    let given: Vec<&str> = TRIGGERS.into_iter().filter(|key| fields.contains(key)).collect();
    if let [first, second, ..] = given[..] {
        fields.ensure(false, second, || format!("the step has both `{first}` and `{second}`; remove one"));
    }
}

pub(super) fn visit_action(fields: &mut TableVisitor<'_>, action: &mut Action, nodes: NodeRef<'_>) {
    let no_filters = || "`filters` is empty; list at least one topic filter".to_owned();
    match action {
        Action::Connect { clean_start, node } => {
            fields.optional("node", node, None, &OptionalCodec(nodes));
            fields.optional("clean_start", clean_start, None, &OptionalCodec(BoolCodec));
        }
        Action::Publish(publish) => {
            fields.required("topic", &mut publish.topic, &TextCodec::Topic);
            fields.optional("qos", &mut publish.qos, QoS::AtLeastOnce, &COUNT);
            fields.optional("retain", &mut publish.retain, false, &BoolCodec);
            let payload = OptionalCodec(BYTES.at_most(PAYLOAD_BYTES_MAX));
            fields.optional("payload", &mut publish.payload_bytes, Some(0), &payload);
            fields.optional("expiry", &mut publish.expiry_s, None, &OptionalCodec(SECONDS));
            fields.optional(
                "user_properties",
                &mut publish.user_properties,
                Vec::new(),
                &ListCodec(PairCodec(TextCodec::Any)),
            );
        }
        Action::Subscribe { filters, subscription_id } => {
            let mut qos = filters.first().map_or(QoS::AtLeastOnce, |first| first.qos);
            fields.optional("qos", &mut qos, QoS::AtLeastOnce, &COUNT);
            fields.required("filters", filters, &ListCodec(SubscriptionCodec(qos)));
            fields.ensure(!filters.is_empty(), "filters", no_filters);
            let id = OptionalCodec(POSITIVE.at_most(SUBSCRIPTION_ID_MAX));
            fields.optional("subscription_id", subscription_id, None, &id);
        }
        Action::Unsubscribe { filters } => {
            fields.required("filters", filters, &ListCodec(TextCodec::Filter));
            fields.ensure(!filters.is_empty(), "filters", no_filters);
        }
        Action::Disconnect(Disconnect { reason, session_expiry_s }) => {
            fields.optional("reason", reason, 0, &COUNT);
            fields.ensure(DISCONNECT_REASONS.contains(reason), "reason", || {
                let reasons = DISCONNECT_REASONS.map(|reason| format!("0x{reason:02X}")).join(", ");
                format!("a client cannot disconnect with reason 0x{reason:02X}; use one of: {reasons}")
            });
            fields.optional("session_expiry", session_expiry_s, None, &OptionalCodec(SECONDS));
        }
        Action::Drop | Action::Ping => {}
        Action::Misdeed(violation) => {
            fields.variant("violation", violation, &VIOLATIONS);
            match violation {
                ProtocolViolation::Bytes(bytes) => fields.required("bytes", bytes, &ListCodec(COUNT)),
                ProtocolViolation::RandomBytes { count } => fields.optional("count", count, 16, &POSITIVE),
                ProtocolViolation::HalfPacket
                | ProtocolViolation::SecondConnect
                | ProtocolViolation::TooManyInFlight
                | ProtocolViolation::StrayAcks
                | ProtocolViolation::WildcardTopic => {}
            }
        }
    }
}

/// The name of an earlier step, or the id of any step.
struct StepRef<'a>(&'a BTreeMap<String, StepId>);

impl TomlCodec<StepId> for StepRef<'_> {
    fn decode(&self, item: &TomlItem<'_>) -> Result<StepId, Diagnostic> {
        let Some(name) = item.get_ref().as_str() else { return COUNT.decode(item) };
        self.0.get(name).copied().ok_or_else(|| {
            let names: Vec<&str> = self.0.keys().map(String::as_str).collect();
            let advice = match names.is_empty() {
                true => "give an earlier step this `name`".to_owned(),
                false => suggestion(name, &names),
            };
            Diagnostic::new(
                item.span().start,
                format!("no earlier step is named \"{}\"; {advice}", excerpt(name)),
            )
        })
    }

    fn encode(&self, step: &StepId) -> String {
        COUNT.encode(step)
    }
}
