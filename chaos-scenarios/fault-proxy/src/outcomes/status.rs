//! Finds a retained status that no will would replace if the client died.

use crate::checks::{Check, Results};
use crate::history::{Record, quote};
use broker_core::codec::Packet;
use std::collections::{BTreeMap, HashMap};

/// Judges a whole run. A status is a retained message on a topic for which the same client ever sets a will.
pub(super) fn judge(history: &[Record], results: &mut Results) {
    let (mut connects, mut wills, mut unprotected) = (HashMap::new(), HashMap::new(), BTreeMap::new());
    for record in history {
        match record.forwarded_to_broker(history) {
            Some((_, Packet::Connect(connect))) if !connect.client_id.is_empty() => {
                connects.insert(record.conn, connect);
                if let Some(will) = &connect.will {
                    wills.insert((&*connect.client_id, will.topic.as_str()), &will.payload);
                }
            }
            Some((sent, Packet::Publish(publish))) if publish.retain => {
                let Some(connect) = connects.get(&record.conn).copied() else { continue };
                let lasts = !publish.payload.is_empty() && publish.properties.message_expiry_s.is_none();
                if lasts && !connect.will.as_ref().is_some_and(|will| will.retain) {
                    unprotected.insert((&*connect.client_id, &*publish.topic), (sent, &publish.payload));
                }
            }
            _ => {}
        }
    }
    for (key, (sent, payload)) in unprotected {
        if wills.get(&key).is_some_and(|will| *will != payload) {
            let message = format!(
                "a connection without a retained will retained a status on {}, which stays if the client dies",
                quote(key.1)
            );
            let change = "set the will before the first connection, and set its retain flag";
            results.fail_with(Check::RestoreStatus, &[sent, history.len() - 1], message, change);
        }
    }
}
