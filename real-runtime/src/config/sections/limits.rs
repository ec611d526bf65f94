//! The `[limits]` section. The core defines its struct, [`Limits`], with the defaults. This module
//! adds the descriptions for operators.

use crate::config::schema::{Section, external_section};
use broker_core::limits::Limits;

pub(in crate::config) const SECTION: Section = external_section! {
    name = "limits";

    /// Broker limits. When a limit is reached, the broker responds as described and counts the
    /// event.
    Limits {
        /// Maximum size of an MQTT packet from a client, in bytes; a larger packet disconnects the
        /// client with 0x95. From 128 to 268435460, the MQTT maximum.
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
        /// Maximum topic and payload bytes queued for one session; a message that would exceed the
        /// limit is dropped with a recorded reason. At least `packet_bytes_max`.
        queue_bytes_max,
        /// Maximum bytes buffered for one client's socket. Above this limit, messages wait in the
        /// session's queue, and reading pauses for a client that does not read its responses. QoS 0
        /// messages are dropped with a recorded reason when that queue is full, or when the client
        /// has read nothing for 10 s. At least `packet_bytes_max`.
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
        /// Maximum retained messages; further topics are refused with 0x97 (QoS 0: dropped with a
        /// recorded reason).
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
