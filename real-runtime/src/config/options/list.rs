//! The documentation of every option and section. This is the single source for `quorate config`
//! and `docs/reference/configuration.md`.

/// The documentation of one option.
#[derive(Debug)]
pub(in crate::config) struct OptionDoc {
    /// The section that contains the option. Empty for top-level options.
    pub(in crate::config) section: &'static str,
    /// The option's key within its section.
    pub(in crate::config) name: &'static str,
    /// The value that the template shows if the option has no default, or if its section is absent
    /// by default.
    pub(in crate::config) example: Option<&'static str>,
    /// Whether `example` is also the default when the section is present but omits the option.
    pub(in crate::config) is_default: bool,
    /// What the option does, with its unit.
    pub(in crate::config) text: &'static str,
}

const fn option(section: &'static str, name: &'static str, text: &'static str) -> OptionDoc {
    OptionDoc { section, name, example: None, is_default: true, text }
}

const fn unset(
    section: &'static str,
    name: &'static str,
    example: &'static str,
    text: &'static str,
) -> OptionDoc {
    OptionDoc { section, name, example: Some(example), is_default: false, text }
}

/// An option with a default, in a section that is absent by default.
const fn inside(
    section: &'static str,
    name: &'static str,
    default: &'static str,
    text: &'static str,
) -> OptionDoc {
    OptionDoc { section, name, example: Some(default), is_default: true, text }
}

/// Every option, in the order of the documentation.
pub(in crate::config) const OPTIONS: &[OptionDoc] = &[
    option(
        "",
        "listen",
        "The MQTT listen addresses, IPv4 and IPv6, each \"ADDRESS:PORT\", \"[ADDRESS]:PORT\" or \
         \"NAME:PORT\". A name resolves to its addresses that are local to this host. `0.0.0.0` is every \
         IPv4 address, and `[::]` every IPv6 address; for both, list both. If the host does not have an \
         address yet, Quorate waits for it. Without `password_file` or `allow_anonymous` only loopback \
         addresses are accepted.",
    ),
    option(
        "",
        "data",
        "The directory for the write-ahead log and its snapshots, relative to the working directory, or to \
         this file's directory if the data or the other files are there. It is created if it does not \
         exist. Only one process at a time can use it.",
    ),
    option(
        "",
        "durability",
        "When a message is acknowledged. \"sync\": after it is on disk (fdatasync). \"async\": without \
         waiting for the disk; the message is written in the background, and a crash may lose recently \
         acknowledged messages.",
    ),
    option(
        "",
        "sys_interval_s",
        "The interval at which the node publishes its counters, in seconds: retained under \
         `$SYS/brokers/NODE/`, and under `$SYS/broker/` for mosquitto monitoring tools. 0 disables \
         publishing. The values expire after three intervals without an update.",
    ),
    option(
        "",
        "allow_anonymous",
        "Whether clients may connect without a user name. Without a `password_file` any client may \
         connect, but only on loopback addresses unless this option is true.",
    ),
    unset(
        "",
        "password_file",
        "\"./passwords\"",
        "The file of users and password hashes (Argon2id), created by `quorate passwd FILE USER`. A \
         `mosquitto_passwd` file also works. Quorate reads it at startup and on SIGHUP. If a reload fails, \
         nothing changes and the reason is logged. Existing connections stay open, except those of removed \
         users.",
    ),
    option(
        "",
        "user_name_as_client_id",
        "Whether the user name replaces the client identifier, so that each user has exactly one session. \
         Requires `password_file`. A client without a user name is refused with 0x85 (v3.1.1: 0x02).",
    ),
    option(
        "",
        "client_id_prefixes",
        "If not empty, client identifiers must begin with one of these prefixes. `%u` expands to the user \
         name and requires `password_file`. Other identifiers are refused with 0x85 (v3.1.1: 0x02). With \
         `%u:` only alice can use `alice:1`, because user names cannot contain a colon.",
    ),
    unset(
        "",
        "audit_file",
        "\"./audit.log\"",
        "The audit log: one line of JSON for each client connect, refusal and disconnect, and for each \
         change to users, rules and members. It contains no passwords or payloads. If `logrotate` renames \
         the file, Quorate creates a new one.",
    ),
    option(
        "",
        "wide_subscriptions",
        "Whether clients may subscribe to filters wider than their `[[acl]]` rules allow. If true, they \
         receive only the messages they may read, as in mosquitto. Otherwise such a SUBSCRIBE is refused \
         with 0x87 (v3.1.1: 0x80).",
    ),
    inside(
        "tls",
        "listen",
        "[\"127.0.0.1:8883\", \"[::1]:8883\"]",
        "The listen addresses for MQTT over TLS. To accept only TLS, set `listen = []` at the top of the \
         file. Without `password_file`, `client_ca` or `allow_anonymous` only loopback addresses are \
         accepted.",
    ),
    unset(
        "tls",
        "certificate",
        "\"./certs/broker.crt\"",
        "This node's certificate in PEM format, followed by any intermediate certificates. `quorate certs` \
         creates one. Quorate reads the file at startup and on SIGHUP; existing connections are \
         unaffected.",
    ),
    unset(
        "tls",
        "key",
        "\"./certs/broker.key\"",
        "The certificate's private key, in PEM format and without a passphrase.",
    ),
    unset(
        "tls",
        "client_ca",
        "\"./certs/ca.crt\"",
        "The certificate authority (CA) for client certificates. A client with such a certificate needs no \
         password: its user name is the certificate's common name (CN), regardless of its CONNECT. Without \
         `password_file` and `allow_anonymous`, these listeners refuse clients without a certificate. \
         Revocation lists (CRLs) are read from this file and from the adjacent file with the extension \
         `.crl`.",
    ),
    inside(
        "tls",
        "connections_max",
        "0",
        "Maximum total connections on these addresses; further connections are closed immediately. This \
         reserves capacity for non-TLS clients during an external connection flood. With 0 only \
         `limits.connections_max` applies.",
    ),
    option(
        "websocket",
        "listen",
        "The listen addresses for MQTT over WebSocket without TLS (`ws://`), such as \"127.0.0.1:8083\". \
         The URL path is ignored. Without `password_file` or `allow_anonymous` only loopback addresses are \
         accepted.",
    ),
    option(
        "websocket",
        "listen_tls",
        "The listen addresses for WebSocket over TLS (`wss://`), using the `[tls]` certificate. Pages \
         loaded over `https://` can use only these addresses.",
    ),
    option(
        "websocket",
        "origins",
        "Allowed origins, such as \"https://lab.example\", in addition to pages from the same IP address \
         or `localhost`. Other origins are refused, because a browser lets any page connect to any host \
         that its user can reach.",
    ),
    inside(
        "monitoring",
        "listen",
        "[\"127.0.0.1:9883\"]",
        "The listen addresses for the dashboard, `/metrics` (Prometheus), `/health` and `/ready`, without \
         TLS.",
    ),
    inside(
        "monitoring",
        "listen_tls",
        "[]",
        "The listen addresses for the same endpoints over TLS (`https://`), using the `[tls]` certificate.",
    ),
    unset(
        "monitoring",
        "token_file",
        "\"./monitoring-token\"",
        "A file whose first line is the required access token, for example from `openssl rand -hex 32`. \
         Without a token only loopback addresses are accepted. The dashboard prompts for the token; \
         programs send `Authorization: Bearer TOKEN`.",
    ),
    unset(
        "alerts",
        "webhook",
        "\"https://chat.example/hook\"",
        "A URL to which each alert is posted as JSON, with a `text` field for chat applications to \
         display.",
    ),
    option(
        "alerts",
        "disk_free_percent_min",
        "Alert when free space on the data disk is below this percentage.",
    ),
    option("alerts", "queue_percent_max", "Alert when a session's queue usage exceeds this percentage."),
    option(
        "alerts",
        "replica_behind_max",
        "Alert when a replica lags by more than this many entries for 30 s.",
    ),
    option(
        "alerts",
        "certificate_days_min",
        "Alert when the node's certificate expires in fewer than this many days.",
    ),
    option(
        "alerts",
        "failed_logins_a_minute_max",
        "Alert when failed logins (wrong user name or password) per minute exceed this number.",
    ),
    option(
        "log",
        "level",
        "The minimum level logged to standard error: \"off\", \"error\", \"warn\", \"info\", \"debug\" \
         (every connection, every undelivered message) or \"trace\". Each area can have its own level, as \
         in \"info,peers=debug\"; `docs/reference/events.md` lists the area of each event.",
    ),
    option("log", "format", "\"text\" for human-readable lines, \"json\" for one JSON object per line."),
    option(
        "auth",
        "checks_at_once_max",
        "Maximum concurrent password checks; each check takes 19 MiB and tens of milliseconds of CPU time. \
         From 1 to 1024.",
    ),
    option(
        "auth",
        "checks_waiting_max",
        "Maximum clients waiting for a password check; further clients are refused with 0x88 (v3.1.1: \
         0x03).",
    ),
    option(
        "net",
        "close_timeout_ms",
        "Timeout for flushing pending output to a connection that is being closed, in milliseconds.",
    ),
    option(
        "net",
        "shutdown_timeout_ms",
        "Timeout for flushing pending output to clients at shutdown, in milliseconds. Pending disk writes \
         complete even after this timeout.",
    ),
    option(
        "net",
        "io_threads_max",
        "Maximum additional threads for client socket I/O, limited to the number of additional cores. They \
         are used only while the node needs more than one core. With 0 a single thread does all the work.",
    ),
    option(
        "storage",
        "segment_bytes",
        "The size of a write-ahead log segment file, in bytes, from 65536 to 4294967296; rounded up to \
         512-byte sectors. A larger record gets its own file.",
    ),
    option(
        "storage",
        "snapshot_log_bytes",
        "Maximum bytes logged before the next snapshot, or twice the size of the last snapshot if that is \
         larger. A small state is snapshotted sooner: after four times the state size, but not before 16 \
         MiB.",
    ),
    option(
        "storage",
        "sync_delay_max_ms",
        "Maximum time that a write may stay unsynced if no acknowledgement depends on it, in milliseconds.",
    ),
    option(
        "storage",
        "queue_bytes_max",
        "Maximum bytes queued for the disk. Above this limit, reading from all clients pauses until the \
         disk catches up.",
    ),
    option(
        "limits",
        "packet_bytes_max",
        "Maximum size of an MQTT packet from a client, in bytes; a larger packet disconnects the client \
         with 0x95. From 128 to 268435460, the MQTT maximum.",
    ),
    option(
        "limits",
        "receive_max",
        "Maximum unacknowledged QoS 1 and 2 publishes from one client (Receive Maximum in CONNACK); a \
         client that exceeds it is disconnected with 0x93.",
    ),
    option(
        "limits",
        "inflight_max",
        "Maximum unacknowledged QoS 1 and 2 messages to one client; the client's Receive Maximum may lower \
         the limit. MQTT 3.1 and 3.1.1 clients have no Receive Maximum and get at most 20 QoS 2 messages \
         at a time. From 1 to 16383.",
    ),
    option(
        "limits",
        "queue_messages_max",
        "Maximum messages queued for one session; further messages are dropped with a recorded reason.",
    ),
    option(
        "limits",
        "queue_bytes_max",
        "Maximum topic and payload bytes queued for one session; a message that would exceed the limit is \
         dropped with a recorded reason. At least `packet_bytes_max`.",
    ),
    option(
        "limits",
        "outbox_bytes_max",
        "Maximum bytes buffered for one client's socket. Above this limit, messages wait in the session's \
         queue, and reading pauses for a client that does not read its responses. QoS 0 messages are \
         dropped with a recorded reason when that queue is full, or when the client has read nothing for \
         10 s. At least `packet_bytes_max`.",
    ),
    option("limits", "subscriptions_max", "Maximum subscriptions per session; more are refused with 0x97."),
    option(
        "limits",
        "topic_levels_max",
        "Maximum levels in a topic name or filter; deeper ones are refused with 0x90 or 0x8F.",
    ),
    option(
        "limits",
        "topic_bytes_max",
        "Maximum bytes in a topic name or filter; longer ones are refused with 0x90 or 0x8F.",
    ),
    option(
        "limits",
        "connections_max",
        "Maximum open client connections; further connections are refused with 0x97 (v3.1.1: 0x03), or \
         closed immediately if many more arrive.",
    ),
    option(
        "limits",
        "sessions_max",
        "Maximum sessions, connected or not; further sessions are refused with 0x97 (v3.1.1: 0x03).",
    ),
    option(
        "limits",
        "retained_messages_max",
        "Maximum retained messages; further topics are refused with 0x97 (QoS 0: dropped with a recorded \
         reason).",
    ),
    option(
        "limits",
        "retained_bytes_max",
        "Maximum bytes of retained topics and payloads, enforced like `retained_messages_max`.",
    ),
    option(
        "limits",
        "topic_alias_max",
        "Maximum topic aliases a client may set (Topic Alias Maximum in CONNACK).",
    ),
    option(
        "limits",
        "topic_alias_out_max",
        "Maximum topic aliases the broker assigns for a client that accepts them; 0 disables them.",
    ),
    option(
        "limits",
        "session_expiry_max_s",
        "Maximum session expiry interval granted, in seconds; 4294967295 means no expiry.",
    ),
    option(
        "limits",
        "keep_alive_max_s",
        "Maximum keep alive, in seconds; a client with a longer or no keep alive receives this value in \
         CONNACK (v5), or is refused with 0x02 (v3.1.1, which cannot convey the value). 0 accepts the \
         client's value.",
    ),
    option("limits", "connect_timeout_ms", "Time for a new connection to send its CONNECT, in milliseconds."),
    option(
        "limits",
        "client_id_bytes_max",
        "Maximum bytes in a client identifier; a longer identifier is refused with 0x85 (v3.1.1: 0x02). At \
         least 23.",
    ),
    option(
        "protection",
        "memory_max_mib",
        "Memory limit for the whole process, in MiB; 0 means three quarters of the host's or container's \
         memory. From 90 % of the limit, new clients (0x89, v3.1.1: 0x03) and subscriptions (0x97) are \
         refused. Above the limit, QoS 1, QoS 2 and retained messages are also refused (0x97; a v3.1.1 \
         client is disconnected), and the clients with the largest backlogs are disconnected.",
    ),
    option(
        "protection",
        "connections_per_address_max",
        "Maximum connections from one IP address; further connections are closed immediately. Devices \
         behind one NAT router share its address. IPv6 addresses are counted per /64 network.",
    ),
    option(
        "protection",
        "connects_per_second_max",
        "Maximum new connections per second from one IP address; further connections are closed \
         immediately.",
    ),
    option(
        "protection",
        "publishes_per_second_max",
        "Maximum PUBLISH packets per second from one client. A faster client is throttled by backpressure; \
         no messages are lost.",
    ),
    option(
        "protection",
        "bytes_per_second_max",
        "Maximum bytes per second from one client, enforced like `publishes_per_second_max`.",
    ),
    option(
        "proxy",
        "from",
        "Trusted load balancers, as addresses or networks such as \"10.0.0.0/8\". Their connections to a \
         client listener must begin with a PROXY protocol header (version 1 or 2). The client address in \
         the header is used in the log, the audit log and `[protection]`. All other connections use their \
         source address. Any process that connects from a trusted address can claim any client address.",
    ),
    unset(
        "cluster",
        "name",
        "\"lab\"",
        "The cluster name, identical on all members: up to 64 letters, digits, '-', '_' and '.'. Members \
         of another cluster are rejected.",
    ),
    unset(
        "cluster",
        "node",
        "1",
        "This node's ID, from 1 and unique in the cluster. The ID is tied to the data: a node that has \
         lost its data must rejoin with a new ID. \"hostname\" uses the number at the end of the host \
         name, such as 2 for `quorate-2`, so that all members can share one configuration; a node that is \
         not listed in `members` then joins.",
    ),
    unset(
        "cluster",
        "listen",
        "\"127.0.0.1:7001\"",
        "The listen address for connections from other members, with an IP address or a host name. Without \
         `secret_file` it must be a loopback address.",
    ),
    unset(
        "cluster",
        "members",
        "[{ node = 1, address = \"127.0.0.1:7001\" }, { node = 2, address = \"127.0.0.1:7002\" }, { node = 3, address = \"127.0.0.1:7003\" }]",
        "The founding members, including this node, each with its ID and the address at which the other \
         members reach it; identical on all founders. A host name, as in \"broker-1.lab:7001\", is \
         resolved on each connection attempt. Addresses may change between restarts, but the set of \
         founders may not. Later members are added with `quorate members` and need not be listed. For a \
         joining node: some existing members to contact, excluding the node itself.",
    ),
    inside(
        "cluster",
        "joins",
        "false",
        "Whether this node joins an existing cluster. If true, the node needs an ID that no member has \
         ever used, and waits until `quorate members join` adds it.",
    ),
    inside(
        "cluster",
        "discover",
        "\"\"",
        "How a joining node discovers members to contact, in addition to `members`. \
         \"dns:quorate.lab:7001\": the addresses of this DNS name. \"mdns\": members that announce \
         themselves on the local network. \"\": no discovery, only `members`.",
    ),
    inside(
        "cluster",
        "announce",
        "false",
        "Whether this member announces its cluster listen address on the local network by multicast DNS \
         (`_quorate._tcp`), so that `discover = \"mdns\"` finds it.",
    ),
    inside(
        "cluster",
        "architecture",
        "\"ownership\"",
        "The cluster architecture; identical on all members. \"ownership\": topics and sessions are \
         divided into shards, each replicated on several members. \"single-log\": like \"ownership\", with \
         a single shard. \"flooding\": each member serves its own clients and forwards every message to \
         all other members. \"routes\": like \"flooding\", but only to members with a subscriber, and \
         sessions migrate with their client. \"tree\": like \"flooding\", but members relay messages along \
         a tree. For the trade-offs, see `docs/report/architectures.md`.",
    ),
    inside(
        "cluster",
        "forward",
        "\"durable\"",
        "For \"flooding\" and \"routes\": the handling of messages for an unreachable member. \"durable\": \
         they are queued on disk, within `limits.queue_messages_max` and `limits.queue_bytes_max`. \
         \"memory\": they are lost for that member's clients.",
    ),
    inside(
        "cluster",
        "during_partition",
        "\"serve\"",
        "For \"flooding\", \"routes\" and \"tree\": a member's behaviour while any other member is \
         unreachable, including after a crash. \"serve\": keep serving clients. \"refuse\": refuse \
         clients. A table sets the policy per request type: `{ register = \"refuse\", publish = \"serve\", \
         subscribe = \"serve\", unsubscribe = \"serve\" }`, where \"register\" is CONNECT.",
    ),
    unset(
        "cluster",
        "secret_file",
        "\"./cluster-secret\"",
        "A file with a secret shared only by the members: at least 16 bytes, preferably 32 random bytes. \
         Members authenticate each other with the secret without sending it. The secret does not encrypt \
         traffic between members; `ca` does.",
    ),
    unset(
        "cluster",
        "ca",
        "\"./certs/ca.crt\"",
        "The certificate authority (CA) for member certificates. If set, members encrypt their traffic and \
         accept only members with such a certificate. Each member uses `tls.certificate` and `tls.key`; \
         the certificate must contain the address listed in `members`. Set it on all members: a member \
         with TLS cannot communicate with a member without TLS.",
    ),
    inside(
        "cluster",
        "in_the_clear",
        "false",
        "Confirms that unencrypted traffic between members on different hosts is intended when `ca` is not \
         set. Otherwise a warning is logged at each startup.",
    ),
    inside(
        "cluster",
        "shards",
        "16",
        "The number of shards for topics and sessions, from 1 to 64; identical on all members. It cannot \
         be changed later.",
    ),
    inside(
        "cluster",
        "replicas",
        "3",
        "The number of replicas of each shard, limited to the number of members. An acknowledgement waits \
         until a majority of replicas have the write on disk. Identical on all founders. It applies only \
         when the cluster is founded; `quorate members replicas` changes the count later.",
    ),
    inside(
        "cluster",
        "queue_bytes_max",
        "67108864",
        "Maximum bytes queued for sending to one member. Above this limit the connection is closed, and \
         data that is still needed is resent after reconnecting.",
    ),
    unset(
        "acl",
        "user",
        "\"sensor-*\"",
        "The user names that the rule applies to; `*` matches any text. If omitted, all clients match.",
    ),
    unset(
        "acl",
        "anonymous",
        "false",
        "true: the rule applies only to clients without a user name. false: only to clients with a user \
         name. If omitted, both. A name not authenticated by a password or certificate counts as no name.",
    ),
    unset(
        "acl",
        "client",
        "\"*\"",
        "The client identifiers that the rule applies to; `*` matches any text. If omitted, all clients \
         match.",
    ),
    unset("acl", "access", "\"allow\"", "\"allow\" or \"deny\"."),
    unset("acl", "action", "\"publish\"", "\"publish\", \"subscribe\" or \"all\"."),
    unset(
        "acl",
        "filter",
        "\"sensors/%u/#\"",
        "The topics that the rule applies to. `%c` expands to the client identifier and `%u` to the user \
         name. The rule is skipped if the client has not supplied the required value. A client whose name \
         contains `+`, `#` or `/` is refused.",
    ),
];

/// The text that introduces each section.
pub(super) const SECTIONS: &[(&str, &str)] = &[
    ("", "Every option with its default. An omitted option has the value shown here."),
    (
        "tls",
        "TLS listeners for clients, in addition to the plaintext listeners. Without this section nothing is encrypted.",
    ),
    ("websocket", "MQTT over WebSocket, for browsers."),
    ("monitoring", "The dashboard and metrics. Without this section both are disabled."),
    (
        "alerts",
        "Alert thresholds and delivery. An alert is reported once when its condition begins and once when \
         it ends. Alerts are logged, shown in the dashboard, and published under `$SYS/alerts/`.",
    ),
    ("log", "Logging. Quorate reads this section at startup and on SIGHUP."),
    ("auth", "Password verification, which is deliberately slow."),
    ("net", "Socket I/O."),
    ("storage", "The write-ahead log."),
    (
        "limits",
        "Broker limits. When a limit is reached, the broker responds as described and counts the event.",
    ),
    (
        "protection",
        "Limits that protect clients from each other. 0 means no limit, except for `memory_max_mib`.",
    ),
    ("proxy", "Load balancers between clients and this node."),
    (
        "cluster",
        "Cluster membership. Without this section the node runs standalone and stores all data itself.",
    ),
    (
        "acl",
        "Access rules for publishing and subscribing. Each `[[acl]]` table is one rule; the first matching \
         rule decides, and if no rule matches, access is denied. Without any rules everything is allowed. \
         A will counts as a publish. The rules are reloaded on SIGHUP and also apply to connected clients.",
    ),
];
