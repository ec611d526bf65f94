//! The responses of several members to one request.

use broker_core::ids::NodeId;

/// One response for each member, sorted by node ID. This is a `Vec` to save compile time: a `BTreeMap` would
/// be monomorphized for each of the many response types.
pub(crate) struct MemberResponses<T>(Vec<(NodeId, T)>);

impl<T> MemberResponses<T> {
    pub(super) fn new() -> Self {
        MemberResponses(Vec::new())
    }

    /// Adds the response of `node`, which must not have an entry yet.
    pub(super) fn insert(&mut self, node: NodeId, response: T) {
        let index = self.0.iter().take_while(|(other, _)| *other < node).count();
        self.0.insert(index, (node, response));
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn get(&self, node: &NodeId) -> Option<&T> {
        self.iter().find_map(|(other, response)| (other == node).then_some(response))
    }

    pub(super) fn contains_key(&self, node: &NodeId) -> bool {
        self.get(node).is_some()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&NodeId, &T)> {
        self.0.iter().map(|(node, response)| (node, response))
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|(_, response)| response)
    }

    pub(super) fn into_values(self) -> impl Iterator<Item = T> {
        self.0.into_iter().map(|(_, response)| response)
    }
}

impl<T> IntoIterator for MemberResponses<T> {
    type Item = (NodeId, T);
    type IntoIter = std::vec::IntoIter<(NodeId, T)>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<T> FromIterator<(NodeId, T)> for MemberResponses<T> {
    fn from_iter<I: IntoIterator<Item = (NodeId, T)>>(items: I) -> Self {
        let mut responses = MemberResponses::new();
        for (node, response) in items {
            responses.insert(node, response);
        }
        responses
    }
}

#[cfg(test)]
mod tests {
    use super::{MemberResponses, NodeId};

    #[test]
    fn responses_are_ordered_by_node_and_not_by_arrival() {
        let responses: MemberResponses<u32> = [2, 3, 1].into_iter().map(|id| (NodeId(id), id * 10)).collect();
        assert_eq!((responses.get(&NodeId(3)), responses.get(&NodeId(4))), (Some(&30), None));
        assert_eq!(responses.into_values().collect::<Vec<_>>(), [10, 20, 30]);
    }
}
