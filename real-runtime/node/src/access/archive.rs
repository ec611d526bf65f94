//! The archive's policy in backups.

use super::SettingUpdate;
use broker_core::internal::admin::Settings;
use broker_core::internal::archive::ArchivePolicy;
use bytes::Bytes;

/// The policy among the settings of a backup.
pub fn policy_in(entries: &[(String, Bytes)]) -> Option<ArchivePolicy> {
    ArchivePolicy::decode(&entries.iter().find(|(key, _)| key == ArchivePolicy::KEY)?.1)
}

fn entry(policy: &ArchivePolicy) -> SettingUpdate {
    (ArchivePolicy::KEY.to_owned(), Some(policy.encode()))
}

/// The entry that restores a backup's policy. A target that has an archive keeps its data set, and gains the
/// backup's filters, retentions and deletions.
pub(super) fn restored(settings: &Settings, backup: &Bytes) -> Option<SettingUpdate> {
    let backup = ArchivePolicy::decode(backup)?;
    let Some(mut policy) = ArchivePolicy::of(settings).filter(|own| own.id != backup.id) else {
        return settings.get(ArchivePolicy::KEY).is_none().then(|| entry(&backup));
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
