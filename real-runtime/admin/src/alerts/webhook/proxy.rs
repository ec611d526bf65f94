//! Selects a webhook's HTTP proxy from `http_proxy`, `https_proxy`, `all_proxy` and `no_proxy`, in
//! lower or upper case.
//!
//! ureq's own selection ignores the scheme, and would send loopback requests to the proxy.

use quorate_common::config::IpNetwork;
use quorate_common::config::webhook_url::WebhookUrl;
use std::net::IpAddr;
use ureq::{Proxy, ProxyProtocol};

/// A proxy variable whose value is not the URL of an HTTP proxy.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the environment variable {variable} is not the URL of an HTTP proxy; write it like http://proxy.example:3128"
)]
pub(super) struct InvalidProxy {
    variable: String,
}

/// The proxy for `url`, or `None` for a direct connection. `environment` looks up a variable.
///
/// # Errors
/// If the variable that applies is not the URL of an HTTP proxy. Its value may hold a password and
/// is not shown.
pub(super) fn select(
    url: &WebhookUrl,
    environment: impl Fn(&str) -> Option<String>,
) -> Result<Option<Proxy>, InvalidProxy> {
    let lookup = |name: &str| {
        [name.to_owned(), name.to_ascii_uppercase()]
            .into_iter()
            .find_map(|name| Some((environment(&name).filter(|value| !value.is_empty())?, name)))
    };
    let exempt = lookup("no_proxy").map(|(hosts, _)| hosts).unwrap_or_default();
    let scheme_variable = if url.is_encrypted() { "https_proxy" } else { "http_proxy" };
    match lookup(scheme_variable).or_else(|| lookup("all_proxy")) {
        Some((value, name)) if !is_direct(url.host(), &exempt) => {
            parse(&value).map(Some).ok_or(InvalidProxy { variable: name })
        }
        _ => Ok(None),
    }
}

/// Whether `host` is a loopback host, or matches a domain or network in the list `exempt`.
fn is_direct(host: &str, exempt: &str) -> bool {
    let (host, exempt) = (host.to_ascii_lowercase(), exempt.to_ascii_lowercase());
    let address = host.parse::<IpAddr>().ok();
    let matches = |entry: &str| match address {
        Some(address) => {
            entry.trim_matches(['[', ']']).parse::<IpNetwork>().is_ok_and(|network| network.contains(address))
        }
        None => {
            let domain = entry.trim_start_matches(['*', '.']);
            host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        }
    };
    let mut entries = exempt.split([',', ' ']).filter(|entry| !entry.is_empty());
    host == "localhost"
        || address.is_some_and(|address| address.is_loopback())
        || entries.any(|entry| entry == "*" || matches(entry))
}

fn parse(value: &str) -> Option<Proxy> {
    Proxy::new(value)
        .ok()
        .filter(|proxy| matches!(proxy.protocol(), ProxyProtocol::Http | ProxyProtocol::Https))
}

#[cfg(test)]
mod tests {
    use super::{InvalidProxy, WebhookUrl, select};

    fn proxy_host(url: &str, variables: &[(&str, &str)]) -> Result<Option<String>, InvalidProxy> {
        let lookup =
            |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).into());
        let proxy = select(&WebhookUrl::from_option(url).expect(url), lookup)?;
        Ok(proxy.map(|proxy| proxy.host().to_owned()))
    }

    #[test]
    fn the_proxy_depends_on_scheme_and_host() {
        let variables = [
            ("HTTPS_PROXY", "http://secure.example:3128"),
            ("http_proxy", ""),
            ("all_proxy", "any.example:3128"),
            ("NO_PROXY", "lab.example, 192.0.2.0/24"),
        ];
        for (url, expected) in [
            ("https://chat.example/", Some("secure.example")),
            ("http://chat.example/", Some("any.example")),
            ("https://otherlab.example/", Some("secure.example")),
            ("https://chat.LAB.example/", None),
            ("https://lab.example/", None),
            ("http://192.0.2.9/", None),
            ("http://localhost:8025/", None),
            ("http://[::1]/", None),
        ] {
            assert_eq!(proxy_host(url, &variables), Ok(expected.map(str::to_owned)), "{url}");
        }
        assert_eq!(proxy_host("http://chat.example/", &variables[..1]), Ok(None));
    }

    #[test]
    fn an_unusable_proxy_is_an_error_that_hides_its_password() {
        for value in ["socks5://bot:SECRET@proxy.example", "SECRET b"] {
            let cause =
                proxy_host("http://chat.example/", &[("http_proxy", value)]).expect_err(value).to_string();
            assert!(cause.contains("http_proxy") && !cause.contains("SECRET"), "{cause}");
        }
    }
}
