//! The invitation token and its text encoding.

use crate::commands::prepare::Ports;
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use broker_core::ids::NodeId;
use broker_core::internal::base::collect::CollectBTree as _;
use quorate_common::address::{Address, Host};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::SystemTime;

/// The prefix of every token, including the format version.
const PREFIX: &str = "quorate1-";

/// The contents of an invitation token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InvitationToken {
    /// Expiry time, in seconds since the Unix epoch.
    pub(crate) expires_at_s: u64,
    /// The key with which the joining node authenticates to the members. It is derived from the
    /// cluster secret, which proves that the issuer of the token knows that secret.
    pub(crate) key: Vec<u8>,
    /// The value of `cluster.name`.
    pub(crate) cluster: String,
    pub(crate) shards: u16,
    pub(crate) replicas: u8,
    /// The node IDs and addresses of members to contact.
    pub(crate) members: Vec<(u32, Address)>,
    /// The ports for the new node, copied from an existing member's configuration.
    pub(crate) ports: Ports,
    /// The host name or IP address of the joining node, as it appears in the node's certificate.
    pub(crate) host: String,
    /// The CA certificate in PEM. The next two fields hold the new host's certificate and key.
    pub(crate) ca_certificate: String,
    pub(crate) certificate: String,
    pub(crate) certificate_key: String,
}

impl InvitationToken {
    pub(crate) fn encode(&self) -> String {
        let bytes = postcard::to_allocvec(self).expect("serializing to a Vec cannot fail");
        format!("{PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(bytes))
    }

    pub(crate) fn decode(text: &str) -> Option<Self> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text.trim().strip_prefix(PREFIX)?).ok()?;
        postcard::take_from_bytes(&bytes).ok().filter(|(_, rest)| rest.is_empty()).map(|(token, _)| token)
    }

    pub(crate) fn member_addresses(&self) -> BTreeMap<NodeId, Address> {
        self.members.iter().map(|(node, address)| (NodeId(*node), address.clone())).collect_btree()
    }

    pub(crate) fn host(&self) -> Option<Host> {
        self.host.parse().ok()
    }
}

/// The current time in seconds since the Unix epoch.
pub(crate) fn now_s() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests {
    use super::{InvitationToken, Ports};

    #[test]
    fn token_round_trips_and_damaged_tokens_are_rejected() {
        let token = InvitationToken {
            expires_at_s: 7,
            key: vec![1; 32],
            cluster: "lab".to_owned(),
            shards: 16,
            replicas: 3,
            members: vec![(1, "broker-1.lab:7001".parse().expect("an address"))],
            ports: Ports { clients: 8883, members: 7001, monitoring: 9883 },
            host: "192.0.2.8".to_owned(),
            ca_certificate: "a".repeat(600),
            certificate: "c".repeat(700),
            certificate_key: "k".repeat(240),
        };
        let text = token.encode();
        assert!(text.len() < 4_000, "the token must fit in one line of terminal input");
        assert!(InvitationToken::decode(&format!(" {text}\n")).is_some_and(|decoded| decoded == token));
        for damaged in ["", "quorate1-", &text[1..], &text[..text.len() - 4], &format!("{text}AAAA")] {
            assert!(InvitationToken::decode(damaged).is_none(), "{damaged}");
        }
    }
}
