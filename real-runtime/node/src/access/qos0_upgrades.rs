//! The replicated topic filters that extend `messages.upgrade_qos0`.

use super::SettingUpdate;
use super::stored::encode;
use broker_core::TopicFilter;
use broker_core::internal::admin::Settings;

const PREFIX: &str = "upgrade-qos0/";

pub fn filters(settings: &Settings) -> Vec<TopicFilter> {
    let keys = settings.with_prefix(PREFIX).map(|(key, _)| key);
    keys.filter_map(|key| TopicFilter::parse(&key.strip_prefix(PREFIX)?.into()).ok()).collect()
}

/// The entry that adds or removes `filter`.
pub fn entry(filter: &TopicFilter, is_upgraded: bool) -> SettingUpdate {
    (format!("{PREFIX}{}", filter.as_str()), is_upgraded.then(|| encode(&true)))
}
