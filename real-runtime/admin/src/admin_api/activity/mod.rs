//! Keeps the records of devices and watched topics beyond the loss of a node: on the other members, and in a
//! file.

pub(super) mod anti_entropy;
mod clock_sync;
pub(super) mod file;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_core::internal::activity::{ActivityTracker, AntiEntropyCursor, InvalidPage};
use quorate_node::production::ProductionNode;
use std::cell::RefMut;

/// Borrows the records of a node that `quorate serve` has opened.
pub(super) fn records(node: &ProductionNode) -> RefMut<'_, ActivityTracker> {
    RefMut::map(node.borrow_mut(), |node| node.activity().expect("a serving node records activity"))
}

/// The clock of the records and of bans, in Unix milliseconds.
pub(super) fn cluster_time_ms(node: &ProductionNode) -> u64 {
    node.borrow_mut().cluster_time_ms()
}

/// The page at `cursor`, in Base64.
fn export(node: &ProductionNode, cursor: &mut AntiEntropyCursor) -> String {
    STANDARD.encode(records(node).export(cursor))
}

fn import(node: &ProductionNode, page: &[u8]) -> Result<(), InvalidPage> {
    records(node).import(&STANDARD.decode(page).map_err(|_| InvalidPage)?)
}
