//! Tests of the diagnosis, on records that the core keeps for scripted devices.

use super::identifier::ParsedClientId;
use super::{DeviceView, Pager, SearchTerm, handshake_record_name};
use broker_core::codec::ReasonCode::{self, KeepAliveTimeout, SessionTakenOver, Success, UnspecifiedError};
use broker_core::event::ClientIdentity;
use broker_core::ids::{ConnId, NodeId};
use broker_core::internal::activity::{
    ActivityTracker, AntiEntropyCursor, ConnectionClose, ConnectionTraffic, TABLE_BYTES_MAX,
};

const CONN: ConnId = ConnId(1);

/// A client identifier, a user, and the last byte of an address.
type Client<'a> = (&'a str, &'a str, u32);

struct Fixture {
    activity: ActivityTracker,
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

impl Fixture {
    fn new() -> Self {
        Fixture { activity: ActivityTracker::new(NodeId(1), 1, TABLE_BYTES_MAX), now_ms: 1_000_000 }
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
        self.close(client, publishes, idle_ms, reason);
    }

    /// Runs a connection that publishes regularly to `topic`, and then breaks.
    fn run(&mut self, client: Client<'_>, topic: &str) {
        self.connect(client);
        self.publish(client.0, topic, 20);
        self.close(client, 20, 0, UnspecifiedError);
    }

    fn close(&mut self, client: Client<'_>, publishes: u32, idle_ms: u32, reason: ReasonCode) {
        self.now_ms += u64::from(idle_ms);
        let usage =
            ConnectionTraffic { publishes, active_ms: publishes * 1_000, idle_ms, may_receive: false };
        let close = ConnectionClose { address: &identity(client).peer, reason, why: "closed", usage };
        self.activity.devices.on_closed(CONN, client.0, close, self.now_ms);
    }

    /// Publishes one message on a connection that stays open beside the others.
    fn publish_beside(&mut self, client: Client<'_>, topic: &str) {
        let conn = ConnId(2);
        if self.activity.devices.get(client.0).is_none() {
            self.activity.devices.on_connected(conn, &identity(client), self.now_ms);
        }
        self.activity.devices.on_bytes(conn, client.0, self.now_ms);
        self.activity.on_publish(Some((conn, client.0)), topic, b"", self.now_ms);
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
        let list = self.view().problems(SearchTerm::default(), &Pager::first(100));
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
        let mut lab = Fixture::new();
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
    let mut lab = Fixture::new();
    lab.session(("a", "alice", 1), 30, 3_000, KeepAliveTimeout);
    assert_eq!(lab.rows(), "a disconnected 1");
    lab.connect(("a", "alice", 1));
    assert_eq!(lab.rows(), "");
    assert_eq!(DeviceView { reachable: &[], ..lab.view() }.problem_count(), 1);
}

#[test]
fn a_device_is_not_silent_while_its_node_does_not_respond() {
    let mut lab = Fixture::new();
    lab.connect(("a", "alice", 1));
    lab.publish("a", "t", 30);
    lab.now_ms += 60_000;
    assert_eq!(lab.rows(), "a silent 1");
    assert_eq!(DeviceView { stale: &[NodeId(1)], ..lab.view() }.problem_count(), 0);
    assert_eq!(DeviceView { stale: &[NodeId(2)], ..lab.view() }.problem_count(), 1);
}

#[test]
fn a_device_that_is_missing_after_a_restart_of_its_node_is_disconnected() {
    let mut lab = Fixture::new();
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
        let mut lab = Fixture::new();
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
            let mut lab = Fixture::new();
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
    let mut lab = Fixture::new();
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
fn a_later_identifier_replaces_a_dead_one_only_on_evidence() {
    const RANDOM: [&str; 2] = ["ESP32Client-3fa2", "ESP32Client-91c0"];
    const CHIPS: [&str; 2] = ["DVES_1A2B3C", "DVES_708192"];
    const LOWER_CASE_CHIPS: [&str; 2] = ["esp-1a2b3c", "esp-7f8192"];
    const NUMBERED: [&str; 2] = ["probe-1", "probe-2"];
    const LATE_MS: u64 = 60_000;
    // The old identifier has the address 1 and the topic `a`. A neighbour is an address and a topic.
    for (names, logins, neighbour, pause_ms, host, topic, is_replaced) in [
        (RANDOM, 1, None, LATE_MS, 2, "a", false),
        (RANDOM, 1, None, 3_000, 2, "a", true),
        (RANDOM, 2, None, LATE_MS, 1, "a", true),
        (RANDOM, 2, None, LATE_MS, 2, "a", false),
        (RANDOM, 1, None, 3_000, 1, "b", true),
        (RANDOM, 1, None, LATE_MS, 1, "b", false),
        (RANDOM, 1, None, LATE_MS, 2, "b", false),
        (RANDOM, 1, Some((1, "n")), LATE_MS, 1, "a", true),
        (RANDOM, 1, Some((1, "n")), 3_000, 1, "b", false),
        (RANDOM, 1, Some((9, "a")), LATE_MS, 1, "a", true),
        (RANDOM, 1, Some((9, "a")), 3_000, 2, "a", false),
        (RANDOM, 1, Some((1, "a")), 3_000, 1, "a", true),
        (RANDOM, 1, Some((1, "a")), LATE_MS, 1, "a", false),
        (CHIPS, 1, None, 3_000, 1, "a", true),
        (CHIPS, 1, None, 3_000, 1, "b", false),
        (CHIPS, 1, None, LATE_MS, 1, "a", false),
        (CHIPS, 1, Some((1, "a")), 3_000, 1, "a", false),
        (LOWER_CASE_CHIPS, 1, None, LATE_MS, 1, "a", true),
        (LOWER_CASE_CHIPS, 1, None, LATE_MS, 2, "a", false),
        (NUMBERED, 1, None, LATE_MS, 1, "a", false),
    ] {
        let mut lab = Fixture::new();
        let similar = format!("{}00", &names[1][..names[1].len() - 2]);
        let report = |lab: &mut Fixture| {
            neighbour.iter().for_each(|(host, topic)| lab.publish_beside((&similar, "lab", *host), topic));
        };
        report(&mut lab);
        (0..logins).for_each(|_| lab.run((names[0], "lab", 1), "a"));
        lab.now_ms += pause_ms;
        lab.run((names[1], "lab", host), topic);
        report(&mut lab);
        let expected = if is_replaced { String::new() } else { format!("{} silent 1", names[0]) };
        assert_eq!(lab.rows(), expected, "{:?}", (names, logins, neighbour, pause_ms, host, topic));
    }
}

#[test]
fn a_restart_on_a_shared_topic_and_address_replaces_only_one_identifier() {
    let mut lab = Fixture::new();
    let [dead, rebooted, new] = [10, 11, 12].map(random_id);
    lab.connect((&rebooted, "lab", 1));
    for _ in 0..20 {
        lab.publish_beside((&dead, "lab", 1), "t");
        lab.publish(&rebooted, "t", 1);
    }
    lab.close((&rebooted, "lab", 1), 20, 0, UnspecifiedError);
    lab.run((&new, "lab", 1), "t");
    assert_eq!(lab.rows(), format!("{dead} silent 1"));
}

#[test]
fn a_command_on_the_topic_of_a_dead_sensor_does_not_replace_it() {
    let mut lab = Fixture::new();
    let [sensor, command] = ["auto-1B4E28BA2FA111D2883F", "auto-F81D4FAE7DEC11D0A765"];
    lab.run((sensor, "lab", 1), command);
    lab.now_ms += 60_000;
    lab.session((command, "lab", 1), 1, 0, Success);
    assert_eq!(lab.rows(), format!("{sensor} silent 1"));
}

#[test]
fn a_new_device_does_not_end_the_refusal_of_a_fixed_identifier() {
    for (attempts, [neighbour, refused, new]) in
        [(1, ["other", "DVES_1A2B3C", "DVES_708192"]), (3, ["board-77de", "board-3fa2", "board-91c0"])]
    {
        let mut lab = Fixture::new();
        lab.publish_beside((neighbour, "lab", 1), "n");
        (0..attempts).for_each(|_| lab.refuse((refused, "lab", 1)));
        lab.run((new, "lab", 1), "t");
        lab.publish_beside((neighbour, "lab", 1), "n");
        assert_eq!(lab.rows(), format!("{refused} refused 1"));
    }
}

#[test]
fn the_reconnect_of_a_neighbour_does_not_end_failed_handshakes() {
    let mut lab = Fixture::new();
    let neighbour = ("neighbour", "lab", 1);
    lab.connect(neighbour);
    (0..3).for_each(|_| lab.fail_handshake(1));
    lab.publish(neighbour.0, "t", 20);
    lab.close(neighbour, 26, 0, UnspecifiedError);
    lab.run(neighbour, "t");
    assert_eq!(lab.rows(), "(handshake from 192.0.2.1) handshake 1");
}

#[test]
fn attempts_with_a_foreign_identifier_end_only_with_a_login_and_spare_its_owner() {
    let mut lab = Fixture::new();
    lab.connect(("a", "alice", 1));
    lab.activity.devices.on_denied("a", 0x87, "no rule", lab.now_ms);
    lab.close(("a", "alice", 1), 0, 0, UnspecifiedError);
    lab.now_ms += 900_000;
    (0..3).for_each(|_| lab.refuse(("a", "bbo", 2)));
    lab.now_ms += 60_000;
    assert_eq!(lab.rows(), "a denied 1, a refused 1");
    lab.run(("b", "bob", 2), "t");
    assert_eq!(lab.rows(), "a denied 1");
}

#[test]
fn the_return_of_a_crashed_node_does_not_end_the_absence_of_its_devices() {
    let mut lab = Fixture::new();
    lab.connect(("a", "alice", 1));
    assert_eq!(DeviceView { reachable: &[], ..lab.view() }.problem_count(), 1);
    let page = lab.activity.export(&mut AntiEntropyCursor::default());
    lab.activity = ActivityTracker::new(NodeId(1), 2, TABLE_BYTES_MAX);
    lab.activity.import(&page).expect("intact");
    assert_eq!(lab.cause("a"), "node 1 has crashed, and the device has not reconnected");
    lab.connect(("a", "alice", 1));
    assert_eq!(lab.rows(), "");
}

#[test]
fn numbered_devices_with_one_user_and_address_do_not_hide_each_other() {
    let mut lab = Fixture::new();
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
    let mut lab = Fixture::new();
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
    let mut lab = Fixture::new();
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
    let mut lab = Fixture::new();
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
        let mut lab = Fixture::new();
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
        let [one, other] = pair.map(ParsedClientId::parse);
        assert!(one.prefix == other.prefix && one.may_be_random() && other.may_be_random(), "{pair:?}");
    }
    assert!(
        !["freezer-12", "node-100", "logger"]
            .map(ParsedClientId::parse)
            .iter()
            .any(|one| one.may_be_random())
    );
}
