//! SUBSCRIBE and UNSUBSCRIBE requests of a client, before they get a packet identifier.

use crate::history::{Packet, Subscribe, Subscription, Unsubscribe, Version};
use crate::scenario::StepId;
use bytestring::ByteString;

/// A SUBSCRIBE or UNSUBSCRIBE that the client retries until it is acknowledged.
#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) kind: RequestKind,
    pub(super) step: Option<StepId>,
}

/// The packet type and contents of a request.
#[derive(Clone, Debug)]
pub(super) enum RequestKind {
    /// SUBSCRIBE.
    Subscribe { filters: Vec<Subscription>, subscription_id: Option<u32> },
    /// UNSUBSCRIBE.
    Unsubscribe { filters: Vec<ByteString> },
}

impl RequestKind {
    /// A SUBSCRIBE limited to the features of `version`: 3.1.1 has no subscription options and no
    /// subscription identifiers.
    pub(super) fn subscribe(
        version: Version,
        filters: &[Subscription],
        subscription_id: Option<u32>,
    ) -> Self {
        match version {
            Version::V5 => RequestKind::Subscribe { filters: filters.to_vec(), subscription_id },
            Version::V311 => {
                let plain = filters.iter().map(|one| Subscription::plain(one.filter.clone(), one.qos));
                RequestKind::Subscribe { filters: plain.collect(), subscription_id: None }
            }
        }
    }
}

impl Request {
    /// The packet for this request, with the identifier `id`.
    pub(super) fn packet(&self, id: u16) -> Packet {
        match &self.kind {
            RequestKind::Subscribe { filters, subscription_id } => Packet::Subscribe(Subscribe {
                id,
                filters: filters.clone(),
                subscription_id: *subscription_id,
            }),
            RequestKind::Unsubscribe { filters } => {
                Packet::Unsubscribe(Unsubscribe { id, filters: filters.clone() })
            }
        }
    }
}
