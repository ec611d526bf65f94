//! A new machine joins with a token: `quorate invite` makes it where the authority's key is, and
//! `quorate join` uses it on the new machine.
//!
//! ```text
//!   quorate invite                      quorate join                            a member
//!     signs a certificate  ── token ──►   folder with the certificate
//!     key = HMAC(secret, end)             proves that it has the key ──────────►  end not passed?
//!                                         ◄── the secret, passwords, settings, over TLS
//!                                         makes a dry run of its start
//!                                         asks to be taken in, as an operator ─►
//!                                         serves
//! ```
//!
//! The token does not have the cluster's secret. Members make its key anew from the secret and the
//! end that it names, so they need not remember invitations.

mod invite;
mod join;
pub(crate) mod revocations;
pub(crate) mod settings;

pub use invite::{InviteArgs, invite};
pub(crate) use join::join_in_place_of;
pub use join::{JoinArgs, join};

use crate::address::{Address, Host};
use crate::prepare::Ports;
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use std::time::SystemTime;

/// The beginning of each token, with the version of what follows.
const MARK: &str = "quorate1-";

/// What a token holds.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Token {
    /// Until when members accept it, in seconds since 1970.
    until_s: u64,
    /// Proves to members that it comes from somebody who knows the secret.
    key: Vec<u8>,
    /// `cluster.name`.
    cluster: String,
    shards: u16,
    replicas: u8,
    /// Members that can be asked.
    members: Vec<(u32, Address)>,
    /// Those of the member whose configuration was at hand.
    ports: Ports,
    /// The new machine, as its certificate names it.
    host: String,
    /// The authority's certificate, and the new machine's with its key, in PEM.
    authority: String,
    certificate: String,
    certificate_key: String,
}

impl Token {
    fn encode(&self) -> String {
        let bytes = postcard::to_allocvec(self).expect("encoding into memory does not fail");
        format!("{MARK}{}", BASE64_URL_SAFE_NO_PAD.encode(bytes))
    }

    fn decode(text: &str) -> Option<Self> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text.trim().strip_prefix(MARK)?).ok()?;
        postcard::take_from_bytes(&bytes).ok().filter(|(_, rest)| rest.is_empty()).map(|(token, _)| token)
    }

    fn host(&self) -> Option<Host> {
        self.host.parse().ok()
    }
}

/// Seconds since 1970.
fn now_s() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests {
    use super::{Ports, Token};

    #[test]
    fn a_token_comes_back_as_it_was_and_damaged_not_at_all() {
        let token = Token {
            until_s: 7,
            key: vec![1; 32],
            cluster: "lab".to_owned(),
            shards: 16,
            replicas: 3,
            members: vec![(1, "broker-1.lab:7001".parse().expect("an address"))],
            ports: Ports { clients: 8883, members: 7001, monitoring: 9883 },
            host: "192.0.2.8".to_owned(),
            authority: "a".repeat(600),
            certificate: "c".repeat(700),
            certificate_key: "k".repeat(240),
        };
        let text = token.encode();
        assert!(text.len() < 4_000, "a terminal takes no longer line");
        assert!(Token::decode(&format!(" {text}\n")).is_some_and(|decoded| decoded == token));
        for wrong in ["", "quorate1-", &text[1..], &text[..text.len() - 4], &format!("{text}AAAA")] {
            assert!(Token::decode(wrong).is_none(), "{wrong}");
        }
    }
}
