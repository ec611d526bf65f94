//! Validates the configuration, rejecting contradictory or unsafe values.

use super::invalid_option::{InvalidOption, check_range, invalid};
use super::listen_conflicts;
use super::sections::alerts;
use super::sections::archive;
use super::sections::cluster;
use super::sections::listener;
use super::sections::monitoring;
use super::sections::tls;
use super::sections::websocket;
use super::{Config, EmailOptions, bridge_configs};
use broker_core::codec::PACKET_BYTES_MAX;
use broker_core::internal::gateway::outbound::delivery_cursor::INFLIGHT_CEILING;
use broker_core::internal::latency_budget::BUDGET_MS_MAX;

/// Lower bound of `limits.packet_bytes_max`. It easily fits a CONNECT with the longest client
/// identifier that every broker must accept. \[MQTT-3.1.3-5\]
const PACKET_BYTES_MIN: u64 = 128;
/// A client's send buffer must fit a packet of up to this size. For larger packets,
/// `Limits::unsent_bytes_max` adds space.
const OUTBOX_BYTES_MIN: u64 = 1 << 20;
const SEGMENT_BYTES_MIN: u64 = 64 << 10;
const SEGMENT_BYTES_MAX: u64 = 4 << 30;
/// Upper bound of `auth.checks_at_once_max`. Each concurrent password check needs 19 MiB and a
/// thread.
const CONCURRENT_CHECKS_MAX: u64 = 1_024;

/// Validates all sections and returns the first error.
pub(super) fn check(config: &Config) -> Result<(), InvalidOption> {
    check_listen(config)?;
    tls::check(config)?;
    listener::check(config)?;
    websocket::check(config)?;
    monitoring::check(config)?;
    alerts::check(config)?;
    listen_conflicts::check(config)?;
    check_client_ids(config)?;
    check_limits(config)?;
    archive::check(&config.archive)?;
    check_range("latency_budget_ms", u64::from(config.latency_budget_ms), 0..=u64::from(BUDGET_MS_MAX))?;
    cluster::check(config)?;
    check_acl(config)?;
    config.balancing.check()?;
    config.messages.check()?;
    config.routing.check(config)?;
    config.webhooks.check()?;
    config.email.as_ref().map_or(Ok(()), EmailOptions::check)?;
    config.recovery.check(config)?;
    check_bridges(config)
}

fn check_bridges(config: &Config) -> Result<(), InvalidOption> {
    let is_federated = config.cluster.as_ref().is_some_and(|cluster| cluster.federation().is_some());
    if is_federated && !config.bridge.is_empty() {
        let message = "a federated architecture cannot run bridges; use the default `cluster.architecture`";
        return Err(invalid("bridge", message));
    }
    bridge_configs(&config.bridge, &config.limits).map(drop)
}

/// Rejects access rules with an invalid topic filter.
pub(super) fn check_acl(config: &Config) -> Result<(), InvalidOption> {
    for (index, rule) in config.acl.iter().enumerate() {
        rule.check().map_err(|why| {
            let filter = &rule.filter;
            invalid(
                "acl",
                format!(
                    "[[acl]] rule {} has an invalid topic filter `{filter}`: {why}; correct `filter`",
                    index + 1
                ),
            )
        })?;
    }
    Ok(())
}

fn check_listen(config: &Config) -> Result<(), InvalidOption> {
    let listen = config.plaintext_addresses();
    if config.listener.is_empty()
        && listen.is_empty()
        && config.tls.is_none()
        && config.websocket.listen.is_empty()
    {
        let message = "`listen` is empty; add at least one address, such as \"127.0.0.1:1883\"";
        return Err(invalid("listen", message));
    }
    if config.password_file.is_some() || config.allow_anonymous {
        return Ok(());
    }
    match listen.iter().find(|address| !address.is_loopback()) {
        None => Ok(()),
        Some(address) => Err(invalid(
            "listen",
            format!(
                "refusing to listen on {address} without authentication: anyone who can reach this \
                 address could read and publish every message; set `password_file` (see `quorate \
                 passwd`), or `allow_anonymous = true` to accept the risk"
            ),
        )),
    }
}

/// Rejects contradictory client identifier options, and options that rely on user names when those
/// are not authenticated.
fn check_client_ids(config: &Config) -> Result<(), InvalidOption> {
    let prefixes = &config.client_id_prefixes;
    let replaced = config.user_name_as_client_id;
    let key = if replaced { "user_name_as_client_id" } else { "client_id_prefixes" };
    let reject = |message: &str| Err(invalid(key, message));
    if replaced && !prefixes.is_empty() {
        return reject(
            "`user_name_as_client_id` and `client_id_prefixes` cannot be combined, because the user name \
             replaces the client identifier; remove one of the two",
        );
    }
    if prefixes.iter().any(String::is_empty) {
        return reject(
            "`client_id_prefixes` contains an empty prefix, which matches every client identifier; remove \
             it",
        );
    }
    let needs_name = |prefix: &String| prefix.contains("%u");
    if config.password_file.is_none() && (replaced || prefixes.iter().any(needs_name)) {
        return reject(&format!(
            "`{key}` relies on user names, which are not authenticated without a password file; set \
             `password_file` (see `quorate passwd`)"
        ));
    }
    if config.allow_anonymous && config.client_ids_need_user_name() {
        return reject(&format!(
            "`allow_anonymous` admits clients without a user name, but `{key}` requires a user name; \
             remove `allow_anonymous`, or add a prefix without %u"
        ));
    }
    Ok(())
}

fn check_limits(config: &Config) -> Result<(), InvalidOption> {
    let (limits, auth, storage) = (&config.limits, &config.auth, &config.storage);
    let at_least_one = [
        ("limits.receive_max", u64::from(limits.receive_max)),
        ("limits.queue_messages_max", u64::from(limits.queue_messages_max)),
        ("limits.subscriptions_max", u64::from(limits.subscriptions_max)),
        ("limits.topic_levels_max", u64::from(limits.topic_levels_max)),
        ("limits.topic_bytes_max", u64::from(limits.topic_bytes_max)),
        ("limits.connections_max", u64::from(limits.connections_max)),
        ("limits.sessions_max", u64::from(limits.sessions_max)),
        ("limits.connect_timeout_ms", u64::from(limits.connect_timeout_ms)),
        ("auth.checks_waiting_max", u64::from(auth.checks_waiting_max)),
        // With a timeout of 0, the socket would close before a refusal reached the client.
        ("net.close_timeout_ms", u64::from(config.net.close_timeout_ms)),
        ("storage.snapshot_log_bytes", storage.snapshot_log_bytes),
        ("storage.queue_bytes_max", storage.queue_bytes_max),
        ("storage.sync_delay_max_ms", u64::from(storage.sync_delay_max_ms)),
    ];
    for (key, value) in at_least_one {
        check_range(key, value, 1..=u64::MAX)?;
    }
    let packet_bytes = u64::from(limits.packet_bytes_max);
    check_range("limits.packet_bytes_max", packet_bytes, PACKET_BYTES_MIN..=u64::from(PACKET_BYTES_MAX))?;
    check_range("limits.inflight_max", u64::from(limits.inflight_max), 1..=u64::from(INFLIGHT_CEILING))?;
    // MQTT 3.1.1 lets every client choose an identifier of 23 bytes. [MQTT-3.1.3-5]
    check_range(
        "limits.client_id_bytes_max",
        u64::from(limits.client_id_bytes_max),
        23..=u64::from(u16::MAX),
    )?;
    check_range(
        "limits.outbox_bytes_max",
        u64::from(limits.outbox_bytes_max),
        packet_bytes.min(OUTBOX_BYTES_MIN)..=u64::from(u32::MAX),
    )?;
    // A message larger than the session's queue would be acknowledged but never delivered.
    check_range("limits.queue_bytes_max", limits.queue_bytes_max, packet_bytes..=u64::MAX)?;
    check_range("auth.checks_at_once_max", u64::from(auth.checks_at_once_max), 1..=CONCURRENT_CHECKS_MAX)?;
    check_range("storage.segment_bytes", storage.segment_bytes, SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::{Config, check};
    use std::path::PathBuf;

    fn open_to_all() -> Config {
        Config { listen: vec!["0.0.0.0:1883".parse().expect("an address")], ..Config::default() }
    }

    #[test]
    fn the_default_is_accepted() {
        assert_eq!(check(&Config::default()), Ok(()));
    }

    #[test]
    fn without_authentication_only_loopback_is_served() {
        let failure = check(&open_to_all()).expect_err("no authentication is set");
        assert!(failure.sentence.contains("0.0.0.0:1883"), "{}", failure.sentence);
        assert!(failure.sentence.contains("allow_anonymous = true"), "{}", failure.sentence);
        assert_eq!(check(&Config { allow_anonymous: true, ..open_to_all() }), Ok(()));
        assert_eq!(check(&Config { password_file: Some(PathBuf::from("p")), ..open_to_all() }), Ok(()));
        let mapped =
            Config { listen: vec!["[::ffff:127.0.0.1]:0".parse().expect("valid")], ..Config::default() };
        assert_eq!(check(&mapped), Ok(()));
    }

    #[test]
    fn client_id_options_require_authenticated_user_names() {
        let rejection = |text: &str| {
            let config: Config = toml::from_str(text).expect("well-formed");
            check(&config).err().map(|error| (error.key, error.sentence))
        };
        let good = [
            "password_file = 'p'\nuser_name_as_client_id = true",
            "password_file = 'p'\nclient_id_prefixes = ['%u:']",
            "password_file = 'p'\nallow_anonymous = true\nclient_id_prefixes = ['%u:', 'guest-']",
            "client_id_prefixes = ['sensor-']",
        ];
        for text in good {
            assert_eq!(rejection(text), None, "{text}");
        }
        let bad = [
            ("user_name_as_client_id = true", "user_name_as_client_id", "set `password_file`"),
            ("client_id_prefixes = ['%u:']", "client_id_prefixes", "set `password_file`"),
            ("client_id_prefixes = ['']", "client_id_prefixes", "an empty prefix"),
            (
                "password_file = 'p'\nuser_name_as_client_id = true\nclient_id_prefixes = ['a']",
                "user_name_as_client_id",
                "remove one of the two",
            ),
            (
                "password_file = 'p'\nallow_anonymous = true\nuser_name_as_client_id = true",
                "user_name_as_client_id",
                "remove `allow_anonymous`",
            ),
            (
                "password_file = 'p'\nallow_anonymous = true\nclient_id_prefixes = ['%u:']",
                "client_id_prefixes",
                "remove `allow_anonymous`",
            ),
        ];
        for (text, key, remedy) in bad {
            let (named, message) = rejection(text).expect(text);
            assert!(named == key && message.contains(remedy), "{text}: {named}: {message}");
        }
    }

    /// A configuration with the numeric option `key` set to `value`. Dependent limits are raised so
    /// that they do not reject the value.
    fn with(key: &str, value: u64) -> Config {
        let (section, name) = key.split_once('.').expect("a section and a name");
        let mut text = format!("[{section}]\n{name} = {value}\n");
        if name == "packet_bytes_max" {
            text += "outbox_bytes_max = 4294967295\nqueue_bytes_max = 4294967295\n";
        }
        toml::from_str(&text).expect("a number of the option's type")
    }

    #[test]
    fn out_of_range_value_is_rejected_by_name_and_never_clamped() {
        let packet = 1 << 20;
        // Each key with its minimum and maximum. `None` if only the type bounds the value.
        let bounds = [
            ("limits.packet_bytes_max", 128, Some(268_435_460)),
            ("limits.receive_max", 1, None),
            ("limits.inflight_max", 1, Some(16_383)),
            ("limits.queue_messages_max", 1, None),
            ("limits.queue_bytes_max", packet, None),
            ("limits.outbox_bytes_max", packet, None),
            ("limits.subscriptions_max", 1, None),
            ("limits.topic_levels_max", 1, None),
            ("limits.topic_bytes_max", 1, None),
            ("limits.connections_max", 1, None),
            ("limits.sessions_max", 1, None),
            ("limits.connect_timeout_ms", 1, None),
            ("limits.client_id_bytes_max", 23, None),
            ("auth.checks_at_once_max", 1, Some(1_024)),
            ("auth.checks_waiting_max", 1, None),
            ("net.close_timeout_ms", 1, None),
            ("storage.segment_bytes", 65_536, Some(4_294_967_296)),
            ("storage.snapshot_log_bytes", 1, None),
            ("storage.sync_delay_max_ms", 1, None),
            ("storage.queue_bytes_max", 1, None),
        ];
        let rejection = |key, value: u64| check(&with(key, value)).err().map(|error| error.sentence);
        for (key, min, max) in bounds {
            assert_eq!(rejection(key, min), None);
            let message = rejection(key, min - 1).expect("below the minimum");
            assert!(message.starts_with(&format!("`{key}` cannot be {}; set it to ", min - 1)), "{message}");
            if let Some(max) = max {
                assert_eq!(rejection(key, max), None);
                let message = rejection(key, max + 1).expect("above the maximum");
                assert!(message.ends_with(&format!("from {min} to {max}")), "{message}");
            }
        }
    }

    #[test]
    fn the_latency_budget_has_an_upper_limit() {
        assert_eq!(check(&Config { latency_budget_ms: 100, ..Config::default() }), Ok(()));
        let error = check(&Config { latency_budget_ms: 101, ..Config::default() }).expect_err("too large");
        assert_eq!(error.sentence, "`latency_budget_ms` cannot be 101; set it to a value from 0 to 100");
    }

    #[test]
    fn default_packet_size_fits_the_configured_queue() {
        for (key, mib, packet_mib) in [
            ("limits.queue_bytes_max", 2, 2),
            ("limits.queue_bytes_max", 64, 16),
            ("limits.queue_bytes_max", 8_192, 16),
            ("limits.outbox_bytes_max", 1, 16),
        ] {
            let config = with(key, mib << 20);
            assert_eq!((check(&config), config.limits.packet_bytes_max), (Ok(()), packet_mib << 20), "{key}");
            assert_eq!(config.limits.subscriptions_max, Config::default().limits.subscriptions_max);
        }
        let explicit = "[limits]\nqueue_bytes_max = 2000000\npacket_bytes_max = 3000000";
        assert!(check(&toml::from_str(explicit).expect("well-formed")).is_err());
    }

    #[test]
    fn unbounded_options_accept_zero_and_their_maximum() {
        let free = [
            ("limits.retained_messages_max", u64::from(u32::MAX)),
            ("limits.retained_bytes_max", i64::MAX as u64),
            ("limits.topic_alias_max", u64::from(u16::MAX)),
            ("limits.topic_alias_out_max", u64::from(u16::MAX)),
            ("limits.session_expiry_max_s", u64::from(u32::MAX)),
            ("limits.keep_alive_max_s", u64::from(u16::MAX)),
            ("net.shutdown_timeout_ms", u64::from(u32::MAX)),
            ("net.io_threads_max", u64::from(u16::MAX)),
        ];
        for (key, max) in free {
            assert_eq!(check(&with(key, 0)), Ok(()), "{key}");
            assert_eq!(check(&with(key, max)), Ok(()), "{key}");
        }
    }

    #[test]
    fn invalid_acl_filter_is_rejected_with_its_rule_number() {
        let text = "[[acl]]\naccess = \"allow\"\naction = \"all\"\nfilter = \"a/#/b\"\n";
        let config: Config = toml::from_str(text).expect("well-formed");
        let failure = check(&config).expect_err("'#' in the middle");
        assert!(failure.sentence.contains("[[acl]] rule 1"), "{}", failure.sentence);
    }
}
