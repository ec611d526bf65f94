//! Adapts the `[[listener]]` tables of a member to the host of a new member.
//!
//! The new member gets every table's policy, and never a private key. Addresses are translated only
//! where the new address is on the same network, so that no listener is exposed more widely.

use super::error::BundleError;
use broker_core::ids::NodeId;
use broker_core::internal::base::collect::CollectBTree as _;
use quorate_common::address::{Address, Host};
use quorate_common::config::{Config, ListenerOptions};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use toml::{Table, Value};

/// Stands in for a listen address that has no equivalent on the new host. Its port 0 cannot conflict with
/// another listener.
const PLACEHOLDER: Address = Address::Number(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0));

/// The listeners of the member that accepts an invitation.
#[derive(Debug, Serialize, Deserialize)]
pub struct InheritedListeners {
    /// Each table, with the contents of its `client_ca`.
    tables: Vec<(ListenerOptions, Option<String>)>,
    /// The member's addresses in the cluster.
    member_addresses: Vec<Address>,
    /// Whether the member serves clients at `tls.listen`, whose policy may be weaker than the tables'.
    has_tls_listen: bool,
}

impl InheritedListeners {
    /// `None` if there are no tables. `read` returns the contents of a CA file.
    pub(super) fn collect(
        config: &Config,
        tables: &[ListenerOptions],
        read: impl Fn(&Path) -> Result<String, BundleError>,
    ) -> Result<Option<Self>, BundleError> {
        let Some(cluster) = config.cluster.as_ref().filter(|_| !tables.is_empty()) else { return Ok(None) };
        let with_ca = |table: &ListenerOptions| {
            let mut table = table.clone();
            // If the listener uses this node's certificate, unset it so the new member uses its own.
            table.certificate.take_if(|path| config.tls.as_ref().is_some_and(|tls| tls.certificate == *path));
            let ca = table.client_ca.as_deref().map(&read).transpose()?;
            Ok((table, ca))
        };
        let advertised = cluster.member_addresses().remove(&NodeId(cluster.node));
        Ok(Some(InheritedListeners {
            tables: tables.iter().map(with_ca).collect::<Result<_, BundleError>>()?,
            member_addresses: advertised.into_iter().chain([cluster.listen.clone()]).collect(),
            has_tls_listen: config.tls.as_ref().is_some_and(|tls| !tls.listen.is_empty()),
        }))
    }

    /// Adds the tables to the `config` of the new member at `host`, and their CAs to `files`, which maps
    /// names to contents. A CA that is already among the files is not stored twice.
    pub fn apply<'a>(&'a self, config: &mut Table, host: &Host, files: &mut BTreeMap<String, &'a str>) {
        let mut tables = Vec::new();
        for (number, (table, ca)) in (1..).zip(&self.tables) {
            let client_ca = ca.as_deref().map(|ca| {
                let existing = files.iter().find(|(_, content)| **content == ca);
                let name =
                    existing.map_or_else(|| format!("listener-{number}-ca.crt"), |(name, _)| name.clone());
                files.insert(name.clone(), ca);
                Path::new(".").join(name)
            });
            let listen: BTreeSet<Address> = table
                .listen
                .iter()
                .map(|address| self.translate(address, host).unwrap_or(PLACEHOLDER))
                .collect_btree();
            let listen = listen.into_iter().collect();
            tables.push(ListenerOptions { listen, client_ca, certificate: None, key: None, ..table.clone() });
        }
        config.insert("listener".to_owned(), Value::try_from(tables).expect("the paths are UTF-8"));
        if !self.has_tls_listen
            && let Some(Value::Table(tls)) = config.get_mut("tls")
        {
            tls.insert("listen".to_owned(), Value::Array(Vec::new()));
        }
    }

    /// The options that the operator of the new member at `host` has to complete.
    pub fn warnings(&self, host: &Host) -> Vec<String> {
        let mut warnings = Vec::new();
        for (number, (table, _)) in (1..).zip(&self.tables) {
            for address in table.listen.iter().filter(|address| self.translate(address, host).is_none()) {
                warnings.push(format!(
                    "[[listener]] {number} has {PLACEHOLDER} in place of {address}, an address of another \
                     member; set its `listen`"
                ));
            }
            if table.certificate.is_some() {
                warnings.push(format!(
                    "[[listener]] {number} uses this node's certificate, because private keys are not \
                     copied; set its `certificate` and `key`"
                ));
            }
        }
        warnings
    }

    /// The equivalent of the member's `address` at `host`, if it is known.
    fn translate(&self, address: &Address, host: &Host) -> Option<Address> {
        let moved = host.at(address.port());
        let is_wildcard = address.socket_addr().is_some_and(|address| address.ip().is_unspecified());
        let is_member = self.member_addresses.iter().any(|member| member.host() == address.host());
        // Keep a loopback address, unless the members share one machine and each has its own such address.
        let stays_local = address.is_loopback() && !(is_member && moved.is_loopback());
        if is_wildcard || stays_local { Some(address.clone()) } else { is_member.then_some(moved) }
    }
}

#[cfg(test)]
mod tests {
    use super::{BTreeMap, InheritedListeners, Table};

    #[test]
    fn no_address_moves_to_another_network() {
        let host = "192.0.2.4".parse().expect("a host");
        for (member, listen, expected, warnings) in [
            ("192.0.2.1:7001", "192.0.2.1:1883", "192.0.2.4:1883", 0),
            ("one.lab:7001", "one.lab:1883", "192.0.2.4:1883", 0),
            ("0.0.0.0:7001", "0.0.0.0:1883", "0.0.0.0:1883", 0),
            ("127.0.0.1:7001", "127.0.0.1:1883", "127.0.0.1:1883", 0),
            ("192.0.2.1:7001", "198.51.100.1:1883", "127.0.0.1:0", 1),
        ] {
            let listeners = InheritedListeners {
                tables: vec![(toml::from_str(&format!("listen = ['{listen}']")).expect("a table"), None)],
                member_addresses: vec![member.parse().expect("an address")],
                has_tls_listen: true,
            };
            let mut config = Table::new();
            listeners.apply(&mut config, &host, &mut BTreeMap::new());
            assert_eq!(config["listener"][0]["listen"][0].as_str(), Some(expected));
            assert_eq!(listeners.warnings(&host).len(), warnings, "{listen}");
        }
    }
}
