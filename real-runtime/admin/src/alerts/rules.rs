//! The alert rules: derives the current alert conditions from a node's state.

use broker_core::ids::NodeId;
use broker_core::internal::alerts::{AlertScope, Condition};
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::internal::base::ids::is_archive;
use broker_core::internal::bridge::{BridgeState, BridgeStatus};
use broker_core::internal::message::node_of;
use broker_core::time::Duration;
use broker_core::view::NodeView;
use broker_core::view::health::{DropCause, GroupHealth, Health};
use quorate_common::config::AlertOptions;
use quorate_common::escape::plain;
use quorate_node::observability::alert_source::ConfigDifference;
use quorate_node::os::host_stats::HostStats;
use std::collections::{BTreeMap, BTreeSet};

/// The node state from which the alert rules derive their conditions.
#[derive(Clone, Debug, Default)]
pub(super) struct RuleInput {
    pub(super) health: Health,
    /// The acknowledged messages that were dropped in the last minute.
    pub(super) drops: Vec<RecentDrops>,
    /// The clients that are stuck on a message.
    pub(super) stuck_sessions: Vec<String>,
    /// The disconnected clients that have a recording subscription.
    pub(super) absent_recorders: Vec<String>,
    /// The clients and shared subscriptions whose queue a withdrawal of access has locked.
    pub(super) locked_queues: Vec<String>,
    pub(super) view: NodeView,
    pub(super) host: HostStats,
    /// Connections refused for bad credentials or missing authorization in the last minute.
    pub(super) failed_logins: u64,
    /// Connections refused at a limit or a full disk in the last minute.
    pub(super) quota_refusals: u64,
    /// The damaged snapshots that a recent startup has skipped.
    pub(super) damaged_snapshots: Vec<String>,
    /// The number of damaged files of queued messages that were found since the node last had all its files.
    pub(super) damaged_segments: usize,
    /// The files and security settings in which the members differ.
    pub(super) member_differences: Vec<String>,
    pub(super) table_differences: Vec<ConfigDifference>,
    pub(super) bridges: Vec<BridgeStatus>,
    /// Messages that bridges have dropped in the last minute.
    pub(super) bridge_drops: u64,
}

/// The messages that were dropped for one cause.
#[derive(Clone, Debug)]
pub(super) struct RecentDrops {
    pub(super) cause: DropCause,
    pub(super) count: u64,
    /// The client or shared subscription that has lost a message most recently.
    pub(super) last_client: Option<String>,
}

/// How long an outage must last before its alert fires. A normal restart is shorter.
pub(super) const OUTAGE_ALERT_DELAY: Duration = Duration::from_secs(10);
/// How long replica lag must last before its alert fires, so that message bursts are ignored.
const LAG_ALERT_DELAY: Duration = Duration::from_secs(30);
/// How long the members' settings must differ before an alert fires, so that a script can update them in
/// turn.
const DIFFERENCE_ALERT_DELAY: Duration = Duration::from_secs(10);
/// Maximum number of characters of a client identifier that an alert shows.
const CLIENT_CHARACTERS_MAX: usize = 64;
/// How long a recorder must be disconnected before its alert fires. A reboot of its machine is shorter.
const RECORDER_ALERT_DELAY: Duration = Duration::from_secs(120);
/// Maximum number of a node's alerts of one kind about clients, since one cause can affect a whole fleet.
const CLIENT_ALERTS_MAX: usize = 10;

/// Evaluates all rules on node `own`, and returns the conditions that hold. They may concern `own`,
/// another node or the whole cluster.
pub(super) fn evaluate(own: NodeId, input: &RuleInput, options: &AlertOptions) -> Vec<Condition> {
    let mut conditions = Vec::new();
    let here = || format!("node {own}");
    let mut add = |alert, about: String, text: String, delay, scope| {
        conditions.push(Condition { delay, scope, ..Condition::new(alert, about, text) });
    };
    let health = &input.health;
    let broken: BTreeSet<NodeId> = health.problems.iter().map(|problem| problem.node).collect_btree();
    for node in &broken {
        let problems: Vec<String> = health.problems_of(*node).map(ToString::to_string).collect();
        let scope = if *node == own { AlertScope::Node } else { AlertScope::Cluster };
        add("node_problem", format!("node {node}"), problems.join(". "), Duration::ZERO, scope);
    }
    // A node that has not joined yet, or has left, does not report outages.
    if health.is_member() {
        for node in health.unreachable().filter(|node| !broken.contains(node) && !broken.contains(&own)) {
            let text = format!("node {node} is unreachable; check its host and its network");
            add("node_down", format!("node {node}"), text, OUTAGE_ALERT_DELAY, AlertScope::Cluster);
        }
        if let Some(text) = leaderless_groups(health) {
            add("no_quorum", String::new(), text, OUTAGE_ALERT_DELAY, AlertScope::Cluster);
        }
    }
    // Each cause has its own alert, so that one cannot hide another.
    for drops in input.drops.iter().filter(|drops| drops.count > 0) {
        let (cause, text) = describe_drops(drops);
        let alert = if drops.cause == DropCause::Refused { "publishes_refused" } else { "messages_dropped" };
        let about = cause.map_or_else(here, |cause| format!("node {own}, {cause}"));
        add(alert, about, text, Duration::ZERO, AlertScope::Node);
    }
    let stuck: BTreeSet<&str> = input.stuck_sessions.iter().map(String::as_str).collect_btree();
    for client in stuck.into_iter().take(CLIENT_ALERTS_MAX) {
        let about = format!("client {}", quoted(client));
        let text = format!(
            "{about} keeps closing its connection on the same message, which blocks its queue; \
             `quorate sessions show` prints the message, and `quorate sessions skip` moves it aside"
        );
        add("session_stuck", about, text, Duration::ZERO, AlertScope::Cluster);
    }
    let absent: BTreeSet<&str> = input.absent_recorders.iter().map(String::as_str).collect_btree();
    for client in absent.into_iter().take(CLIENT_ALERTS_MAX) {
        let about = format!("client {}", quoted(client));
        let text = format!(
            "the recorder {} is not connected, so its readings wait in a queue; start it, or remove it for good \
             with `quorate sessions delete`",
            quoted(client)
        );
        add("recorder_absent", about, text, RECORDER_ALERT_DELAY, AlertScope::Cluster);
    }
    let locked: BTreeSet<&str> = input.locked_queues.iter().map(String::as_str).collect_btree();
    for about in locked.into_iter().take(CLIENT_ALERTS_MAX).map(queue_owner) {
        let text = format!(
            "{about} has lost access to messages in its queue, which are kept but not delivered; restore the access \
             rule or the password, or discard them with `quorate sessions delete`"
        );
        add("queue_locked", about, text, Duration::ZERO, AlertScope::Cluster);
    }
    let shards = &input.view.shards;
    let led = || shards.iter().filter_map(|shard| shard.held.as_ref());
    let mut behind: BTreeMap<NodeId, u64> = BTreeMap::new();
    for (node, entries) in led().flat_map(|stats| &stats.behind) {
        let max_lag = behind.entry(*node).or_default();
        *max_lag = entries.unwrap_or_default().max(*max_lag);
    }
    // Raise one alert per lagging replica. A single alert for the slowest replica would never fire
    // if two replicas took turns at being the slowest.
    for (node, entries) in
        behind.into_iter().filter(|(_, max_lag)| *max_lag > u64::from(options.replica_behind_max))
    {
        let text = format!(
            "node {node} is {entries} log entries behind the leader; check the speed of its disk and its network"
        );
        add("replica_behind", format!("node {node}"), text, LAG_ALERT_DELAY, AlertScope::Cluster);
    }
    if let Some(text) = nearly_spent_budget(health, options) {
        add("queue_nearly_full", here(), text, Duration::ZERO, AlertScope::Node);
    } else if let Some(queue) =
        led().filter_map(|stats| stats.fullest.as_ref()).max_by_key(|queue| queue.percent)
        && queue.percent > options.queue_percent_max
    {
        let percent = queue.percent;
        let text = match node_of(&queue.client) {
            Some(node) => format!(
                "the queue for node {node} is {percent} % full, and messages beyond its limit will be dropped; check that node and its network"
            ),
            None => format!(
                "the queue of client {} is {percent} % full; beyond its limit, by default, a publish is refused, or the client misses it if another subscriber takes it; reconnect the client, or delete its session",
                quoted(&queue.client)
            ),
        };
        add("queue_nearly_full", here(), text, Duration::ZERO, AlertScope::Node);
    }
    if let (Some(free), Some(total @ 1..)) = (input.host.disk_free_bytes, input.host.disk_total_bytes) {
        let percent = free.saturating_mul(100) / total;
        if percent < u64::from(options.disk_free_percent_min) || health.full_disks.contains(&own) {
            let text =
                format!("only {percent} % of the data disk is free ({} MiB); free some space", free >> 20);
            add("disk_nearly_full", here(), text, Duration::ZERO, AlertScope::Node);
        }
    }
    if !input.damaged_snapshots.is_empty() {
        let text = format!(
            "startup skipped damaged snapshots ({}) and recovered the state from older files; no data is lost, but \
             check the disk and take a backup with `quorate backup`",
            input.damaged_snapshots.join(", ")
        );
        add("snapshot_damaged", here(), text, Duration::ZERO, AlertScope::Node);
    }
    if input.damaged_segments > 0 {
        let text = format!(
            "files of queued messages are damaged or missing ({}), which can block delivery; the log \
             names the files; check the disk, and see docs/guide/backlog.md",
            input.damaged_segments
        );
        add("segment_damaged", here(), text, Duration::ZERO, AlertScope::Node);
    } else if health.incomplete_copies.contains(&own) {
        // A replica that has just received a snapshot may briefly refer to obsolete files.
        let text = "files of queued messages are missing, and have yet to be fetched from another member; check \
                    the disk, and see docs/guide/backlog.md";
        add("segment_damaged", here(), text.to_owned(), OUTAGE_ALERT_DELAY, AlertScope::Node);
    }
    for BridgeStatus { name, state, address, .. } in &input.bridges {
        // The error itself may quote the remote broker, whose text must not reach a chat service.
        let problem = match (state, address) {
            (BridgeState::Standby | BridgeState::Connected, _) => continue,
            (BridgeState::Stopped, None) => format!(
                "is not in this node's configuration and runs nowhere, but still queues messages; define it again, or run \
                 `quorate bridges remove {name}`"
            ),
            (BridgeState::Stopped, Some(_)) => {
                "runs on no node; `quorate bridges` shows the cause".to_owned()
            }
            (BridgeState::Connecting | BridgeState::Degraded, _) => {
                "cannot forward its messages; `quorate bridges` shows the cause and the backlog".to_owned()
            }
        };
        add(
            "bridge_down",
            format!("bridge {name}"),
            format!("the bridge {name} {problem}"),
            OUTAGE_ALERT_DELAY,
            AlertScope::Cluster,
        );
    }
    for BridgeStatus { name, dead_letters, warnings, .. } in &input.bridges {
        if *dead_letters > 0 {
            let text = format!(
                "the bridge {name} has dead letters, which are messages that it could not forward; see \
                 `quorate bridges dead-letters {name}`, and resend or discard them"
            );
            add("bridge_dead_letters", format!("bridge {name}"), text, Duration::ZERO, AlertScope::Cluster);
        }
        if !warnings.is_empty() {
            let text =
                format!("the bridge {name} forwards with weaker guarantees: {}", warnings.join(". Also, "));
            add(
                "bridge_guarantees_weakened",
                format!("bridge {name}"),
                text,
                Duration::ZERO,
                AlertScope::Cluster,
            );
        }
    }
    if input.bridge_drops > 0 {
        let text = format!(
            "bridges could not forward {} messages in the last minute; see `bridge_dropped` in the log",
            input.bridge_drops
        );
        add("bridge_messages_dropped", here(), text, Duration::ZERO, AlertScope::Node);
    }
    if !input.member_differences.is_empty() {
        let text = format!(
            "the members differ in {}, so a client's access depends on its node; make the files equal and run \
             `quorate config reload`",
            input.member_differences.join(" and in ")
        );
        add("settings_differ", String::new(), text, DIFFERENCE_ALERT_DELAY, AlertScope::Cluster);
    }
    for ConfigDifference { about, text } in &input.table_differences {
        add("settings_differ", about.clone(), text.clone(), DIFFERENCE_ALERT_DELAY, AlertScope::Cluster);
    }
    if input.quota_refusals > 0 {
        let text = format!(
            "{} connections were refused in the last minute at a limit such as `limits.sessions_max` or \
             `limits.connections_max`, or at a full disk; see `client_refused` in the log. To free space, \
             run `quorate sessions delete --offline-for TIME` or `quorate retained delete FILTER`",
            input.quota_refusals
        );
        add("clients_refused", here(), text, Duration::ZERO, AlertScope::Node);
    }
    if input.failed_logins > u64::from(options.failed_logins_a_minute_max) {
        let text = format!(
            "{} connections were refused for bad credentials or missing authorization in the last minute; see the log for their addresses",
            input.failed_logins
        );
        add("failed_logins", here(), text, Duration::ZERO, AlertScope::Node);
    }
    conditions
}

/// The name of the cause of `drops`, except for full queues, and the text of their alert.
fn describe_drops(drops: &RecentDrops) -> (Option<&'static str>, String) {
    let owner = drops.last_client.as_deref().map(queue_owner);
    let (cause, reason, remedy) = match drops.cause {
        DropCause::QueueFull => (
            None,
            "at full queues",
            "let the subscriber catch up, delete its session, or free some disk space; `limits.queue_*` matters only \
             for a clean session or a fixed queue limit",
        ),
        DropCause::SessionEnded => (
            Some("session_ended"),
            "because their session ended (it expired, was deleted, or was discarded by a clean start)",
            "unless that was intended, give the client a longer session expiry and no clean start",
        ),
        DropCause::GroupEnded => (
            Some("group_ended"),
            "because the last member left their shared subscription",
            "unless that was intended, give one member a durable session",
        ),
        DropCause::PacketTooLarge => (
            Some("packet_too_large"),
            "because they exceed their subscriber's Maximum Packet Size",
            "raise that size, or publish smaller messages",
        ),
        DropCause::RetainedFull => {
            let text = format!(
                "retained messages were not stored because the limits are reached, {} in the last minute; \
                 delete some, or raise `limits.retained_messages_max` and `limits.retained_bytes_max`",
                drops.count
            );
            return (Some("retained_full"), text);
        }
        DropCause::Refused => {
            let remedy = match drops.last_client.as_deref().is_some_and(is_archive) {
                true => "see the alert `archive_full`",
                false => "let that subscriber catch up, delete its session, or free some disk space",
            };
            let text = format!(
                "publishes were refused, {} in the last minute, most recently because the queue of {} is full; \
                 {remedy}",
                drops.count,
                owner.unwrap_or_default()
            );
            return (None, text);
        }
    };
    let (count, owner) = (drops.count, owner.as_deref().unwrap_or("a node's clean sessions"));
    let text = format!(
        "acknowledged messages were dropped {reason}, {count} in the last minute, most recently for \
         {owner}; {remedy}"
    );
    (cause, text)
}

/// If queued messages nearly fill a budget of the node, returns an alert text that names the largest queue.
fn nearly_spent_budget(health: &Health, options: &AlertOptions) -> Option<String> {
    let usage = health.backlog.as_ref().filter(|usage| usage.percent > options.queue_percent_max)?;
    let queue = usage.largest_queue.as_ref()?;
    // Once the memory budget has been reached, the queue limits apply down to two thirds of it.
    let (resource, remedy) = match usage.memory_bytes > usage.memory_budget_bytes / 3 * 2 {
        true => ("memory", "raise `protection.memory_max_mib`"),
        false => ("disk", "free disk space"),
    };
    Some(format!(
        "queued messages use {} % of the node's {resource} budget, beyond which messages are dropped or \
         refused; the largest queue is that of {}, with {} messages and {} MiB; let it catch up, delete its \
         session, or {remedy}",
        usage.percent,
        queue_owner(&queue.client),
        queue.messages,
        queue.bytes >> 20
    ))
}

/// Describes the Raft groups without a leader, if there are any.
fn leaderless_groups(health: &Health) -> Option<String> {
    let (leaderless, all) = (health.shards_without_leader(), health.shards().count());
    if leaderless == 0 {
        let text =
            "the meta group has no leader, so the membership cannot change; start the nodes that are down";
        return health.meta().is_some_and(GroupHealth::is_leaderless).then(|| text.to_owned());
    }
    let own = health.node;
    Some(match health.shards_without_quorum() == leaderless {
        true => format!(
            "{leaderless} of {all} shards have no quorum, so their clients cannot publish or subscribe at node {own}; start the nodes that are down, or repair that node's network"
        ),
        false => format!(
            "{leaderless} of {all} shards have no leader, so their clients cannot publish or subscribe; `quorate members` shows which nodes and links are missing"
        ),
    })
}

/// The client or node that a queue belongs to.
fn queue_owner(client: &str) -> String {
    if is_archive(client) {
        return "the archive".to_owned();
    }
    if let Some(group) = client.strip_prefix("$share/") {
        return format!("shared subscription {}", quoted(group));
    }
    node_of(client).map_or_else(|| format!("client {}", quoted(client)), |node| format!("node {node}"))
}

/// Quotes, escapes and truncates a client identifier. Chat services turn special characters into
/// links and mentions and reject long messages, so only harmless characters stay unescaped.
pub(super) fn quoted(client: &str) -> String {
    let (mut shown, mut previous) = (String::new(), ' ');
    for character in client.chars().take(CLIENT_CHARACTERS_MAX) {
        let is_harmless = match character {
            // The levels of a topic filter are readable, but `://` would start a link.
            '/' => !matches!(previous, ':' | '/'),
            '+' | '#' => previous == '/',
            _ => !character.is_ascii() || character.is_alphanumeric() || " -_.,:".contains(character),
        };
        match is_harmless {
            true => shown.push(character),
            false => shown.extend(character.escape_unicode()),
        }
        previous = character;
    }
    let shown = plain(&shown);
    let rest = if client.chars().nth(CLIENT_CHARACTERS_MAX).is_some() { "..." } else { "" };
    format!("\"{shown}\"{rest}")
}

#[cfg(test)]
mod tests {
    use super::{
        AlertOptions, DropCause, Health, HostStats, NodeId, NodeView, RecentDrops, RuleInput, evaluate,
        quoted,
    };
    use broker_core::ids::ShardId;
    use broker_core::view::{FullestQueue, ShardStats, ShardView};
    use serde_json::{Value, json};

    /// The health observed by node 1 of a two-node cluster, with the fields in `changes`
    /// overridden.
    fn health(changes: &Value) -> Health {
        let mut health = json!({ "node": 1, "members": [1, 2], "reachable": [1, 2] });
        for (name, value) in changes.as_object().expect("an object") {
            health[name] = value.clone();
        }
        serde_json::from_value(health).expect("a valid health report")
    }

    fn drops(cause: DropCause, count: u64) -> RecentDrops {
        RecentDrops { cause, count, last_client: Some("logger".to_owned()) }
    }

    fn alerts(input: &RuleInput) -> Vec<&'static str> {
        evaluate(NodeId(1), input, &AlertOptions::default()).iter().map(|condition| condition.alert).collect()
    }

    #[test]
    fn each_condition_triggers_only_its_own_alert() {
        let shard = |leader: Option<u32>, held| ShardView {
            shard: ShardId(0),
            leader: leader.map(NodeId),
            term: 1,
            held,
        };
        let with = |shard| NodeView { shards: vec![shard], ..NodeView::default() };
        let healthy = || RuleInput {
            health: health(&json!({})),
            view: with(shard(
                Some(1),
                Some(ShardStats { behind: [(NodeId(2), Some(10_000))].into(), ..ShardStats::default() }),
            )),
            host: HostStats {
                disk_free_bytes: Some(10),
                disk_total_bytes: Some(100),
                ..HostStats::default()
            },
            failed_logins: 30,
            drops: vec![drops(DropCause::SessionEnded, 0)],
            stuck_sessions: Vec::new(),
            ..RuleInput::default()
        };
        assert_eq!(alerts(&healthy()), [""; 0]);
        let behind = ShardStats { behind: [(NodeId(2), Some(10_001))].into(), ..ShardStats::default() };
        let full = FullestQueue { client: "a".into(), percent: 81 };
        let full = ShardStats { fullest: Some(full), ..ShardStats::default() };
        let observing = |changes: Value| RuleInput { health: health(&changes), ..healthy() };
        let cases = [
            ("node_down", observing(json!({ "reachable": [1] }))),
            ("no_quorum", observing(json!({ "groups": [{ "group": 0, "state": "no_quorum" }] }))),
            ("no_quorum", observing(json!({ "groups": [{ "group": 0, "state": "no_leader" }] }))),
            ("no_quorum", observing(json!({ "groups": [{ "group": u16::MAX, "state": "no_quorum" }] }))),
            ("node_problem", observing(json!({ "reachable": [1], "problems": [{ "node": 2 }] }))),
            ("node_problem", observing(json!({ "reachable": [1], "problems": [{ "node": 1 }] }))),
            ("messages_dropped", RuleInput { drops: vec![drops(DropCause::QueueFull, 1)], ..healthy() }),
            ("publishes_refused", RuleInput { drops: vec![drops(DropCause::Refused, 1)], ..healthy() }),
            ("session_stuck", RuleInput { stuck_sessions: vec!["a".to_owned(); 2], ..healthy() }),
            ("queue_locked", RuleInput { locked_queues: vec!["a".to_owned(); 2], ..healthy() }),
            ("recorder_absent", RuleInput { absent_recorders: vec!["a".to_owned(); 2], ..healthy() }),
            ("replica_behind", RuleInput { view: with(shard(Some(1), Some(behind))), ..healthy() }),
            ("queue_nearly_full", RuleInput { view: with(shard(Some(1), Some(full))), ..healthy() }),
            (
                "disk_nearly_full",
                RuleInput { host: HostStats { disk_free_bytes: Some(9), ..healthy().host }, ..healthy() },
            ),
            ("snapshot_damaged", RuleInput { damaged_snapshots: vec!["snapshot-1".into()], ..healthy() }),
            ("segment_damaged", RuleInput { damaged_segments: 1, ..healthy() }),
            ("segment_damaged", observing(json!({ "incomplete_copies": [1] }))),
            ("settings_differ", RuleInput { member_differences: vec!["rules".into()], ..healthy() }),
            ("disk_nearly_full", observing(json!({ "full_disks": [1] }))),
            ("clients_refused", RuleInput { quota_refusals: 1, ..healthy() }),
            ("failed_logins", RuleInput { failed_logins: 31, ..healthy() }),
        ];
        for (alert, input) in cases {
            assert_eq!(alerts(&input), [alert]);
        }
        let joining = observing(json!({ "members": [], "groups": [{ "group": 0, "state": "no_quorum" }] }));
        assert_eq!(alerts(&joining), [""; 0], "a node that has not joined reports no outages");
    }

    #[test]
    fn nearly_spent_disk_budget_names_the_largest_queue() {
        let texts = |percent: u8| {
            let queue = json!({ "client": "logger", "messages": 9, "bytes": 5 << 20 });
            let health = health(&json!({ "backlog": { "percent": percent, "largest_queue": queue } }));
            let conditions =
                evaluate(NodeId(1), &RuleInput { health, ..RuleInput::default() }, &AlertOptions::default());
            conditions.iter().map(|one| format!("{}: {}", one.alert, one.text)).collect::<String>()
        };
        assert_eq!(texts(80), "");
        assert!(texts(81).starts_with("queue_nearly_full: queued messages use 81 %"));
        assert!(texts(81).contains("client \"logger\", with 9 messages and 5 MiB"));
    }

    #[test]
    fn each_replica_that_is_behind_has_its_own_alert() {
        let behind = [(NodeId(1), Some(0)), (NodeId(2), Some(20_000)), (NodeId(3), Some(30_000))].into();
        let held = Some(ShardStats { behind, ..ShardStats::default() });
        let shard = ShardView { shard: ShardId(0), leader: Some(NodeId(1)), term: 1, held };
        let view = NodeView { shards: vec![shard], ..NodeView::default() };
        let conditions =
            evaluate(NodeId(1), &RuleInput { view, ..RuleInput::default() }, &AlertOptions::default());
        assert_eq!(conditions.iter().map(|one| &*one.about).collect::<Vec<_>>(), ["node 2", "node 3"]);
    }

    #[test]
    fn client_ids_are_escaped_and_truncated_in_alerts() {
        assert_eq!(quoted("pump-1.a_b 00:1f"), "\"pump-1.a_b 00:1f\"");
        assert_eq!(quoted("<!all>"), "\"\\u{3c}\\u{21}all\\u{3e}\"");
        assert_eq!(quoted("g/lab/+/ตู้เย็น/#"), "\"g/lab/+/ตู้เย็น/#\"");
        assert_eq!(quoted("ftp://a\u{202e}"), "\"ftp:\\u{2f}\\u{2f}a\\u{202e}\"");
        assert_eq!(quoted(&"é".repeat(65)), format!("\"{}\"...", "é".repeat(64)));
    }
}
