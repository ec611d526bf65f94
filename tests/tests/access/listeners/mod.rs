//! Tests the policy of `[[listener]]` tables on real nodes.

mod certificates;
mod configuration;
mod joining;
mod proxy;

use super::{ACCEPTED, BAD_LOGIN, NOT_AUTHORIZED};
use std::net::SocketAddr;
use tests::{
    Client, ConnectExt as _, Process, Workdir, connack, dial, eventually, is_admitted, return_code, v3,
};

const PASSWORDS: &str = "password_file = 'passwords'\n";
const ALICE: Option<(&str, &str)> = Some(("alice", "one"));
const LAMP: Option<(&str, &str)> = Some(("lamp", "two"));

/// A `[[listener]]` table with an ephemeral port and `options`, which are separated by semicolons.
fn table(options: &str) -> String {
    format!("[[listener]]\nlisten = ['127.0.0.1:0']\n{}\n", options.replace("; ", "\n"))
}

fn dir_with_users() -> Workdir {
    Workdir::with_users(&[("alice", "one"), ("lamp", "two")])
}

/// Starts a node with the top-level options `top`, and a `[[listener]]` table for each pair of protocol and
/// options.
fn start<const N: usize>(dir: &Workdir, top: &str, tables: [(&str, &str); N]) -> (Process, [SocketAddr; N]) {
    let text =
        tables.map(|(protocol, options)| table(&format!("protocol = '{protocol}'; {options}"))).concat();
    dir.write("q.toml", format!("{top}\n{text}"));
    let mut node = dir.start("serve --config q.toml");
    let addresses = tables.map(|(protocol, _)| node.address_of(protocol));
    assert!(
        addresses.iter().all(|address| ![1883, 8883].contains(&address.port())),
        "the default listeners must not be opened"
    );
    (node, addresses)
}

#[test]
fn each_listener_decides_on_anonymous_clients_regardless_of_the_top_level_option() {
    let dir = dir_with_users();
    for top in ["", "allow_anonymous = true"] {
        let tables = [("mqtt", ""), ("mqtt", "allow_anonymous = true"), ("mqtt", "authentication = 'none'")];
        let (_node, addresses) = start(&dir, &[PASSWORDS, top].concat(), tables);
        for (login, expected) in [
            (None, [NOT_AUTHORIZED, ACCEPTED, ACCEPTED]),
            (ALICE, [ACCEPTED; 3]),
            (Some(("alice", "wrong")), [BAD_LOGIN, BAD_LOGIN, ACCEPTED]),
        ] {
            let codes = addresses.map(|address| return_code(address, v3("").login(login)));
            assert_eq!(codes, expected.map(Some), "{login:?} with {top:?}");
        }
    }
}

#[test]
fn an_unchecked_name_gets_neither_the_rights_nor_the_sessions_of_that_user() {
    let dir = dir_with_users();
    let rule = |selector, filter| {
        format!("[[acl]]\n{selector}\naccess = 'allow'\naction = 'all'\nfilter = '{filter}'\n")
    };
    let top = [PASSWORDS, &rule("user = 'alice'", "#"), &rule("anonymous = true", "public/#")].concat();
    let (_node, [login, open]) = start(&dir, &top, [("mqtt", ""), ("mqtt", "authentication = 'none'")]);
    let mut alice = Client::connect(login, v3("desk").durable().login(ALICE));
    alice.subscribe("private");
    assert_ne!(connack(open, v3("desk").durable().login(ALICE))[1], ACCEPTED);
    let mut guest = Client::connect(open, v3("guest").durable().login(ALICE));
    assert_eq!(guest.try_subscribe("private"), 0x80);
    assert_ne!(connack(login, v3("guest").durable().login(ALICE))[1], ACCEPTED);
    alice.ping();

    dir.succeed("users remove alice --yes --config q.toml");
    assert_eq!(alice.await_close(), []);
    guest.subscribe("public/a");
}

#[test]
fn the_first_replicated_user_closes_only_the_shorthand_listener_to_anonymous_clients() {
    let dir = Workdir::new();
    dir.write("1.toml", format!("listen = ['127.0.0.1:0']\n{}", table("authentication = 'none'")));
    let (mut node, shorthand) = dir.serve_node(1);
    let open = node.address();
    let [first, mut second] = [shorthand, open].map(|address| Client::connect(address, v3("")));
    dir.succeed_with_input("users add alice --yes --stdin --config 1.toml", "one");
    assert_eq!(first.await_close(), []);
    second.ping();
    assert_eq!([shorthand, open].map(|address| is_admitted(address, "")), [false, true]);
}

#[test]
fn the_connection_limit_covers_all_addresses_of_one_table() {
    let dir = Workdir::new();
    let open = table("authentication = 'none'");
    dir.write("1.toml", [&open.replace("']", "', '127.0.0.1:0']"), "connections_max = 1\n", &open].concat());
    let (mut node, first) = dir.serve_node(1);
    let (second, unlimited) = (node.address(), node.address());
    let only = Client::connect(first, v3(""));
    assert_eq!(return_code(dial(second), v3("")), None);
    node.expect_log("`listener.connections_max` (the limit is 1)");
    assert!(is_admitted(unlimited, ""));
    drop(only);
    eventually(|| return_code(dial(second), v3("")) == Some(ACCEPTED));

    dir.write("1.toml", &open);
    assert!(dir.succeed("config reload --config 1.toml").contains("listener needs a restart"));
}
