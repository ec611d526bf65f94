//! Takeovers by a CONNECT that its client has abandoned.

use super::{CLOSE_JUSTIFIED, holds, single_node};
use broker_core::limits::Limits;
use sim::history::{ClosedBy, DownReason, EventKind, Version};
use sim::scenario::{ClientSpec, Direction, FaultKind};

#[test]
fn an_abandoned_connect_outlives_a_restart_only_if_the_network_delays_it() {
    for (direction, is_justified) in [(Direction::ToBroker, true), (Direction::ToClient, false)] {
        let mut run = single_node(Limits::default());
        let client = run.scenario.client(ClientSpec::durable("client", Version::V5));
        let fault = run.scenario.fault(30_000, 35_000, FaultKind::Stall { client, direction });
        run.push(EventKind::FaultStarted { fault });
        run.call(client, run.connect_of(client));
        run.closes(client, ClosedBy::Client);
        run.wait_ms(1_000);
        run.goes_down(DownReason::PowerLost, &[]);
        run.starts();
        run.wait_ms(4_000);
        let delayed_until = run.push(EventKind::FaultEnded { fault });
        let delayed_until = Some(run.history.records[delayed_until].at);
        run.join(client);
        run.gets_disconnect(client, 0x8E);
        if direction == Direction::ToBroker {
            run.history = run.with_sockets();
            let last = run.history.records.last_mut().expect("the sockets");
            let EventKind::Sockets(sockets) = &mut last.kind else { panic!("{last}") };
            let abandoned = sockets.values_mut().next().expect("the first socket");
            (abandoned.accepted_at, abandoned.packets[0].1, abandoned.eof_at) =
                (delayed_until, delayed_until, delayed_until);
        }
        assert_eq!(holds(&run, CLOSE_JUSTIFIED), is_justified, "{direction:?}");
    }
}

#[test]
fn a_connect_to_a_stopped_node_takes_nothing_over() {
    let mut run = single_node(Limits::default());
    let client = run.scenario.client(ClientSpec::durable("client", Version::V5));
    run.goes_down(DownReason::Killed, &[]);
    run.call(client, run.connect_of(client));
    run.closes(client, ClosedBy::Network);
    run.starts();
    run.join(client);
    run.gets_disconnect(client, 0x8E);
    assert!(!holds(&run, CLOSE_JUSTIFIED));
}
