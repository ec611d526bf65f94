//! Tests the policy of `[[listener]]` tables on real nodes.

mod certificates;
mod configuration;
mod joining;
mod proxy;

use super::{ACCEPTED, BAD_LOGIN, Lab, NOT_AUTHORIZED, eventually};
use crate::support::{Client, Running, dial};
use std::net::SocketAddr;

const PASSWORDS: &str = "password_file = 'passwords'\n";
const ALICE: Option<(&str, &str)> = Some(("alice", "one"));
const LAMP: Option<(&str, &str)> = Some(("lamp", "two"));

/// A table with an ephemeral port and `options`, which are separated by semicolons.
fn table(options: &str) -> String {
    format!("[[listener]]\nlisten = ['127.0.0.1:0']\n{}\n", options.replace("; ", "\n"))
}

fn lab_with_users() -> Lab {
    let lab = Lab::new();
    lab.with_password("passwd --stdin passwords alice", "one");
    lab.with_password("passwd --stdin passwords lamp", "two");
    lab
}

/// Starts a node with the options `top` and one table for each protocol and its options.
fn start<const N: usize>(lab: &Lab, top: &str, tables: [(&str, &str); N]) -> (Running, [SocketAddr; N]) {
    let text =
        tables.map(|(protocol, options)| table(&format!("protocol = '{protocol}'; {options}"))).concat();
    lab.write("q.toml", &format!("{top}\n{text}"));
    let mut node = Running::start(&mut lab.command("serve --config q.toml"));
    let addresses = tables.map(|(protocol, _)| node.address_of(protocol));
    assert!(addresses.iter().all(|address| ![1883, 8883].contains(&address.port())), "no default listeners");
    (node, addresses)
}

#[test]
fn each_listener_decides_on_anonymous_clients_regardless_of_the_top_level_option() {
    let lab = lab_with_users();
    for top in ["", "allow_anonymous = true"] {
        let tables = [("mqtt", ""), ("mqtt", "allow_anonymous = true"), ("mqtt", "authentication = 'none'")];
        let (_node, addresses) = start(&lab, &[PASSWORDS, top].concat(), tables);
        for (login, expected) in [
            (None, [NOT_AUTHORIZED, ACCEPTED, ACCEPTED]),
            (ALICE, [ACCEPTED; 3]),
            (Some(("alice", "wrong")), [BAD_LOGIN, BAD_LOGIN, ACCEPTED]),
        ] {
            let codes = addresses.map(|address| Client::return_code(address, "", login));
            assert_eq!(codes, expected.map(Some), "{login:?} with {top:?}");
        }
    }
}

#[test]
fn an_unchecked_name_gets_neither_the_rights_nor_the_sessions_of_that_user() {
    let lab = lab_with_users();
    let rule = |selector, filter| {
        format!("[[acl]]\n{selector}\naccess = 'allow'\naction = 'all'\nfilter = '{filter}'\n")
    };
    let top = [PASSWORDS, &rule("user = 'alice'", "#"), &rule("anonymous = true", "public/#")].concat();
    let (_node, [login, open]) = start(&lab, &top, [("mqtt", ""), ("mqtt", "authentication = 'none'")]);
    let (mut alice, _) = Client::connect(login, "desk", false, ALICE);
    alice.subscribe("private");
    assert_ne!(Client::connect(open, "desk", false, ALICE).1[1], ACCEPTED);
    let (mut guest, _) = Client::connect(open, "guest", false, ALICE);
    assert_eq!(guest.try_subscribe("private"), 0x80);
    assert_ne!(Client::connect(login, "guest", false, ALICE).1[1], ACCEPTED);
    alice.ping();

    lab.succeed("users remove alice --yes --config q.toml");
    assert_eq!(alice.rest(), b"");
    guest.subscribe("public/a");
}

#[test]
fn the_first_replicated_user_closes_only_the_shorthand_listener_to_anonymous_clients() {
    let lab = Lab::new();
    lab.write("1.toml", &format!("listen = ['127.0.0.1:0']\n{}", table("authentication = 'none'")));
    let (mut node, shorthand) = lab.serve(1);
    let open = node.address();
    let [first, mut second] = [shorthand, open].map(|address| Client::connect(address, "", true, None).0);
    lab.with_password("users add alice --yes --stdin --config 1.toml", "one");
    assert_eq!(first.rest(), b"");
    second.ping();
    assert_eq!([shorthand, open].map(|address| Client::is_let_in(address, "")), [false, true]);
}

#[test]
fn the_connection_limit_covers_all_addresses_of_one_table() {
    let lab = Lab::new();
    let open = table("authentication = 'none'");
    lab.write("1.toml", &[&open.replace("']", "', '127.0.0.1:0']"), "connections_max = 1\n", &open].concat());
    let (mut node, first) = lab.serve(1);
    let (second, unlimited) = (node.address(), node.address());
    let only = Client::connect(first, "", true, None);
    assert_eq!(Client::return_code_over(dial(second), None), None);
    node.log_line("`listener.connections_max` (the limit is 1)");
    assert!(Client::is_let_in(unlimited, ""));
    drop(only);
    eventually(|| Client::return_code_over(dial(second), None) == Some(ACCEPTED));

    lab.write("1.toml", &open);
    assert!(lab.succeed("config reload --config 1.toml").contains("listener needs a restart"));
}
