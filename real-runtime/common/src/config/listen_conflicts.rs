//! Detects conflicting listen addresses, where the first bind would make the second one fail.

use super::Config;
use super::invalid_option::{InvalidOption, invalid};
use super::listeners::Listeners;
use crate::address::Address;

/// Rejects an address that is listed twice, or that overlaps with `0.0.0.0` or `[::]` on the same
/// port.
pub(super) fn check(config: &Config) -> Result<(), InvalidOption> {
    let addresses = listen_addresses(config);
    for (index, (key, name, address)) in addresses.iter().enumerate() {
        let Some((_, other_name, other)) =
            addresses[..index].iter().find(|(.., other)| conflicts(address, other))
        else {
            continue;
        };
        let options =
            if name == other_name { String::new() } else { format!(", in {other_name} and in {name}") };
        let message = match address == other {
            true => format!("{address} is listed twice{options}; remove one entry"),
            false => format!(
                "{address} and {other} overlap{options}: the wildcard address includes the other one; \
                 remove one entry"
            ),
        };
        return Err(invalid(key, message));
    }
    Ok(())
}

/// All listen addresses of the node, each with the key and the displayed name of its option.
fn listen_addresses(config: &Config) -> Vec<(String, String, Address)> {
    let listeners = Listeners::new(config);
    let clients =
        listeners.iter().map(|listener| (listener.key(), listener.option_name(), listener.addresses.clone()));
    let members = config.cluster.as_ref().map(|cluster| cluster.listen.clone());
    let monitoring = config.monitoring.clone().map(|monitoring| (monitoring.listen, monitoring.listen_tls));
    let (http, https) = monitoring.unwrap_or_default();
    let others = [
        ("monitoring.listen", http),
        ("monitoring.listen_tls", https),
        ("cluster.listen", members.into_iter().collect()),
    ];
    clients
        .chain(others.map(|(key, list)| (key.to_owned(), format!("`{key}`"), list)))
        .flat_map(|(key, name, list)| {
            list.into_iter().map(move |address| (key.clone(), name.clone(), address))
        })
        .collect()
}

fn conflicts(one: &Address, other: &Address) -> bool {
    // Port 0 never conflicts: the OS picks a free port for each bind.
    if one.port() != other.port() || one.port() == 0 {
        return false;
    }
    let (Some(first), Some(second)) = (one.socket_addr(), other.socket_addr()) else { return one == other };
    let has_wildcard = first.ip().is_unspecified() || second.ip().is_unspecified();
    first == second || (has_wildcard && first.is_ipv4() == second.is_ipv4())
}

#[cfg(test)]
mod tests {
    use super::{Config, check};
    use crate::config::ConfigSource;
    use std::path::Path;

    fn rejection(text: &str) -> Option<(String, String)> {
        let config: Config =
            ConfigSource::from_text(Path::new("q.toml"), text.to_owned()).parse().expect("well-formed");
        check(&config).err().map(|error| (error.key, error.sentence))
    }

    #[test]
    fn duplicate_or_overlapping_address_is_rejected() {
        for text in [
            "listen = ['127.0.0.1:0', '127.0.0.1:0', '127.0.0.1:1', '[::1]:1']",
            "listen = ['0.0.0.0:1', '[::]:1', 'a:1', 'b:1']",
        ] {
            assert_eq!(rejection(text), None, "{text}");
        }
        let (key, message) =
            rejection("listen = ['127.0.0.1:1', '127.0.0.1:2', '127.0.0.1:1']").expect("a duplicate address");
        assert_eq!((&*key, &*message), ("listen", "127.0.0.1:1 is listed twice; remove one entry"));
        let (_, message) =
            rejection("listen = ['a:1', '0.0.0.0:1', '127.0.0.1:1']").expect("the addresses overlap");
        assert!(message.starts_with("127.0.0.1:1 and 0.0.0.0:1 overlap"), "{message}");
    }

    #[test]
    fn address_shared_by_two_options_is_rejected() {
        let tls = "[tls]\ncertificate = 'c'\nkey = 'k'\nlisten = ['127.0.0.1:1883']\n";
        let cluster = "[cluster]\nname = 'lab'\nnode = 1\nlisten = 'a:8083'\nmembers = []\n";
        for (text, key, options) in [
            (tls, "tls.listen", "127.0.0.1:1883 is listed twice, in `listen` and in `tls.listen`;"),
            (
                "[websocket]\nlisten = ['[::1]:1883']",
                "websocket.listen",
                "in `listen` and in `websocket.listen`;",
            ),
            (
                &format!("{cluster}[websocket]\nlisten = ['a:8083']"),
                "cluster.listen",
                "a:8083 is listed twice, in `websocket.listen` and in `cluster.listen`;",
            ),
        ] {
            let (named, message) = rejection(text).expect("listed twice");
            assert!(named == key && message.contains(options), "{named}: {message}");
        }
    }
}
