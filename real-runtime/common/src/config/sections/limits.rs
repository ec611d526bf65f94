//! The `[limits]` section. The core defines its struct, [`Limits`]. This module adds the server's
//! defaults and the descriptions for operators.

use crate::config::schema::{HasSection, SectionDoc, external_section};
use broker_core::limits::Limits;
use serde::{Deserialize, Deserializer};

/// The default packet size limit. It fits the device lists of large Zigbee networks and 4K camera frames.
const PACKET_BYTES_DEFAULT: u32 = 16 << 20;
/// The default subscription limit. Home Assistant subscribes to a few topics for each entity. A session with
/// this many filters of the default maximum length still fits in one frame between members.
const SUBSCRIPTIONS_DEFAULT: u32 = 50_000;

/// The defaults of the configuration file. [`Limits::default`] cannot change, because it is the initial
/// replicated state of every shard.
pub(in crate::config) fn defaults() -> Limits {
    Limits {
        packet_bytes_max: PACKET_BYTES_DEFAULT,
        subscriptions_max: SUBSCRIPTIONS_DEFAULT,
        ..Limits::default()
    }
}

/// Defines `LimitOverrides`, in which each field of [`Limits`] is optional.
macro_rules! overrides {
    ($($field:ident: $type:ty,)+) => {
        /// The limits that a file sets.
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields, expecting = "a table of limits")]
        struct LimitOverrides {
            $($field: Option<$type>,)+
        }

        impl LimitOverrides {
            fn apply_to(self, defaults: &Limits) -> Limits {
                Limits { $($field: self.$field.unwrap_or(defaults.$field),)+ }
            }
        }
    };
}

overrides! {
    packet_bytes_max: u32,
    receive_max: u16,
    inflight_max: u16,
    queue_messages_max: u32,
    queue_bytes_max: u64,
    outbox_bytes_max: u32,
    subscriptions_max: u32,
    topic_levels_max: u16,
    topic_bytes_max: u16,
    connections_max: u32,
    sessions_max: u32,
    retained_messages_max: u32,
    retained_bytes_max: u64,
    topic_alias_max: u16,
    topic_alias_out_max: u16,
    session_expiry_max_s: u32,
    keep_alive_max_s: u16,
    connect_timeout_ms: u32,
    client_id_bytes_max: u16,
}

/// Reads the section. Omitted options take their [`defaults`].
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(section: D) -> Result<Limits, D::Error> {
    let (overrides, mut defaults) = (LimitOverrides::deserialize(section)?, defaults());
    // A queue must fit the largest packet.
    if let Some(Ok(queue_bytes)) = overrides.queue_bytes_max.map(u32::try_from) {
        defaults.packet_bytes_max =
            queue_bytes.clamp(Limits::default().packet_bytes_max, PACKET_BYTES_DEFAULT);
    }
    Ok(overrides.apply_to(&defaults))
}

const SECTION: SectionDoc = external_section! {
    name = "limits";

    /// Broker limits. When a limit is reached, the broker responds as described and counts the
    /// event.
    Limits {
        /// Maximum size of an MQTT packet from a client, in bytes; a larger packet disconnects the
        /// client with 0x95. From 128 to 268435460, the MQTT maximum. A smaller `queue_bytes_max`
        /// lowers the default, down to 1 MiB. CONNECT is limited to 1 MiB in any case.
        packet_bytes_max,
        /// Maximum unacknowledged QoS 1 and 2 publishes from one client (Receive Maximum in
        /// CONNACK); a client that exceeds it is disconnected with 0x93.
        receive_max,
        /// Maximum unacknowledged QoS 1 and 2 messages to one client; the client's Receive Maximum
        /// may lower the limit. MQTT 3.1 and 3.1.1 clients have no Receive Maximum and get at most
        /// 20 QoS 2 messages at a time. From 1 to 16383.
        inflight_max,
        /// Maximum messages queued for one session in one shard; further messages are dropped with a
        /// recorded reason. For durable sessions, see `[backlog]`.
        queue_messages_max,
        /// Maximum topic and payload bytes queued for one session in one shard; a message that would
        /// exceed the limit is dropped with a recorded reason. At least `packet_bytes_max`. For durable
        /// sessions, see `[backlog]`.
        queue_bytes_max,
        /// Maximum bytes buffered for one client's socket. Above this limit, messages wait in the
        /// session's queue, and reading pauses for a client that does not read its responses. QoS 0
        /// messages are dropped with a recorded reason when that queue is full, or when the client
        /// has read nothing for 10 s. A larger message is buffered whole. At least 1 MiB, or
        /// `packet_bytes_max` if that is less.
        outbox_bytes_max,
        /// Maximum subscriptions per session; more are refused with 0x97.
        subscriptions_max,
        /// Maximum levels in a topic name or filter; deeper ones are refused with 0x90 or 0x8F.
        topic_levels_max,
        /// Maximum bytes in a topic name or filter; longer ones are refused with 0x90 or 0x8F.
        topic_bytes_max,
        /// Maximum open client connections; further connections are refused with 0x97 (v3.1.1:
        /// 0x03), or closed immediately if many more arrive.
        connections_max,
        /// Maximum sessions, connected or not; further sessions are refused with 0x97 (v3.1.1:
        /// 0x03).
        sessions_max,
        /// Maximum retained messages; further topics are refused with 0x97. With QoS 0 or MQTT 3.1.1, the
        /// message is delivered without being retained.
        retained_messages_max,
        /// Maximum bytes of retained topics and payloads, enforced like `retained_messages_max`.
        retained_bytes_max,
        /// Maximum topic aliases a client may set (Topic Alias Maximum in CONNACK).
        topic_alias_max,
        /// Maximum topic aliases the broker assigns for a client that accepts them; 0 disables
        /// them.
        topic_alias_out_max,
        /// Maximum session expiry interval granted, in seconds; 4294967295 means no expiry.
        session_expiry_max_s,
        /// Maximum keep alive, in seconds; a client with a longer or no keep alive receives this
        /// value in CONNACK (v5), or is refused with 0x02 (v3.1.1, which cannot convey the value).
        /// 0 accepts the client's value.
        keep_alive_max_s,
        /// Time for a new connection to send its CONNECT, in milliseconds.
        connect_timeout_ms,
        /// Maximum bytes in a client identifier; a longer identifier is refused with 0x85 (v3.1.1:
        /// 0x02). At least 23.
        client_id_bytes_max,
    }
};

impl HasSection for Limits {
    const SECTION: SectionDoc = SECTION;
}
