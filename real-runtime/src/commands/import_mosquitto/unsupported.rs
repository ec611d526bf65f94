//! The options that have no counterpart in Quorate, each with the reason for the user.

use super::directive::MosquittoOptionLine;

/// The note that the report adds for every file with access rules, on how will topics are checked.
pub(super) const WILL_DIFFERENCE: &str = "Quorate refuses a client that may not publish its will topic, \
                                          whereas mosquitto accepts it and drops the will; allow the will \
                                          topics of your clients";

/// Why the option `name` fails the import. Without it, clients would gain access or could not connect.
pub(super) fn refusal(name: &str) -> Option<&'static str> {
    Some(match name {
        "psk_file" | "psk_hint" | "bridge_psk" | "bridge_identity" => {
            "Quorate has no TLS with pre-shared keys; use certificates or passwords, and remove the line"
        }
        "mount_point" => {
            "Quorate has no mount points, so this listener's clients would reach all topics; confine them \
             with an `acl_file`, remove the line, and add the mount point to their topics"
        }
        "tls_engine" | "tls_engine_kpass_sha1" => {
            "Quorate cannot use OpenSSL engines; put a PEM key in `keyfile`, and remove the line"
        }
        "enable_proxy_protocol" | "proxy_protocol_v2_require_tls" => {
            "Quorate must know the proxy's address; remove the line, and set `proxy_from` in the imported \
             [[listener]]"
        }
        _ => return None,
    })
}

/// Why the import leaves out an unused line. `None` if Quorate already behaves as the line asks.
pub(super) fn omission(directive: &MosquittoOptionLine) -> Option<&'static str> {
    Some(match (directive.name, directive.word()) {
        ("allow_zero_length_clientid" | "retain_available" | "set_tcp_nodelay", "true")
        | ("allow_duplicate_messages", "false")
        | ("bridge_insecure" | "bridge_require_ocsp", "false")
        | ("disable_client_cert_date_checks" | "enable_control_api", "false")
        | ("require_certificate" | "use_identity_as_username" | "use_subject_as_username", "false")
        | ("max_connections", "-1")
        | ("max_qos", "2")
        | ("start_type", "automatic")
        | ("tls_keyform", "pem") => return None,
        (name, _) => reason(name),
    })
}

fn reason(name: &str) -> &'static str {
    match name {
        "accept_protocol_versions" => "every listener accepts MQTT 3.1, 3.1.1 and 5.0",
        "auth_plugin_deny_special_chars" => "it concerns only plugins that Quorate cannot run",
        "bridge_attempt_unsubscribe" => {
            "a bridge does not unsubscribe from its `out` topics; to remove old subscriptions, connect once \
             with `clean_start`"
        }
        "bridge_bind_address" => "the operating system chooses the bridge's source address",
        "bridge_max_topic_alias" => "a bridge uses no topic aliases",
        "bridge_receive_maximum" => "`limits.receive_max` applies to all bridges and clients",
        "bridge_reload_type" => "it concerns only mosquitto's reload",
        "bridge_session_expiry_interval" => "the remote session never expires, unless `clean_start` is set",
        "bridge_tcp_keepalive" | "bridge_tcp_user_timeout" => {
            "a bridge detects a dead link by `keep_alive_s`"
        }
        "disable_client_cert_date_checks" => "Quorate refuses expired client certificates; renew them",
        "enable_control_api" => "Quorate has no `$CONTROL` topics; use its commands or its HTTP API",
        "packet_buffer_size" | "websockets_headers_size" => "Quorate sizes its buffers itself",
        "plugin_load" => "no `plugin_use` line applies the plugin",
        "plugin_opt_" => "it names no file of users or rules that an imported listener uses",
        "remote_password" => "without `remote_username` the bridge sends no password",
        "retain_expiry_interval" => "Quorate removes an expired retained message without periodic checks",
        "set_tcp_nodelay" => "Quorate always sets TCP_NODELAY",
        "tls_keyform" => "Quorate reads keys only from PEM files",
        "allow_duplicate_messages" => "a client gets one copy of a message, even if several filters match",
        "allow_zero_length_clientid" | "auto_id_prefix" | "listener_auto_id_prefix" => {
            "Quorate assigns missing client identifiers itself"
        }
        "autosave_interval" | "autosave_on_changes" => "messages are on disk before they are acknowledged",
        "bridge_insecure" => {
            "the remote certificate's name is always verified; see `server_name` in [[bridge]]"
        }
        "bridge_require_ocsp" => "Quorate does not check OCSP responses",
        "cafile"
        | "capath"
        | "crlfile"
        | "require_certificate"
        | "use_identity_as_username"
        | "use_subject_as_username" => "it applies to no TLS listener that requires client certificates",
        "bridge_certfile" | "bridge_keyfile" | "bridge_alpn" => {
            "without `bridge_cafile` the bridge has no TLS"
        }
        "ciphers"
        | "ciphers_tls1.3"
        | "dhparamfile"
        | "tls_version"
        | "bridge_tls_version"
        | "bridge_ciphers"
        | "bridge_ciphers_tls1.3" => "Quorate uses TLS 1.2 and 1.3, with ECDHE and AEAD ciphers",
        "connection_messages" => "`audit_file` records connections",
        "http_dir" => "Quorate does not serve files; use a web server",
        "idle_timeout" | "start_type" | "threshold" => "a bridge always stays connected",
        "local_password" | "local_username" => "a bridge does not log in to its own broker",
        "max_inflight_bytes" => "`limits.outbox_bytes_max` bounds the bytes that are buffered for a client",
        "max_qos" => "clients may use every QoS",
        "memory_limit" => "the brokers' memory use is not comparable; see `protection.memory_max_mib`",
        "notification_topic" => "it has no effect with `notifications false`",
        "pid_file" | "user" => "leave this to the service manager",
        "retain_available" => "clients may retain messages; see `limits.retained_messages_max`",
        "ffdc_output"
        | "max_log_entries"
        | "retry_interval"
        | "store_clean_interval"
        | "trace_level"
        | "trace_output" => "the option is obsolete in mosquitto too",
        "round_robin" => "a bridge tries its next address when a connection fails",
        _ if name.contains("log_") => "Quorate logs to standard error; see [log]",
        // The conversion uses every other option, unless its listener is left out or does not need it.
        _ => "it applies to none of the imported listeners",
    }
}
