//! The difference between two revisions of the settings.

use super::{ChangeId, SettingKey, Settings};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The changes that update the settings to `revision` from any revision between `since` and `revision`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SettingsDelta {
    since: u64,
    revision: u64,
    /// Every key that has changed in between, with its value at `revision`.
    entries: Vec<(SettingKey, Option<Bytes>)>,
    recent: Vec<ChangeId>,
}

impl Settings {
    /// The sorted keys whose values differ from those in `earlier`, an older state of the same settings.
    ///
    /// The cost is proportional to the number of changed keys. All entries are compared only if the journal
    /// of changes is incomplete: after a full copy of the settings, or tens of thousands of changes.
    pub fn changed_keys<'s>(&'s self, earlier: &'s Settings) -> Vec<&'s str> {
        let differs = |key: &&str| self.get(key) != earlier.get(key);
        if let Some(keys) = self.keys_after(earlier.revision) {
            return keys.into_iter().map(|key| &**key).filter(differs).collect();
        }
        let stored = self.iter().filter(|(key, value)| earlier.get(key) != Some(value));
        let removed = earlier.iter().filter(|(key, _)| self.get(key).is_none());
        let mut keys: Vec<&str> = stored.chain(removed).map(|(key, _)| key).collect();
        keys.sort_unstable();
        keys
    }

    /// The changes after `revision`. `None` if they are no longer known.
    pub(crate) fn delta_since(&self, revision: u64) -> Option<SettingsDelta> {
        let keys = self.keys_after(revision)?.into_iter();
        let entries = keys.map(|key| (key.clone(), self.get(key).cloned())).collect();
        Some(SettingsDelta { since: revision, revision: self.revision, entries, recent: self.recent.clone() })
    }

    /// These settings after `delta`. `None` if the delta does not cover their revision.
    pub(crate) fn with_delta(&self, delta: &SettingsDelta) -> Option<Settings> {
        if !(delta.since..=delta.revision).contains(&self.revision) {
            return None;
        }
        let mut next = self.clone();
        if self.revision < delta.revision {
            for (key, value) in &delta.entries {
                next.set(key, value.as_ref());
            }
            next.journal.record(delta.revision, delta.entries.iter().map(|(key, _)| key.clone()).collect());
            (next.revision, next.recent) = (delta.revision, delta.recent.clone());
        }
        Some(next)
    }

    fn keys_after(&self, revision: u64) -> Option<Vec<&SettingKey>> {
        self.journal.keys_after(revision).filter(|_| revision <= self.revision)
    }
}

impl SettingsDelta {
    /// The total size of the keys and values.
    pub(crate) fn bytes(&self) -> usize {
        self.entries.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Bytes::len)).sum()
    }
}

/// Omits the values, which include password hashes.
impl fmt::Debug for SettingsDelta {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SettingsDelta")
            .field("since", &self.since)
            .field("revision", &self.revision)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use crate::base::format::{self, UNMARKED};
    use crate::base::rng::Rng;
    use crate::membership::settings::{Settings, SettingsChange};

    fn change(settings: &mut Settings, key: String, value: Option<u64>) {
        let entries = vec![(key, value.map(|value| value.to_string().into()))];
        settings.apply(&SettingsChange { expected_revision: None, entries }).expect("within the limit");
    }

    fn decoded(settings: &Settings) -> Settings {
        format::exactly(&format::encode_marked(UNMARKED, settings)).expect("the settings decode")
    }

    /// Few keys and values, so that keys often return to an earlier value.
    #[test]
    fn deltas_relayed_between_any_revisions_reproduce_the_settings() {
        let mut rng = Rng::from_seed(1);
        let (mut history, mut members) = (vec![Settings::default()], vec![Settings::default(); 4]);
        for _ in 0..2_000 {
            let value = rng.below(3).checked_sub(1);
            change(&mut members[0], format!("key/{}", rng.below(5)), value);
            history.push(members[0].clone());
            let (from, to) = (rng.below(4) as usize, rng.between(1, 3) as usize);
            let (source, earlier) = (members[from].clone(), members[to].clone());
            let Some(delta) = source.delta_since(earlier.revision().saturating_sub(rng.below(3))) else {
                assert!(source.revision() < earlier.revision());
                continue;
            };
            let Some(next) = earlier.with_delta(&delta) else {
                assert!(source.revision() < earlier.revision());
                continue;
            };
            assert_eq!(next, history[next.revision() as usize]);
            let whole = decoded(&next);
            assert_eq!(
                (next.bytes(), next.changed_keys(&earlier)),
                (whole.bytes(), whole.changed_keys(&earlier))
            );
            members[to] = next;
        }
    }

    #[test]
    fn delta_after_a_gap_is_refused() {
        let mut settings = Settings::default();
        (0..2).for_each(|value| change(&mut settings, "a".to_owned(), Some(value)));
        assert_eq!(
            Settings::default().with_delta(&settings.delta_since(1).expect("a recent revision")),
            None
        );
        assert_eq!(decoded(&settings).delta_since(1), None, "the journal is not stored");
    }

    #[test]
    fn journal_drops_its_oldest_revisions() {
        let mut settings = Settings::default();
        (0..100).for_each(|number| change(&mut settings, format!("{number:060000}"), Some(number)));
        assert_eq!(settings.delta_since(0), None);
        assert_eq!(settings.delta_since(50).expect("a recent revision").entries.len(), 50);
        assert_eq!(settings.changed_keys(&Settings::default()).len(), 100);
    }
}
