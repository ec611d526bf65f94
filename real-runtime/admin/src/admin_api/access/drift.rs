//! Compares the files and security settings of the members, for the alert `settings_differ`.

use super::calls::GetSecurityDigests;
use crate::admin_api::state::ApiServer;
use broker_core::ids::NodeId;
use quorate_common::noun::plural;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;

const COMPARISON_INTERVAL: Duration = Duration::from_secs(5);

/// Periodically compares the members' security settings, and stores the differences in the local node for its
/// alerts. Members that do not respond are left out.
pub(super) async fn watch(server: Rc<ApiServer>) {
    loop {
        sleep(COMPARISON_INTERVAL).await;
        let responses = server.cluster.call_all(&GetSecurityDigests).await;
        let digests = responses.into_iter().filter_map(|(node, digests)| Some((node, digests.ok()?)));
        server.cluster.node().borrow_mut().set_member_differences(differences(digests));
    }
}

/// Describes each setting that differs between members, and which nodes share each of its values.
fn differences(members: impl IntoIterator<Item = (NodeId, BTreeMap<String, String>)>) -> Vec<String> {
    let mut settings: BTreeMap<String, BTreeMap<String, Vec<NodeId>>> = BTreeMap::new();
    for (node, digests) in members {
        for (name, digest) in digests {
            settings.entry(name).or_default().entry(digest).or_default().push(node);
        }
    }
    let describe = |(name, groups): (String, BTreeMap<String, Vec<NodeId>>)| {
        let mut groups: Vec<Vec<NodeId>> = groups.into_values().collect();
        groups.sort();
        let groups: Vec<String> = groups.iter().map(|group| node_list(group)).collect();
        format!("{name} ({})", groups.join(" versus "))
    };
    settings.into_iter().filter(|(_, groups)| groups.len() > 1).map(describe).collect()
}

pub(in crate::admin_api) fn node_list(nodes: &[NodeId]) -> String {
    let ids: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    format!("{} {}", plural(ids.len() as u64, "node"), ids.join(", "))
}

#[cfg(test)]
mod tests {
    use super::{NodeId, differences};

    #[test]
    fn only_settings_with_several_values_are_reported() {
        let member = |node, digests: &[(&str, &str)]| {
            (NodeId(node), digests.iter().map(|(name, digest)| ((*name).into(), (*digest).into())).collect())
        };
        let members = [
            member(1, &[("a", "z"), ("b", "x")]),
            member(2, &[("a", "y"), ("b", "x")]),
            member(3, &[("a", "z"), ("b", "x"), ("of a newer version", "x")]),
        ];
        assert_eq!(differences(members), ["a (nodes 1, 3 versus node 2)"]);
    }
}
