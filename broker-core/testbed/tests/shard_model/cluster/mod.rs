//! A model cluster without consensus: each shard is a single state machine, and messages may be
//! delayed, duplicated, or lost and retransmitted. Acknowledged operations must still take effect,
//! with the same result for four shards as for one.

mod actions;
mod client;
mod final_state;
mod gateway;
mod history;
mod shards;
mod world;

use client::ClientAction;
use proptest::prelude::*;
use world::ClusterModel;

/// The number of clients with durable sessions, and with clean sessions.
const DURABLE: usize = 3;
const CLEAN: usize = 2;
/// The index of an extra client that subscribes to all wills.
const WATCHER: usize = DURABLE + CLEAN;
const GATEWAYS: usize = 3;

const FILTERS: [&str; 6] = ["t/#", "t/1", "#", "+/0", "own/#", "u"];
const TOPICS: [&str; 4] = ["t/0", "t/1", "t/2", "u"];

fn act() -> impl Strategy<Value = ClientAction> {
    let filter = 0..FILTERS.len();
    let publish = (0..TOPICS.len(), any::<bool>(), proptest::option::weighted(0.3, 0..GATEWAYS));
    prop_oneof![
        2 => (0..GATEWAYS, proptest::bool::weighted(0.2), any::<bool>())
            .prop_map(|(gateway, clean_start, will)| ClientAction::Connect { gateway, clean_start, will }),
        1 => any::<bool>().prop_map(|discard_will| ClientAction::Disconnect { discard_will }),
        4 => (filter.clone(), any::<bool>()).prop_map(|(filter, retained)| ClientAction::Subscribe { filter, retained }),
        1 => filter.prop_map(|filter| ClientAction::Unsubscribe { filter }),
        8 => publish.prop_map(|(topic, exactly_once, moves)| ClientAction::Publish { topic, exactly_once, moves }),
        2 => proptest::option::weighted(0.3, 0..GATEWAYS).prop_map(|moves| ClientAction::Retain { moves }),
        1 => Just(ClientAction::AnnounceOnline),
    ]
}

/// Generates a script for each client, and the seed for all other random choices.
fn run() -> impl Strategy<Value = (Vec<Vec<ClientAction>>, u64)> {
    let script = proptest::collection::vec(act(), 1..14);
    (proptest::collection::vec(script, DURABLE + CLEAN), any::<u64>())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 250, ..ProptestConfig::default() })]

    #[test]
    fn acknowledged_operations_survive_stream_faults((scripts, seed) in run()) {
        let one = ClusterModel::run(&scripts, 1, seed);
        let four = ClusterModel::run(&scripts, 4, seed);
        prop_assert_eq!(one.final_state(), four.final_state());
    }
}
