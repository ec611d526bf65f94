//! Timeouts of a federated node whose peer is linked but does not respond.

use crate::support::connacks;
use broker_core::{Federation, RoutingPolicy};
use quorate_testbed::NodeScheduling;
use quorate_testbed::prelude::*;

#[test]
fn each_pending_connect_times_out_without_further_input() {
    let federation = Some(Federation { policy: RoutingPolicy::Routes, ..Federation::default() });
    let config = Config::minimal(ClusterSize::cluster(2, 1, 1));
    let mut bed = Testbed::stopped(Config { federation, schedule: NodeScheduling::Batched, ..config });
    bed.restart();
    // From now on, only its own timers wake node 1.
    bed.network.blocked.extend([(1, 2), (2, 1)]);

    let step = Duration::from_millis(700);
    let clients = ["a", "b"].map(|client_id| {
        let conn = bed.send_connect(1, v3(clean(client_id)));
        bed.advance(step);
        conn
    });
    // Each CONNECT is accepted only after it has waited 2 s for the unresponsive peer.
    for accepted in [[0, 0], [1, 0], [1, 1]] {
        assert_eq!(
            clients.map(|conn| connacks(&bed, conn)),
            accepted.map(|count| vec![ReasonCode::Success; count])
        );
        bed.advance(step);
    }
}
