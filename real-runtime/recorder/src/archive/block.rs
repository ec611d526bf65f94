//! The encoding of a block: consecutive readings of one topic, compressed by column.
//!
//! `docs/reference/archive-format.md` specifies it.

use super::readings::{MeasuredTime, Reading, Readings};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::io;
use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe::{CParameter, get_frame_content_size};

/// Higher levels make typical readings no smaller.
const COMPRESSION_LEVEL: i32 = 1;
/// Twice the largest MQTT packet. Only a damaged block claims to be larger.
const DECODED_BYTES_MAX: u64 = 512 << 20;

const QOS_MASK: u8 = 0b0011;
const RETAIN: u8 = 0b0100;
const HAS_PROPERTIES: u8 = 0b1000;
const IS_BATCH: u8 = 0b1_0000;

thread_local! {
    /// Creating a context takes longer than decompressing a small block.
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// The content of a block, in postcard. A later version may append further columns.
#[derive(Default, Serialize, Deserialize)]
struct Columns<'a> {
    topic: &'a str,
    time_differences: Vec<i64>,
    id_differences: Vec<i64>,
    flags: Vec<u8>,
    property_lengths: Vec<usize>,
    payload_lengths: Vec<usize>,
    properties: &'a str,
    payloads: &'a [u8],
    /// The differences of the times from measurement to arrival.
    delay_differences: Vec<i64>,
}

pub(super) fn encode(topic: &str, readings: &[Reading<'_>]) -> io::Result<Vec<u8>> {
    let mut columns = Columns { topic, ..Columns::default() };
    let (mut properties, mut payloads, mut previous) = (String::new(), Vec::new(), (0, 0));
    let mut previous_delay_ms = 0;
    for reading in readings {
        let MeasuredTime { time_ms, is_batch } = reading.measured();
        let delay_ms = reading.key.0 - time_ms;
        columns.delay_differences.push(delay_ms - std::mem::replace(&mut previous_delay_ms, delay_ms));
        columns.time_differences.push(reading.key.0.wrapping_sub(previous.0));
        columns.id_differences.push(reading.key.1.wrapping_sub(previous.1));
        previous = reading.key;
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        columns.flags.push(
            reading.qos
                | flag(reading.retain, RETAIN)
                | flag(reading.properties.is_some(), HAS_PROPERTIES)
                | flag(is_batch, IS_BATCH),
        );
        columns.property_lengths.extend(reading.properties.map(str::len));
        columns.payload_lengths.push(reading.payload.len());
        properties.extend(reading.properties);
        payloads.extend_from_slice(reading.payload);
    }
    let columns = Columns { properties: &properties, payloads: &payloads, ..columns };
    let mut compressor = Compressor::new(COMPRESSION_LEVEL)?;
    compressor.set_parameter(CParameter::ChecksumFlag(true))?;
    compressor.compress(&postcard::to_allocvec(&columns).map_err(io::Error::other)?)
}

/// Returns the topic and its readings, or `None` if the block is damaged.
pub(super) fn decode(block: &[u8]) -> Option<(String, Readings)> {
    let size = get_frame_content_size(block).ok()?.filter(|size| *size <= DECODED_BYTES_MAX)?;
    let content = DECOMPRESSOR.with_borrow_mut(|it| it.decompress(block, size as usize)).ok()?;
    let columns: Columns<'_> = postcard::from_bytes(&content).ok()?;
    let (mut properties, mut payloads) = (columns.properties, columns.payloads);
    let (mut readings, mut key, mut delay_ms) = (Readings::default(), (0_i64, 0_i64), 0_i64);
    let mut property_lengths = columns.property_lengths.iter();
    for (index, flags) in columns.flags.iter().enumerate() {
        key.0 = key.0.wrapping_add(*columns.time_differences.get(index)?);
        key.1 = key.1.wrapping_add(*columns.id_differences.get(index)?);
        let mut own_properties = None;
        if flags & HAS_PROPERTIES != 0 {
            let (own, rest) = properties.split_at_checked(*property_lengths.next()?)?;
            (own_properties, properties) = (Some(own), rest);
        }
        let payload = payloads.split_off(..*columns.payload_lengths.get(index)?)?;
        let (qos, retain) = (flags & QOS_MASK, flags & RETAIN != 0);
        delay_ms = delay_ms.wrapping_add(*columns.delay_differences.get(index)?);
        let stored_time =
            Some(MeasuredTime { time_ms: key.0.wrapping_sub(delay_ms), is_batch: flags & IS_BATCH != 0 });
        readings.push(Reading { key, qos, retain, properties: own_properties, payload, stored_time });
    }
    Some((columns.topic.to_owned(), readings))
}

#[cfg(test)]
mod tests {
    use super::{MeasuredTime, Reading, decode, encode};

    /// The example of `docs/reference/archive-format.md`.
    #[test]
    fn the_content_of_a_block_is_stable() {
        let at = |time_ms| Some(MeasuredTime { time_ms, is_batch: false });
        let first = Reading {
            key: (1_000, 7),
            qos: 1,
            retain: false,
            properties: None,
            payload: b"21",
            stored_time: at(997),
        };
        let second = Reading {
            key: (1_005, -1),
            qos: 2,
            retain: true,
            properties: Some("{}"),
            payload: b"",
            stored_time: at(1_005),
        };
        let block = encode("t", &[first, second]).unwrap();
        let content =
            b"\x01t\x02\xd0\x0f\x0a\x02\x0e\x0f\x02\x01\x0e\x01\x02\x02\x02\x00\x02{}\x0221\x02\x06\x05";
        assert_eq!(zstd::decode_all(&*block).unwrap(), content);

        let extended = zstd::bulk::compress(&[content, &b"a later column"[..]].concat(), 1).unwrap();
        let (topic, readings) = decode(&extended).unwrap();
        assert_eq!((&*topic, Vec::from_iter(readings.iter())), ("t", vec![first, second]));
    }
}
