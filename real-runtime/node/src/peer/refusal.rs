//! Reasons for refusing a handshake. Each has a wire code and a message that both sides log.

use std::fmt;

/// The reason why a node refuses the handshake of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Refusal {
    /// The other side uses an unsupported version of the link protocol.
    UnknownVersion,
    /// The other side is a member of a cluster with another name.
    OtherCluster,
    /// The dialler reached a different node than it expected.
    OtherNode,
    /// The dialler claims the acceptor's own node ID.
    SameNode,
    /// The dialler is not a member.
    NotMember,
    /// The other side is an outdated process: a higher boot epoch (restart counter) has already
    /// been seen from its node ID.
    OlderBootEpoch,
    /// The other side does not know the secret.
    WrongSecret,
    /// The invitation has expired.
    Expired,
}

/// Each refusal and its code.
const CODES: [(Refusal, u8); 8] = [
    (Refusal::UnknownVersion, 1),
    (Refusal::OtherCluster, 2),
    (Refusal::OtherNode, 3),
    (Refusal::SameNode, 4),
    (Refusal::NotMember, 5),
    (Refusal::OlderBootEpoch, 6),
    (Refusal::WrongSecret, 7),
    (Refusal::Expired, 8),
];

impl Refusal {
    /// The wire code of this refusal.
    pub(super) fn code(self) -> u8 {
        CODES.iter().find(|(refusal, _)| *refusal == self).expect("every refusal has a wire code").1
    }

    /// The refusal with this wire code, if this version knows it.
    pub(super) fn from_code(code: u8) -> Option<Self> {
        CODES.iter().find(|(_, known)| *known == code).map(|(refusal, _)| *refusal)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Refusal::UnknownVersion => {
                "the link protocol versions differ; run the same version of quorate on all members"
            }
            Refusal::OtherCluster => "the clusters have different names or architectures; correct `cluster.name`, `cluster.architecture` or `cluster.members`",
            Refusal::OtherNode => {
                "the node at this address has a different node ID; correct the addresses in `cluster.members`"
            }
            Refusal::SameNode => "both nodes have the same node ID; give each node its own `cluster.node`",
            Refusal::NotMember => {
                "the dialling node is not in the member list of the accepting node; add it with `quorate members join`"
            }
            Refusal::OlderBootEpoch => {
                "a newer boot epoch of the same node has already connected; run only one process with this node ID, on its latest data directory"
            }
            Refusal::Expired => "the invitation has expired; create a new one with `quorate invite`",
            Refusal::WrongSecret => "the cluster secrets differ; give all members the same `cluster.secret_file`",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{CODES, Refusal};

    #[test]
    fn codes_round_trip() {
        for (refusal, code) in CODES {
            assert_eq!((refusal.code(), Refusal::from_code(code)), (code, Some(refusal)));
        }
        assert_eq!((Refusal::from_code(0), Refusal::from_code(9)), (None, None));
    }
}
