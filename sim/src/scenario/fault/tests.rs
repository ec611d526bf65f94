use super::FaultKind;
use crate::history::ClientIndex;
use broker_core::ids::NodeId;
use std::collections::BTreeSet;

#[test]
fn keywords_are_distinct() {
    let mut keywords = BTreeSet::new();
    for kind in FaultKind::placeholders() {
        assert!(keywords.insert(kind.keyword()), "{kind:?} repeats a keyword");
    }
}

#[test]
fn a_fault_with_a_node_or_client_declares_that_target() {
    let (node, client) = (format!("{:?}", NodeId(1)), format!("{:?}", ClientIndex(0)));
    for kind in FaultKind::placeholders() {
        let fields = format!("{kind:?}");
        assert_eq!(kind.client().is_some(), fields.contains(&client), "{fields}");
        assert_eq!(kind.among(&[NodeId(2)]).is_none(), fields.contains(&node), "{fields}");
    }
}

#[test]
fn a_smaller_cluster_shortens_node_lists_and_drops_faults_of_missing_nodes() {
    let [a, b, c] = [1, 2, 3].map(NodeId);
    let partition = |groups| FaultKind::Partition { groups };
    assert_eq!(partition(vec![vec![a, b], vec![c]]).among(&[a]), Some(partition(vec![vec![a], vec![]])));
    let bridge = |half| FaultKind::Bridge { bridge: a, half };
    assert_eq!(bridge(vec![b, c]).among(&[a, b]), Some(bridge(vec![b])));
    assert_eq!(bridge(vec![b]).among(&[b, c]), None);
    assert_eq!(FaultKind::PeerReset { a, b }.among(&[a, c]), None);
}

#[test]
fn every_fault_with_a_client_can_move_to_another_client() {
    let other = ClientIndex(7);
    for kind in FaultKind::placeholders() {
        assert_eq!(kind.clone().at_client(other).client(), kind.client().map(|_| other), "{kind:?}");
    }
}
