//! Writes the nodes' configuration, password, token and certificate files.

use super::model::{AccessRule, CERTIFICATES, NodeFiles};
use super::topology::{
    FOUNDERS, GUEST_PORT, HTTP_PORT, JOINER, MQTT_PORT, NAT_PORT, PEERS_PORT, TLS_PORT, address,
};
use super::webhook;
use super::world::OperationsRun;
use quorate_node::auth::Passwords;
use quorate_node::certs::{CertsArgs, issue};
use std::fs;
use std::path::PathBuf;

pub(super) const SHARDS: u16 = 2;
pub(super) const ADMIN_TOKEN: &str = "the-simulated-admin-token";
pub(super) const SECRET: &str = "the-secret-of-the-simulated-cluster";
pub(super) const MOVES_PER_SECOND_MAX: usize = 2;
pub(super) const FAILED_LOGINS_MAX: usize = 25;
/// The option of a run whose members use TLS, and therefore accept invitations.
pub(super) const MEMBER_TLS: &str = "member TLS";
/// The option of a run in which the file of node 1 has no webhook.
pub(super) const RELAY: &str = "relay";
/// The option of a run that balances clients without the operator.
pub(super) const AUTOMATIC_BALANCING: &str = "automatic balancing";

pub(super) fn path(world: &OperationsRun, node: usize, name: &str) -> PathBuf {
    world.folder.path().join(format!("{node}-{name}"))
}

pub(super) fn token(number: u64) -> String {
    format!("the-monitoring-token-{number}")
}

pub(super) fn issue_certificates(world: &OperationsRun) {
    let node =
        (1..=JOINER).fold("node".to_owned(), |names, node| format!("{names},{}", address(node, 0).ip()));
    let names = (0..CERTIFICATES).map(|number| format!("cert-{number}")).chain([node]).collect();
    issue(&CertsArgs::new(world.folder.path(), names), &|_| Ok(())).expect("the names are valid");
}

pub(super) fn write_one(world: &OperationsRun, node: usize, name: &str, text: &str) {
    fs::write(path(world, node, name), text).expect("the temporary directory is writable");
}

pub(super) fn write(world: &OperationsRun, node: usize, files: &NodeFiles) {
    write_one(world, node, "quorate.toml", &configuration(world, node, files, "node", world.has(MEMBER_TLS)));
    write_one(world, node, "passwords", &passwords(world, files));
    write_one(world, node, "token", &token(files.token));
    write_one(world, node, "admin-token", ADMIN_TOKEN);
    write_one(world, node, "secret", SECRET);
}

pub(super) fn hash(world: &OperationsRun, password: u64) -> String {
    let hash = || Passwords::hash(password.to_string().as_bytes(), false).expect("a password can be hashed");
    world.hashes.borrow_mut().entry(password).or_insert_with(hash).clone()
}

/// The password file. The user `device` never changes, and may do everything.
pub(super) fn passwords(world: &OperationsRun, files: &NodeFiles) -> String {
    let users =
        files.users.iter().map(|(user, password)| format!("user-{user}:{}\n", hash(world, *password)));
    users.chain([format!("device:{}\n", hash(world, 0))]).collect()
}

pub(super) fn configuration(
    world: &OperationsRun,
    node: usize,
    files: &NodeFiles,
    certificate: &str,
    has_member_tls: bool,
) -> String {
    let folder = world.folder.path().display();
    let [mqtt, guests, nat, tls, peers, http] =
        [MQTT_PORT, GUEST_PORT, NAT_PORT, TLS_PORT, PEERS_PORT, HTTP_PORT].map(|port| address(node, port));
    let members = Vec::from_iter(
        FOUNDERS.map(|node| format!("{{ node = {node}, address = '{}' }}", address(node, PEERS_PORT))),
    )
    .join(", ");
    let links =
        if has_member_tls { format!("ca = '{folder}/ca.crt'") } else { "in_the_clear = true".to_owned() };
    let webhook = match node == 1 && world.has(RELAY) {
        true => String::new(),
        false => format!("webhook = '{}'", webhook::url(webhook::FILE)),
    };
    let (joins, automatic, address_limit) =
        (node == JOINER, world.has(AUTOMATIC_BALANCING), files.address_limit);
    let (rejoins, checks) = (!joins, if world.has("one password check") { 1 } else { 4 });
    let mut text = format!(
        "listen = ['{mqtt}', '{guests}', '{nat}']
        data = '{folder}/{node}-data'
        password_file = '{folder}/{node}-passwords'
        sys_interval_s = 0
        admin.token_file = '{folder}/{node}-admin-token'
        auth.checks_at_once_max = {checks}
        recovery.rejoin = {rejoins}
        storage = {{ segment_bytes = 65536, snapshot_log_bytes = 65536 }}
        protection = {{ memory_max_mib = 4096, connections_per_address_max = {address_limit} }}
        monitoring = {{ listen = ['{http}'], token_file = '{folder}/{node}-token' }}
        [tls]
        listen = ['{tls}']
        certificate = '{folder}/{certificate}.crt'
        key = '{folder}/{certificate}.key'
        client_ca = '{folder}/ca.crt'
        [cluster]
        name = 'lab'
        node = {node}
        listen = '{peers}'
        members = [{members}]
        joins = {joins}
        shards = {SHARDS}
        secret_file = '{folder}/{node}-secret'
        {links}
        [alerts]
        failed_logins_a_minute_max = {FAILED_LOGINS_MAX}
        {webhook}
        [balancing]
        automatic = {automatic}
        prefixes = ['fleet-']
        moves_per_second_max = {MOVES_PER_SECOND_MAX}
        server_reference = '{mqtt}'
        [[acl]]
        user = 'device'
        access = 'allow'
        action = 'all'
        filter = '#'\n"
    );
    text.extend(files.has_chat.then(|| format!("[webhooks]\nslack = '{}'\n", webhook::url(webhook::CHAT))));
    for AccessRule { user, topic, action, access } in &files.rules {
        text += &format!("[[acl]]\naccess = '{access}'\naction = '{action}'\nfilter = 'topic-{topic}/#'\n");
        text.extend(user.map(|user| format!("user = 'user-{user}'\n")));
    }
    text
}
