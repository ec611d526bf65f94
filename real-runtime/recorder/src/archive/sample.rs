//! Generates a history for benchmarks.

use super::error::FileError;
use super::store::{Store, SyncMode};
use broker_core::internal::archive::Row;
use broker_core::internal::base::rng::Rng;
use bytestring::ByteString;
use std::path::Path;

/// The readings that are in memory at once.
const STEP_READINGS: i64 = 500_000;
/// The sensors' topics are spread over this many shards, each of which has its own offsets.
const SHARDS: i64 = 16;

/// Some reference sensors, which publish to `lab/sensor-N/temperature`.
#[derive(Clone, Copy, Debug)]
pub struct SampleSensors {
    /// Their number.
    pub count: u32,
    /// The time between two readings of one sensor.
    pub interval_ms: i64,
}

/// Creates a file with the last `rows` readings that `sensors` have sent before `until_ms`, all of them sealed.
///
/// # Errors
/// If the file cannot be written.
pub fn add_sample(path: &Path, sensors: SampleSensors, rows: u32, until_ms: i64) -> Result<(), FileError> {
    let mut store = Store::open(path, SyncMode::Temporary)?;
    store.upgrade_if(true)?;
    let (count, mut rng) = (i64::from(sensors.count), Rng::from_seed(1));
    let (rounds, step) = ((i64::from(rows) / count).max(1), (STEP_READINGS / count).max(1));
    let boots = Vec::from_iter((0..count).map(|_| rng.next_u64() >> 16));
    let mut below = |limit: i64| (rng.next_u64() % limit as u64) as i64;
    for first in (0..rounds).step_by(step as usize) {
        let mut batch = Vec::new();
        for (sensor, boot) in (0..).zip(&boots) {
            let topic = ByteString::from(format!("lab/sensor-{sensor}/temperature"));
            let start_ms =
                until_ms - rounds * sensors.interval_ms + sensors.interval_ms * sensor / (count + 1);
            batch.extend((first..rounds.min(first + step)).map(|seq| {
                let (ms, celsius) = (start_ms + seq * sensors.interval_ms + below(5), (2_000 + below(201)) as f64 / 100.0);
                let payload =
                    format!(r#"{{"celsius": {celsius:?}, "boot": {boot}, "seq": {seq}, "measured_ms": {ms}, "dropped": 0}}"#);
                let (arrived_ms, id) = (ms + below(10), (seq * count + sensor) / SHARDS + below(3));
                Row { topic: topic.clone(), arrived_ms, id, qos: 1, retain: false, properties: None, payload: payload.into() }
            }));
        }
        store.insert(&batch, false)?;
    }
    store.compact(&mut || {})
}
