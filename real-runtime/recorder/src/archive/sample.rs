//! Generates a history for benchmarks.

use super::error::FileError;
use super::store::{Store, SyncMode};
use broker_core::internal::archive::Row;
use std::path::Path;

const SENSORS: i64 = 100;
const YEAR_MS: i64 = 365 * 86_400_000;
/// The readings of each sensor in one transaction.
const STEP_READINGS: i64 = 1_000;

/// Creates a file with `rows` readings, which 100 sensors have sent to `lab/sensor-N/temperature` in the year
/// before `until_ms`. Their payloads are like those of the reference sensors.
///
/// # Errors
/// If the file cannot be written.
pub fn add_sample(path: &Path, rows: u32, until_ms: i64) -> Result<(), FileError> {
    let mut store = Store::open(path, SyncMode::Temporary)?;
    let count = (i64::from(rows) / SENSORS).max(1);
    for first in (0..count).step_by(STEP_READINGS as usize) {
        let mut batch = Vec::new();
        for sensor in 0..SENSORS {
            let topic = bytestring::ByteString::from(format!("lab/sensor-{sensor}/temperature"));
            batch.extend((first..count.min(first + STEP_READINGS)).map(|seq| {
                let arrived_ms = until_ms - YEAR_MS + seq * (YEAR_MS / count) + sensor;
                let (whole, tenths) = (18 + seq / 97 % 7, seq % 10);
                let payload = format!(
                    r#"{{"celsius": {whole}.{tenths}, "boot": 70091588971726, "seq": {seq}, "measured_ms": {arrived_ms}}}"#
                );
                let (topic, id) = (topic.clone(), seq * SENSORS + sensor);
                Row { topic, arrived_ms, id, qos: 1, retain: false, properties: None, payload: payload.into() }
            }));
        }
        store.insert(&batch, false)?;
    }
    Ok(())
}
