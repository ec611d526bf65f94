//! Turns silent topics into conditions. The core tracks the times of their messages.

use super::rules::quoted;
use broker_core::TopicName;
use broker_core::ids::ShardId;
use broker_core::internal::activity::{SilenceReport, SilenceRule, SilentTopic};
use broker_core::internal::alerts::{AlertScope, Alerter, Condition, Observation};
use broker_core::time::{Duration, Instant, WallTime};
use broker_core::view::health::Health;
use quorate_common::calendar::utc_string;
use quorate_common::duration;
use quorate_common::escape::plain;
use quorate_node::observability::alert_source::AlertMetricsSource;

const TOPIC_SILENT: &str = "topic_silent";
const MANY_TOPICS_SILENT: &str = "many_topics_silent";
/// Older knowledge of the members' messages could revive an alert that the others have resolved.
const KNOWLEDGE_AGE_MAX: Duration = Duration::from_secs(15);
/// The number of a topic's characters that the text of its alert shows.
const TOPIC_CHARACTERS_MAX: usize = 256;
/// The interval between two scans of the retained messages, unless the rules or the led shards change.
const SCAN_INTERVAL: Duration = Duration::from_secs(600);
/// The time in which the members exchange the records of recent messages.
const EXCHANGE_TIME: Duration = Duration::from_secs(10);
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

/// Adds the silent topics to `observation`.
pub(super) fn observe(
    node: &mut dyn AlertMetricsSource,
    alerter: &Alerter,
    uptime: Duration,
    observation: &mut Observation,
) {
    let now = node.now();
    let known = node.alert_inputs().messages_known_at.filter(|(_, at)| now < *at + KNOWLEDGE_AGE_MAX);
    let Some(((now_ms, _), silence)) = known.zip(node.silence()) else {
        return observation.undecided.extend([TOPIC_SILENT, MANY_TOPICS_SILENT]);
    };
    // A crash of all members can lose the record of a topic, which must not resolve its alert.
    for topic in alerter.firing_subjects(TOPIC_SILENT) {
        let is_filter = silence.rule_list().iter().any(|rule| rule.filter.as_str() == topic);
        if !is_filter && TopicName::parse(topic.into()).is_ok() {
            silence.on_copy(topic, UNKNOWN_MS);
        }
    }
    let SilenceReport { silent, unreported, latest_unreported } =
        silence.evaluate(now_ms, uptime.as_secs() * 1_000, &|topic| alerter.is_firing(TOPIC_SILENT, topic));
    observation.conditions.extend(silent.iter().map(|silent| condition(silent, now_ms)));
    observation.conditions.extend(latest_unreported.first().map(|latest| {
        let names = Vec::from_iter(latest_unreported.iter().map(|silent| quoted(&silent.topic))).join(", ");
        let text = format!(
            "{unreported} more topics are silent, beyond the limit on alerts; the latest are {names}. See \
             `quorate devices problems`, and retire old topics with `quorate topics forget`"
        );
        // Each newly silent topic raises the stage, so that retired sensors cannot hide it.
        let stage = latest.exceeded_ms();
        Condition {
            stage,
            scope: AlertScope::Cluster,
            ..Condition::new(MANY_TOPICS_SILENT, String::new(), text)
        }
    }));
}

/// The topics and filters that have an alert, and are still silent at the cluster time `now_ms`.
pub(crate) fn silent_topics(node: &mut dyn AlertMetricsSource, now_ms: u64) -> Vec<String> {
    let firing = node.alerter().iter().flat_map(|alerter| alerter.firing_subjects(TOPIC_SILENT));
    let firing = Vec::from_iter(firing.map(str::to_owned));
    let is_firing = |topic: &str| firing.iter().any(|other| other == topic);
    let silent = node.silence().map(|silence| silence.evaluate(now_ms, 0, &is_firing).silent);
    silent.into_iter().flatten().map(|silent| silent.topic.to_string()).collect()
}

fn condition(SilentTopic { topic, last_ms, after_ms }: &SilentTopic, now_ms: u64) -> Condition {
    let at_least = || format!("at least {}", duration::format(after_ms / 1_000));
    let (pause, last) = match *last_ms {
        Some(UNKNOWN_MS) => (at_least(), "the time of the last one is not known".to_owned()),
        Some(last_ms) => (
            duration::format(now_ms.saturating_sub(last_ms) / 1_000),
            format!("the last one came at {}", utc_string(WallTime::from_millis(last_ms))),
        ),
        None => (at_least(), "none was ever recorded, so check the filter".to_owned()),
    };
    // `{:?}` would also escape the vowel signs of many scripts.
    let escape = |character: char| match character {
        '\0'..=' ' | '"' | '\\' => character.escape_debug().to_string(),
        _ => character.to_string(),
    };
    let shown = String::from_iter(topic.chars().take(TOPIC_CHARACTERS_MAX).map(escape));
    let text = format!("no message on \"{}\" for {pause}; {last}", plain(&shown));
    Condition { scope: AlertScope::Cluster, ..Condition::new(TOPIC_SILENT, topic.to_string(), text) }
}
