//! Network addresses with an IP address or a host name: `192.0.2.1:1883`, `[::1]:1883`,
//! `broker-1.lab:7001`.

use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

/// Maximum length in bytes of a host name, and of one of its labels. \[RFC 1035, 2.3.4\]
const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// A host and a port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Address {
    /// An IP address and a port.
    Number(SocketAddr),
    /// A host name and a port. The name is resolved when the address is used.
    Name(HostName, u16),
}

/// A validated host name, in lowercase.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostName(Box<str>);

/// An IP address or a host name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Host {
    /// An IP address.
    Number(IpAddr),
    /// A host name.
    Name(HostName),
}

/// The error returned when parsing an `Address` fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "not a valid address; write it like \"192.0.2.1:1883\", \"[2001:db8::1]:1883\" or \"broker.lab:1883\""
)]
pub struct ParseAddressError;

/// The error returned when a string is neither an IP address nor a host name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("neither an IP address nor a host name")]
pub struct ParseHostError;

impl Address {
    /// The port.
    pub fn port(&self) -> u16 {
        match self {
            Address::Number(number) => number.port(),
            Address::Name(_, port) => *port,
        }
    }

    /// The address without its port.
    pub fn host(&self) -> Host {
        match self {
            Address::Number(number) => Host::Number(number.ip()),
            Address::Name(name, _) => Host::Name(name.clone()),
        }
    }

    /// The socket address, or `None` if the host is a name that has to be resolved.
    pub fn socket_addr(&self) -> Option<SocketAddr> {
        match self {
            Address::Number(number) => Some(*number),
            Address::Name(..) => None,
        }
    }

    /// Whether this is a loopback IP address or a `localhost` name.
    pub fn is_loopback(&self) -> bool {
        match self {
            Address::Number(number) => number.ip().to_canonical().is_loopback(),
            Address::Name(name, _) => name.is_localhost(),
        }
    }
}

impl HostName {
    /// The host name as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether this is `localhost` or a subdomain of it. Such names denote loopback addresses,
    /// regardless of what a resolver returns. \[RFC 6761, 6.3\]
    pub fn is_localhost(&self) -> bool {
        let name = self.0.trim_end_matches('.');
        name == "localhost" || name.ends_with(".localhost")
    }
}

impl Host {
    /// Combines this host with `port`.
    pub fn at(&self, port: u16) -> Address {
        match self {
            Host::Number(number) => Address::Number(SocketAddr::new(*number, port)),
            Host::Name(name) => Address::Name(name.clone(), port),
        }
    }
}

impl From<SocketAddr> for Address {
    fn from(number: SocketAddr) -> Self {
        Address::Number(number)
    }
}

impl From<IpAddr> for Host {
    fn from(number: IpAddr) -> Self {
        Host::Number(number)
    }
}

impl FromStr for Address {
    type Err = ParseAddressError;

    fn from_str(text: &str) -> Result<Self, ParseAddressError> {
        if let Ok(number) = text.parse() {
            return Ok(Address::Number(number));
        }
        let (host, port) = text.rsplit_once(':').ok_or(ParseAddressError)?;
        // `parse` alone would also accept a leading plus sign.
        let port = port.parse().ok().filter(|_| port.bytes().all(|byte| byte.is_ascii_digit()));
        Ok(Address::Name(host.parse().map_err(|_| ParseAddressError)?, port.ok_or(ParseAddressError)?))
    }
}

impl FromStr for HostName {
    type Err = ParseHostError;

    fn from_str(text: &str) -> Result<Self, ParseHostError> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        let is_label = |label: &str| {
            (1..=LABEL_BYTES_MAX).contains(&label.len())
                && label.bytes().all(is_plain)
                && !label.starts_with('-')
                && !label.ends_with('-')
        };
        // A trailing dot marks a fully qualified name.
        let labels = text.strip_suffix('.').unwrap_or(text);
        // A numeric last label indicates a malformed IP address, not a host name.
        let is_number =
            labels.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
        match labels.len() <= NAME_BYTES_MAX && !is_number && labels.split('.').all(is_label) {
            true => Ok(HostName(text.to_ascii_lowercase().into())),
            false => Err(ParseHostError),
        }
    }
}

impl FromStr for Host {
    type Err = ParseHostError;

    fn from_str(text: &str) -> Result<Self, ParseHostError> {
        text.parse().map(Host::Number).or_else(|_| text.parse().map(Host::Name))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Number(number) => number.fmt(f),
            Address::Name(name, port) => write!(f, "{name}:{port}"),
        }
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Host::Number(number) => number.fmt(f),
            Host::Name(name) => name.fmt(f),
        }
    }
}

impl Serialize for Address {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Address {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_str(AddressVisitor)
    }
}

/// Parses inside the deserializer, so that an error has the position of the element, not that of its list.
struct AddressVisitor;

impl Visitor<'_> for AddressVisitor {
    type Value = Address;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Address, E> {
        text.parse().map_err(|error| E::custom(format_args!("{text:?} is {error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::{Address, Host};

    #[test]
    fn ip_addresses_and_host_names_round_trip() {
        for text in
            ["192.0.2.1:1883", "[2001:db8::1]:7001", "localhost:1", "broker-1.lab:7001", "a_b.lab.:80"]
        {
            let address: Address = text.parse().expect(text);
            assert_eq!(address.to_string(), text);
            assert_eq!(address.host().at(address.port()), address);
        }
        let loud: Address = "Broker.LAB:1".parse().expect("a name");
        assert_eq!(loud.to_string(), "broker.lab:1");
    }

    #[test]
    fn malformed_addresses_are_rejected() {
        let long = format!("{}:1", "a".repeat(64));
        for text in [
            "here",
            "here:",
            "here:+1",
            "here:65536",
            ":1883",
            "192.0.2.300:1883",
            "1.2.3:1",
            "1883",
            "::1:1883",
            "a b:1",
            "a..b:1",
            "-a:1",
            ".:1",
            "mqtt://a:1",
            &long,
        ] {
            assert!(text.parse::<Address>().is_err(), "{text}");
        }
        assert!("192.0.2.300".parse::<Host>().is_err());
    }

    #[test]
    fn only_localhost_names_and_loopback_ips_are_loopback() {
        let is_loopback = |text: &str| text.parse::<Address>().expect(text).is_loopback();
        assert!(
            ["localhost:1", "a.localhost.:1", "127.1.2.3:1", "[::ffff:127.0.0.1]:1"]
                .into_iter()
                .all(is_loopback)
        );
        assert!(!["broker:1", "notlocalhost:1", "localhost.lab:1", "0.0.0.0:1"].into_iter().any(is_loopback));
    }
}
