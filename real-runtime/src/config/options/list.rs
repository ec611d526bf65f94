//! The documentation of every option and section. This is the single source for `quorate config`
//! and `docs/configuration.md`.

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
        "The addresses to serve MQTT on, IPv4 and IPv6, each \"ADDRESS:PORT\", \"[ADDRESS]:PORT\" or \
         \"NAME:PORT\". A name stands for those of its addresses that this machine has. `0.0.0.0` is \
         every IPv4 address, and `[::]` every IPv6 address; for both, list both. An address that \
         the machine does not have yet is waited for. \
         Without `password_file` or `allow_anonymous` only loopback addresses are accepted.",
    ),
    option(
        "",
        "data",
        "The folder of the write-ahead log and its snapshots, relative to the folder Quorate is started in, or to \
         that of this file if the data or the other files are there. It is \
         created if it does not exist. One process at a time can use it.",
    ),
    option(
        "",
        "durability",
        "What an acknowledgement waits for. \"sync\": the message is on disk (fdatasync). \"async\": nothing, the message \
         is written in the background, and a crash may lose what was acknowledged shortly before.",
    ),
    option(
        "",
        "sys_interval_s",
        "How often the node publishes its counters, in seconds: retained under \
         `$SYS/brokers/NODE/`, and for monitors made for mosquitto under `$SYS/broker/`. 0 is \
         never. The values disappear when the node has been silent for three times as long.",
    ),
    option(
        "",
        "allow_anonymous",
        "Whether clients may connect without a user name. Without a `password_file` everybody \
         may connect, but on loopback addresses only, unless this is true.",
    ),
    unset(
        "",
        "password_file",
        "\"./passwords\"",
        "The file with the users and their passwords (Argon2id), made by `quorate passwd FILE \
         USER`. A file of `mosquitto_passwd` works too. Quorate reads it at the start, and again on SIGHUP. A file that cannot be used \
         then changes nothing, and the log says why. Existing connections stay, except those of users \
         who are gone.",
    ),
    option(
        "",
        "user_name_as_client_id",
        "Whether the user name replaces the client identifier: then each user has exactly one \
         session. It needs `password_file`. A client without a user name is refused with 0x85 \
         (v3.1.1: 0x02).",
    ),
    option(
        "",
        "client_id_prefixes",
        "How client identifiers must begin: with one of these texts, if there are any. `%u` \
         stands for the user name, and needs `password_file`. Others are refused with 0x85 \
         (v3.1.1: 0x02). With `%u:` alice can use `alice:1`, and nobody else can, because user \
         names have no colon.",
    ),
    unset(
        "",
        "audit_file",
        "\"./audit.log\"",
        "A file to which each client that connects, is refused or goes adds a line of JSON, and each change of \
         users, rules and members. It has no passwords and no payloads. When `logrotate` renames it, it is \
         made anew.",
    ),
    option(
        "",
        "wide_subscriptions",
        "Whether clients may subscribe to more than their `[[acl]]` rules let them read. Then they get \
         what they may read, as from mosquitto. Otherwise such a SUBSCRIBE is refused with 0x87 \
         (v3.1.1: 0x80).",
    ),
    inside(
        "tls",
        "listen",
        "[\"127.0.0.1:8883\", \"[::1]:8883\"]",
        "The addresses to serve MQTT with TLS on. For TLS only, set `listen = []` at the top of \
         the file. Without `password_file`, `client_ca` or `allow_anonymous` only loopback \
         addresses are accepted.",
    ),
    unset(
        "tls",
        "certificate",
        "\"./certs/broker.crt\"",
        "This node's certificate in PEM, followed by those between it and the authority, if there \
         are any. `quorate certs` makes one. Quorate reads it at the start, and again on SIGHUP; \
         existing connections are unaffected.",
    ),
    unset(
        "tls",
        "key",
        "\"./certs/broker.key\"",
        "The private key that belongs to the certificate, in PEM and without a passphrase.",
    ),
    unset(
        "tls",
        "client_ca",
        "\"./certs/ca.crt\"",
        "The authority that signs the certificates of clients. A client with such a certificate \
         needs no password: its user name is the common name (CN) of the certificate, whatever \
         its CONNECT says. Without `password_file` and `allow_anonymous`, clients that have no \
         certificate are refused here. Revocation lists (CRLs) are read from this file, and from the \
         file beside it with the extension `.crl`.",
    ),
    inside(
        "tls",
        "connections_max",
        "0",
        "Connections through these addresses together; more are closed at once. So a flood from \
         outside leaves places for clients that connect without TLS. 0 leaves it to \
         `limits.connections_max`.",
    ),
    option(
        "websocket",
        "listen",
        "The addresses to serve browsers on, such as \"127.0.0.1:8083\": MQTT over WebSocket without TLS (`ws://`). The path \
         does not matter. Without `password_file` or `allow_anonymous` only loopback addresses are accepted.",
    ),
    option(
        "websocket",
        "listen_tls",
        "The same with TLS (`wss://`), with the certificate of `[tls]`. Pages that came by `https://` can use only these.",
    ),
    option(
        "websocket",
        "origins",
        "Pages that may connect, such as \"https://lab.example\", beside those from the same IP address or `localhost`. Others \
         are refused, because a browser lets every page connect to whatever its user reaches.",
    ),
    inside(
        "monitoring",
        "listen",
        "[\"127.0.0.1:9883\"]",
        "The addresses of the dashboard, of `/metrics` for Prometheus, and of `/health` and `/ready`, without TLS.",
    ),
    inside(
        "monitoring",
        "listen_tls",
        "[]",
        "The same with TLS (`https://`), with the certificate of `[tls]`.",
    ),
    unset(
        "monitoring",
        "token_file",
        "\"./monitoring-token\"",
        "A file whose first line is a token that everybody has to know who looks, such as one of `openssl rand -hex 32`. \
         Without it only loopback addresses are accepted. The page asks for it; programs send `Authorization: Bearer TOKEN`.",
    ),
    unset(
        "alerts",
        "webhook",
        "\"https://chat.example/hook\"",
        "A web address to which each alert is posted as JSON, with a field `text` that chat programs show.",
    ),
    option("alerts", "disk_free_percent_min", "Tell when less of the data folder's disk is free."),
    option("alerts", "queue_percent_max", "Tell when more of a session's queue is used."),
    option("alerts", "replica_behind_max", "Tell when a replica lacks more entries than this for 30 s."),
    option("alerts", "certificate_days_min", "Tell when the node's certificate is valid for fewer days."),
    option(
        "alerts",
        "failed_logins_a_minute_max",
        "Tell when more clients give a wrong user name or password in a minute.",
    ),
    option(
        "log",
        "level",
        "The least important lines still written to standard error: \"off\", \"error\", \"warn\", \"info\", \"debug\" \
         (every connection, every message not delivered) or \"trace\". An area can have its own, as in \"info,peers=debug\"; \
         `docs/events.md` says which area a line belongs to.",
    ),
    option("log", "format", "\"text\" for people, \"json\" for one JSON object a line."),
    option(
        "auth",
        "checks_at_once_max",
        "Passwords checked at the same time; each check takes 19 MiB and tens of milliseconds of a core. \
         From 1 to 1024.",
    ),
    option(
        "auth",
        "checks_waiting_max",
        "Clients that may wait for their password to be checked; one more is refused with 0x88 \
         (v3.1.1: 0x03).",
    ),
    option(
        "net",
        "close_timeout_ms",
        "How long a connection that is being closed may take to accept its last bytes, in milliseconds.",
    ),
    option(
        "net",
        "shutdown_timeout_ms",
        "How long clients may take to accept their last bytes when Quorate is stopped, in milliseconds. What must \
         reach the disk is written even after that.",
    ),
    option(
        "net",
        "io_threads_max",
        "Threads that may help to read from clients and write to them, at most as many as there are further cores. They \
         have something to do only while the node needs more than one core. With 0 one thread does everything.",
    ),
    option(
        "storage",
        "segment_bytes",
        "The size of one file of the write-ahead log, in bytes, from 65536 to 4294967296; rounded up to sectors of 512. A \
         record that is larger has a file of its own.",
    ),
    option(
        "storage",
        "snapshot_log_bytes",
        "The most bytes that are logged before the next snapshot is taken, or twice the size of the last one if that \
         is more. Where little is held it is taken sooner: after four times what is held, and not before 16 MiB.",
    ),
    option(
        "storage",
        "sync_delay_max_ms",
        "How long a write that no acknowledgement waits for may stay unsynced, in milliseconds.",
    ),
    option(
        "storage",
        "queue_bytes_max",
        "Bytes that may wait for the disk. Beyond it no client is read until the disk has \
         caught up.",
    ),
    option(
        "limits",
        "packet_bytes_max",
        "Largest MQTT packet taken from a client, in bytes; a larger one closes the client with 0x95. From 128 to \
         268435460, the largest that MQTT has.",
    ),
    option(
        "limits",
        "receive_max",
        "Unacknowledged QoS 1 and 2 publishes a client may have towards the broker (Receive Maximum in CONNACK); more \
         close it with 0x93.",
    ),
    option(
        "limits",
        "inflight_max",
        "Unacknowledged QoS 1 and 2 messages towards one client; the client's own Receive Maximum may lower it. A client \
         of MQTT 3.1 or 3.1.1 has none, and is sent at most 20 of QoS 2 at a time. From 1 to 16383.",
    ),
    option(
        "limits",
        "queue_messages_max",
        "Messages queued for one session; one more is dropped with a recorded reason.",
    ),
    option(
        "limits",
        "queue_bytes_max",
        "Bytes of topic and payload queued for one session; a message that would pass it is dropped with a recorded \
         reason. At least `packet_bytes_max`.",
    ),
    option(
        "limits",
        "outbox_bytes_max",
        "Bytes that may wait for one client's socket. Beyond it messages wait in the session's \
         queue, and a client that takes no answers is not read. QoS 0 is dropped with a \
         recorded reason when that queue is full, or when the client has taken nothing for 10 \
         s. At least `packet_bytes_max`.",
    ),
    option("limits", "subscriptions_max", "Subscriptions of one session; one more is refused with 0x97."),
    option(
        "limits",
        "topic_levels_max",
        "Levels of a topic name or filter; more are refused with 0x90 or 0x8F.",
    ),
    option(
        "limits",
        "topic_bytes_max",
        "Bytes of a topic name or filter; more are refused with 0x90 or 0x8F.",
    ),
    option(
        "limits",
        "connections_max",
        "Open client connections; one more is refused with 0x97 (v3.1.1: 0x03), or closed at once if many more come.",
    ),
    option(
        "limits",
        "sessions_max",
        "Sessions, connected or not; one more is refused with 0x97 (v3.1.1: 0x03).",
    ),
    option(
        "limits",
        "retained_messages_max",
        "Retained messages; one more topic is refused with 0x97 (QoS 0: dropped with a recorded reason).",
    ),
    option("limits", "retained_bytes_max", "Bytes of retained topics and payloads, likewise."),
    option("limits", "topic_alias_max", "Topic aliases a client may set (Topic Alias Maximum in CONNACK)."),
    option(
        "limits",
        "topic_alias_out_max",
        "Topic aliases the broker sets towards a client that allows them; 0 sets none.",
    ),
    option(
        "limits",
        "session_expiry_max_s",
        "Longest session expiry granted, in seconds; 4294967295 is for ever.",
    ),
    option(
        "limits",
        "keep_alive_max_s",
        "Longest keep alive accepted, in seconds; a client with a longer or absent one is told this one in CONNACK (v5), \
         or refused with 0x02 (v3.1.1), which has no way to tell it. 0 leaves the client's.",
    ),
    option("limits", "connect_timeout_ms", "Time for a new connection to send its CONNECT, in milliseconds."),
    option(
        "limits",
        "client_id_bytes_max",
        "Bytes of a client identifier; a longer one is refused with 0x85 (v3.1.1: 0x02). At least 23.",
    ),
    option(
        "protection",
        "memory_max_mib",
        "Memory of the whole process, in MiB; 0 is three quarters of what the machine or its container has. \
         From 90 % on new clients (0x89, v3.1.1: 0x03) and subscriptions (0x97) are refused. Beyond it \
         messages of QoS 1 and 2 and retained ones are refused too (0x97; a client of v3.1.1 is closed), \
         and clients for which most bytes wait are closed.",
    ),
    option(
        "protection",
        "connections_per_address_max",
        "Connections from one address; more are closed at once. Devices behind one router share its \
         address. Addresses of IPv6 count by their network (/64).",
    ),
    option(
        "protection",
        "connects_per_second_max",
        "New connections from one address in a second; more are closed at once.",
    ),
    option(
        "protection",
        "publishes_per_second_max",
        "PUBLISH packets of one client in a second. A client that sends more is read more slowly; nothing is \
         lost.",
    ),
    option("protection", "bytes_per_second_max", "Bytes of one client in a second, likewise."),
    option(
        "proxy",
        "from",
        "The load balancers, as addresses or networks such as \"10.0.0.0/8\". What connects from there \
         to an address for clients has to begin with the address of its client, in version 1 or 2 of the PROXY protocol. That \
         address then counts, in the log, the audit and `[protection]`. Everybody else speaks for \
         himself. Whoever connects from one of these addresses can claim to be any client.",
    ),
    unset(
        "cluster",
        "name",
        "\"lab\"",
        "The name of the cluster, the same on all members: up to 64 letters, digits, '-', '_' \
         and '.'. Members of another cluster are turned away.",
    ),
    unset(
        "cluster",
        "node",
        "1",
        "The number of this node, from 1; each member has its own. It belongs to the data: a \
         node that has lost its data must come back under a new number. \"hostname\" takes the \
         number at the end of this machine's name, such as 2 of `quorate-2`, so that all members can \
         have the same configuration; a node that `members` does not list then joins.",
    ),
    unset(
        "cluster",
        "listen",
        "\"127.0.0.1:7001\"",
        "The address on which this node listens for other members, with a number or a name. Without \
         `secret_file` it must be a loopback address.",
    ),
    unset(
        "cluster",
        "members",
        "[{ node = 1, address = \"127.0.0.1:7001\" }, { node = 2, address = \"127.0.0.1:7002\" }, { node = 3, address = \"127.0.0.1:7003\" }]",
        "The members with which the cluster begins, this one included, each with its number and \
         the address where the others reach it; the same on all of them. A name, as in \
         \"broker-1.lab:7001\", is looked up each time that the member is dialled. Addresses may change \
         between starts, but not who began the cluster. Later members are added with `quorate \
         members`, and need not be listed. For a node that joins: some members that it can ask, \
         without itself.",
    ),
    inside(
        "cluster",
        "joins",
        "false",
        "Whether this node joins a cluster that exists. It then needs a number that no member \
         ever had, and waits until `quorate members join` takes it in.",
    ),
    inside(
        "cluster",
        "discover",
        "\"\"",
        "Where a node that joins finds members that it can ask, beside those in `members`. \
         \"dns:quorate.lab:7001\": at the addresses of this name. \"mdns\": on the local network, among \
         those that announce themselves. \"\": only those in `members`.",
    ),
    inside(
        "cluster",
        "announce",
        "false",
        "Whether this member tells the local network where it listens for others, by multicast DNS \
         (`_quorate._tcp`), so that `discover = \"mdns\"` finds it.",
    ),
    inside(
        "cluster",
        "architecture",
        "\"ownership\"",
        "How the members share the work; the same on all of them. \"ownership\": topics and \
         sessions are divided into shards, and several members hold each shard. \"single-log\": \
         the same with one shard for everything. \"flooding\": each member serves its own \
         clients, and sends every message to all others. \"routes\": the same, but only to \
         members with a subscriber, and sessions move with their client. \"tree\": as \
         \"flooding\", but members pass messages on along a tree. What each costs and loses: \
         `docs/architectures.md`.",
    ),
    inside(
        "cluster",
        "forward",
        "\"durable\"",
        "For \"flooding\" and \"routes\": what happens to messages for a member that cannot be \
         reached. \"durable\": they wait on disk, within `limits.queue_messages_max` and \
         `limits.queue_bytes_max`. \"memory\": they are lost for the clients of that member.",
    ),
    inside(
        "cluster",
        "during_partition",
        "\"serve\"",
        "For \"flooding\", \"routes\" and \"tree\": what a member does while it cannot reach \
         all others, also because one has crashed. \"serve\": it goes on alone. \"refuse\": it \
         refuses its clients. A table chooses for each request: `{ register = \"refuse\", \
         publish = \"serve\", subscribe = \"serve\", unsubscribe = \"serve\" }`, where \
         \"register\" is CONNECT.",
    ),
    unset(
        "cluster",
        "secret_file",
        "\"./cluster-secret\"",
        "A file that all members have, and nobody else, with at least 16 bytes, better 32 \
         random ones. Members prove to each other that they know it, without sending it. It \
         does not encrypt what they send each other; `ca` does.",
    ),
    unset(
        "cluster",
        "ca",
        "\"./certs/ca.crt\"",
        "The authority that signs the certificates of members. With it they encrypt what they send \
         each other, and accept only members with such a certificate. Each uses `tls.certificate` \
         and `tls.key`; the certificate has the address that `members` lists. All members need it: \
         one that encrypts cannot talk to one that does not.",
    ),
    inside(
        "cluster",
        "in_the_clear",
        "false",
        "Says that members of different machines send each other everything in the clear on purpose, if there \
         is no `ca`. Otherwise each start warns of it.",
    ),
    inside(
        "cluster",
        "shards",
        "16",
        "How many parts topics and sessions are divided into, from 1 to 64; the same on all \
         members. It cannot be changed later.",
    ),
    inside(
        "cluster",
        "replicas",
        "3",
        "How many members hold each part; all of them if they are fewer. An acknowledgement \
         waits for the disks of more than half of them. The same on all founders. It applies \
         only when the cluster is founded; `quorate members replicas` changes the count later.",
    ),
    inside(
        "cluster",
        "queue_bytes_max",
        "67108864",
        "Bytes that may wait to be sent to one member. Beyond it the link is closed, and what \
         matters is sent again on the next one.",
    ),
    unset(
        "acl",
        "user",
        "\"sensor-*\"",
        "The user names the rule is about; `*` stands for any text. Every client if left out.",
    ),
    unset(
        "acl",
        "anonymous",
        "false",
        "true: the rule is about clients without a user name only. false: about clients with one only. Both \
         if left out. A name that neither a password nor a certificate proves counts as none.",
    ),
    unset(
        "acl",
        "client",
        "\"*\"",
        "The client identifiers the rule is about; `*` stands for any text. Every client if left out.",
    ),
    unset("acl", "access", "\"allow\"", "\"allow\" or \"deny\"."),
    unset("acl", "action", "\"publish\"", "\"publish\", \"subscribe\" or \"all\"."),
    unset(
        "acl",
        "filter",
        "\"sensors/%u/#\"",
        "The topics the rule is about. `%c` stands for the client identifier and `%u` for the \
         user name. A rule is skipped if the client has not given the one that it needs. A \
         client whose name has `+`, `#` or `/` is refused.",
    ),
];

/// The text that introduces each section.
pub(super) const SECTIONS: &[(&str, &str)] = &[
    ("", "Every option with its default. An option that is left out has the value shown here."),
    ("tls", "TLS for clients, beside the addresses without it. Without this section nothing is encrypted."),
    ("websocket", "MQTT in browsers."),
    ("monitoring", "A dashboard and metrics. Without this section there are none."),
    (
        "alerts",
        "When an administrator is told, and how: once when something begins, and once when it is over. Alerts are in the log, in the \
         dashboard, and published under `$SYS/alerts/`.",
    ),
    ("log", "What is logged. Quorate reads this section at the start, and again on SIGHUP."),
    ("auth", "The checking of passwords, which takes time on purpose."),
    ("net", "The sockets."),
    ("storage", "The write-ahead log."),
    ("limits", "The bounds of the broker. Each one is answered and counted when it is reached."),
    ("protection", "What clients may do to others. 0 is no limit, except for the memory."),
    ("proxy", "Load balancers between clients and this node."),
    (
        "cluster",
        "The cluster that this node is a member of. Without this section a node holds everything itself.",
    ),
    (
        "acl",
        "Who may publish and subscribe where. One [[acl]] table is one rule; the first rule that matches decides, and if \
         none does the answer is no. Without any rule everything is allowed. A will counts as a publish. The rules are read \
         again on SIGHUP, and count for connected clients too.",
    ),
];
