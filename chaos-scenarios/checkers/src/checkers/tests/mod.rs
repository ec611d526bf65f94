//! Tests each checker on histories written by hand: some that keep the invariant, and one for each
//! way to break it.

mod acknowledgements;
mod backup;
mod cluster;
mod delivery;
mod expiry;
mod flow;
mod health;
mod levels;
mod liveness;
mod locked_backlog;
mod qos2;
mod reports;
mod resend;
mod retained;
mod sessions;
mod shared;
mod subscriptions;
mod takeover;
mod waiting;
mod wills;

use super::ALL;
use super::history_builder::{HistoryBuilder, QOS0, QOS1, QOS2};

#[test]
fn numbers_and_names_are_unique_and_in_order() {
    assert!(ALL.windows(2).all(|pair| pair[0].number < pair[1].number));
    let mut names: Vec<&str> = ALL.iter().map(|checker| checker.name).collect();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), ALL.len());
}

#[test]
fn nothing_is_wrong_with_a_tale_in_which_everything_arrives() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("a/+", QOS2);
    for qos in [QOS0, QOS1, QOS2] {
        let message = builder.says(alice, "a/b", qos);
        builder.takes(bob, message, 7);
    }
    builder.ends();
    builder.is_fine();
}
