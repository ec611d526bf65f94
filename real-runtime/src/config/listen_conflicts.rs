//! Detects conflicting listen addresses, where the first bind would make the second one fail.

use super::Config;
use super::bounds::InvalidOption;
use super::bounds::complaint;
use crate::util::address::Address;

/// Rejects an address that is listed twice, or that overlaps with `0.0.0.0` or `[::]` on the same
/// port.
pub(super) fn check(config: &Config) -> Result<(), InvalidOption> {
    let doors = doors(config);
    for (index, (key, address)) in doors.iter().enumerate() {
        let Some((other_key, other)) = doors[..index].iter().find(|(_, other)| is_same(address, other))
        else {
            continue;
        };
        let places =
            if key == other_key { String::new() } else { format!(", in `{other_key}` and in `{key}`") };
        let sentence = match address == other {
            true => format!("{address} is listed twice{places}; leave one out"),
            false => format!(
                "{address} and {other} cannot both be listened on{places}; one of them is among the addresses that the other stands for, so leave it out"
            ),
        };
        return Err(complaint(key, sentence));
    }
    Ok(())
}

/// All listen addresses of the node, each with the key of its option.
fn doors(config: &Config) -> Vec<(&'static str, Address)> {
    let tls = config.tls.as_ref().map(|tls| tls.listen.clone()).unwrap_or_default();
    let members = config.cluster.as_ref().map(|cluster| cluster.listens_on());
    let watchers = config.monitoring.clone().map(|watchers| (watchers.listen, watchers.listen_tls));
    let (shown, shown_tls) = watchers.unwrap_or_default();
    let lists = [
        ("listen", config.listens_on()),
        ("tls.listen", tls),
        ("websocket.listen", config.websocket.listen.clone()),
        ("websocket.listen_tls", config.websocket.listen_tls.clone()),
        ("monitoring.listen", shown),
        ("monitoring.listen_tls", shown_tls),
        ("cluster.listen", members.into_iter().collect()),
    ];
    lists.into_iter().flat_map(|(key, list)| list.into_iter().map(move |address| (key, address))).collect()
}

fn is_same(one: &Address, other: &Address) -> bool {
    // Port 0 never conflicts: the OS picks a free port for each bind.
    if one.port() != other.port() || one.port() == 0 {
        return false;
    }
    let (Some(first), Some(second)) = (one.number(), other.number()) else { return one == other };
    let is_one_for_all = first.ip().is_unspecified() || second.ip().is_unspecified();
    first == second || (is_one_for_all && first.is_ipv4() == second.is_ipv4())
}

#[cfg(test)]
mod tests {
    use super::{Config, check};
    use crate::config::Source;
    use std::path::Path;

    fn refusal(text: &str) -> Option<(String, String)> {
        let config: Config = Source::of(Path::new("q.toml"), text.to_owned()).parse().expect("well-formed");
        check(&config).err().map(|complaint| (complaint.key, complaint.sentence))
    }

    #[test]
    fn duplicate_or_overlapping_address_is_rejected() {
        for text in [
            "listen = ['127.0.0.1:0', '127.0.0.1:0', '127.0.0.1:1', '[::1]:1']",
            "listen = ['0.0.0.0:1', '[::]:1', 'a:1', 'b:1']",
        ] {
            assert_eq!(refusal(text), None, "{text}");
        }
        let (key, sentence) =
            refusal("listen = ['127.0.0.1:1', '127.0.0.1:2', '127.0.0.1:1']").expect("twice");
        assert_eq!((&*key, &*sentence), ("listen", "127.0.0.1:1 is listed twice; leave one out"));
        let (_, sentence) =
            refusal("listen = ['a:1', '0.0.0.0:1', '127.0.0.1:1']").expect("one is among the other");
        assert!(sentence.starts_with("127.0.0.1:1 and 0.0.0.0:1 cannot both be"), "{sentence}");
    }

    #[test]
    fn address_shared_by_two_options_is_rejected() {
        let tls = "[tls]\ncertificate = 'c'\nkey = 'k'\nlisten = ['127.0.0.1:1883']\n";
        let cluster = "[cluster]\nname = 'lab'\nnode = 1\nlisten = 'a:8083'\nmembers = []\n";
        for (text, key, places) in [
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
            let (named, sentence) = refusal(text).expect("listed twice");
            assert!(named == key && sentence.contains(places), "{named}: {sentence}");
        }
    }
}
