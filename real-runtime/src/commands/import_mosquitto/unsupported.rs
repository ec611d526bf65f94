//! The options that have no counterpart in Quorate, each with the reason for the user.

use super::directive::Directive;

/// Why the option `name` fails the import. Without it, clients would gain access or could not connect.
pub(super) fn refusal(name: &str) -> Option<&'static str> {
    Some(match name {
        "plugin" => {
            "Quorate cannot run plugins, and this one may restrict access; move its users and rules to a \
             `password_file` and an `acl_file`, and remove the plugin's lines"
        }
        "psk_file" | "psk_hint" | "bridge_psk" | "bridge_identity" => {
            "Quorate has no TLS with pre-shared keys; use certificates or passwords, and remove the line"
        }
        "mount_point" => {
            "Quorate has no mount points, so this listener's clients would reach all topics; confine them \
             with an `acl_file`, and remove the line"
        }
        "tls_engine" | "tls_engine_kpass_sha1" => {
            "Quorate cannot use OpenSSL engines; put a PEM key in `keyfile`, and remove the line"
        }
        "enable_proxy_protocol" | "proxy_protocol_v2_require_tls" => {
            "Quorate must know the proxy's address; remove the line, and set `proxy_from` in the imported \
             [[listener]]"
        }
        "websockets_origin" => {
            "Quorate has one list of origins for all listeners; remove the line, and set \
             `websocket.origins` after the import"
        }
        _ => return None,
    })
}

/// Why a line that the conversion did not use is left out. `None` if Quorate behaves as it says.
pub(super) fn omission(directive: &Directive) -> Option<&'static str> {
    Some(match (directive.name, directive.word()) {
        ("allow_zero_length_clientid" | "retain_available" | "set_tcp_nodelay", "true")
        | ("allow_duplicate_messages" | "queue_qos0_messages" | "upgrade_outgoing_qos", "false")
        | ("bridge_insecure" | "bridge_require_ocsp" | "local_cleansession", "false")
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
        "allow_duplicate_messages" => "a client gets one copy of a message, even if several filters match",
        "allow_zero_length_clientid" | "auto_id_prefix" => {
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
        "acl_file" | "allow_anonymous" | "certfile" | "keyfile" | "max_connections" | "password_file"
        | "protocol" | "socket_domain" => "it applies to none of the imported listeners",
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
        "local_cleansession" => "a bridge's queue is always durable",
        "local_password" | "local_username" => "a bridge does not log in to its own broker",
        "max_inflight_bytes" => "`limits.outbox_bytes_max` bounds the bytes that are buffered for a client",
        "max_qos" => "clients may use every QoS",
        "memory_limit" => "the brokers' memory use is not comparable; see `protection.memory_max_mib`",
        "notification_topic" => "the bridge's state is shown in the dashboard, the metrics and the alerts",
        "pid_file" | "user" => "leave this to the service manager",
        "queue_qos0_messages" => "only QoS 1 and 2 messages wait for a disconnected client",
        "retain_available" => "clients may retain messages; see `limits.retained_messages_max`",
        "retry_interval" | "store_clean_interval" => "the option is obsolete in mosquitto too",
        "round_robin" => "a bridge tries its next address when a connection fails",
        "upgrade_outgoing_qos" => "a message is never delivered above the QoS that it was published with",
        _ if name.contains("log_") => "Quorate logs to standard error; see [log]",
        _ => "Quorate has no such option",
    }
}
