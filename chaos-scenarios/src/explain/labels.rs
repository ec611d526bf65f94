//! The words that reports print for faults, protocol phases and coverage points.
//!
//! The internal names are keys in stored result files. This module maps the unclear ones to better labels.

const LABELS: [(&str, &str); 19] = [
    // Faults
    ("narrow road between nodes", "low bandwidth between nodes"),
    ("stranger", "takeover by another user"),
    // Protocol phases
    ("nothing of these", "none of these phases"),
    ("client away", "client offline"),
    ("node just up", "node just started"),
    ("leader just new", "leader just elected"),
    // Coverage points
    ("node stopped in order under traffic", "graceful shutdown under traffic"),
    ("client closed for its silence", "keep-alive timeout"),
    (
        "newer program went on with what an older one had written",
        "newer version recovered the data of an older one",
    ),
    (
        "lead handed over while publishes were not acknowledged",
        "leadership transfer with unacknowledged publishes",
    ),
    ("lead not taken over by who was asked", "leadership transfer failed"),
    ("link given up for its silence", "peer link timed out"),
    ("client turned away and served elsewhere", "client refused by one node and accepted by another"),
    ("gateway dropped although its process lived", "gateway lease expired while its process was running"),
    (
        "client dismissed because a shard cannot be reached",
        "client disconnected because a shard was unreachable",
    ),
    ("node switched off for good after it had left", "removed member shut down"),
    ("node heard of on another node", "$SYS report delivered through another node"),
    ("level rose while members were cut off from each other", "feature level raised during a partition"),
    ("member went down while the level rose", "member went down while the feature level was raised"),
];

/// The label that reports print for the fault, protocol phase or coverage point `name`. Usually `name`
/// itself.
pub(crate) fn label(name: &str) -> &str {
    LABELS.iter().find(|(key, _)| *key == name).map_or(name, |(_, label)| label)
}

#[cfg(test)]
mod tests {
    use super::LABELS;
    use chaos_checkers::coverage::PHASES;
    use chaos_checkers::coverage_points;
    use sim::scenario::FaultKind;

    #[test]
    fn every_label_belongs_to_an_existing_name() {
        let mut names = [FaultKind::names().as_slice(), &PHASES].concat();
        names.extend(coverage_points::names());
        names.extend(coverage_points::names_of_cluster());
        for (name, _) in LABELS {
            assert!(names.contains(&name), "no fault, phase or coverage point is named {name:?}");
        }
    }
}
