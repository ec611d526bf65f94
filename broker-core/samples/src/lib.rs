//! Turns a message into samples: a time, a field, and a number or a state.
//!
//! The archive, the export and the plots all read payloads through this crate, so they agree. A value is converted only
//! if it has one plausible meaning. Nothing here reads a clock or a file.

mod batch;
pub mod cell;
mod field_role;
pub mod json;
mod lenient_json;
pub mod numeric_text;
pub mod senml;
#[cfg(test)]
mod tests;
pub mod text;
pub mod time;
pub mod unit;
pub mod value;

pub use field_role::FieldRole;
use value::{Value, ValueOptions};

/// A message as the archive or a recorder has stored it.
#[derive(Clone, Copy, Debug)]
pub struct RawReading<'a> {
    /// The arrival at the broker, in Unix milliseconds.
    pub arrived_ms: i64,
    /// The MQTT 5.0 properties as a JSON object.
    pub properties: Option<&'a str>,
    /// The exact payload.
    pub payload: &'a [u8],
}

impl RawReading<'_> {
    /// Calls `visit` with the time, the field and the value of each sample, in the order of the payload.
    pub fn samples(self, options: ValueOptions, visit: &mut dyn FnMut(i64, &str, Value<'_>)) {
        let mut visit_part = |time_ms, payload: &[u8]| {
            value::values(payload, options, &mut |field, value| visit(time_ms, field, value));
        };
        if !self.split(&mut |time_ms, part| visit_part(time_ms, part.as_bytes())) {
            visit_part(self.times().time_ms, self.payload);
        }
    }
}
