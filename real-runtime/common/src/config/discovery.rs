//! The `cluster.discover` option: how a joining node finds existing members.

use crate::address::{Address, ParseAddressError};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

/// The value of `cluster.discover`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum DiscoveryMethod {
    /// No discovery: only the entries of `cluster.members` are used.
    #[default]
    Listed,
    /// A DNS name that resolves to the members' addresses, and their peer port.
    Dns(Address),
    /// Members announce themselves on the local network by multicast DNS.
    Multicast,
}

/// The error returned when parsing a `DiscoveryMethod` fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a discovery method; write \"dns:NAME:PORT\" or \"mdns\"")]
pub struct ParseDiscoveryError;

impl FromStr for DiscoveryMethod {
    type Err = ParseDiscoveryError;

    fn from_str(text: &str) -> Result<Self, ParseDiscoveryError> {
        match text.split_once(':') {
            Some(("dns", address)) => {
                address.parse().map(DiscoveryMethod::Dns).map_err(|ParseAddressError| ParseDiscoveryError)
            }
            None if text == "mdns" => Ok(DiscoveryMethod::Multicast),
            None if text.is_empty() => Ok(DiscoveryMethod::Listed),
            _ => Err(ParseDiscoveryError),
        }
    }
}

impl fmt::Display for DiscoveryMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DiscoveryMethod::Listed => Ok(()),
            DiscoveryMethod::Dns(address) => write!(f, "dns:{address}"),
            DiscoveryMethod::Multicast => f.write_str("mdns"),
        }
    }
}

impl Serialize for DiscoveryMethod {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for DiscoveryMethod {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = String::deserialize(from)?;
        text.parse().map_err(|error| D::Error::custom(format_args!("{text:?} is {error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::DiscoveryMethod;

    #[test]
    fn discovery_values_round_trip() {
        for text in ["", "mdns", "dns:quorate.lab:7001", "dns:[::1]:7001"] {
            assert_eq!(text.parse::<DiscoveryMethod>().expect(text).to_string(), text);
        }
        for text in ["dns", "dns:", "dns:quorate.lab", "mdns:lab", "quorate.lab:7001"] {
            assert!(text.parse::<DiscoveryMethod>().is_err(), "{text}");
        }
    }
}
