//! Supports host names in options whose [`Config`] fields are of type `SocketAddr`: `listen`,
//! `cluster.listen`, and the addresses in `cluster.members`. The names are removed from the TOML
//! table before deserialization, and stored in separate fields afterwards.

use super::Config;
use crate::address::Address;
use broker_core::internal::base::collect::CollectBTree as _;
use std::borrow::Cow;
use std::collections::BTreeMap;
use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue};

/// The host names in [`super::ClusterOptions`]. Where a name is set, the corresponding `SocketAddr`
/// field holds its port and the unspecified IP address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberNames {
    /// The listen address for peer connections, if it is given by host name.
    pub listen: Option<Address>,
    /// The peer addresses that are given by host name, keyed by node ID.
    pub members: BTreeMap<u32, Address>,
}

/// The host names extracted from a configuration file.
#[derive(Debug, Default)]
pub(super) struct HostNames {
    listen: Vec<Address>,
    cluster_listen: Option<Address>,
    /// Each address in `cluster.members` that has a host name, with its index in that list.
    members: Vec<(usize, Address)>,
}

/// An invalid value found while preprocessing the TOML table.
#[derive(Debug)]
pub(super) struct InvalidValue {
    /// The dotted key, including its section.
    pub(super) key: &'static str,
    /// The byte offset of the value in the file.
    pub(super) offset: usize,
    /// The error message.
    pub(super) reason: String,
}

type SpannedValue<'i> = Spanned<DeValue<'i>>;

impl HostNames {
    /// Extracts the host names from `table`. Non-string values are left for deserialization to
    /// reject.
    pub(super) fn extract(table: &mut DeTable<'_>) -> Result<HostNames, InvalidValue> {
        let mut names = HostNames::default();
        if let Some(DeValue::Array(listen)) = table.get_mut("listen").map(Spanned::get_mut) {
            let mut ip_addresses = DeArray::default();
            for value in listen.iter() {
                match named_address_in("listen", value)? {
                    Some(name) => names.listen.push(name),
                    None => ip_addresses.push(value.clone()),
                }
            }
            *listen = ip_addresses;
        }
        let Some(DeValue::Table(cluster)) = table.get_mut("cluster").map(Spanned::get_mut) else {
            return Ok(names);
        };
        if let Some(listen) = cluster.get_mut("listen") {
            names.cluster_listen = replace("cluster.listen", listen)?;
        }
        let Some(DeValue::Array(members)) = cluster.get_mut("members").map(Spanned::get_mut) else {
            return Ok(names);
        };
        for (index, member) in members.iter_mut().enumerate() {
            let DeValue::Table(member) = member.get_mut() else { continue };
            let Some(address) = member.get_mut("address") else { continue };
            names.members.extend(replace("cluster.members", address)?.map(|name| (index, name)));
        }
        Ok(names)
    }

    /// Stores in `config` the host names that were removed from the TOML table before
    /// deserialization.
    pub(super) fn apply(self, config: &mut Config) {
        config.listen_names = self.listen;
        let Some(cluster) = &mut config.cluster else { return };
        let named = self.members.into_iter();
        let members = named.filter_map(|(index, name)| Some((cluster.members.get(index)?.node, name)));
        cluster.names = MemberNames { listen: self.cluster_listen, members: members.collect_btree() };
    }
}

/// If `value` has a host name, returns that address and substitutes `0.0.0.0` with the same port.
fn replace(key: &'static str, value: &mut SpannedValue<'_>) -> Result<Option<Address>, InvalidValue> {
    let name = named_address_in(key, value)?;
    if let Some(name) = &name {
        *value.get_mut() = DeValue::String(Cow::Owned(format!("0.0.0.0:{}", name.port())));
    }
    Ok(name)
}

/// The address in `value`, if it has a host name instead of an IP address.
fn named_address_in(key: &'static str, value: &SpannedValue<'_>) -> Result<Option<Address>, InvalidValue> {
    let Some(text) = value.get_ref().as_str() else { return Ok(None) };
    match text.parse() {
        Ok(Address::Number(_)) => Ok(None),
        Ok(name) => Ok(Some(name)),
        Err(error) => {
            Err(InvalidValue { key, offset: value.span().start, reason: format!("{text:?} is {error}") })
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{Config, ConfigSource};
    use std::path::Path;

    fn read(text: &str) -> Result<Config, String> {
        ConfigSource::from_text(Path::new("q.toml"), text.to_owned())
            .parse()
            .map_err(|error| error.to_string())
    }

    #[test]
    fn host_names_and_ip_addresses_can_be_mixed() {
        let config = read(
            "listen = [\"localhost:1883\", \"192.0.2.1:1883\"]\n[cluster]\nname = \"lab\"\nnode = 2\nlisten = \"b:7001\"\n\
             members = [{ address = \"192.0.2.1:7001\", node = 1 }, { address = \"b:7001\", node = 2 }]",
        )
        .expect("a valid configuration");
        let texts = |addresses: Vec<crate::address::Address>| {
            addresses.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(texts(config.plaintext_addresses()), ["192.0.2.1:1883", "localhost:1883"]);
        assert_eq!(config.listen.len(), 1, "`listen` holds only IP addresses");
        let cluster = config.cluster.expect("a cluster member");
        assert_eq!(cluster.listen_address().to_string(), "b:7001");
        assert_eq!(texts(cluster.member_addresses().into_values().collect()), ["192.0.2.1:7001", "b:7001"]);
        assert_eq!(cluster.addresses().len(), 1, "host names are omitted");
        let founders: Vec<String> =
            cluster.setup().founders.into_values().map(|member| member.address).collect();
        assert_eq!(founders, ["192.0.2.1:7001", "b:7001"]);
    }

    #[test]
    fn invalid_address_is_rejected_with_its_line_and_an_example() {
        let cluster = "[cluster]\nname = \"lab\"\nnode = 1\n";
        for (text, expected) in [
            (
                "\nlisten = [\"localhost:1\",\n \"here\"]".to_owned(),
                "q.toml:3: `listen`: \"here\" is not a valid address; write it like",
            ),
            (format!("{cluster}listen = \"a:b\"\nmembers = []"), "q.toml:4: `cluster.listen`: \"a:b\" is no"),
            (
                format!("{cluster}listen = \"a:1\"\nmembers = [{{ node = 1, address = \"1.2.3:4\" }}]"),
                "q.toml:5: `cluster.members`: \"1.2.3:4\" is no",
            ),
            ("listen = [1883]".to_owned(), "q.toml:1: `listen`: "),
        ] {
            let rejection = read(&text).expect_err("an invalid address");
            assert!(rejection.starts_with(expected), "{rejection}");
        }
    }
}
