//! The line syntax and option names of `mosquitto.conf`, by which every command recognizes the file.

use super::text_file;

/// The error text for a command that is given a `mosquitto.conf` in place of another file.
pub const ADVICE: &str = "this is a mosquitto configuration; convert it with `quorate import-mosquitto`";

/// The part of the configuration that an option belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionScope {
    Global,
    /// Applies to the current listener if `per_listener_settings` is set, and otherwise globally.
    Security,
    Listener,
    Bridge,
    /// Loads, configures or applies a plugin.
    Plugin,
}

/// The options of mosquitto 1.4 to 2.0, without their aliases.
const OPTIONS: [(OptionScope, &str); 5] = [
    (
        OptionScope::Global,
        "allow_duplicate_messages autosave_interval autosave_on_changes check_retain_source \
         clientid_prefixes connection_messages ffdc_output include_dir log_dest log_facility \
         log_timestamp log_timestamp_format log_type max_inflight_bytes max_inflight_messages \
         max_keepalive max_log_entries max_packet_size max_queued_bytes max_queued_messages \
         memory_limit message_size_limit per_listener_settings persistence persistence_file \
         persistence_location persistent_client_expiration pid_file queue_qos0_messages \
         retain_available retry_interval set_tcp_nodelay store_clean_interval sys_interval \
         trace_level trace_output upgrade_outgoing_qos user websockets_headers_size websockets_log_level",
    ),
    (
        OptionScope::Security,
        "acl_file allow_anonymous allow_zero_length_clientid auth_plugin_deny_special_chars \
         auto_id_prefix password_file psk_file",
    ),
    (
        OptionScope::Listener,
        "bind_address bind_interface cafile capath certfile ciphers ciphers_tls1.3 crlfile dhparamfile \
         http_dir keyfile listener max_connections max_qos max_topic_alias mount_point port protocol \
         psk_hint require_certificate socket_domain tls_engine tls_engine_kpass_sha1 tls_keyform \
         tls_version use_identity_as_username use_subject_as_username use_username_as_clientid",
    ),
    (
        OptionScope::Bridge,
        "address bridge_alpn bridge_attempt_unsubscribe bridge_bind_address bridge_cafile \
         bridge_capath bridge_certfile bridge_identity bridge_insecure bridge_keyfile \
         bridge_max_packet_size bridge_outgoing_retain bridge_protocol_version bridge_psk \
         bridge_require_ocsp bridge_tls_version cleansession connection idle_timeout keepalive_interval \
         local_cleansession local_clientid local_password local_username notification_topic \
         notifications notifications_local_only remote_clientid remote_password remote_username \
         restart_timeout round_robin start_type threshold topic try_private",
    ),
    (OptionScope::Plugin, "plugin plugin_opt_"),
];

/// The options that mosquitto 2.1 has added.
const OPTIONS_OF_2_1: [(OptionScope, &str); 4] = [
    (
        OptionScope::Global,
        "enable_control_api global_max_clients global_max_connections packet_buffer_size \
         retain_expiry_interval",
    ),
    (
        OptionScope::Listener,
        "accept_protocol_versions disable_client_cert_date_checks enable_proxy_protocol \
         listener_allow_anonymous listener_auto_id_prefix max_topic_alias_broker \
         proxy_protocol_v2_require_tls websockets_origin",
    ),
    (
        OptionScope::Bridge,
        "bridge_ciphers bridge_ciphers_tls1.3 bridge_max_topic_alias bridge_receive_maximum \
         bridge_reload_type bridge_session_expiry_interval bridge_tcp_keepalive bridge_tcp_user_timeout \
         bridge_tls_use_os_certs",
    ),
    (OptionScope::Plugin, "global_plugin plugin_load plugin_use"),
];

/// The current name and the scope of the option `word`, if mosquitto has it. All options of plugins
/// have the name `plugin_opt_`.
pub fn option(word: &str) -> Option<(&'static str, OptionScope)> {
    let word = match word {
        "addresses" => "address",
        "auth_plugin" => "plugin",
        "clientid" => "remote_clientid",
        "maximum_qos" => "max_qos",
        "password" => "remote_password",
        "retained_persistence" => "persistence",
        "username" => "remote_username",
        _ if word.starts_with("auth_opt_") || word.starts_with("plugin_opt_") => "plugin_opt_",
        _ => word,
    };
    find(&OPTIONS, word).or_else(|| find(&OPTIONS_OF_2_1, word))
}

/// Whether mosquitto has the option `name` only since 2.1.
pub fn needs_2_1(name: &str) -> bool {
    find(&OPTIONS_OF_2_1, name).is_some()
}

fn find(options: &[(OptionScope, &'static str)], word: &str) -> Option<(&'static str, OptionScope)> {
    options.iter().find_map(|(scope, names)| Some((names.split(' ').find(|name| *name == word)?, *scope)))
}

/// The number, first word and remainder of each line that is neither empty nor a comment.
pub fn lines(text: &str) -> impl Iterator<Item = (usize, &str, &str)> {
    let lines = text_file::lines(text).map(str::trim_ascii).zip(1..);
    lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#')).map(|(line, number)| {
        let (word, value) = line.split_once([' ', '\t']).unwrap_or((line, ""));
        (number, word, value.trim_ascii())
    })
}

/// Whether most of the first lines of `text` set options of mosquitto.
pub fn is_recognized(text: &str) -> bool {
    // Ignore `user` and `topic` lines, because a mosquitto ACL file has them too.
    let sample = lines(text).filter(|(_, word, _)| !matches!(*word, "user" | "topic")).take(100);
    let (known, other): (Vec<_>, Vec<_>) = sample
        .partition(|(_, word, value)| option(word).is_some() && !value.is_empty() && !value.starts_with('='));
    known.len() > other.len()
}

#[cfg(test)]
mod tests {
    use super::is_recognized;

    #[test]
    fn toml_with_a_typo_and_acl_files_are_not_mistaken() {
        assert!(is_recognized("# lab\r\nuser mosquitto\r\nlistener 1883\r\n"));
        for text in ["", "allow_anonymous = yes", "data = 'd'\nallow_anonymous true", "user a\ntopic b"] {
            assert!(!is_recognized(text), "{text}");
        }
    }
}
