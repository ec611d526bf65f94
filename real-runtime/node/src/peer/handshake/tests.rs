use super::exchange::{DIALLED, without_proof};
use super::{
    ANY_NODE, HandshakeError, INVITED, Identity, Nonce, OPERATOR, Peer, Refusal, Secret, accept, dial,
};
use crate::peer::hello::{Challenge, HEADER_BYTES, HandshakeHeader, Hello, Message};
use crate::transport::mock_stream::RecordingStream;
use broker_core::ids::NodeId;
use futures_util::future::join;
use std::future::Future;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::time::timeout;

const LONG: Duration = Duration::from_secs(10);
const BUFFER_BYTES: usize = 4_096;

type HandshakeResult = Result<Peer, HandshakeError>;

fn run<T>(test: impl Future<Output = T>) -> T {
    crate::util::tasks::run(async { timeout(LONG, test).await.expect("no timeout") })
}

fn secret(text: &str) -> Secret {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("secret");
    std::fs::write(&path, text).expect("a new file");
    Secret::read(&path).expect("long enough")
}

/// The identity of member `node` in a cluster of three, with boot epoch 5.
fn member(node: u32) -> Identity {
    Identity {
        cluster: "lab".to_owned(),
        node: NodeId(node),
        boot_epoch: 5,
        secret: secret("sixteen bytes...."),
    }
}

/// Runs a handshake in which `one` dials `two`, expecting node `wanted`. Both have seen boot epoch
/// `min_boot_epoch` from every member.
fn handshake_as(
    one: &Identity,
    two: &Identity,
    wanted: u32,
    min_boot_epoch: u64,
) -> (HandshakeResult, HandshakeResult) {
    let (mut near, mut far) = duplex(BUFFER_BYTES);
    run(async {
        join(
            dial(&mut near, one, NodeId(wanted), [1; 32], min_boot_epoch),
            accept(&mut far, two, [2; 32], |node| (1..=3).contains(&node.0).then_some(min_boot_epoch)),
        )
        .await
    })
}

fn handshake(one: &Identity, two: &Identity) -> (HandshakeResult, HandshakeResult) {
    handshake_as(one, two, two.node.0, 0)
}

/// Which side refused, and why. Both sides must give the same reason. The dialler's outcome comes
/// first.
fn refused(outcomes: (HandshakeResult, HandshakeResult)) -> (&'static str, Refusal) {
    match outcomes {
        (Err(HandshakeError::Refused { why, .. }), Err(HandshakeError::RefusedByThem(Some(heard)))) => {
            assert_eq!(why, heard);
            ("the dialler", why)
        }
        (Err(HandshakeError::RefusedByThem(Some(heard))), Err(HandshakeError::Refused { why, .. })) => {
            assert_eq!(why, heard);
            ("the dialled", why)
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn members_authenticate_each_other() {
    let one = member(1);
    let two = Identity { boot_epoch: 9, ..member(2) };
    let (to_one, to_two) = handshake(&one, &two);
    assert_eq!(to_one.expect("a member"), Peer { node: NodeId(2), boot_epoch: 9 });
    assert_eq!(to_two.expect("a member"), Peer { node: NodeId(1), boot_epoch: 5 });
    let (one, two) =
        (Identity { secret: Secret::none(), ..member(1) }, Identity { secret: Secret::none(), ..member(2) });
    assert!(handshake(&one, &two).0.is_ok(), "members without a secret accept each other");
}

#[test]
fn each_refusal_is_reported_to_both_sides() {
    let (one, two) = (member(1), member(2));
    let other_cluster = Identity { cluster: "laboratory".to_owned(), ..member(1) };
    assert_eq!(refused(handshake(&other_cluster, &two)), ("the dialled", Refusal::OtherCluster));
    assert_eq!(refused(handshake_as(&one, &two, 3, 0)), ("the dialled", Refusal::OtherNode));
    assert_eq!(refused(handshake(&member(2), &two)), ("the dialled", Refusal::SameNode));
    assert_eq!(refused(handshake(&member(4), &two)), ("the dialled", Refusal::NotMember));
    let without_secret = Identity { secret: secret("another secret of some length"), ..member(1) };
    assert_eq!(refused(handshake(&without_secret, &two)), ("the dialler", Refusal::WrongSecret));
    let without = Identity { secret: Secret::none(), ..member(1) };
    assert_eq!(refused(handshake(&without, &two)), ("the dialler", Refusal::WrongSecret));
}

#[test]
fn admin_needs_the_secret_but_no_boot_epoch() {
    let operator = Identity { boot_epoch: 0, ..member(OPERATOR.0) };
    let (to_two, to_operator) = handshake_as(&operator, &member(2), 2, 5);
    assert_eq!(to_two.expect("a member"), Peer { node: NodeId(2), boot_epoch: 5 });
    assert_eq!(
        to_operator.expect("the admin client knows the secret"),
        Peer { node: OPERATOR, boot_epoch: 0 }
    );
    let without_secret = Identity { secret: secret("another secret of some length"), ..operator };
    assert_eq!(refused(handshake(&without_secret, &member(2))), ("the dialler", Refusal::WrongSecret));
}

#[test]
fn invitation_is_accepted_until_it_expires() {
    let invited = |until_s: u64| Identity {
        node: INVITED,
        boot_epoch: until_s,
        secret: member(1).secret.invitation(until_s),
        ..member(1)
    };
    let never = u64::MAX;
    let (to_two, to_invited) = handshake_as(&invited(never), &member(2), ANY_NODE.0, 0);
    assert_eq!(to_two.expect("a member").boot_epoch, 5);
    assert_eq!(to_invited.expect("the invitation is valid"), Peer { node: INVITED, boot_epoch: never });
    assert_eq!(refused(handshake(&invited(1_000), &member(2))), ("the dialled", Refusal::Expired));
    let longer = Identity { boot_epoch: never, ..invited(1_000) };
    assert_eq!(refused(handshake(&longer, &member(2))), ("the dialler", Refusal::WrongSecret));
    let one = Identity { node: NodeId(1), ..invited(never) };
    assert_eq!(
        refused(handshake(&one, &member(2))),
        ("the dialler", Refusal::WrongSecret),
        "the node is not a member yet"
    );
}

#[test]
fn only_non_members_may_use_the_wildcard_target() {
    let operator = Identity { boot_epoch: 0, ..member(OPERATOR.0) };
    assert!(handshake_as(&operator, &member(2), ANY_NODE.0, 0).0.is_ok());
    assert_eq!(
        refused(handshake_as(&member(1), &member(2), ANY_NODE.0, 0)),
        ("the dialled", Refusal::OtherNode)
    );
}

#[test]
fn stale_boot_epoch_is_refused_by_either_side() {
    let (one, two) = (Identity { boot_epoch: 6, ..member(1) }, member(2));
    assert_eq!(refused(handshake_as(&one, &two, 2, 6)), ("the dialler", Refusal::OlderBootEpoch));
    assert_eq!(refused(handshake_as(&two, &one, 1, 6)), ("the dialled", Refusal::OlderBootEpoch));
    let (to_one, to_two) = handshake_as(&one, &Identity { boot_epoch: 6, ..member(2) }, 2, 6);
    assert!(to_one.is_ok() && to_two.is_ok(), "a new connection may have the same boot epoch");
}

/// Answers the challenge with `proof`, without knowing the secret. Returns the acceptor's reply and
/// outcome.
async fn dial_with(proof: impl FnOnce(&Challenge) -> [u8; 32]) -> (Message, HandshakeResult) {
    let (mut near, mut far) = duplex(BUFFER_BYTES);
    let two = member(2);
    let dialler = async {
        let hello = hello(7);
        near.write_all(&Message::Hello(hello).encode()).await.expect("the buffer has space");
        let Message::Challenge(challenge) = next(&mut near).await else {
            panic!("the acceptor sends a challenge")
        };
        near.write_all(&Message::Proof(proof(&challenge)).encode()).await.expect("the buffer has space");
        next(&mut near).await
    };
    join(dialler, accept(&mut far, &two, [9; 32], |_| Some(0))).await
}

fn hello(nonce: u8) -> Hello {
    Hello { cluster: b"lab".to_vec(), from: NodeId(1), to: NodeId(2), boot_epoch: 5, nonce: [nonce; 32] }
}

async fn next(stream: &mut DuplexStream) -> Message {
    let mut head = [0; HEADER_BYTES];
    stream.read_exact(&mut head).await.expect("a message");
    let header = HandshakeHeader::decode(&head).expect("a message");
    let mut body = vec![0; header.body_bytes];
    stream.read_exact(&mut body).await.expect("a message");
    Message::decode(&header, &body).expect("a message")
}

#[test]
fn guessed_and_reflected_proofs_are_refused() {
    run(async {
        // First a guessed proof, then the acceptor's own proof reflected back.
        let (told, outcome) = dial_with(|_| [0; 32]).await;
        assert_eq!(told, Message::Refused(Some(Refusal::WrongSecret)));
        assert!(matches!(outcome, Err(HandshakeError::Refused { why: Refusal::WrongSecret, .. })));
        let (told, _) = dial_with(|challenge| challenge.proof).await;
        assert_eq!(told, Message::Refused(Some(Refusal::WrongSecret)));
    });
}

/// Runs a successful handshake and returns all bytes that the dialler sent.
async fn recorded_handshake(nonces: (Nonce, Nonce)) -> Vec<u8> {
    let (near, mut far) = duplex(BUFFER_BYTES);
    let mut near = RecordingStream { inner: near, writes: Default::default() };
    let (one, two) = (member(1), member(2));
    let outcomes =
        join(dial(&mut near, &one, NodeId(2), nonces.0, 0), accept(&mut far, &two, nonces.1, |_| Some(0)));
    let (dialler, acceptor) = outcomes.await;
    assert!(dialler.is_ok() && acceptor.is_ok(), "{dialler:?}, {acceptor:?}");
    near.writes.take().concat()
}

/// Replays recorded handshake bytes to member 2.
async fn replay(heard: &[u8], nonce: Nonce) -> HandshakeResult {
    let (mut near, mut far) = duplex(BUFFER_BYTES);
    near.write_all(heard).await.expect("the buffer has space");
    accept(&mut far, &member(2), nonce, |_| Some(0)).await
}

#[test]
fn replayed_handshake_is_refused() {
    run(async {
        let heard = recorded_handshake(([1; 32], [2; 32])).await;
        assert!(
            replay(&heard, [2; 32]).await.is_ok(),
            "with the same nonce, the recording is a complete valid handshake"
        );
        let again = replay(&heard, [3; 32]).await;
        assert!(matches!(again, Err(HandshakeError::Refused { why: Refusal::WrongSecret, .. })), "{again:?}");
    });
}

#[test]
fn dialler_refuses_acceptor_without_the_secret() {
    let (mut near, mut far) = duplex(BUFFER_BYTES);
    let (one, outcome) = (member(1), async {
        let Message::Hello(_) = next(&mut far).await else { panic!("the dialler sends Hello") };
        let challenge = Challenge { boot_epoch: 1, nonce: [4; 32], proof: [5; 32] };
        far.write_all(&Message::Challenge(challenge).encode()).await.expect("the buffer has space");
        next(&mut far).await
    });
    let (dialled, told) = run(join(dial(&mut near, &one, NodeId(2), [1; 32], 0), outcome));
    assert!(matches!(dialled, Err(HandshakeError::Refused { why: Refusal::WrongSecret, .. })));
    assert_eq!(told, Message::Refused(Some(Refusal::WrongSecret)), "a refused dialler receives no proof");
}

#[test]
fn tampered_boot_epoch_invalidates_the_proof() {
    let outcome = run(async {
        let (mut near, mut far) = duplex(BUFFER_BYTES);
        let one = member(1);
        let forger = async {
            let Message::Hello(hello) = next(&mut far).await else { panic!("the dialler sends Hello") };
            let mut challenge = Challenge { boot_epoch: 5, nonce: [4; 32], proof: [0; 32] };
            let hello_bytes = Message::Hello(hello).encode();
            challenge.proof = member(2).secret.prove(&[DIALLED, &hello_bytes, &without_proof(&challenge)]);
            challenge.boot_epoch = 6;
            far.write_all(&Message::Challenge(challenge).encode()).await.expect("the buffer has space");
            next(&mut far).await
        };
        join(dial(&mut near, &one, NodeId(2), [1; 32], 0), forger).await.0
    });
    assert!(matches!(outcome, Err(HandshakeError::Refused { why: Refusal::WrongSecret, .. })), "{outcome:?}");
}

#[test]
fn unknown_version_gets_a_version_independent_refusal() {
    run(async {
        let (mut near, mut far) = duplex(BUFFER_BYTES);
        let mut bytes = Message::Hello(hello(1)).encode();
        bytes[8] = 9;
        near.write_all(&bytes).await.expect("the buffer has space");
        let outcome = accept(&mut far, &member(2), [2; 32], |_| Some(0)).await;
        assert!(
            matches!(outcome, Err(HandshakeError::Refused { why: Refusal::UnknownVersion, .. })),
            "{outcome:?}"
        );
        assert_eq!(next(&mut near).await, Message::Refused(Some(Refusal::UnknownVersion)));
    });
}

#[test]
fn malformed_input_is_rejected_without_a_reply() {
    let mqtt = b"\x10\x0f\x00\x04MQTT\x05\x02\x00\x3c\x00\x00\x02me....";
    let out_of_turn = Message::Welcome.encode();
    let mut oversized = Message::Proof([0; 32]).encode();
    oversized[11..13].copy_from_slice(&u16::MAX.to_le_bytes());
    for bytes in [&mqtt[..], &[0xFF; 600], &out_of_turn, &oversized] {
        run(async {
            let (mut near, mut far) = duplex(BUFFER_BYTES);
            near.write_all(bytes).await.expect("the buffer has space");
            let outcome = accept(&mut far, &member(2), [2; 32], |_| Some(0)).await;
            assert!(matches!(outcome, Err(HandshakeError::Nonsense)), "{outcome:?}");
            drop(far);
            assert_eq!(
                near.read(&mut [0; 1]).await.expect("end of stream"),
                0,
                "the acceptor sends no reply"
            );
        });
    }
}

#[test]
fn truncated_handshake_is_reported_as_lost() {
    run(async {
        let heard = recorded_handshake(([1; 32], [2; 32])).await;
        for cut in 0..heard.len() {
            let (mut near, mut far) = duplex(BUFFER_BYTES);
            near.write_all(&heard[..cut]).await.expect("the buffer has space");
            drop(near);
            let outcome = accept(&mut far, &member(2), [2; 32], |_| Some(0)).await;
            assert!(matches!(outcome, Err(HandshakeError::Lost(_))), "cut at {cut}: {outcome:?}");
        }
    });
}
