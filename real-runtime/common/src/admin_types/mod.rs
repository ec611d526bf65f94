//! The JSON schema of the admin API, shared by the node, the HTTP server and `quorate top`.
//!
//! [`node`] has the responses of a single node. The HTTP server merges them into the responses in
//! [`cluster`].
//!
//! The sender of a response may run another version. So every field has a default, unknown fields
//! are accepted, and objects that the server only relays are wrapped in [`VerbatimJson`].

pub mod archive;
pub mod cluster;
pub mod node;
pub mod v1;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::ops::Deref;

/// Converts a response to JSON. The keys of every object are sorted.
pub fn to_json(response: &impl Serialize) -> Value {
    serde_json::to_value(response).expect("admin API types are representable as JSON")
}

/// A JSON object that is read as a `T`, but serialized exactly as it was received. Fields of a
/// newer version pass through, and fields that an older version omits stay absent.
///
/// An object that does not match `T` passes through too, and reads as `T::default()`.
#[derive(Clone, Debug, Default)]
pub struct VerbatimJson<T> {
    fields: Map<String, Value>,
    parsed: T,
}

impl<T> VerbatimJson<T> {
    /// The value of the field `name`, if the object has such a field and it is an unsigned integer.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.fields.get(name)?.as_u64()
    }

    /// The value of the field `name`, if the object has such a field and it is a string.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.fields.get(name)?.as_str()
    }

    /// Serializes the field `name` as null, if the object has such a field.
    pub fn clear(&mut self, name: &str) {
        if let Some(value) = self.fields.get_mut(name) {
            *value = Value::Null;
        }
    }
}

impl<T: Serialize> From<T> for VerbatimJson<T> {
    fn from(parsed: T) -> Self {
        let Value::Object(fields) = to_json(&parsed) else { unreachable!("only structs are wrapped") };
        VerbatimJson { fields, parsed }
    }
}

impl<T> Deref for VerbatimJson<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.parsed
    }
}

impl<T> Serialize for VerbatimJson<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.fields.serialize(serializer)
    }
}

impl<T: JsonSchema> JsonSchema for VerbatimJson<T> {
    fn schema_name() -> Cow<'static, str> {
        T::schema_name()
    }

    fn schema_id() -> Cow<'static, str> {
        T::schema_id()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        T::json_schema(generator)
    }
}

impl<'de, T: DeserializeOwned + Default> Deserialize<'de> for VerbatimJson<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = Map::deserialize(deserializer)?;
        let parsed = T::deserialize(&fields).unwrap_or_default();
        Ok(VerbatimJson { fields, parsed })
    }
}

/// Deserializes a field as `None` if its value does not match `T`, so that the rest of the response
/// stays usable.
fn none_if_invalid<'de, D: Deserializer<'de>, T: DeserializeOwned>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    Ok(T::deserialize(Value::deserialize(deserializer)?).ok())
}
