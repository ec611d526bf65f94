//! Applies inherited settings to the configuration that `quorate join` writes.

use crate::commands::prepare::{DEFAULT_PORTS, node_config_text};
use quorate_common::config::{Config, ConfigSource};
use quorate_common::error::Failure;
use quorate_common::version::OUTDATED_CLUSTER;
use quorate_server::inheritance::settings::InheritedSettings;
use std::path::Path;
use toml::Table;

const CA_PEM: &str = "content of ./ca.crt";
const RULES: &str = "[[acl]]\nanonymous = true\naccess = 'deny'\naction = 'all'\nfilter = '#'\n";
const OPTIONS: &str = "allow_anonymous = true\nclient_id_prefixes = ['%u:', 'guest-']\nwide_subscriptions = true\n\
        audit_file = './audit.log'\n[limits]\npacket_bytes_max = 999\n[protection]\nconnects_per_second_max = 7\n\
        [proxy]\nfrom = ['192.0.2.0/24']\n[websocket]\norigins = ['https://lab.example']\n";

/// The configuration text of a new member, with further `options`.
fn text(options: &str) -> String {
    let host = "192.0.2.4".parse().expect("an address");
    node_config_text(&host, DEFAULT_PORTS, 4, "lab", options)
        + "joins = true\nmembers = [{ node = 1, address = '192.0.2.1:7001' }]\n"
}

fn parse(text: &str) -> Result<Config, Failure> {
    ConfigSource::from_text(Path::new("q.toml"), text.to_owned()).checked()
}

fn encode(config: &Config) -> String {
    InheritedSettings::encode(config, None, |path| Ok(format!("content of {}", path.display())))
        .expect("all files are readable")
}

fn inherit(sent: &str) -> (Config, Vec<(String, String)>) {
    let settings = InheritedSettings::decode(sent).expect("valid settings");
    let mut table: Table = text("").parse().expect("TOML");
    let files = settings
        .apply(&mut table)
        .into_iter()
        .filter(|(name, _)| name != "ca.crt")
        .map(|(name, text)| (name, text.to_owned()));
    (parse(&table.to_string()).expect("a configuration"), files.collect())
}

#[test]
fn message_options_are_inherited() {
    let mut config = parse(&text("")).expect("a configuration");
    config.messages.arrival_property = true;
    config.validation.refuse_control_characters = true;
    let sent = InheritedSettings::encode(&config, None, |_| Ok(CA_PEM.to_owned())).expect("encoded");
    let mut table: Table = text("").parse().expect("TOML");
    InheritedSettings::decode(&sent).expect("valid settings").apply(&mut table);
    assert_eq!(table["messages"]["arrival_property"].as_bool(), Some(true));
    assert_eq!(table["validation"]["refuse_control_characters"].as_bool(), Some(true));
}

#[test]
fn shared_options_are_inherited_and_local_ones_are_not() {
    let expected = parse(&text(&[OPTIONS, RULES].concat())).expect("a configuration");
    let mut inviter = expected.clone();
    inviter.data = "/var/lib/quorate".into();
    inviter.audit_file = Some("/var/log/audit".into());
    inviter.protection.memory_max_mib = 99;
    inviter.websocket.listen = vec!["192.0.2.1:8083".parse().expect("an address")];
    let sent = encode(&inviter);
    assert_eq!(inherit(&sent), (expected, Vec::new()));
    assert!(!sent.contains("receive_max"), "defaults are left out: {sent}");
}

#[test]
fn client_ca_is_inherited() {
    for client_ca in [None, Some("./devices.crt")] {
        let mut inviter = parse(&text("")).expect("a configuration");
        let tls = inviter.tls.as_mut().expect("[tls] is set");
        (tls.client_ca, tls.connections_max) = (client_ca.map(Into::into), 5);
        let sent = encode(&inviter);
        let (joined, files) = inherit(&sent);
        let tls = joined.tls.expect("[tls] is set");
        assert_eq!((tls.client_ca, tls.connections_max), (client_ca.map(|_| "./tls-client-ca".into()), 5));
        let expected = client_ca.map(|path| ("tls-client-ca".to_owned(), format!("content of {path}")));
        assert_eq!(files, Vec::from_iter(expected));
    }
}

#[test]
fn crls_are_inherited() {
    let ca_pem = format!("{CA_PEM}\n-----BEGIN X509 CRL-----");
    let inviter = parse(&text("")).expect("a configuration");
    let sent =
        InheritedSettings::encode(&inviter, None, |_| Ok(ca_pem.clone())).expect("all files are readable");
    let settings = InheritedSettings::decode(&sent).expect("valid settings");
    assert_eq!(Vec::from_iter(settings.apply(&mut Table::new())), [("ca.crt".to_owned(), &*ca_pem)]);
}

#[test]
fn an_inviter_that_sends_only_rules_is_outdated() {
    for sent in ["", RULES] {
        assert_eq!(InheritedSettings::decode(sent).expect_err("no settings").to_string(), OUTDATED_CLUSTER);
    }
}
