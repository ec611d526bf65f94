//! Converts `connection` sections to `[[bridge]]` tables, with the defaults of mosquitto.

use super::bridge_topics;
use super::directive::{ConfSection, MosquittoOptionLine};
use super::files::OutputFiles;
use super::locator::FileLocator;
use super::tls::{TlsIdentity, TrustedCas};
use broker_core::codec::PACKET_BYTES_MAX;
use broker_core::internal::backup::mosquitto::{BridgeSession, Database};
use quorate_common::address::Host;
use quorate_common::config::host_name;
use quorate_common::error::Failure;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;
use toml_edit::{Array, ArrayOfTables, Table, value};

const NAME_BYTES_MAX: usize = 64;
/// The paths of the system's CA certificates. The import does not copy them, as a copy would become outdated.
const SYSTEM_ROOTS: [&str; 4] = [
    "/etc/ssl/certs",
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/ssl/cert.pem",
    "/etc/pki/tls/certs/ca-bundle.crt",
];

#[derive(Default)]
pub(super) struct ImportedBridges {
    pub(super) tables: ArrayOfTables,
    /// The bridges' sessions, by their client identifiers in mosquitto.
    pub(super) sessions: BTreeMap<String, BridgeSession>,
}

pub(super) fn convert(
    sections: &[ConfSection],
    database: Option<&Database>,
    locator: &FileLocator,
    files: &mut OutputFiles,
) -> Result<ImportedBridges, Failure> {
    let (mut bridges, mut names) = (ImportedBridges::default(), BTreeSet::new());
    for section in sections {
        let origin = section.last("connection").expect("a bridge begins with this line");
        let mut bridge = ImportedBridge { section, origin, table: Table::new() };
        let name = bridge.name();
        bridge.table["name"] = value(&name);
        bridge.convert_addresses()?;
        let remote_id = bridge.remote_client_id(database)?;
        bridge.convert_connection(&remote_id)?;
        bridge.convert_notifications(&remote_id)?;
        if let Some(user) = section.single("remote_username")? {
            bridge.table["user"] = value(&user.value);
            if let Some(line) = section.single("remote_password")? {
                bridge.table["password_file"] =
                    files.add(format!("bridge-{name}.password"), format!("{}\n", line.value));
            }
        }
        bridge.convert_tls(&name, locator, files)?;
        let filters = bridge_topics::convert(section, origin, &mut bridge.table)?;
        let session = BridgeSession { client_id: format!("$bridge/{name}"), filters };
        let local_id = section.single("local_clientid")?;
        let local_id = local_id.map_or_else(|| format!("local.{remote_id}"), |line| line.value.clone());
        if !names.insert(name) || bridges.sessions.insert(local_id, session).is_some() {
            return Err(
                origin.error("another bridge has the same name or local client identifier; change one")
            );
        }
        bridges.tables.push(bridge.table);
    }
    Ok(bridges)
}

struct ImportedBridge<'a> {
    section: &'a ConfSection,
    origin: &'a MosquittoOptionLine,
    table: Table,
}

impl ImportedBridge<'_> {
    fn name(&self) -> String {
        let allowed = |c: char| if c.is_ascii_alphanumeric() || "-_.".contains(c) { c } else { '-' };
        let name: String = self.origin.word().chars().map(allowed).take(NAME_BYTES_MAX).collect();
        if name != self.origin.word() {
            self.origin.note(format!("the bridge is renamed to {name:?}"));
        }
        name
    }

    fn convert_addresses(&mut self) -> Result<(), Failure> {
        let line = self.section.single("address")?;
        let line = line.ok_or_else(|| self.origin.error("the bridge has no `address`; add one"))?;
        let mut addresses = Vec::new();
        for word in line.words() {
            let (host, port) = word.rsplit_once(':').unwrap_or((word, "1883"));
            let host: Host = line.parse(host.trim_matches(['[', ']']), "an IP address or a host name")?;
            addresses.push(host.at(line.parse::<NonZeroU16>(port, "a port")?.get()).to_string());
        }
        self.table["address"] = value(addresses.remove(0));
        if !addresses.is_empty() {
            self.table["fallback_addresses"] = value(Array::from_iter(addresses));
        }
        Ok(())
    }

    /// The client identifier under which the remote broker keeps the bridge's session. Mosquitto's default is
    /// `HOSTNAME.NAME`. The installation may come from another host, so the sessions in `database` take
    /// precedence over this host's name.
    fn remote_client_id(&self, database: Option<&Database>) -> Result<String, Failure> {
        if let Some(line) = self.section.single("remote_clientid")? {
            return Ok(line.value.clone());
        }
        let suffix = format!(".{}", self.origin.word());
        let saved =
            database.into_iter().flat_map(Database::client_ids).filter_map(|id| id.strip_prefix("local."));
        match saved.filter(|id| id.ends_with(&suffix)).collect::<Vec<_>>()[..] {
            [id] => Ok(id.to_owned()),
            [first, second, ..] => Err(self.origin.error(format!(
                "the database has sessions for both {first:?} and {second:?}; set `remote_clientid` to \
                 the current one"
            ))),
            [] => {
                let unknown =
                    |error| self.origin.error(format!("no host name: {error}; set `remote_clientid`"));
                let id = host_name().map_err(unknown)? + &suffix;
                self.origin.note(format!(
                    "`client_id` is {id:?}; correct it if mosquitto ran under another host name"
                ));
                Ok(id)
            }
        }
    }

    fn convert_connection(&mut self, remote_id: &str) -> Result<(), Failure> {
        let (section, table) = (self.section, &mut self.table);
        table["protocol"] =
            value(match section.last("bridge_protocol_version").map(|line| (line, line.word())) {
                Some((_, "mqttv31")) => "3.1",
                None | Some((_, "mqttv311")) => "3.1.1",
                Some((_, "mqttv50")) => "5.0",
                Some((line, word)) => return Err(line.unexpected(word, "`mqttv31`, `mqttv311` or `mqttv50`")),
            });
        table["client_id"] = value(remote_id);
        for (from, to) in [
            ("cleansession", "clean_start"),
            ("try_private", "try_private"),
            ("bridge_outgoing_retain", "retain"),
        ] {
            if let Some(line) = section.last(from) {
                table[to] = value(line.boolean()?);
            }
        }
        if let Some(line) = section.last("local_cleansession").or(section.last("cleansession"))
            && line.boolean()?
        {
            line.note(
                "mosquitto discards outgoing messages while this bridge is down, but Quorate queues those \
                 with QoS 1 or 2, and delivers them late; to prevent that, set `qos = 0` in `out`, or \
                 publish with a message expiry",
            );
        }
        let keep_alive_s = section.last("keepalive_interval").map_or(Ok(60), MosquittoOptionLine::integer)?;
        table["keep_alive_s"] = value(keep_alive_s.clamp(5, u16::MAX.into()));
        if let Some((_, limit)) = section.limit("bridge_max_packet_size")? {
            table["packet_bytes_max"] = value(limit.min(PACKET_BYTES_MAX.into()));
        }
        if let Some(line) = section.last("restart_timeout") {
            let ms =
                |word| line.parse::<u16>(word, "a number of seconds").map(|s| i64::from(s.max(1)) * 1_000);
            let base = ms(line.word())?;
            table["backoff_min_ms"] = value(base);
            table["backoff_max_ms"] = value(line.words().nth(1).map_or(Ok(base), ms)?.max(base));
            if line.words().nth(2).is_some() {
                line.note(
                    "the third value, the period after which a connection counts as stable, is left out",
                );
            }
        }
        Ok(())
    }

    /// Converts the bridge's `notifications` options to its status topics. Without `notification_topic`, the
    /// local topic is left unset, because Quorate has the same default as mosquitto.
    fn convert_notifications(&mut self, remote_id: &str) -> Result<(), Failure> {
        let (section, table) = (self.section, &mut self.table);
        let is_local_only = section.boolean("notifications_local_only", false)?;
        if !section.boolean("notifications", true)? {
            table["local_status_topic"] = value("");
            return Ok(());
        }
        let topic = section.single("notification_topic")?.map(|line| line.value.clone());
        if let Some(topic) = &topic {
            table["local_status_topic"] = value(topic);
        }
        if !is_local_only {
            let default = || format!("$SYS/broker/connection/{remote_id}/state");
            table["status_topic"] = value(topic.unwrap_or_else(default));
        }
        Ok(())
    }

    fn convert_tls(
        &mut self,
        name: &str,
        locator: &FileLocator,
        files: &mut OutputFiles,
    ) -> Result<(), Failure> {
        const CA_OPTIONS: [&str; 2] = ["bridge_cafile", "bridge_capath"];
        let (section, table) = (self.section, &mut self.table);
        let lines: Vec<_> = CA_OPTIONS.iter().flat_map(|option| section.all(option)).collect();
        let os_certs = section.enabled("bridge_tls_use_os_certs")?;
        if lines.is_empty() && os_certs.is_none() {
            let has_tls_port = |line: &&MosquittoOptionLine| line.words().any(|word| word.ends_with(":8883"));
            if let Some(line) = section.single("address")?.filter(has_tls_port) {
                line.note(
                    "the bridge has no CA, so mosquitto does not encrypt it, although 8883 is the port for TLS; \
                     to use TLS, remove `tls = false`",
                );
                table["tls"] = value(false);
            }
            return Ok(());
        }
        table["tls"] = value(true);
        let mut authorities = TrustedCas::default();
        if let Some(line) =
            lines.iter().find(|line| !SYSTEM_ROOTS.contains(&line.value.trim_end_matches('/')))
        {
            authorities = TrustedCas::read(section, CA_OPTIONS, locator)?;
            table["ca"] = files.add(format!("bridge-{name}.ca"), authorities.to_pem(line)?);
            if let Some(line) = os_certs {
                line.note("the bridge trusts only its own CA file");
            }
        }
        if let Some(identity) = TlsIdentity::read(section, ["bridge_certfile", "bridge_keyfile"], locator)? {
            table["certificate"] =
                files.add(format!("bridge-{name}.crt"), identity.chain_to_pem(&authorities));
            table["key"] = files.add(format!("bridge-{name}.key"), identity.key);
        }
        if let Some(line) = section.single("bridge_alpn")? {
            table["alpn"] = value(&line.value);
        }
        Ok(())
    }
}
