//! Varies the placement of topics and sessions from seed to seed.
//!
//! A hash of a name selects its shard, and so its leader. With fixed names, all seeds would share one
//! placement, and a confidence interval would omit what is often the largest source of variance.

use super::layout::Experiment;
use sim::history::Subscription;
use sim::scenario::{Action, FaultKind, OperatorCommand};

impl Experiment {
    /// Appends the seed to each client identifier, and to the first level of each topic and filter. The same
    /// filters match the same topics afterwards. Seed 0 keeps the names.
    pub(crate) fn vary_placement(&mut self) {
        let (seed, scenario) = (self.scenario.seed, &mut self.scenario);
        if seed == 0 {
            return;
        }
        for client in scenario.clients.iter_mut().filter(|client| !client.client_id.is_empty()) {
            client.client_id += &format!("-{seed}");
        }
        // A bridge's prefix moves the first level of a topic.
        if scenario.faults.iter().any(|fault| matches!(fault.kind, FaultKind::BridgeRules { .. })) {
            return;
        }
        let rename = |topic: &mut String| *topic = salted(topic, seed);
        let rename_filter = |it: &mut Subscription| it.filter = salted(&it.filter, seed).into();
        for client in &mut scenario.clients {
            client.will.iter_mut().for_each(|will| rename(&mut will.topic));
            if let Some(workload) = &mut client.workload {
                workload.topics.iter_mut().for_each(rename);
                workload.subscriptions.iter_mut().for_each(rename_filter);
            }
        }
        for step in &mut scenario.steps {
            match &mut step.action {
                Action::Publish(publish) => rename(&mut publish.topic),
                Action::Subscribe { filters, .. } => filters.iter_mut().for_each(rename_filter),
                Action::Unsubscribe { filters } => filters.iter_mut().for_each(rename),
                _ => {}
            }
        }
        for fault in &mut scenario.faults {
            if let FaultKind::Admin { command, .. } = &mut fault.kind
                && let OperatorCommand::Publish { topic, .. } | OperatorCommand::DeleteRetained(topic) =
                    command
            {
                rename(topic);
            }
        }
        scenario.acl.iter_mut().flat_map(|list| &mut list.rules).for_each(|rule| rename(&mut rule.filter));
    }
}

pub(super) fn salted(topic: &str, seed: u64) -> String {
    if let Some((group, filter)) = topic.strip_prefix("$share/").and_then(|rest| rest.split_once('/')) {
        return format!("$share/{group}/{}", salted(filter, seed));
    }
    let (first, rest) = topic.split_at(topic.find('/').unwrap_or(topic.len()));
    if seed == 0 || first.starts_with(['+', '#', '$']) {
        topic.to_owned()
    } else {
        format!("{first}-{seed}{rest}")
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn wildcards_and_reserved_levels_keep_their_meaning() {
        let salted =
            ["a", "a/+/b", "/a", "+/a", "#", "$SYS/a", "$share/g/a/#"].map(|it| super::salted(it, 7));
        assert_eq!(salted, ["a-7", "a-7/+/b", "-7/a", "+/a", "#", "$SYS/a", "$share/g/a-7/#"]);
    }
}
