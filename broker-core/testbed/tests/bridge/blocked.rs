//! A remote broker that closes the connection on a message, or never acknowledges it.

use super::{answer, config, connack, outgoing_only, queued, rule, start};
use broker_core::codec::packet::Disconnect;
use broker_core::internal::admin::{AdminCommand, AdminOutcome};
use broker_core::internal::base::rng::Rng;
use broker_core::internal::bridge::{BridgeConfig, BridgeProtocol, BridgeState};
use quorate_testbed::bridge::RemoteBrokerEnd;
use quorate_testbed::prelude::*;
use std::collections::BTreeMap;

#[derive(Clone, Copy)]
enum RemoteResponse {
    Accept,
    Forbid,
    Ignore,
    Close,
    Disconnect(ReasonCode),
}

/// A remote broker that answers each message as a test decides.
#[derive(Default)]
struct RemoteBroker {
    remote: Option<RemoteBrokerEnd>,
    connections: usize,
    accepted: Vec<Publish>,
    /// Cuts the connection in a tick with this probability, in percent.
    cuts: Option<(Rng, u64)>,
}

impl RemoteBroker {
    fn serve(&mut self, bed: &mut Testbed, seconds: u32, mut decide: impl FnMut(&Publish) -> RemoteResponse) {
        for _ in 0..seconds * 10 {
            bed.advance(TICK);
            if let Some((remote, _)) = bed.poll_dial() {
                bed.remote_send(remote, &Packet::ConnAck(connack(true)));
                (self.remote, self.connections) = (Some(remote), self.connections + 1);
            }
            if self.cuts.as_mut().is_some_and(|(rng, percent)| rng.chance(*percent, 100)) {
                self.remote.take().into_iter().for_each(|remote| bed.remote_close(remote));
            }
            while let Some(remote) = self.remote
                && let Some(packet) = bed.remote_next(remote)
            {
                let answer = match packet {
                    Packet::Publish(publish) => match decide(&publish) {
                        RemoteResponse::Accept => {
                            let ack = acknowledgement(&publish);
                            self.accepted.push(publish);
                            ack
                        }
                        RemoteResponse::Forbid => {
                            let kind = if publish.qos == QOS2 { Packet::PubRec } else { Packet::PubAck };
                            Some(kind(answer(&publish, ReasonCode::NotAuthorized)))
                        }
                        RemoteResponse::Ignore => None,
                        RemoteResponse::Close => {
                            self.remote = None;
                            bed.remote_close(remote);
                            None
                        }
                        RemoteResponse::Disconnect(reason) => {
                            self.remote = None;
                            Some(Packet::Disconnect(Disconnect::new(reason)))
                        }
                    },
                    Packet::PubRel(release) => Some(Packet::PubComp(release)),
                    Packet::PingReq => Some(Packet::PingResp),
                    other => panic!("unexpected {other:?}"),
                };
                answer.into_iter().for_each(|answer| bed.remote_send(remote, &answer));
            }
        }
    }

    fn payloads(&self) -> Vec<String> {
        payloads(&self.accepted)
    }
}

fn start_outgoing(shape: ClusterSize, protocol: BridgeProtocol) -> (Testbed, ConnId, RemoteBroker) {
    let backoff_max = Duration::from_secs(2);
    let config = BridgeConfig { protocol, incoming: Vec::new(), keep_alive_s: 10, backoff_max, ..config() };
    let (bed, client) = start(shape, config);
    (bed, client, RemoteBroker::default())
}

fn start_limited(shape: ClusterSize, limit: fn(&mut Config)) -> (Testbed, ConnId, RemoteBroker) {
    let mut bed = Testbed::with(shape, |node| {
        limit(node);
        node.bridges.push(outgoing_only());
    });
    let client = bed.connect("client", false);
    (bed, client, RemoteBroker::default())
}

fn refuses_bad(answer: RemoteResponse) -> impl Fn(&Publish) -> RemoteResponse {
    move |publish| if publish.payload.starts_with(b"bad") { answer } else { RemoteResponse::Accept }
}

fn dead_letter_payloads(bed: &Testbed) -> Vec<String> {
    let stored = bed.dead_letters("central").into_iter();
    stored.map(|stored| String::from_utf8_lossy(&stored.message.payload).into_owned()).collect()
}

fn state(bed: &Testbed) -> BridgeState {
    bed.bridge_statuses().iter().map(|status| status.state).max().expect("a node has the bridge")
}

#[test]
fn a_message_that_ends_each_connection_is_dead_lettered_and_can_be_resent() {
    for (shape, protocol, answer) in [
        (SINGLE, BridgeProtocol::V311, RemoteResponse::Close),
        (SINGLE, BridgeProtocol::V5, RemoteResponse::Disconnect(ReasonCode::PacketTooLarge)),
        (FIVE, BridgeProtocol::V311, RemoteResponse::Close),
    ] {
        let (mut bed, client, mut central) = start_outgoing(shape, protocol);
        let large = format!("bad{}", "x".repeat(100));
        bed.publish(client, retained("out/a", &large));
        ["1", "2"].into_iter().for_each(|text| bed.publish(client, message("out/a", text)));
        central.serve(&mut bed, 16, refuses_bad(answer));
        assert_eq!(central.payloads(), ["1", "2"]);
        assert_eq!((dead_letter_payloads(&bed), queued(&bed)), (vec![large.clone()], 0));
        assert_eq!(state(&bed), BridgeState::Connected);

        bed.restart();
        let [stored] = &bed.dead_letters("central")[..] else { panic!("expected one message") };
        let (bridge, id) = ("central".to_owned(), stored.id);
        let resend =
            AdminCommand::ResendDeadLetter { bridge: bridge.clone(), message: Box::new(stored.clone()) };
        assert_eq!(bed.execute(resend), Ok(AdminOutcome::Published { matched: true }));
        bed.execute(AdminCommand::DiscardDeadLetter { bridge, id }).expect("the cluster is available");
        let mut central = RemoteBroker::default();
        central.serve(&mut bed, 20, |_| RemoteResponse::Accept);
        let [resent] = &central.accepted[..] else { panic!("expected one message: {:?}", central.accepted) };
        assert_eq!((&*resent.topic, payload(resent), resent.retain), ("site/out/a", large, true));
        assert_eq!((bed.dead_letters("central"), queued(&bed)), (Vec::new(), 0));
    }
}

#[test]
fn a_suspect_that_blocks_nothing_stays_queued_and_qos0_still_flows() {
    let (mut bed, client, mut central) = start_outgoing(SINGLE, BridgeProtocol::V311);
    bed.publish(client, message("out/a", "bad"));
    central.serve(&mut bed, 20, refuses_bad(RemoteResponse::Close));
    for _ in 0..10 {
        bed.send(client, Packet::Publish(message("out/b", "volatile")));
        central.serve(&mut bed, 1, refuses_bad(RemoteResponse::Close));
        assert!(state(&bed) < BridgeState::Connected);
    }
    assert!(!central.accepted.is_empty());
    assert_eq!((bed.dead_letters("central"), queued(&bed)), (Vec::new(), 1));
}

#[test]
fn a_forbidden_topic_does_not_cost_an_experiment_for_each_message() {
    let (mut bed, client, mut central) = start_outgoing(SINGLE, BridgeProtocol::V311);
    for number in 0..150 {
        let (topic, text) = if number % 50 == 49 { ("out/b", "good") } else { ("out/a", "bad") };
        bed.publish(client, message(topic, text));
    }
    central.serve(&mut bed, 40, refuses_bad(RemoteResponse::Close));
    assert_eq!((central.accepted.len(), bed.dead_letters("central").len(), queued(&bed)), (3, 147, 0));
    assert!(central.connections <= 24, "{} connections", central.connections);
}

#[test]
fn a_withheld_acknowledgement_degrades_the_bridge_until_the_message_is_dead_lettered() {
    let (mut bed, client, mut central) = start_outgoing(SINGLE, BridgeProtocol::V311);
    bed.publish_qos2(client, message("out/a", "bad"));
    central.serve(&mut bed, 20, refuses_bad(RemoteResponse::Ignore));
    for _ in 0..60 {
        assert!(state(&bed) < BridgeState::Connected);
        central.serve(&mut bed, 1, refuses_bad(RemoteResponse::Ignore));
    }
    assert!(bed.bridge_statuses()[0].error.as_ref().is_some_and(|error| error.contains("not acknowledge")));
    bed.publish(client, message("out/b", "good"));
    central.serve(&mut bed, 40, refuses_bad(RemoteResponse::Ignore));
    assert_eq!(
        (central.payloads(), dead_letter_payloads(&bed)),
        (vec!["good".to_owned()], vec!["bad".to_owned()])
    );
    assert_eq!((state(&bed), queued(&bed)), (BridgeState::Connected, 0));
}

#[test]
fn a_broker_that_refuses_all_messages_for_a_while_gets_them_all() {
    for (answer, seconds) in
        (15..=200).step_by(37).flat_map(|n| [(RemoteResponse::Close, n), (RemoteResponse::Ignore, n)])
    {
        let (mut bed, client, mut central) = start_outgoing(SINGLE, BridgeProtocol::V311);
        for number in 10..16 {
            let topic = ["out/a", "out/b"][number % 2];
            bed.publish(client, retained(topic, &number.to_string()));
        }
        central.serve(&mut bed, seconds, |_| answer);
        // While the remote broker recovers, it closes the connection once more, on the second message.
        let mut count = 0;
        central.serve(&mut bed, 40, |_| {
            count += 1;
            if count == 2 { RemoteResponse::Close } else { RemoteResponse::Accept }
        });
        assert_eq!((bed.dead_letters("central"), state(&bed)), (Vec::new(), BridgeState::Connected));
        let retained: BTreeMap<_, _> =
            central.accepted.iter().filter(|one| one.retain).map(|one| (&one.topic, payload(one))).collect();
        assert_eq!(retained.into_values().collect::<Vec<_>>(), ["14", "15"], "after {seconds} s");
        central.accepted.sort_by_key(|publish| publish.topic.clone());
        assert_eq!(central.accepted.len(), 6);
        // After a longer outage, the bridge may send a later message first, to probe the remote broker.
        if seconds < 20 {
            assert_eq!(central.payloads(), ["10", "12", "14", "11", "13", "15"]);
        }
    }
}

#[test]
fn a_bad_message_is_found_among_similar_ones_and_after_an_outage() {
    for (later_topic, outage_s) in [("out/a", 0), ("out/a", 60), ("out/b", 60)] {
        let (mut bed, client, mut central) = start_outgoing(SINGLE, BridgeProtocol::V311);
        for (topic, text) in [("out/a", "bad"), (later_topic, "good")] {
            bed.publish(client, retained(topic, text));
        }
        central.serve(&mut bed, outage_s, |_| RemoteResponse::Close);
        central.serve(&mut bed, 120, refuses_bad(RemoteResponse::Close));
        assert_eq!(central.payloads(), ["good"], "{later_topic} after {outage_s} s");
        if outage_s > 0 {
            // After it has wrongly suspected a message, the bridge needs more failures to blame one. So it
            // may need another good message, as proof that the remote broker works.
            bed.publish(client, message("out/c", "next"));
            central.serve(&mut bed, 60, refuses_bad(RemoteResponse::Close));
        }
        assert_eq!(queued(&bed), 0, "{later_topic} after {outage_s} s");
        let is_retained = bed.dead_letters("central")[0].message.retain;
        assert_eq!(is_retained, later_topic != "out/a", "a resend must not replace the newer value");
    }
}

#[test]
fn a_resend_into_a_full_queue_is_reported() {
    let (mut bed, client, mut central) = start_limited(SINGLE, |node| {
        (node.limits.queue_messages_max, node.backlog.is_unlimited) = (1, false);
    });
    bed.publish(client, message("out/\n", "malformed"));
    central.serve(&mut bed, 3, |_| RemoteResponse::Ignore);
    bed.publish(client, message("out/a", "fills the queue"));
    let message = Box::new(bed.dead_letters("central").remove(0));
    let resend = AdminCommand::ResendDeadLetter { bridge: "central".to_owned(), message };
    assert_eq!(bed.execute(resend), Ok(AdminOutcome::Published { matched: false }));
}

/// The network cuts connections at random times and on random messages. In a cluster, the node that runs the
/// bridge is also killed.
#[test]
fn only_bad_messages_are_dead_lettered_on_a_flaky_network() {
    let seeds = quorate_testbed::length::short_or_full(24, 400);
    for seed in 0..seeds {
        let mut rng = Rng::from_seed(seed);
        let shape = if seed % 8 == 0 { THREE } else { SINGLE };
        let (mut bed, client, mut central) = start_outgoing(shape, BridgeProtocol::V311);
        let (mut good, mut bad) = (Vec::new(), Vec::new());
        for number in 0..30 {
            let is_bad = number < 20 && bad.len() < 2 && rng.chance(1, 20);
            let text = format!("{}{number:02}", if is_bad { "bad" } else { "ok-" });
            let topic = if is_bad { format!("out/x{number}") } else { format!("out/{}", rng.below(3)) };
            bed.publish(client, message(&topic, &text));
            if is_bad { bad.push(text) } else { good.push(text) }
        }
        central.cuts = Some((rng.fork("cuts"), *rng.pick(&[0, 2, 10, 30])));
        let percent = *rng.pick(&[0, 10, 30, 50]);
        let mut flaky = |publish: &Publish| match rng.chance(percent, 100) {
            true => RemoteResponse::Close,
            false => refuses_bad(RemoteResponse::Close)(publish),
        };
        central.serve(&mut bed, 60, &mut flaky);
        if let Some(remote) = central.remote.take_if(|_| shape != SINGLE) {
            bed.kill(remote.node);
            central.serve(&mut bed, 10, &mut flaky);
            bed.start(remote.node);
        }
        central.cuts = None;
        for _ in 0..40 {
            if good.iter().all(|text| central.payloads().contains(text)) {
                break;
            }
            central.serve(&mut bed, 10, refuses_bad(RemoteResponse::Close));
        }
        central.serve(&mut bed, 3, refuses_bad(RemoteResponse::Close));
        let (accepted, stored) = (central.payloads(), dead_letter_payloads(&bed));
        assert!(stored.iter().all(|text| bad.contains(text)), "seed {seed}: {stored:?} were dead-lettered");
        assert!(good.iter().all(|text| accepted.contains(text)), "seed {seed}: only {accepted:?} arrived");
        assert!(stored.len() as u64 + queued(&bed) >= bad.len() as u64, "seed {seed}: a message is lost");
    }
}

#[test]
fn queued_messages_that_no_rule_maps_are_dead_lettered_and_hidden_from_clients() {
    let (mut bed, client, mut central) = start_outgoing(THREE, BridgeProtocol::V5);
    bed.publish(client, message("out/a", ""));
    bed.config.bridges[0].outgoing = vec![rule("new/#", "", "")];
    bed.restart();
    central.serve(&mut bed, 20, |_| RemoteResponse::Accept);
    assert_eq!((dead_letter_payloads(&bed), queued(&bed)), (vec![String::new()], 0));

    let client = bed.connect("client", true);
    for filter in ["$dead-letter/#", "$share/g/$dead-letter/+/+"] {
        bed.send(client, subscribe(filter, QOS2));
        assert!(
            matches!(bed.next(client), Some(Packet::SubAck(ack)) if ack.reasons == [ReasonCode::NotAuthorized])
        );
    }
    bed.send(client, publish("$dead-letter/central", "forged", QOS2, 1));
    assert!(matches!(bed.next(client), Some(Packet::PubRec(ack)) if ack.reason == ReasonCode::NotAuthorized));

    let restored = bed.restored_on(SINGLE);
    assert_eq!(restored.dead_letters("central"), bed.dead_letters("central"));
}

/// Starts nodes whose limit on retained messages leaves no space for a dead letter.
fn start_without_space(shape: ClusterSize) -> (Testbed, ConnId, RemoteBroker) {
    start_limited(shape, |node| node.limits.retained_bytes_max = 10)
}

#[test]
fn without_space_for_dead_letters_the_messages_wait() {
    let (mut bed, client, mut central) = start_without_space(SINGLE);
    for (topic, text) in [("out/\n", "malformed"), ("out/a", "bad"), ("out/b", "good")] {
        bed.publish(client, message(topic, text));
    }
    central.serve(&mut bed, 30, refuses_bad(RemoteResponse::Close));
    assert_eq!((bed.dead_letters("central"), state(&bed) < BridgeState::Connected), (Vec::new(), true));
    assert!(central.payloads().iter().all(|text| text == "good") && !central.accepted.is_empty());
    bed.config.limits.retained_bytes_max = 1_000;
    bed.restart();
    let mut central = RemoteBroker::default();
    central.serve(&mut bed, 10, |_| RemoteResponse::Accept);
    assert_eq!(central.payloads(), ["bad"]);
    assert_eq!((dead_letter_payloads(&bed), queued(&bed)), (vec!["malformed".to_owned()], 0));
}

#[test]
fn a_forbidden_backlog_waits_and_resumes_in_order_on_the_same_connection() {
    for (shape, count, qos) in [(SINGLE, 3, QOS1), (SINGLE, 150, QOS2), (THREE, 150, QOS1)] {
        let (mut bed, client, mut central) = start_without_space(shape);
        let texts: Vec<String> = (0..=count).map(|number| number.to_string()).collect();
        let publish = |bed: &mut Testbed, text: &str| bed.publish_with(client, message("out/a", text), qos);
        texts[..count].iter().for_each(|text| publish(&mut bed, text));
        central.serve(&mut bed, 3, |_| RemoteResponse::Forbid);
        for _ in 0..8 {
            central.serve(&mut bed, 1, |_| RemoteResponse::Forbid);
            assert_eq!((state(&bed), queued(&bed)), (BridgeState::Degraded, count as u64));
        }
        let statuses = bed.bridge_statuses();
        let error = statuses.iter().find_map(|status| status.error.as_ref()).expect("an error");
        assert!(error.contains("not authorized") && error.contains("no space"), "{error}");
        assert!(statuses.iter().all(|status| status.counters.dropped == 0));
        assert!(!bed.has_event(|event| matches!(event, Event::Dropped { .. } | Event::BridgeDropped { .. })));

        publish(&mut bed, &texts[count]);
        central.serve(&mut bed, 8, |_| RemoteResponse::Accept);
        assert_eq!(central.payloads(), texts);
        assert_eq!((state(&bed), queued(&bed), central.connections), (BridgeState::Connected, 0, 1));
    }
}

#[test]
fn discarding_dead_letters_makes_space_for_a_waiting_message() {
    let (mut bed, client, mut central) = start_limited(SINGLE, |node| node.limits.retained_messages_max = 1);
    ["bad 1", "bad 2", "good"].into_iter().for_each(|text| bed.publish(client, message("out/a", text)));
    central.serve(&mut bed, 5, refuses_bad(RemoteResponse::Forbid));
    assert_eq!((dead_letter_payloads(&bed), queued(&bed)), (vec!["bad 1".to_owned()], 1));
    let (bridge, id) = ("central".to_owned(), bed.dead_letters("central")[0].id);
    bed.execute(AdminCommand::DiscardDeadLetter { bridge, id }).expect("the node is available");
    central.serve(&mut bed, 6, refuses_bad(RemoteResponse::Forbid));
    assert_eq!((dead_letter_payloads(&bed), queued(&bed)), (vec!["bad 2".to_owned()], 0));
    assert_eq!((state(&bed), bed.bridge_statuses()[0].counters.dropped), (BridgeState::Connected, 2));
}

#[test]
fn a_resent_dead_letter_does_not_replace_a_newer_retained_message() {
    for is_replaced in [false, true] {
        let (mut bed, client, mut central) = start_outgoing(THREE, BridgeProtocol::V5);
        bed.publish(client, retained("out/a", "bad"));
        central.serve(&mut bed, 3, refuses_bad(RemoteResponse::Forbid));
        bed.publish(client, retained(if is_replaced { "out/a" } else { "out/b" }, "newer"));
        central.serve(&mut bed, 2, |_| RemoteResponse::Accept);
        let message = Box::new(bed.dead_letters("central").remove(0));
        bed.execute(AdminCommand::ResendDeadLetter { bridge: "central".to_owned(), message })
            .expect("resent");
        central.serve(&mut bed, 2, |_| RemoteResponse::Accept);
        let resent = central.accepted.iter().find(|publish| publish.payload == "bad").expect("it arrives");
        assert_eq!(resent.retain, !is_replaced);
    }
}
