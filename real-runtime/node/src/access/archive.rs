//! The replicated policy of the archive.

use super::SettingUpdate;
use super::stored::{decode, encode};
use broker_core::ids::NodeId;
use broker_core::internal::admin::Settings;
use broker_core::internal::base::ids::ARCHIVE_STOPPED_PREFIX;
use bytes::Bytes;
use quorate_common::admin_types::archive::ArchivePolicy;

pub(super) const KEY: &str = "archive";

/// The policy, if the cluster has an archive.
pub fn policy(settings: &Settings) -> Option<ArchivePolicy> {
    decode(KEY, settings.get(KEY)?)
}

/// The policy among the settings of a backup.
pub fn policy_in(entries: &[(String, Bytes)]) -> Option<ArchivePolicy> {
    decode(KEY, &entries.iter().find(|(key, _)| key == KEY)?.1)
}

pub fn entry(policy: &ArchivePolicy) -> SettingUpdate {
    (KEY.to_owned(), Some(encode(policy)))
}

/// Whether the queue of the copy of `node` counts as full, because that copy has no disk space.
pub fn is_stopped(settings: &Settings, node: NodeId) -> bool {
    settings.get(&stopped_entry(node, true).0).is_some()
}

/// The entry that sets [`is_stopped`].
pub fn stopped_entry(node: NodeId, is_stopped: bool) -> SettingUpdate {
    (format!("{ARCHIVE_STOPPED_PREFIX}{node}"), is_stopped.then(|| encode(&true)))
}

/// The entry that restores a backup's policy. A target that has an archive keeps its data set, and gains the
/// backup's filters, retentions and deletions.
pub(super) fn restored(settings: &Settings, backup: &Bytes) -> Option<SettingUpdate> {
    let backup: ArchivePolicy = decode(KEY, backup)?;
    let Some(mut policy) = policy(settings).filter(|own| own.id != backup.id) else {
        return settings.get(KEY).is_none().then(|| entry(&backup));
    };
    for filter in backup.filters {
        policy.removed_filters.retain(|removed| *removed != filter.filter);
        match policy.filters.iter_mut().find(|own| own.filter == filter.filter) {
            Some(own) => {
                own.keep_s = filter.keep_s;
                own.overrides_wider = filter.overrides_wider;
            }
            None => policy.filters.push(filter),
        }
    }
    for rule in backup.removed_retentions {
        if !policy.removed_retentions.contains(&rule) {
            policy.removed_retentions.push(rule);
        }
    }
    for deletion in backup.deletions {
        if !policy.deletions.contains(&deletion) {
            policy.deletions.push(deletion);
        }
    }
    // A later time would at once delete readings that the backup's retention had still kept.
    policy.retention_ms = policy.retention_ms.min(backup.retention_ms);
    Some(entry(&policy))
}
