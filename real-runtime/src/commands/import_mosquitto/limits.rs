//! Converts the limits that `mosquitto.conf` sets. All others keep the defaults of Quorate.

use super::directive::{ConfSection, MosquittoOptionLine};
use super::listeners::ImportedListener;
use broker_core::codec::PACKET_BYTES_MAX;
use broker_core::internal::backup::mosquitto::RequiredLimits;
use broker_core::internal::gateway::outbound::delivery_cursor::INFLIGHT_CEILING;
use quorate_common::config::Config;
use quorate_common::error::Failure;
use std::num::NonZeroU32;
use toml_edit::{Table, value};

/// The bytes added for the topic and properties when a payload size limit becomes a packet size limit.
const HEADER_BYTES: i64 = 1_024;
const PACKET_BYTES_MIN: i64 = 128;

/// Returns the `[limits]` table. Defaults are raised where the database `needs` more.
pub(super) fn convert(
    global: &ConfSection,
    listeners: &[ImportedListener<'_>],
    needs: RequiredLimits,
) -> Result<Table, Failure> {
    let mut table = convert_sizes(global, needs.message_bytes)?;
    raise_defaults(needs, &mut table);
    for (from, to, max) in [
        ("max_inflight_messages", "inflight_max", INFLIGHT_CEILING.into()),
        ("global_max_connections", "connections_max", i64::MAX),
        ("global_max_clients", "sessions_max", i64::MAX),
    ] {
        if let Some((line, limit)) = limit_or_default(global, from, to)? {
            table[to] = value(clamp(line, limit, 1, max));
        }
    }
    if let Some((line, limit)) = global.limit("max_queued_messages")? {
        line.note(
            "the limit applies in each shard; remove `limits.queue_messages_max` to let queues grow on disk",
        );
        table["queue_messages_max"] = value(limit);
    }
    if let Some((line, limit)) = global.limit("max_keepalive")?.filter(|(_, limit)| *limit < u16::MAX.into())
    {
        line.note("MQTT 3 clients with a longer keep alive, or none, are refused");
        table["keep_alive_max_s"] = value(limit);
    }
    if let Some(line) = global.last("persistent_client_expiration") {
        table["session_expiry_max_s"] = value(seconds(line)?.min(u32::MAX.into()));
    }
    for (from, to) in
        [("max_topic_alias", "topic_alias_max"), ("max_topic_alias_broker", "topic_alias_out_max")]
    {
        let lines: Vec<_> = listeners.iter().filter_map(|listener| listener.section.last(from)).collect();
        let limits = lines.iter().map(|line| line.parse::<u16>(line.word(), "a number up to 65535"));
        let limits = limits.collect::<Result<Vec<_>, _>>()?;
        let Some(&limit) = limits.iter().max() else { continue };
        table[to] = value(i64::from(limit));
        if limits.len() < listeners.len() || limits.iter().any(|other| *other != limit) {
            lines[0].note(format!("Quorate has one limit for all listeners, which becomes {limit}"));
        }
    }
    Ok(table)
}

/// Raises the default limits that the imported database `needs` to be higher, with room for growth. Mosquitto
/// lacks these limits, so its clients may have exceeded them.
fn raise_defaults(needs: RequiredLimits, table: &mut Table) {
    let defaults = Config::default().limits;
    let [short, long] = [u16::MAX.into(), u32::MAX.into()];
    for (key, needed, default, max) in [
        ("subscriptions_max", needs.subscriptions, u64::from(defaults.subscriptions_max), long),
        ("sessions_max", needs.sessions, defaults.sessions_max.into(), long),
        ("client_id_bytes_max", needs.client_id_bytes, defaults.client_id_bytes_max.into(), short),
        ("topic_bytes_max", needs.topic_bytes, defaults.topic_bytes_max.into(), short),
        ("topic_levels_max", needs.topic_levels, defaults.topic_levels_max.into(), short),
        ("retained_messages_max", needs.retained_messages, defaults.retained_messages_max.into(), long),
        ("retained_bytes_max", needs.retained_bytes, defaults.retained_bytes_max, i64::MAX as u64),
    ] {
        if 2 * needed > default {
            table[key] = value((2 * needed).min(max) as i64);
        }
    }
}

/// Converts the limits on message sizes. `stored_bytes` is the size of the database's largest message.
fn convert_sizes(global: &ConfSection, stored_bytes: u64) -> Result<Table, Failure> {
    let (mut table, defaults) = (Table::new(), Config::default().limits);
    // A changed `queue_bytes_max` would stop queues from growing on disk, so stay within its default.
    let ceiling = defaults.queue_bytes_max.min(PACKET_BYTES_MAX.into()) as i64;
    let stored = stored_bytes as i64 + HEADER_BYTES;
    let packet = limit_or_default(global, "max_packet_size", "packet_bytes_max")?;
    let payload = limit_or_default(global, "message_size_limit", "packet_bytes_max")?.map(|(line, limit)| {
        line.note(format!("Quorate limits whole packets, so {HEADER_BYTES} bytes are added for the header"));
        (line, (limit + HEADER_BYTES).min(ceiling))
    });
    let packet_bytes = match packet.into_iter().chain(payload).min_by_key(|(_, limit)| *limit) {
        Some((line, limit)) => clamp(line, limit, PACKET_BYTES_MIN, ceiling),
        None => (2 * stored).clamp(defaults.packet_bytes_max.into(), ceiling),
    };
    if packet_bytes != i64::from(defaults.packet_bytes_max) {
        table["packet_bytes_max"] = value(packet_bytes);
    }
    // The outbox and the queue must each hold the largest message.
    let largest = packet_bytes.max(stored);
    if largest > defaults.outbox_bytes_max.into() {
        table["outbox_bytes_max"] = value(largest);
    }
    if let Some((line, limit)) = global.limit("max_queued_bytes")? {
        table["queue_bytes_max"] = value(clamp(line, limit, largest, i64::MAX));
    }
    Ok(table)
}

/// Like [`ConfSection::limit`], and notes that `counterpart` applies in place of no limit.
fn limit_or_default<'a>(
    global: &'a ConfSection,
    name: &str,
    counterpart: &str,
) -> Result<Option<(&'a MosquittoOptionLine, i64)>, Failure> {
    let limit = global.limit(name)?;
    if let Some(line) = global.peek(name).filter(|_| limit.is_none()) {
        line.note(format!("Quorate always has a limit; see `limits.{counterpart}`"));
    }
    Ok(limit)
}

fn clamp(line: &MosquittoOptionLine, limit: i64, min: i64, max: i64) -> i64 {
    let clamped = limit.clamp(min, max);
    if clamped != limit {
        line.note(format!("the limit becomes {clamped}, the nearest value that Quorate accepts"));
    }
    clamped
}

/// Parses a duration such as `14d` in mosquitto's syntax. Unlike in Quorate's, the unit `m` is a month.
fn seconds(line: &MosquittoOptionLine) -> Result<i64, Failure> {
    const DAY: i64 = 86_400;
    const UNITS: [(char, i64); 6] =
        [('s', 1), ('h', 3_600), ('d', DAY), ('w', 7 * DAY), ('m', 30 * DAY), ('y', 365 * DAY)];
    let in_unit = |(unit, seconds): (char, i64)| {
        let count: NonZeroU32 = line.word().strip_suffix(unit)?.parse().ok()?;
        Some(i64::from(count.get()) * seconds)
    };
    UNITS
        .into_iter()
        .find_map(in_unit)
        .ok_or_else(|| line.unexpected(line.word(), "a number followed by s, h, d, w, m or y"))
}
