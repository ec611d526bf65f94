//! Tests members that join, leave and change their address.

use super::memory::{MemoryNet, MemoryStream};
use super::{CoreInput, LONG, TestMember, addresses, count, identity, port, run};
use crate::peer::admin_protocol::{AdminRequest, AdminResponse, decode, encode};
use crate::peer::frames::read_frame;
use crate::peer::handshake::{OPERATOR, dial};
use crate::transport::Net as _;
use broker_core::Output;
use broker_core::ids::NodeId;
use broker_core::membership::MemberChange;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

/// Makes the core of `member` report a member list, given as (node ID, port) pairs.
fn name(member: &TestMember<MemoryStream>, version: u64, members: &[(u32, u16)]) {
    let address = |(node, port): &(u32, u16)| (NodeId(*node), format!("127.0.0.1:{port}"));
    let members: BTreeMap<NodeId, String> = members.iter().map(address).collect();
    member.core.outputs.borrow_mut().push(Output::Members { version, members });
    member.node.borrow_mut().schedule_turn();
}

#[test]
fn added_member_is_dialled_and_removed_member_is_disconnected() {
    run(async {
        let net = MemoryNet::default();
        let one = TestMember::start(&net, 1, 1, &addresses(1)).await;
        let two = TestMember::start(&net, 2, 1, &addresses(2)).await;
        name(&one, 0, &[]);
        // The core may send to a member that the link layer does not know yet. That frame is
        // dropped.
        one.say(2, &[Bytes::from_static(b"early")]);
        name(&one, 1, &[(1, port(1)), (2, port(2))]);
        one.until_up(2, 1).await;
        two.until_up(1, 1).await;
        name(&one, 2, &[(1, port(1))]);
        one.say(2, &[Bytes::from_static(b"you have left")]);
        two.until_down(1).await;
        let expected =
            [CoreInput::Up(1), CoreInput::Frame(1, Bytes::from_static(b"you have left")), CoreInput::Down(1)];
        assert_eq!(two.notifications(), expected, "a removed member receives the last frame");
        one.until_down(2).await;
        one.say(2, &[Bytes::from_static(b"late")]);
        let mut line = net.connect(addresses(1)[&NodeId(1)]).await.expect("the listener accepts");
        let refused = dial(&mut line, &identity(2, 1), NodeId(1), [0; 32], 0).await;
        assert!(format!("{refused:?}").contains("NotMember"), "{refused:?}");
        assert_eq!(one.notifications(), [CoreInput::Up(2), CoreInput::Down(2)]);
    });
}

#[test]
fn removed_node_closes_all_links() {
    run(async {
        let net = MemoryNet::default();
        let (one, two) = super::pair(&net).await;
        name(&one, 3, &[(2, port(2))]);
        one.until_down(2).await;
        two.until_down(1).await;
        assert!(one.node.borrow().peers.has_left && one.node.borrow().peers.members.is_empty());
    });
}

#[test]
fn latest_address_is_dialled_unless_overridden_by_configuration() {
    run(async {
        let net = MemoryNet::default();
        let one = TestMember::start(&net, 1, 1, &addresses(1)).await;
        let mut moved = addresses(2);
        moved.insert(NodeId(2), (Ipv4Addr::LOCALHOST, 7_100).into());
        let two = TestMember::start(&net, 2, 1, &moved).await;
        name(&one, 1, &[(1, port(1)), (2, port(9))]);
        name(&one, 2, &[(1, port(1)), (2, 7_100)]);
        one.until_up(2, 1).await;
        // Member 2 ignores the wrong address of member 1, because its configuration overrides it.
        name(&two, 2, &[(1, port(9)), (2, port(9))]);
        name(&one, 3, &[(1, port(1)), (2, port(9))]);
        one.until_down(2).await;
        name(&one, 4, &[(1, port(1)), (2, 7_100)]);
        one.until_up(2, 2).await;
        two.until_up(1, 2).await;
        assert_eq!(count(&two.notifications(), &CoreInput::Up(1)), 2);
    });
}

#[test]
fn admin_connection_is_served_until_a_malformed_request() {
    run(async {
        let net = MemoryNet::default();
        let one = TestMember::start(&net, 1, 1, &addresses(1)).await;
        let mut line = net.connect(addresses(1)[&NodeId(1)]).await.expect("the listener accepts");
        dial(&mut line, &identity(OPERATOR.0, 0), NodeId(1), [0; 32], 0)
            .await
            .expect("the admin client is accepted");
        line.write_all(&encode(&AdminRequest::Change(MemberChange::Drain(NodeId(7)))))
            .await
            .expect("the buffer has space");
        one.until("the change", |notifications| notifications.contains(&CoreInput::Asked(1))).await;
        let decided = Output::MembersChanged { request: 1, result: Ok(5) };
        one.core.outputs.borrow_mut().push(decided);
        one.node.borrow_mut().schedule_turn();
        let frame = read_frame(&mut line).await.expect("a frame").expect("an answer");
        assert_eq!(decode(&frame), Some(AdminResponse::Changed(Ok(5))));
        // Send two requests that cannot be answered: a member query, although the mock core has no
        // member list, and a malformed frame.
        for question in [&encode(&AdminRequest::Members)[..], b"\x01\0\0\0x"] {
            line.write_all(question).await.expect("the buffer has space");
            let frame = read_frame(&mut line).await.expect("a frame").expect("an answer");
            assert_eq!(decode(&frame), Some(AdminResponse::NotUnderstood));
        }
        let end = timeout(LONG, read_frame(&mut line)).await.expect("no timeout");
        assert!(matches!(end, Ok(None)), "{end:?}");
        assert_eq!(one.notifications(), [CoreInput::Asked(1)], "an admin client is not a member");
    });
}
