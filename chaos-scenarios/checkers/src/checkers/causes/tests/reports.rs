//! Tests that a node's own report narrows the causes of a close, but is no cause itself.

use super::{CLOSE_JUSTIFIED, NODE, cluster, holds};
use broker_core::event::Event;
use sim::history::{ClosedBy, EventKind};
use sim::scenario::FaultKind;

#[test]
fn a_close_without_a_disconnect_needs_the_cause_of_the_reported_code() {
    for (isolated_ms, code, has_lost_lease, is_justified) in [
        (8_000, 0x89, true, true),
        (8_000, 0x89, false, false),
        (8_000, 0x8E, true, false),
        (1_000, 0x89, true, false),
    ] {
        let mut run = cluster();
        let client = run.durable("client");
        let shard = run.scenario.placement().session_shard("client");
        run.fault(FaultKind::Isolate { node: NODE }, isolated_ms);
        let event = Event::Disconnected { conn: run.conn(client), client_id: None, code, why: String::new() };
        for event in has_lost_lease.then_some(Event::LeaseLost { shard }).into_iter().chain([event]) {
            run.push_at_once(EventKind::Broker { node: NODE, event });
        }
        run.closes(client, ClosedBy::Broker);
        assert_eq!(holds(&run, CLOSE_JUSTIFIED), is_justified, "{isolated_ms} {code}");
    }
}

#[test]
fn a_close_needs_a_cause_even_if_the_client_sees_a_reset() {
    for is_closed_by_node in [false, true] {
        let mut run = cluster();
        let client = run.durable("client");
        run.fault(FaultKind::Reset { client }, 0);
        run.closes(client, ClosedBy::Network);
        run.history = run.with_sockets();
        let (conn, last) = (run.conn(client), run.history.records.last_mut().expect("the sockets"));
        let EventKind::Sockets(sockets) = &mut last.kind else { panic!("{last}") };
        sockets.get_mut(&conn).expect("the client's socket").closed_at = is_closed_by_node.then_some(last.at);
        assert_eq!(holds(&run, CLOSE_JUSTIFIED), !is_closed_by_node);
    }
}
