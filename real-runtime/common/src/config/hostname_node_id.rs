//! Implements `node = "hostname"` in `[cluster]`: the node ID is taken from the numeric suffix of
//! the host name, so that all members can share one configuration file.

use super::Config;
use std::io;
use toml::Spanned;
use toml::de::{DeInteger, DeTable, DeValue};

/// The value of `cluster.node` that derives the node ID from the host name.
const FROM_HOST_NAME: &str = "hostname";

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

/// The node ID derived from the host name, if the configuration asks for that.
#[derive(Debug)]
pub(super) struct HostnameNodeId(Option<u32>);

impl HostnameNodeId {
    /// If `table` has `node = "hostname"`, derives the node ID from the host name and leaves a
    /// placeholder integer in the table.
    pub(super) fn extract(table: &mut DeTable<'_>) -> Result<Self, InvalidValue> {
        Self::extract_with(table, host_name)
    }

    fn extract_with(
        table: &mut DeTable<'_>,
        name: impl Fn() -> io::Result<String>,
    ) -> Result<Self, InvalidValue> {
        let cluster = table.get_mut("cluster").map(Spanned::get_mut);
        let Some(DeValue::Table(cluster)) = cluster else { return Ok(HostnameNodeId(None)) };
        let Some(node) = cluster.get_mut("node") else { return Ok(HostnameNodeId(None)) };
        if node.get_ref().as_str() != Some(FROM_HOST_NAME) {
            return Ok(HostnameNodeId(None));
        }
        let invalid =
            |reason: String| InvalidValue { key: "cluster.node", offset: node.span().start, reason };
        let name = name().map_err(|error| invalid(format!("cannot read the host name: {error}")))?;
        let number = node_id_in(&name)
            .ok_or_else(|| invalid(format!("the host name {name:?} does not end in a positive number")))?;
        *node.get_mut() = DeValue::Integer(DeInteger::default());
        Ok(HostnameNodeId(Some(number)))
    }

    /// Stores the derived ID in `config`. Also sets `joins` if the node is not a founding member.
    pub(super) fn apply(self, config: &mut Config) {
        let (Some(number), Some(cluster)) = (self.0, &mut config.cluster) else { return };
        cluster.node = number;
        cluster.joins |= cluster.members.iter().all(|member| member.node != number);
    }
}

#[cfg(target_os = "macos")]
pub fn host_name() -> io::Result<String> {
    Ok(rustix::system::uname().nodename().to_string_lossy().into_owned())
}

#[cfg(not(target_os = "macos"))]
pub fn host_name() -> io::Result<String> {
    std::fs::read_to_string("/proc/sys/kernel/hostname").map(|name| name.trim().to_owned())
}

/// The numeric suffix of the first label of `name`. `None` if there is none or it is 0, which is
/// not a valid node ID.
fn node_id_in(name: &str) -> Option<u32> {
    let first = name.split('.').next()?;
    let digits = &first[first.trim_end_matches(|c: char| c.is_ascii_digit()).len()..];
    digits.parse().ok().filter(|number| *number > 0)
}

#[cfg(test)]
mod tests {
    use super::{Config, HostnameNodeId, node_id_in};
    use serde::Deserialize as _;
    use toml::de::DeTable;

    /// Parses a configuration with `cluster.node = node` as if on a host named `host`. Returns the
    /// resulting node ID and the value of `cluster.joins`.
    fn on(host: &str, node: &str) -> Result<(u32, bool), String> {
        let text = format!(
            "[cluster]\nname = \"lab\"\nnode = {node}\nlisten = \"127.0.0.1:1\"\n\
             members = [{{ node = 1, address = \"127.0.0.1:1\" }}, {{ node = 2, address = \"127.0.0.1:2\" }}]"
        );
        let mut table = DeTable::parse(&text).expect("valid TOML");
        let number = HostnameNodeId::extract_with(table.get_mut(), || Ok(host.to_owned()))
            .map_err(|invalid| invalid.reason)?;
        let mut config =
            Config::deserialize(toml::Deserializer::from(table)).map_err(|error| error.to_string())?;
        number.apply(&mut config);
        let cluster = config.cluster.expect("[cluster] is set");
        Ok((cluster.node, cluster.joins))
    }

    #[test]
    fn shared_configuration_gives_each_host_its_own_node_id() {
        assert_eq!(on("quorate-2", "\"hostname\""), Ok((2, false)));
        assert_eq!(on("quorate-4", "\"hostname\""), Ok((4, true)), "a node that is not a founder joins");
        assert_eq!(on("quorate-2", "1"), Ok((1, false)), "an explicit ID is used as is");
        let refused = on("quorate", "\"hostname\"").expect_err("the host name has no numeric suffix");
        assert!(refused.contains("the host name \"quorate\""), "{refused}");
        assert!(on("quorate-2", "\"host\"").is_err());
    }

    #[test]
    fn node_id_is_the_suffix_of_the_first_label() {
        assert_eq!(node_id_in("node12.lab-7.example"), Some(12));
        assert_eq!(node_id_in("3"), Some(3));
        for without in ["", "lab", ".lab", "quorate-0", "a99999999999"] {
            assert_eq!(node_id_in(without), None, "{without}");
        }
    }
}
