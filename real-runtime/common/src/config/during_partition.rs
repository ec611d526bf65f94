//! Deserializes `cluster.during_partition`: either one policy for all client requests, or a table
//! with a policy for each request type.

use broker_core::{Availability, PartitionPolicy};
use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::fmt;

/// Deserializes either the string form or the table form.
pub(super) fn deserialize_policy<'de, D: Deserializer<'de>>(from: D) -> Result<PartitionPolicy, D::Error> {
    from.deserialize_any(PolicyVisitor)
}

struct PolicyVisitor;

impl<'de> Visitor<'de> for PolicyVisitor {
    type Value = PartitionPolicy;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("\"serve\", \"refuse\", or a table with one of these values for register, publish, subscribe and unsubscribe")
    }

    fn visit_str<E: Error>(self, word: &str) -> Result<PartitionPolicy, E> {
        Availability::deserialize(StrDeserializer::new(word)).map(PartitionPolicy::all)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<PartitionPolicy, A::Error> {
        PartitionPolicy::deserialize(MapAccessDeserializer::new(map))
    }
}

#[cfg(test)]
mod tests {
    use super::deserialize_policy;
    use broker_core::{Availability, PartitionPolicy};
    use serde::Deserialize;

    #[derive(Debug, Deserialize)]
    struct PartitionSection {
        #[serde(default, deserialize_with = "deserialize_policy")]
        during_partition: PartitionPolicy,
    }

    fn read(value: &str) -> Result<PartitionPolicy, String> {
        let section = toml::from_str(&format!("during_partition = {value}"));
        section.map(|section: PartitionSection| section.during_partition).map_err(|error| error.to_string())
    }

    #[test]
    fn string_applies_to_all_request_types() {
        assert_eq!(read("\"refuse\""), Ok(PartitionPolicy::all(Availability::Refuse)));
        assert_eq!(read("\"serve\""), Ok(PartitionPolicy::default()));
    }

    #[test]
    fn table_sets_request_types_individually() {
        let expected = PartitionPolicy { publish: Availability::Refuse, ..PartitionPolicy::default() };
        assert_eq!(read("{ publish = \"refuse\", subscribe = \"serve\" }"), Ok(expected));
    }

    #[test]
    fn invalid_value_is_rejected_with_the_valid_choices() {
        for (value, hint) in [
            ("\"stop\"", "expected `serve` or `refuse`"),
            ("true", "\"serve\", \"refuse\", or a table"),
            ("{ connect = \"refuse\" }", "expected one of `register`"),
        ] {
            let error = read(value).expect_err("the input is invalid");
            assert!(error.contains(hint), "{error}");
        }
    }
}
