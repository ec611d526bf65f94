//! Tests connections whose counterpart in the other direction is missing. The test plays member 2.

use super::memory::{MemoryNet, MemoryStream};
use super::{CoreInput, LONG, TestMember, addresses, answer_one, dial_one, run_in_virtual_time};
use crate::peer::frames::read_frame;
use crate::transport::Net as _;
use broker_core::ids::NodeId;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, timeout};

/// Waits until member 1 closes `line`.
async fn until_closed(line: &mut MemoryStream) {
    let end = timeout(LONG, read_frame(line)).await;
    assert!(matches!(end, Ok(Ok(None))), "{end:?}");
}

#[test]
fn an_inbound_connection_that_has_ended_is_not_paired() {
    for last_bytes in [&b""[..], b"\x05\0\0\0stale", b"\x09\0\0\0half"] {
        run_in_virtual_time(async {
            let net = MemoryNet::default();
            let one = TestMember::start(&net, 1, 1, &addresses(2)).await;
            let mut stale = dial_one(&net).await;
            stale.write_all(last_bytes).await.expect("the buffer has space");
            stale.shutdown().await.expect("the connection is open");
            until_closed(&mut stale).await;
            let mut listener = net.bind(addresses(2)[&NodeId(2)]).await.expect("the address is free");
            let _outbound = answer_one(&mut listener).await;
            let mut inbound = dial_one(&net).await;
            inbound.write_all(b"\x05\0\0\0fresh").await.expect("the buffer has space");
            one.until("the frame", |notifications| notifications.len() > 1).await;
            assert_eq!(one.notifications(), [CoreInput::Up(2), CoreInput::Frame(2, "fresh".into())]);
        });
    }
}

#[test]
fn early_frames_are_held_up_to_a_bound_and_delivered_after_peer_up() {
    run_in_virtual_time(async {
        let net = MemoryNet::default();
        let one = TestMember::start(&net, 1, 1, &addresses(2)).await;
        let mut inbound = dial_one(&net).await;
        let frame = [&1_000_u32.to_le_bytes()[..], &[7; 1_000]].concat();
        let frames = frame.repeat(1_000);
        let mut writing = Box::pin(inbound.write_all(&frames));
        assert!(timeout(Duration::from_millis(100), &mut writing).await.is_err(), "the node stops reading");
        assert_eq!(one.notifications(), []);
        let mut listener = net.bind(addresses(2)[&NodeId(2)]).await.expect("the address is free");
        let _outbound = answer_one(&mut listener).await;
        timeout(LONG, writing).await.expect("the node resumes reading").expect("the connection is open");
        one.until("all frames", |notifications| notifications.len() > 1_000).await;
        let mut expected = vec![CoreInput::Frame(2, vec![7; 1_000].into()); 1_001];
        expected[0] = CoreInput::Up(2);
        assert_eq!(one.notifications(), expected);
    });
}

#[test]
fn unpaired_connections_time_out() {
    run_in_virtual_time(async {
        let net = MemoryNet::default();
        let one = TestMember::start(&net, 1, 1, &addresses(2)).await;
        until_closed(&mut dial_one(&net).await).await;
        let mut listener = net.bind(addresses(2)[&NodeId(2)]).await.expect("the address is free");
        until_closed(&mut answer_one(&mut listener).await).await;
        answer_one(&mut listener).await;
        assert_eq!(one.notifications(), []);
    });
}

#[test]
fn a_member_whose_links_fail_at_once_is_dialled_with_backoff() {
    run_in_virtual_time(async {
        let net = MemoryNet::default();
        let mut listener = net.bind(addresses(2)[&NodeId(2)]).await.expect("the address is free");
        let one = TestMember::start(&net, 1, 1, &addresses(2)).await;
        let begun = Instant::now();
        for links in 1..=20 {
            let _inbound = dial_one(&net).await;
            let _outbound = answer_one(&mut listener).await;
            one.until_up(2, links).await;
        }
        // From the sixth dial on, each backoff delay is at least half a second of virtual time.
        assert!(begun.elapsed() >= Duration::from_secs(6), "{:?}", begun.elapsed());
    });
}
