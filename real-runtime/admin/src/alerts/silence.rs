//! Turns silent topics into alerts. The core tracks and replicates their state.

use super::notifiers::AlertNotifiers;
use super::rules::quoted;
use broker_core::TopicName;
use broker_core::ids::ShardId;
use broker_core::internal::activity::{SilenceChanges, SilenceRule, SilentTopic};
use broker_core::time::{Duration, Instant, WallTime};
use broker_core::view::health::Health;
use quorate_common::admin_types::node::{Alert, AlertState};
use quorate_common::calendar::utc_string;
use quorate_common::duration;
use quorate_common::escape::plain;
use quorate_node::observability::alert_tracker::{AlertMetricsSource, Condition};

/// The interval between two scans of the retained messages, unless the rules or the led shards change.
const SCAN_INTERVAL: Duration = Duration::from_secs(600);
/// The time in which the members exchange the records of recent messages.
const EXCHANGE_TIME: Duration = Duration::from_secs(10);
/// The longest time after its start in which a node fires no alert for a silent topic.
const STARTUP_GRACE_MAX: Duration = Duration::from_secs(120);
/// Stands for the time of a retained message that no member has a record of. Any recorded time replaces it.
const UNKNOWN_MS: u64 = 0;

/// Makes the rules watch the topics that are known only from their retained messages, as after a restore or for
/// a rule that is added after a restart.
#[derive(Default)]
pub(super) struct RetainedScan {
    /// The rules and the led shards at the last scan.
    scanned: (Vec<SilenceRule>, Vec<ShardId>),
    scanned_at: Instant,
    /// The topics of the last scan. They wait, because another member may be about to report their messages.
    found: Vec<TopicName>,
}

impl RetainedScan {
    pub(super) fn advance(&mut self, node: &mut dyn AlertMetricsSource, health: &Health) {
        let (now, Some(silence)) = (node.now(), node.silence()) else { return };
        let age = now.saturating_since(self.scanned_at);
        let rules = silence.rule_list().to_vec();
        if age >= EXCHANGE_TIME {
            std::mem::take(&mut self.found)
                .iter()
                .for_each(|topic| silence.on_copy(topic.as_str(), UNKNOWN_MS));
        }
        let led = health.shards().filter(|shard| shard.leader == Some(health.node)).map(|shard| shard.group);
        let current = (rules, led.collect());
        if self.found.is_empty() && (current != self.scanned || age >= SCAN_INTERVAL) {
            self.found = current.0.iter().flat_map(|rule| node.retained_topics(&rule.filter)).collect();
            (self.scanned, self.scanned_at) = (current, now);
        }
    }
}

/// Updates the node's list of silence alerts. Returns the notifications that this node must send, those that
/// it has resent, and the condition for the topics beyond the limit of alerts.
pub(super) fn update(
    node: &mut dyn AlertMetricsSource,
    notifiers: &mut AlertNotifiers,
    uptime: Duration,
) -> (Vec<Alert>, Vec<Alert>, Option<Condition>) {
    let known_ms = node.alert_routing().silence_known_ms;
    let Some(silence) = node.silence() else { return (Vec::new(), Vec::new(), None) };
    silence.confirm_sent(&|topic| !notifiers.is_queued(&alert(topic)));
    let SilenceChanges { fired, resent, resolved, unreported, latest_unreported } =
        known_ms.map(|now_ms| silence.evaluate(now_ms, uptime.as_secs() * 1_000)).unwrap_or_default();
    let active = silence.active().map(alert).collect();
    node.alert_tracker().set_replicated(active, known_ms.is_some());
    let resent = Vec::from_iter(resent.into_iter().map(alert).chain(node.alert_tracker().take_overwritten()));
    resent.iter().for_each(|alert| notifiers.notify(alert));
    let resolved = resolved.into_iter().map(alert).map(|alert| Alert {
        state: AlertState::Resolved,
        text: format!("resolved: {}", alert.text),
        ..alert
    });
    let overflow = latest_unreported.first().map(|latest| {
        let names = Vec::from_iter(latest_unreported.iter().map(|silent| quoted(&silent.topic))).join(", ");
        let text = format!(
            "{unreported} more topics are silent, beyond the limit on alerts; the latest are {names}. See \
             `quorate devices problems`, and retire old topics with `quorate topics forget`"
        );
        // Each newly silent topic raises the stage, so that retired sensors cannot hide it.
        Condition { stage: latest.fired_ms, ..Condition::new("many_topics_silent", String::new(), text) }
    });
    (fired.into_iter().map(alert).chain(resolved).collect(), resent, overflow)
}

/// Whether the alert for `topic` is active, or the node has not run for long enough to fire it again.
pub(super) fn may_hold(node: &mut dyn AlertMetricsSource, topic: &str) -> bool {
    let uptime = node.now().saturating_since(Instant::ZERO);
    node.silence().is_some_and(|silence| {
        silence.active().any(|silent| *silent.topic == *topic)
            || silence
                .rules()
                .any(|(rule, _)| uptime < Duration::from_millis(rule.after_ms).min(STARTUP_GRACE_MAX))
    })
}

fn alert(SilentTopic { topic, last_ms, fired_ms, after_ms }: SilentTopic) -> Alert {
    let last = match last_ms {
        Some(UNKNOWN_MS) => "the last one is the topic's retained message".to_owned(),
        Some(last_ms) => format!("the last one came at {}", utc_string(WallTime::from_millis(last_ms))),
        None => "none was ever recorded, so check the filter".to_owned(),
    };
    // `{:?}` would also escape the vowel signs of many scripts.
    let escape = |character: char| match character {
        '\0'..=' ' | '"' | '\\' => character.escape_debug().to_string(),
        _ => character.to_string(),
    };
    let shown = String::from_iter(topic.chars().map(escape));
    Alert {
        alert: "topic_silent".to_owned(),
        text: format!(
            "no message on \"{}\" for {}; {last}",
            plain(&shown),
            duration::format(after_ms / 1_000)
        ),
        about: topic.to_string(),
        state: AlertState::Active,
        since_ms: fired_ms,
    }
}
