//! Counts the acknowledged messages that a run loses without violating an invariant, so that a passing
//! verdict does not hide them.

use crate::coverage::{Coverage, LOSSES_KEY};
use crate::model::{Missing, Model};
use std::collections::BTreeMap;

/// Stores the number of missing deliveries in `coverage`, by their exemption. `limitation` is the known
/// limitation of the architecture that has excused a violation of `AckOwned`, if any.
pub fn count(model: &Model<'_>, limitation: Option<&str>, coverage: &mut Coverage) {
    let mut losses = BTreeMap::new();
    for owed in &model.owed {
        let exemption = match (owed.missing, model.ground.forgetful().or(limitation)) {
            (Missing::Excused(_, reason), _) => format!("the broker reported a drop: {}", reason.name()),
            (Missing::Silently, Some(exemption)) => exemption.to_owned(),
            (Missing::Silently, None) if owed.excusable => {
                "the message may have expired, or be forbidden or too large".to_owned()
            }
            (Missing::No | Missing::Silently, _) => continue,
        };
        // A message counts once for each session or group, however many subscriptions match.
        losses.insert((owed.tag, owed.group.as_deref().ok_or(owed.life)), exemption);
    }
    for exemption in losses.into_values() {
        *coverage.faults.entry(LOSSES_KEY.to_owned()).or_default().entry(exemption).or_default() += 1;
    }
}

/// Lists the losses that `coverage` holds, a line for each exemption. The text is empty without losses.
pub fn describe(coverage: &Coverage) -> String {
    let Some(losses) = coverage.faults.get(LOSSES_KEY) else { return String::new() };
    let lines = losses.iter().map(|(exemption, count)| format!("{count:>8}  {exemption}\n"));
    format!(
        "exempt losses (acknowledged messages that a subscriber never received):\n{}",
        String::from_iter(lines)
    )
}
