//! The proptest strategies for a deployment and a sequence of operations.
//!
//! Every operation is valid in every state, because the driver resolves it against the current
//! connections. So shrinking can delete any operation.

use super::quota::{QuotaKind, quota};
use super::sessions::shared_filter;
use super::transitions::{Transition, transition};
use broker_core::codec::packet::{
    Connect, ConnectProperties, PayloadFormat, Publish, PublishExtras, PublishProperties, QoS,
    RetainHandling, SubscribeFilter, SubscriptionOptions, Version, Will, WillProperties,
};
use broker_core::limits::Limits;
use broker_core::{FeatureLevel, TopicName};
use bytes::Bytes;
use bytestring::ByteString;
use proptest::bool::weighted;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::{Just, Strategy, any, prop_oneof};
use proptest::sample::{Index, select};
use std::num::{NonZeroU16, NonZeroU32};

/// The quota of subscriptions in the scripts that reach it.
pub(super) const LOW_SUBSCRIPTIONS_MAX: u32 = 3;
/// One identifier is empty, and one exceeds the lowest `client_id_bytes_max` by a byte.
const CLIENT_IDS: &[&str] = &[
    "c0", "c1", "c2", "c3", "c0", "c1", "c2", "c3", "", "c0", "c1", "c2", "c3", "c0", "c1", "c2", "", "c10",
];
const TOPICS: &[&str] = &[
    "a/b",
    "a/b",
    "a/b",
    "a",
    "a",
    "a/b/c",
    "b/b",
    "a/",
    "/b",
    "A/b",
    "a/ü b",
    "$x/b",
    "$SYS/b",
    "will/c0",
    "a/b/c/d",
    "a/ü bcd",
    "a/b/c/d/e",
];
const FILTERS: &[&str] = &[
    "a/b",
    "a/b",
    "#",
    "#",
    "a/#",
    "a/#",
    "a/+",
    "+/b",
    "+/+",
    "+",
    "a",
    "a/b/#",
    "a/+/c",
    "+/#",
    "/+",
    "a/",
    "$x/#",
    "$x/b",
    "will/+",
    "will/c0",
    "a/+/c/+",
    "a/ü bcd",
    "a/b/c/d/e",
];
const SHARED_FILTERS: &[&str] = &["$share/g/a/b", "$share/g/#", "$share/h/a/b", "$share/g/a/+", "$queue/a/b"];
const CORRELATION_DATA: &[&[u8]] = &[b"\x00\xff", b"", b"id"];

#[derive(Clone, Debug)]
pub(super) struct Script {
    pub(super) deployment: NodeSettings,
    pub(super) operations: Vec<ScriptOperation>,
}

/// The settings of the nodes. An architecture ignores the settings that it does not have.
#[derive(Clone, Debug)]
pub(super) struct NodeSettings {
    pub(super) nodes: usize,
    pub(super) shards: u16,
    pub(super) snapshots: bool,
    pub(super) limits: Limits,
    /// Lowers one of `limits`.
    pub(super) quota: Option<QuotaKind>,
    /// Whether the last node has no clients, so that transitions can stop it.
    pub(super) has_spare: bool,
    /// The feature level of the last node until it restarts. The other nodes are upgraded before the script begins.
    pub(super) first_level: FeatureLevel,
}

/// `client` is an index into the open connections, modulo their number.
#[derive(Clone, Debug)]
pub(super) enum ScriptOperation {
    /// Connects, and takes the session over if its client is connected. A client with `manual_acks`
    /// acknowledges deliveries only in [`Request::Acknowledge`].
    Connect {
        node: usize,
        packet: Box<Connect>,
        manual_acks: bool,
    },
    /// Sends requests in one chunk.
    Send {
        client: usize,
        requests: Vec<Request>,
    },
    End {
        client: usize,
        how: ConnectionEnd,
    },
    Wait {
        millis: u64,
    },
    /// Restarts one node or all nodes, after their clients have closed their connections.
    Restart {
        node: Option<usize>,
    },
    /// Starts each transition inside the previous one. The next operation begins inside the last.
    Transitions(Vec<Transition>),
}

#[derive(Clone, Debug)]
pub(super) enum Request {
    /// Publishes `copies` messages. The driver prefixes each non-empty payload with a serial number.
    /// With `withhold_release`, a QoS 2 message gets its PUBREL only from [`Request::Release`].
    Publish {
        packet: Box<Publish>,
        copies: usize,
        withhold_release: bool,
        padding: Option<PayloadPadding>,
    },
    /// Resends the unreleased QoS 2 message.
    Resend,
    /// Sends PUBREL for the unreleased QoS 2 message, even if there is none.
    Release,
    Subscribe {
        filters: Vec<SubscribeFilter>,
        id: Option<u32>,
    },
    Unsubscribe {
        filters: Vec<ByteString>,
    },
    /// Sends the oldest `count` withheld acknowledgements. `refuse` makes each PUBREC negative.
    Acknowledge {
        count: usize,
        refuse: bool,
    },
    Ping,
}

/// Resizes a payload so that the message lies at the boundary of a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PayloadPadding {
    /// The packet has exactly `packet_bytes_max` bytes.
    LargestPacket,
    /// The message exceeds the free bytes of the script's quota by `excess`.
    FillQuota { excess: u64 },
}

impl Request {
    pub(super) fn subscribe_to_all() -> Self {
        let options = SubscriptionOptions { qos: QoS::ExactlyOnce, ..SubscriptionOptions::default() };
        let filters = ["#", "$x/#"].map(|filter| SubscribeFilter { filter: filter.into(), options });
        Request::Subscribe { filters: filters.to_vec(), id: None }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum ConnectionEnd {
    Close,
    Disconnect { with_will: bool, session_expiry_s: Option<u32> },
    AliasAboveMaximum,
    OversizedPacket,
    UnmappedAlias,
    SecondConnect,
    SharedNoLocal,
}

pub(super) fn script(has_quota: bool, has_transitions: bool) -> impl Strategy<Value = Script> {
    // Half of the scripts have no shared subscriptions. Their choice of a member multiplies the model's
    // states, so scripts with them must keep bursts short.
    let operations = |shared| (vec(connect(), 0..4), vec(operation(shared), 0..90));
    let transitions = vec((any::<Index>(), vec(transition(), 1..3)), 0..if has_transitions { 40 } else { 1 });
    (deployment(), quota(), prop_oneof![operations(false), operations(true)], transitions).prop_map(
        move |(mut deployment, quota, (first, rest), transitions)| {
            let mut operations = [first, rest].concat();
            deployment.has_spare = has_transitions;
            // The model has the quotas of the newest feature level only.
            if has_transitions && !has_quota && transitions.len() % 2 == 1 {
                deployment.first_level = FeatureLevel::OLDEST_SERVED;
            }
            for (place, transitions) in transitions {
                operations
                    .insert(place.index(operations.len() + 1), ScriptOperation::Transitions(transitions));
            }
            if has_quota {
                deployment.quota = Some(quota);
                deployment.shards = if quota.is_per_shard() { 1 } else { deployment.shards };
                operations.iter_mut().for_each(|operation| quota.adapt(operation));
            }
            Script { deployment, operations }
        },
    )
}

impl QuotaKind {
    /// Makes `operation` more likely to reach the quota: most publishes become retained, or most clients
    /// withhold their acknowledgements.
    fn adapt(self, operation: &mut ScriptOperation) {
        match operation {
            ScriptOperation::Send { requests, .. } if self.limits_retained() => {
                for request in requests {
                    if let Request::Publish { packet, .. } = request {
                        packet.retain = !packet.retain;
                    }
                }
            }
            ScriptOperation::Connect { manual_acks, .. } if self.limits_queues() => {
                *manual_acks = !*manual_acks;
            }
            _ => {}
        }
        self.restrict(operation);
    }

    /// Removes the features under which the length of a queue is unspecified: clean sessions share the
    /// queue of their gateway, expired and oversized messages are dropped lazily, retained messages are
    /// queued in any order, and any member of a group may get a message.
    fn restrict(self, operation: &mut ScriptOperation) {
        if !self.limits_queues() {
            return;
        }
        match operation {
            ScriptOperation::Connect { packet, .. } => make_durable(packet),
            ScriptOperation::Send { requests, .. } => {
                for request in requests {
                    match request {
                        Request::Publish { packet, .. } => {
                            (packet.retain, packet.properties.message_expiry_s) = (false, None);
                        }
                        Request::Subscribe { filters, .. } => {
                            filters.retain(|request| shared_filter(&request.filter).is_none());
                            if filters.is_empty() {
                                *request = Request::subscribe_to_all();
                            }
                        }
                        _ => {}
                    }
                }
            }
            ScriptOperation::End { how: ConnectionEnd::Disconnect { session_expiry_s, .. }, .. } => {
                *session_expiry_s = session_expiry_s.filter(|expiry_s| *expiry_s > 0);
            }
            ScriptOperation::End { .. }
            | ScriptOperation::Wait { .. }
            | ScriptOperation::Restart { .. }
            | ScriptOperation::Transitions(_) => {}
        }
    }
}

fn make_durable(connect: &mut Connect) {
    connect.clean_start &= connect.version == Version::V5;
    connect.properties.session_expiry_s =
        connect.properties.session_expiry_s.filter(|expiry_s| *expiry_s > 0).or(Some(600));
    connect.properties.packet_bytes_max = None;
    if let Some(will) = &mut connect.will {
        (will.retain, will.properties.message_expiry_s) = (false, None);
    }
}

fn deployment() -> impl Strategy<Value = NodeSettings> {
    let limits = (
        select(&[256_u16, 256, 3][..]),
        select(&[1_000, 1_000, LOW_SUBSCRIPTIONS_MAX][..]),
        select(&[(64_u16, 16_u16), (2, 2), (0, 0)][..]),
        select(&[u32::MAX, u32::MAX, 15][..]),
        select(&[0_u16, 0, 0, 7_200][..]),
        select(&[(4_096_u16, 256_u16), (4_096, 256), (4_096, 2), (10, 2), (7, 256)][..]),
    );
    let limits =
        limits.prop_map(|(inflight_max, subscriptions_max, aliases, expiry_s, keep_alive_s, lengths)| {
            Limits {
                topic_bytes_max: lengths.0,
                client_id_bytes_max: lengths.1,
                packet_bytes_max: 30_000,
                receive_max: 500,
                topic_levels_max: 4,
                inflight_max,
                subscriptions_max,
                topic_alias_max: aliases.0,
                topic_alias_out_max: aliases.1,
                session_expiry_max_s: expiry_s,
                keep_alive_max_s: keep_alive_s,
                ..Limits::default()
            }
        });
    (select(&[3_usize, 3, 4][..]), select(&[2_u16, 3, 5][..]), any::<bool>(), limits).prop_map(
        |(nodes, shards, snapshots, limits)| NodeSettings {
            nodes,
            shards,
            snapshots,
            limits,
            quota: None,
            has_spare: false,
            first_level: FeatureLevel::NEWEST,
        },
    )
}

fn operation(shared: bool) -> impl Strategy<Value = ScriptOperation> {
    let requests = prop_oneof![3 => vec(request(shared), 1), 1 => vec(request(shared), 1..5)];
    let disconnect = (weighted(0.3), option::weighted(0.3, session_expiry_s()))
        .prop_map(|(with_will, session_expiry_s)| ConnectionEnd::Disconnect { with_will, session_expiry_s });
    let ending = prop_oneof![
        8 => Just(ConnectionEnd::Close),
        8 => disconnect,
        1 => Just(ConnectionEnd::AliasAboveMaximum),
        1 => Just(ConnectionEnd::OversizedPacket),
        1 => select(&[ConnectionEnd::UnmappedAlias, ConnectionEnd::SecondConnect, ConnectionEnd::SharedNoLocal][..]),
    ];
    prop_oneof![
        36 => (0..12_usize, requests).prop_map(|(client, requests)| ScriptOperation::Send { client, requests }),
        12 => connect(),
        5 => (0..12_usize, ending).prop_map(|(client, how)| ScriptOperation::End { client, how }),
        3 => select(&[400_u64, 1_400, 1_400, 2_700, 5_300, 12_600][..])
            .prop_map(|millis| ScriptOperation::Wait { millis }),
        1 => option::of(0..4_usize).prop_map(|node| ScriptOperation::Restart { node }),
    ]
}

fn connect() -> impl Strategy<Value = ScriptOperation> {
    let properties = (
        option::weighted(0.75, session_expiry_s()),
        option::weighted(0.4, select(&[1_u16, 2, 5, u16::MAX][..])),
        option::weighted(0.2, 48..110_u32),
        option::weighted(0.4, select(&[0_u16, 1, 3, u16::MAX][..])),
        option::weighted(0.2, any::<bool>()),
    );
    let properties = properties.prop_map(|(session_expiry_s, receive, bytes, topic_alias_max, problems)| {
        ConnectProperties {
            session_expiry_s,
            receive_max: receive.and_then(NonZeroU16::new),
            packet_bytes_max: bytes.and_then(NonZeroU32::new),
            topic_alias_max,
            request_problem_information: problems,
            ..ConnectProperties::default()
        }
    });
    let header =
        (select(CLIENT_IDS), weighted(0.2), weighted(0.25), select(&[3_600, 7_200, 7_201, 0, u16::MAX][..]));
    let will = option::weighted(0.4, (publish(), option::of(select(&[0_u32, 1, 3, 11, 20][..]))));
    (0..12_usize, header, properties, will, weighted(0.3)).prop_map(
        |(node, (client_id, is_v3, clean_start, keep_alive_s), mut properties, will, manual_acks)| {
            if client_id.is_empty() {
                // The size of an assigned identifier, and so of the CONNACK, is unspecified.
                properties.packet_bytes_max = None;
            }
            let packet = Connect {
                // MQTT 3.1.1 refuses an empty identifier without a clean session.
                clean_start: clean_start || (client_id.is_empty() && node % 3 > 0),
                keep_alive_s,
                will: will.map(|(message, delay_s)| will_of(client_id, message, delay_s)),
                properties,
                ..Connect::new(if is_v3 { Version::V3 } else { Version::V5 }, client_id)
            };
            ScriptOperation::Connect { node, packet: Box::new(packet), manual_acks }
        },
    )
}

/// Wills that are due at the same time have no defined order, so each client has its own will topic.
fn will_of(client_id: &str, message: Publish, delay_s: Option<u32>) -> Will {
    let PublishProperties { payload_format, message_expiry_s, user, extras, .. } = message.properties;
    let PublishExtras { response_topic, correlation_data, content_type } = *extras.unwrap_or_default();
    Will {
        qos: message.qos,
        retain: message.retain,
        topic: TopicName::parse(format!("will/{client_id}").into()).expect("the topic has no wildcard"),
        payload: message.payload,
        properties: WillProperties {
            // No will delay with an assigned identifier: several such sessions can share one will topic.
            delay_s: delay_s.filter(|_| !client_id.is_empty()),
            payload_format,
            message_expiry_s,
            content_type,
            response_topic,
            correlation_data,
            user,
        },
    }
}

fn session_expiry_s() -> impl Strategy<Value = u32> {
    select(&[u32::MAX, 100_000, 600, 25, 15, 12, 2, 0][..])
}

fn request(shared: bool) -> impl Strategy<Value = Request> {
    let copies = prop_oneof![24 => Just(1_usize), 1 => 2..30_usize];
    let id = option::weighted(0.6, select(&[1_u32, 2, 3, 128, 70_000, 268_435_455][..]));
    let padding = prop_oneof![
        40 => Just(None),
        20 => (0..2_u64).prop_map(|excess| Some(PayloadPadding::FillQuota { excess })),
        1 => Just(Some(PayloadPadding::LargestPacket)),
    ];
    let message = (publish(), copies, weighted(0.3), padding);
    prop_oneof![
        24 => message.prop_map(|(packet, copies, withhold_release, padding)| {
            Request::Publish { packet: Box::new(packet), copies, withhold_release, padding }
        }),
        14 => (vec(subscription(shared), 1..4), id).prop_map(|(filters, id)| Request::Subscribe { filters, id }),
        4 => vec(filter(shared), 1..4).prop_map(|filters| Request::Unsubscribe { filters }),
        5 => (1..6_usize, weighted(0.15)).prop_map(|(count, refuse)| Request::Acknowledge { count, refuse }),
        2 => Just(Request::Resend),
        2 => Just(Request::Release),
        1 => Just(Request::Ping),
    ]
}

fn filter(shared: bool) -> impl Strategy<Value = ByteString> {
    (weighted(0.35), select(FILTERS), select(SHARED_FILTERS)).prop_map(move |(is_shared, plain, group)| {
        ByteString::from_static(if shared && is_shared { group } else { plain })
    })
}

fn subscription(shared: bool) -> impl Strategy<Value = SubscribeFilter> {
    use RetainHandling::{Always, IfNew, Never};
    (filter(shared), qos(), weighted(0.25), weighted(0.4), select(&[Always, Always, IfNew, Never][..]))
        .prop_map(|(filter, qos, no_local, retain_as_published, retain_handling)| {
            // No Local is a protocol error on a shared subscription. [MQTT-3.8.3-4]
            let no_local = no_local && !SHARED_FILTERS.contains(&&*filter);
            let options = SubscriptionOptions { qos, no_local, retain_as_published, retain_handling };
            SubscribeFilter { filter, options }
        })
}

fn qos() -> impl Strategy<Value = QoS> {
    select(&[QoS::AtLeastOnce, QoS::AtMostOnce, QoS::ExactlyOnce, QoS::AtLeastOnce, QoS::ExactlyOnce][..])
}

fn publish() -> impl Strategy<Value = Publish> {
    // The large sizes need two and three bytes for the Remaining Length.
    let payload_bytes = prop_oneof![40 => 1..40_usize, 6 => Just(0), 3 => 100..140_usize, 1 => Just(16_400)];
    let properties = option::weighted(0.7, properties()).prop_map(Option::unwrap_or_default);
    // The byte 0xff is not valid in UTF-8.
    let payload = (payload_bytes, weighted(0.1))
        .prop_map(|(bytes, is_binary)| vec![if is_binary { 0xff } else { b'.' }; bytes]);
    (select(TOPICS), qos(), weighted(0.35), weighted(0.1), payload, properties).prop_map(
        |(topic, qos, retain, dup, payload, properties)| Publish {
            dup: dup && qos != QoS::AtMostOnce,
            qos,
            retain,
            properties,
            ..Publish::new(topic, payload)
        },
    )
}

fn properties() -> impl Strategy<Value = PublishProperties> {
    let text = |texts: &'static [&'static str]| select(texts).prop_map(ByteString::from_static);
    let correlation_data = select(CORRELATION_DATA).prop_map(Bytes::from_static);
    let extras = (
        option::weighted(0.4, text(&["reply", "a/b"])),
        option::weighted(0.4, correlation_data),
        option::weighted(0.4, text(&["text/plain", ""])),
    );
    (
        option::weighted(0.4, select(&[PayloadFormat::Utf8, PayloadFormat::Bytes][..])),
        option::weighted(0.5, select(&[600_u32, 30, 14, 4, 2, 1, 0, 100_000, u32::MAX][..])),
        option::weighted(0.4, 1..3_u16),
        vec((text(&["k", "a", ""]), text(&["v", "b", ""])), 0..4),
        extras,
    )
        .prop_map(|(payload_format, message_expiry_s, alias, user, extras)| {
            let (response_topic, correlation_data, content_type) = extras;
            PublishProperties {
                payload_format,
                message_expiry_s,
                topic_alias: alias.and_then(NonZeroU16::new),
                user,
                subscription_ids: Vec::new(),
                extras: PublishExtras { response_topic, correlation_data, content_type }.boxed(),
            }
        })
}
