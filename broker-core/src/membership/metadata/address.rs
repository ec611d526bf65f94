//! Changes of a member's address.
//!
//! The metadata remembers a member's former addresses, so that a driver can distinguish a stale
//! address in its configuration from a deliberate override.

use super::{ClusterMetadata, MemberChangeError, MemberState};
use crate::base::ids::NodeId;
use std::mem;

impl ClusterMetadata {
    /// The addresses that the member `node` had before its current address.
    pub fn former_addresses(&self, node: NodeId) -> impl Iterator<Item = &str> {
        self.former_addresses.get(&node).into_iter().flatten().map(String::as_str)
    }

    /// Sets the address of `node`. Returns whether the metadata has changed.
    pub(super) fn set_address(&mut self, node: NodeId, address: &str) -> Result<bool, MemberChangeError> {
        if self.members.get(&node).ok_or(MemberChangeError::Unknown(node))?.address == address {
            return Ok(false);
        }
        let mut staying = self.members.iter().filter(|(_, member)| member.standing != MemberState::Leaving);
        if let Some((other, _)) = staying.find(|(_, member)| member.address == address) {
            return Err(MemberChangeError::AddressTaken(*other));
        }
        let member = self.members.get_mut(&node).expect("the member exists");
        let former = self.former_addresses.entry(node).or_default();
        former.remove(address);
        former.insert(mem::replace(&mut member.address, address.to_owned()));
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::{ClusterMetadata, MemberChangeError, NodeId};
    use crate::base::feature_level::FeatureLevel;
    use crate::base::format::tests::{check_golden_bytes, check_golden_nested};
    use crate::membership::metadata::{Member, MemberChange, MetaOp};

    fn cluster(level: FeatureLevel) -> ClusterMetadata {
        let member = |(node, address)| (NodeId(node), Member::plain(NodeId(node), address));
        let mut metadata = ClusterMetadata::bootstrap(1, 1, [(1, "a"), (2, "b")].map(member).into());
        metadata.apply(&MetaOp::Raise { version: 1, level }).expect("the operation is valid");
        metadata
    }

    fn set(metadata: &mut ClusterMetadata, node: u32, address: &str) -> Result<(), MemberChangeError> {
        metadata
            .apply(&MetaOp::Change(MemberChange::Address { node: NodeId(node), address: address.to_owned() }))
    }

    #[test]
    fn address_change_is_idempotent_and_moves_no_replica() {
        let before = cluster(FeatureLevel::THIRD);
        let mut metadata = before.clone();
        for address in ["c", "c", "d", "a"] {
            assert_eq!(set(&mut metadata, 1, address), Ok(()));
            assert_eq!(metadata.members()[&NodeId(1)].address, address);
        }
        assert_eq!(metadata.version(), before.version() + 3);
        assert_eq!(metadata.former_addresses(NodeId(1)).collect::<Vec<_>>(), ["c", "d"]);
        assert_eq!(metadata.assignments(), before.assignments());
        assert!(metadata.is_at_rest());
    }

    #[test]
    fn refused_address_change_leaves_the_directory_unchanged() {
        for (level, node, address, refusal) in [
            (FeatureLevel::THIRD, 1, "b", MemberChangeError::AddressTaken(NodeId(2))),
            (FeatureLevel::THIRD, 3, "c", MemberChangeError::Unknown(NodeId(3))),
            (FeatureLevel::OWNED_SESSIONS, 1, "c", MemberChangeError::FixedAddresses),
        ] {
            let mut metadata = cluster(level);
            assert_eq!(set(&mut metadata, node, address), Err(refusal));
            assert_eq!(metadata, cluster(level));
        }
    }

    #[test]
    fn the_encodings_are_stable() {
        let mut changed = cluster(FeatureLevel::THIRD);
        set(&mut changed, 1, "c").expect("the address is free");
        assert_eq!(ClusterMetadata::decode(&changed.encode()).as_ref(), Ok(&changed));
        let decode = |bytes: &bytes::Bytes| ClusterMetadata::decode(bytes).ok();
        check_golden_bytes("Directory", decode, ClusterMetadata::encode, &[("address changed", changed)]);
        let change = MemberChange::Address { node: NodeId(1), address: "c".to_owned() };
        check_golden_nested("Change", &[("Address", change)]);
        let taken = MemberChangeError::AddressTaken(NodeId(2));
        check_golden_nested(
            "Refusal",
            &[("FixedAddresses", MemberChangeError::FixedAddresses), ("AddressTaken", taken)],
        );
    }
}
