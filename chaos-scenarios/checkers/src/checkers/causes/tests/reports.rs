//! Tests that a node's own report narrows the causes of a close, but is no cause itself.

use super::{CLOSE_JUSTIFIED, NODE, cluster, holds};
use broker_core::event::Event;
use sim::history::{Closer, What};
use sim::scenario::FaultKind;

#[test]
fn a_close_without_a_disconnect_needs_the_cause_of_the_reported_code() {
    for (isolated_ms, code, is_justified) in [(8_000, 0x89, true), (8_000, 0x8E, false), (1_000, 0x89, false)]
    {
        let mut run = cluster();
        let client = run.durable("client");
        run.fault(FaultKind::Isolate { node: NODE }, isolated_ms);
        let event = Event::Disconnected { conn: run.conn(client), client_id: None, code, why: String::new() };
        run.push(What::Broker { node: NODE, event });
        run.closes(client, Closer::Broker);
        assert_eq!(holds(&run, CLOSE_JUSTIFIED), is_justified, "{isolated_ms} {code}");
    }
}
