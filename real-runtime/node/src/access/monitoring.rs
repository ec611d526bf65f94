//! The replicated silence rules, and the switch for the presence topics.

use super::SettingUpdate;
use super::stored::{decode, encode};
use broker_core::TopicFilter;
use broker_core::internal::activity::SilenceRule;
use broker_core::internal::admin::Settings;
use serde::{Deserialize, Serialize};

const SILENCE_PREFIX: &str = "silence/";
const PRESENCE_KEY: &str = "presence-topics";

/// A silence rule without its filter, which is in the key.
#[derive(Debug, Serialize, Deserialize)]
struct StoredSilenceRule {
    after_s: u64,
    /// The time from which silence counts, as Unix time.
    since_ms: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    except: Vec<String>,
}

pub fn silence_rules(settings: &Settings) -> Vec<SilenceRule> {
    settings.with_prefix(SILENCE_PREFIX).filter_map(|(key, value)| decode_rule(key, value)).collect()
}

/// The silence rule in a setting, if it is one.
pub fn decode_rule(key: &str, value: &[u8]) -> Option<SilenceRule> {
    let parse = |text: &str| TopicFilter::parse(&text.into()).ok();
    let filter = parse(key.strip_prefix(SILENCE_PREFIX)?)?;
    let StoredSilenceRule { after_s, since_ms, except } = decode(key, value)?;
    let except = except.iter().filter_map(|text| parse(text)).collect();
    Some(SilenceRule { filter, except, after_ms: after_s.saturating_mul(1_000), since_ms })
}

/// The entry that sets or removes the rule for `filter`.
pub fn silence_entry(filter: &TopicFilter, rule: Option<&SilenceRule>) -> SettingUpdate {
    let stored = rule.map(|rule| StoredSilenceRule {
        after_s: rule.after_ms / 1_000,
        since_ms: rule.since_ms,
        except: rule.except.iter().map(|filter| filter.as_str().to_owned()).collect(),
    });
    (format!("{SILENCE_PREFIX}{}", filter.as_str()), stored.as_ref().map(encode))
}

pub fn has_presence_topics(settings: &Settings) -> bool {
    settings.get(PRESENCE_KEY).is_some()
}

pub fn presence_entry(is_enabled: bool) -> SettingUpdate {
    (PRESENCE_KEY.to_owned(), is_enabled.then(|| encode(&true)))
}
