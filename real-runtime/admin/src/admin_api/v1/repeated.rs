//! A query whose parameters can be repeated.

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::{Deserialize, DeserializeOwned, Deserializer, Error as _};
use serde_json::{Map, Value};
use std::borrow::Cow;

/// A struct of strings, switches and lists of strings. Each occurrence of a list's parameter adds an element.
pub(super) struct MultiValueQuery<T>(pub(super) T);

impl<'de, T: DeserializeOwned + JsonSchema> Deserialize<'de> for MultiValueQuery<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (schema, mut object) = (T::json_schema(&mut SchemaGenerator::default()), Map::new());
        for (name, text) in Vec::<(String, String)>::deserialize(deserializer)? {
            let property = schema.as_value()["properties"].get(&name);
            let property = property.ok_or_else(|| D::Error::custom(format!("unknown parameter `{name}`")))?;
            let value = match (property["type"].as_str(), text.to_ascii_lowercase().as_str()) {
                (Some("array"), _) => {
                    let mut list =
                        object.remove(&name).and_then(|it| it.as_array().cloned()).unwrap_or_default();
                    list.push(text.into());
                    list.into()
                }
                (Some("boolean"), "" | "1" | "true") => true.into(),
                (Some("boolean"), "0" | "false") => false.into(),
                (Some("boolean"), _) => {
                    return Err(D::Error::custom(format!("`{name}` must be true or false")));
                }
                _ => text.into(),
            };
            if object.insert(name.clone(), value).is_some() {
                return Err(D::Error::custom(format!("`{name}` is repeated")));
            }
        }
        serde_json::from_value(Value::Object(object)).map(MultiValueQuery).map_err(D::Error::custom)
    }
}

impl<T: JsonSchema> JsonSchema for MultiValueQuery<T> {
    fn schema_name() -> Cow<'static, str> {
        T::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        T::json_schema(generator)
    }
}
