//! Limits the number of alerts for values, so that one wrong rule or one power failure floods nobody.

use std::collections::BTreeMap;

/// The maximum number of firing alerts, and of past excursions that are notified.
const ALERTS_MAX: usize = 100;

/// The alert, the subject and the start of an excursion.
pub(super) type ExcursionKey = (&'static str, String, i64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Violating,
    Recovering,
    Past,
}

/// Remembers which excursions were summarized. Their recovery must not be notified when the others make room.
#[derive(Default)]
pub(super) struct AlertQuota(BTreeMap<ExcursionKey, (Phase, bool)>);

impl AlertQuota {
    /// Returns for each of the `excursions` whether it gets an alert of its own. Each has whether its alert is firing.
    /// Unless the list `is_complete`, absent excursions are remembered.
    pub(super) fn admit(
        &mut self,
        excursions: &[(ExcursionKey, Phase, bool)],
        is_complete: bool,
    ) -> Vec<bool> {
        let former = if is_complete { std::mem::take(&mut self.0) } else { self.0.clone() };
        let mut current =
            excursions.iter().filter(|(_, phase, is_firing)| *phase != Phase::Past && *is_firing).count();
        let mut past = former.values().filter(|it| **it == (Phase::Past, true)).count();
        let decide = |(key, phase, is_firing): &(ExcursionKey, Phase, bool)| {
            let count = if *phase == Phase::Past { &mut past } else { &mut current };
            let is_own = match (phase, former.get(key)) {
                (Phase::Past, Some((Phase::Past, is_own))) => *is_own,
                _ if *is_firing => true,
                (Phase::Recovering | Phase::Past, Some((_, false))) => false,
                _ => {
                    *count += 1;
                    *count <= ALERTS_MAX
                }
            };
            self.0.insert(key.clone(), (*phase, is_own));
            is_own
        };
        excursions.iter().map(decide).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{AlertQuota, Phase};
    use std::ops::Range;

    #[test]
    fn a_summarized_excursion_gets_an_alert_only_while_it_is_still_bad() {
        let mut quota = AlertQuota::default();
        let mut admit = |groups: &[(Range<i64>, Phase, bool)]| {
            let expand = |(ids, phase, is_firing): (Range<i64>, _, _)| {
                ids.map(move |id| (("", String::new(), id), phase, is_firing))
            };
            let excursions = Vec::from_iter(groups.iter().cloned().flat_map(expand));
            let own = excursions.iter().zip(quota.admit(&excursions, true)).filter(|(_, is_own)| *is_own);
            Vec::from_iter(own.map(|((key, ..), _)| key.2))
        };
        assert_eq!(admit(&[(0..300, Phase::Violating, false)]), Vec::from_iter(0..100));
        let reordered = [(100..300, Phase::Violating, false), (0..100, Phase::Violating, true)];
        assert_eq!(admit(&reordered), Vec::from_iter(0..100));
        let ending = [
            (0..100, Phase::Past, true),
            (100..101, Phase::Violating, false),
            (101..300, Phase::Recovering, false),
        ];
        assert_eq!(admit(&ending), Vec::from_iter(0..101));
        assert_eq!(admit(&[(101..300, Phase::Past, false)]), [0; 0]);
        assert_eq!(admit(&[(300..500, Phase::Past, false)]), Vec::from_iter(300..400));
        assert_eq!(admit(&[(400..500, Phase::Past, false)]), [0; 0]);
    }
}
