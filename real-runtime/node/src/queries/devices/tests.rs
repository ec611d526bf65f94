//! Tests of the diagnosis, on records that the core keeps for scripted devices.

use super::identifier::Identifier;
use super::{DeviceView, Pager, Search, handshake_record_name};
use broker_core::codec::ReasonCode::{self, KeepAliveTimeout, SessionTakenOver, Success, UnspecifiedError};
use broker_core::event::ClientIdentity;
use broker_core::ids::{ConnId, NodeId};
use broker_core::internal::activity::{Activity, Close, TABLE_BYTES_MAX, Usage};

const CONN: ConnId = ConnId(1);

/// A client identifier, a user, and the last byte of an address.
type Client<'a> = (&'a str, &'a str, u32);

struct Lab {
    activity: Activity,
    now_ms: u64,
}

fn identity((client, user, host): Client<'_>) -> ClientIdentity {
    ClientIdentity {
        peer: format!("192.0.2.{host}:4000"),
        client_id: Some(client.into()),
        user: Some(user.into()),
    }
}

fn random_id(number: u32) -> String {
    format!("ESP32Client-{:x}", number * 2_741)
}

impl Lab {
    fn new() -> Self {
        Lab { activity: Activity::new(NodeId(1), 1, TABLE_BYTES_MAX), now_ms: 1_000_000 }
    }

    /// Publishes once a second.
    fn publish(&mut self, client: &str, topic: &str, count: u32) {
        for _ in 0..count {
            self.now_ms += 1_000;
            self.activity.devices.on_bytes(CONN, client, self.now_ms);
            self.activity.on_publish(Some((CONN, client)), topic, b"", self.now_ms);
        }
    }

    fn connect(&mut self, client: Client<'_>) {
        self.activity.devices.on_connected(CONN, &identity(client), self.now_ms);
    }

    /// Runs a whole connection, which publishes to a topic of its own, and is then idle.
    fn session(&mut self, client: Client<'_>, publishes: u32, idle_ms: u32, reason: ReasonCode) {
        self.connect(client);
        self.publish(client.0, client.0, publishes);
        self.now_ms += u64::from(idle_ms);
        let usage = Usage { publishes, active_ms: publishes * 1_000, idle_ms, may_receive: false };
        let close = Close { address: &identity(client).peer, reason, why: "closed", usage };
        self.activity.devices.on_closed(CONN, client.0, close, self.now_ms);
    }

    fn refuse(&mut self, client: Client<'_>) {
        self.now_ms += 1_000;
        self.activity.devices.on_refused(client.0, &identity(client), 0x86, "wrong", self.now_ms);
        self.now_ms += 1_000;
    }

    fn fail_handshake(&mut self, host: u32) {
        self.refuse((&handshake_record_name(&identity(("", "", host)).peer), "", host));
    }

    fn view(&self) -> DeviceView<'_> {
        DeviceView {
            devices: &self.activity.devices,
            reachable: &[NodeId(1)],
            stale: &[],
            now_ms: self.now_ms,
        }
    }

    /// The client, kind and number of identifiers of each row.
    fn rows(&self) -> String {
        let list = self.view().problems(Search::default(), &Pager { limit: 100, after: None });
        let rows = list.items.into_iter().map(|device| {
            let problem = device.problem.expect("a problem");
            format!("{} {} {}", device.client, problem.kind, problem.identifiers.expect("a count"))
        });
        Vec::from_iter(rows).join(", ")
    }

    fn cause(&self, client: &str) -> String {
        self.view().get(client).and_then(|device| device.problem).expect(client).detail
    }
}

#[test]
fn a_sleeper_is_healthy_however_its_connections_end_and_silent_when_it_dies() {
    for reason in [Success, UnspecifiedError, KeepAliveTimeout, SessionTakenOver] {
        let mut lab = Lab::new();
        for wake in 0..20 {
            lab.session(("a", "alice", wake / 2), 1, 30_000, reason);
            assert_eq!(lab.rows(), "", "{reason:?}");
        }
        lab.now_ms += 200_000;
        assert_eq!(lab.rows(), "a silent 1");
    }
}

#[test]
fn a_device_that_stays_connected_is_disconnected_by_a_timeout_or_the_loss_of_its_node() {
    let mut lab = Lab::new();
    lab.session(("a", "alice", 1), 30, 3_000, KeepAliveTimeout);
    assert_eq!(lab.rows(), "a disconnected 1");
    lab.connect(("a", "alice", 1));
    assert_eq!(lab.rows(), "");
    assert_eq!(DeviceView { reachable: &[], ..lab.view() }.problem_count(), 1);
}

#[test]
fn a_device_is_not_silent_while_its_node_does_not_respond() {
    let mut lab = Lab::new();
    lab.connect(("a", "alice", 1));
    lab.publish("a", "t", 30);
    lab.now_ms += 60_000;
    assert_eq!(lab.rows(), "a silent 1");
    assert_eq!(DeviceView { stale: &[NodeId(1)], ..lab.view() }.problem_count(), 0);
    assert_eq!(DeviceView { stale: &[NodeId(2)], ..lab.view() }.problem_count(), 1);
}

#[test]
fn a_device_that_is_missing_after_a_restart_of_its_node_is_disconnected() {
    let mut lab = Lab::new();
    lab.session(("a", "alice", 1), 30, 0, ReasonCode::ServerShuttingDown);
    assert_eq!(lab.rows(), "");
    lab.now_ms += 60_000;
    assert_eq!(lab.rows(), "a disconnected 1");
    lab.connect(("a", "alice", 1));
    assert_eq!(lab.rows(), "");
}

#[test]
fn duplicates_are_found_by_their_pace_or_their_addresses() {
    for (hosts, idle_ms, cause) in [(1, 1_000, "at 192.0.2.0"), (2, 10_000, "at 192.0.2.0 and 192.0.2.1")] {
        let mut lab = Lab::new();
        (0..6).for_each(|turn| lab.session(("a", "alice", turn % hosts), 1, idle_ms, SessionTakenOver));
        lab.connect(("a", "alice", 0));
        assert_eq!(lab.rows(), "a duplicate_id 1");
        assert!(lab.cause("a").ends_with(cause), "{}", lab.cause("a"));
        lab.publish("a", "t", 70);
        assert_eq!(lab.rows(), "");
    }
}

#[test]
fn a_reboot_loop_is_listed_until_the_device_stays_connected() {
    for name in [random_id, |_| "a".to_owned()] {
        for (publishes, reason) in [(0, UnspecifiedError), (0, SessionTakenOver), (1, SessionTakenOver)] {
            let mut lab = Lab::new();
            lab.session((&name(0), "alice", 1), 60, 0, UnspecifiedError);
            (1..8).for_each(|boot| lab.session((&name(boot), "alice", 1), publishes, 3_000, reason));
            assert_eq!(lab.rows(), format!("{} reboot_loop 1", name(7)));
            lab.connect((&name(8), "alice", 1));
            lab.publish(&name(8), "t", 15);
            assert_eq!(lab.rows(), "");
        }
    }
}

#[test]
fn random_identifiers_share_a_row_that_a_repair_removes() {
    let mut lab = Lab::new();
    (0..80).for_each(|attempt| lab.refuse((&random_id(attempt), "alice", 1)));
    lab.session(("neighbour", "alice", 1), 1, 0, Success);
    assert_eq!(lab.rows(), format!("{} refused 80", random_id(79)));
    assert_eq!(lab.view().group_of(&random_id(3)).len(), 80);
    (80..85).for_each(|boot| lab.session((&random_id(boot), "alice", boot - 79), 30, 0, UnspecifiedError));
    assert_eq!(lab.rows(), "");
    lab.now_ms += 20_000;
    assert_eq!(lab.rows(), format!("{} silent 1", random_id(84)));
    lab.activity.devices.forget(&random_id(84), lab.now_ms);
    assert_eq!(lab.rows(), "");
}

#[test]
fn numbered_devices_with_one_user_and_address_do_not_hide_each_other() {
    let mut lab = Lab::new();
    lab.session(("probe-1", "lab", 1), 20, 0, UnspecifiedError);
    lab.refuse(("probe-2", "lab", 1));
    lab.session(("probe-3", "lab", 1), 20, 0, UnspecifiedError);
    lab.fail_handshake(1);
    assert_eq!(lab.rows(), "(handshake from 192.0.2.1) handshake 1, probe-1 silent 1, probe-2 refused 1");
    lab.refuse(("probe-4", "lab", 1));
    assert_eq!(lab.view().problem_count(), 4);
}

#[test]
fn failed_handshakes_join_the_only_device_at_their_address() {
    let mut lab = Lab::new();
    lab.session(("a", "alice", 1), 20, 0, UnspecifiedError);
    (0..3).for_each(|_| lab.fail_handshake(1));
    assert_eq!(lab.rows(), "a handshake 1");
    lab.session(("a", "alice", 1), 10, 0, UnspecifiedError);
    let probe = identity(("", "", 1));
    lab.activity.devices.on_aborted(&handshake_record_name(&probe.peer), &probe, "closed", lab.now_ms + 1);
    assert_eq!(lab.rows(), "");
}

#[test]
fn only_a_missing_device_shows_a_failed_handshake_from_its_host() {
    let mut lab = Lab::new();
    lab.session(("missing", "alice", 1), 20, 0, UnspecifiedError);
    lab.connect(("healthy", "bob", 1));
    lab.publish("healthy", "t", 20);
    lab.fail_handshake(1);
    let is_shown = |client: &str| lab.view().get(client).expect(client).last_failed_handshake.is_some();
    assert!(is_shown("missing"));
    assert!(!is_shown("healthy"));
}

#[test]
fn a_refusal_is_listed_with_the_device_and_user_that_caused_it() {
    let mut lab = Lab::new();
    lab.session(("a", "alice", 1), 20, 0, UnspecifiedError);
    lab.connect(("b", "bob", 2));
    lab.refuse(("b", "alice", 1));
    assert_eq!(lab.rows(), "a refused 1");
    assert_eq!(lab.cause("a"), "wrong; it used the client identifier \"b\" of the device at 192.0.2.2");
    lab.refuse(("b", "bbo", 2));
    assert_eq!(lab.cause("b"), "wrong; it sent the user name \"bbo\"");
}

#[test]
fn a_repeated_denial_ends_soon_after_its_repair_but_a_single_one_stays() {
    for (denials, remaining) in [(1, "a denied 1"), (5, "")] {
        let mut lab = Lab::new();
        lab.connect(("a", "alice", 1));
        for _ in 0..denials {
            lab.activity.devices.on_denied("a", 0x87, "no rule", lab.now_ms);
            lab.publish("a", "t", 10);
            assert_eq!(lab.rows(), "a denied 1");
        }
        lab.publish("a", "t", 20);
        assert_eq!(lab.rows(), remaining);
    }
}

#[test]
fn identifiers_of_one_program_have_one_prefix() {
    for pair in [
        ["ESP32Client-3fa2", "ESP32Client-beef"],
        ["mosq-Zx81kQpLmN02aBcDeF", "mosq-qqWErtYUioPAsdFGhj"],
        ["auto-1B4E28BA-2FA1-11D2-883F-B9A761BDE3FB", "auto-F81D4FAE-7DEC-11D0-A765-00A0C91E6BF6"],
        ["3kTMd9Zx81kQpLmN02aBcD", "qqWErtYUioPAsdFGhj77xy"],
    ] {
        let [one, other] = pair.map(Identifier::parse);
        assert!(one.prefix == other.prefix && one.may_be_random() && other.may_be_random(), "{pair:?}");
    }
    assert!(
        !["freezer-12", "node-100", "logger"].map(Identifier::parse).iter().any(|one| one.may_be_random())
    );
}
