//! Tests of the tables and their replication.

use super::{
    ActivityTracker, AntiEntropyCursor, ConnectionClose, ConnectionTraffic, DeviceRecord, InvalidPage,
    SilenceRule, TABLE_BYTES_MAX,
};
use crate::base::ids::{ConnId, NodeId};
use crate::base::rng::Rng;
use crate::codec::ReasonCode;
use crate::event::{ClientIdentity, Event, IncidentKind};
use crate::topic::TopicFilter;

const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const CONN: ConnId = ConnId(1);

fn member(node: u32) -> ActivityTracker {
    ActivityTracker::new(NodeId(node), 1, TABLE_BYTES_MAX)
}

fn identity(client: &str, user: &str) -> ClientIdentity {
    ClientIdentity {
        peer: "192.0.2.7:4000".to_owned(),
        client_id: Some(client.into()),
        user: Some(user.into()),
    }
}

fn refusal(client: &str) -> Event {
    let (who, why) = (Box::new(identity(client, "intruder")), "wrong password".to_owned());
    Event::ClientIncident { conn: ConnId(0), who, incident: IncidentKind::Refused, code: 0x86, why }
}

fn close(reason: ReasonCode, why: &str) -> ConnectionClose<'_> {
    ConnectionClose {
        address: "192.0.2.7:4000",
        reason,
        why,
        usage: ConnectionTraffic { publishes: 1, active_ms: 2, idle_ms: 3, may_receive: false },
    }
}

fn is_overdue(record: &DeviceRecord, now_ms: u64) -> bool {
    record
        .last_publish
        .as_ref()
        .is_some_and(|last| last.is_regular() && now_ms - last.time_ms >= last.pause_max_ms())
}

fn filter(text: &str) -> TopicFilter {
    TopicFilter::parse(&text.into()).expect("valid")
}

fn rule(text: &str) -> SilenceRule {
    SilenceRule { filter: filter(text), except: Vec::new(), after_ms: 1_000, since_ms: 0 }
}

fn watching(mut activity: ActivityTracker, text: &str) -> ActivityTracker {
    activity.set_silence_rules(vec![rule(text)]);
    activity
}

fn record<'a>(activity: &'a ActivityTracker, client: &str) -> &'a DeviceRecord {
    activity.devices.get(client).expect(client)
}

/// The pages of one scan.
fn scan(from: &ActivityTracker, cursor: &mut AntiEntropyCursor) -> Vec<Vec<u8>> {
    let mut pages = vec![from.export(cursor)];
    while cursor.has_more() {
        pages.push(from.export(cursor));
    }
    pages
}

fn import(to: &mut ActivityTracker, pages: &[Vec<u8>]) {
    pages.iter().for_each(|page| to.import(page).expect("intact"));
}

fn copy(from: &ActivityTracker, to: &mut ActivityTracker) {
    import(to, &scan(from, &mut AntiEntropyCursor::default()));
}

/// The silent topics, if the alerts of `firing` are firing.
fn silent(activity: &ActivityTracker, now_ms: u64, firing: &[&str]) -> String {
    let report = activity.silence.evaluate(now_ms, u64::MAX, &|topic| firing.contains(&topic));
    Vec::from_iter(report.silent.iter().map(|silent| &*silent.topic)).join(" ")
}

#[test]
fn members_converge_despite_skewed_clocks_and_delayed_or_repeated_pages() {
    for seed in 0..100 {
        let (mut rng, mut members) = (Rng::from_seed(seed), [1, 2, 3].map(member));
        let (mut cursors, mut delayed) = ([[AntiEntropyCursor::default(); 3]; 3], Vec::new());
        let (mut open, mut published, mut connects) = (None::<(usize, ConnId)>, 0, 0);
        members[0].devices.on_event(&refusal("a"), 1);
        for step in 1..100 {
            let (one, other) = (rng.below(3) as usize, rng.below(3) as usize);
            let clock = |node: usize| step * 10 + node as u64 * 333;
            match (rng.below(6), open) {
                (0, Some((node, conn))) => {
                    members[node].devices.on_closed(
                        conn,
                        "a",
                        close(ReasonCode::SessionTakenOver, "taken"),
                        clock(node),
                    );
                    open = None;
                }
                (0..=2, None) => {
                    members[one].devices.on_connected(ConnId(step), &identity("a", "alice"), clock(one));
                    (open, connects) = (Some((one, ConnId(step))), connects + 1);
                }
                (1 | 2, Some((node, conn))) => {
                    members[node].on_publish(Some((conn, "a")), "t", b"", clock(node));
                    published += 1;
                }
                (3, _) if !delayed.is_empty() => import(&mut members[one], rng.pick::<Vec<_>>(&delayed)),
                _ => {
                    members[other].devices.flush(clock(other), false);
                    delayed.push(scan(&members[other], &mut cursors[one][other]));
                    import(&mut members[one], &delayed[delayed.len() - 1]);
                }
            }
        }
        for (one, other) in (0..9).map(|pair| (pair / 3, pair % 3)) {
            members[other].devices.flush(0, true);
            let pages = scan(&members[other], &mut cursors[one][other]);
            import(&mut members[one], &pages);
        }
        let first = record(&members[0], "a");
        assert!(members.iter().all(|member| record(member, "a") == first), "seed {seed}");
        assert_eq!((first.counts().published, first.counts().connects), (published, connects), "seed {seed}");
        assert_eq!(first.connected_to(&ALL), open.map(|(node, _)| ALL[node]), "seed {seed}");
    }
}

#[test]
fn a_change_behind_a_running_scan_is_in_the_next_scan() {
    let (mut from, mut to, mut cursor) = (member(1), member(2), AntiEntropyCursor::default());
    (0..2_500).for_each(|number| from.devices.on_event(&refusal(&number.to_string()), 1));
    import(&mut to, &[from.export(&mut cursor)]);
    from.devices.on_connected(CONN, &identity("0", "alice"), 2);
    import(&mut to, &scan(&from, &mut cursor));
    assert_eq!((to.devices.iter().count(), record(&to, "0").counts().connects), (2_500, 0));
    let mut delta = member(3);
    import(&mut delta, &scan(&from, &mut cursor));
    assert_eq!((delta.devices.iter().count(), record(&delta, "0").counts().connects), (1, 1));
}

#[test]
fn traffic_is_replicated_when_it_pauses_and_survives_the_crash_of_its_node() {
    let (mut first, mut second, mut cursor) = (member(1), member(2), AntiEntropyCursor::default());
    first.devices.on_connected(CONN, &identity("a", "alice"), 1);
    let mut replicated_at = |first: &mut ActivityTracker, now_ms| {
        first.devices.flush(now_ms, false);
        import(&mut second, &scan(first, &mut cursor));
        record(&second, "a").counts().published
    };
    for now_ms in (1..=20).map(|number| number * 10_000) {
        first.on_publish(Some((CONN, "a")), "t", b"", now_ms);
        assert_eq!(replicated_at(&mut first, now_ms + 9_000), 1, "steady traffic is not replicated");
    }
    assert_eq!(replicated_at(&mut first, 221_000), 20);
    assert_eq!(record(&second, "a").connected_to(&ALL), Some(NodeId(1)));

    let mut restarted = ActivityTracker::new(NodeId(1), 2, TABLE_BYTES_MAX);
    copy(&second, &mut restarted);
    import(&mut second, &scan(&restarted, &mut cursor));
    let device = record(&second, "a");
    assert_eq!(device.connected_to(&ALL), None);
    assert_eq!(device.last_disconnect.as_ref().map(|close| &*close.why), Some("node 1 has crashed"));
    assert_eq!([249_999, 250_000].map(|now_ms| is_overdue(device, now_ms)), [false, true]);
}

#[test]
fn periodic_bursts_are_not_silence_and_a_refusal_does_not_change_the_user() {
    let mut node = member(1);
    node.devices.on_connected(CONN, &identity("a", "alice"), 1);
    for start_ms in (1..=5).map(|minute| minute * 60_000) {
        assert!(!is_overdue(record(&node, "a"), start_ms));
        (0..50).for_each(|nth| node.on_publish(Some((CONN, "a")), "t", b"", start_ms + nth * 5));
    }
    assert!(is_overdue(record(&node, "a"), 610_000));
    node.devices.on_event(&refusal("a"), 620_000);
    assert_eq!(record(&node, "a").login.user.as_deref(), Some("alice"));
    let refused = record(&node, "a").history().refused.as_ref();
    assert_eq!(refused.and_then(|login| login.user.as_deref()), Some("intruder"));
}

#[test]
fn an_old_copy_does_not_restore_forgotten_incidents() {
    let [mut first, mut second] = [1, 2].map(member);
    first.devices.on_event(&refusal("a"), 1);
    copy(&first, &mut second);
    second.devices.forget("a", 2);
    copy(&first, &mut second);
    copy(&second, &mut first);
    assert_eq!([&first, &second].map(|node| record(node, "a").last_refusal()), [None, None]);
    first.devices.on_event(&refusal("a"), 3);
    copy(&first, &mut second);
    assert!(record(&second, "a").last_refusal().is_some());
}

#[test]
fn a_flood_of_new_names_is_bounded_and_spares_established_records() {
    const BUDGET: usize = 100_000;
    let mut node = watching(ActivityTracker::new(NodeId(1), 1, BUDGET), "#");
    node.devices.on_connected(CONN, &identity("sensor", "alice"), 1);
    (2..4).for_each(|now_ms| node.on_publish(Some((CONN, "sensor")), "freezer", b"-80", now_ms));
    node.devices.on_closed(CONN, "sensor", close(ReasonCode::UnspecifiedError, "lost"), 4);
    for number in 10..3_000 {
        let (conn, name) = (ConnId(number), format!("{number:0200}"));
        node.devices.on_event(&refusal(&format!("r{name}")), number);
        node.devices.on_connected(conn, &identity(&name, "bob"), number);
        node.on_publish(Some((conn, &name)), &name, &[0; 5_000], number);
        node.devices.on_closed(conn, &name, close(ReasonCode::Success, "left"), number);
    }
    assert!(node.devices.iter().count() < BUDGET / 600);
    assert!(node.topics.subtrees("", "", &Some, usize::MAX, 0).len() < BUDGET / 1_200);
    assert!(node.silence.rules().all(|(_, topics)| topics < BUDGET / 400));
    assert_eq!(record(&node, "sensor").counts().published, 2);
    assert_eq!(node.topics.get("freezer").map(|topic| &*topic.value), Some(&b"-80"[..]));
    assert_eq!(silent(&node, 3_000, &[]).split(' ').next(), Some("freezer"));
}

#[test]
fn a_subtree_sums_its_topics_even_if_a_sibling_sorts_between_them() {
    let mut node = member(1);
    for now_ms in (0..5).map(|number| number * 20_000) {
        ["a", "a-b", "a/x", "b"].iter().for_each(|topic| node.on_publish(None, topic, b"1", now_ms));
    }
    let first_at = |now_ms| {
        let subtrees = node.topics.subtrees("", "", &|topic| topic.split('/').next(), 1, now_ms);
        Vec::from_iter(
            subtrees.into_iter().map(|(name, one)| (name, one.has_children, one.messages, one.rate)),
        )
    };
    assert_eq!([first_at(80_000), first_at(99_000)], [[("a", true, 10, 0.1)]; 2]);
    assert_eq!(first_at(200_000), [("a", true, 10, 0.0)]);
}

#[test]
fn members_agree_on_the_silent_topics() {
    let mut first = member(1);
    ["lab/1/freezer", "lab/2/freezer", "lab/1/door"]
        .iter()
        .for_each(|topic| first.on_publish(None, topic, b"", 100));
    let [mut first, mut second] = [first, member(2)].map(|one| watching(one, "lab/+/freezer"));
    second.on_publish(None, "lab/2/freezer", b"", 900);
    copy(&second, &mut first);
    assert_eq!(silent(&first, 1_099, &[]), "");
    let after_start =
        [false, true].map(|is_firing| first.silence.evaluate(1_100, 999, &|_| is_firing).silent.len());
    assert_eq!(after_start, [0, 1], "a node that has just started only continues alerts");
    copy(&first, &mut second);
    assert_eq!([&first, &second].map(|node| silent(node, 1_100, &[])), ["lab/1/freezer"; 2]);
    second.on_publish(None, "lab/1/freezer", b"", 1_800);
    assert_eq!(silent(&second, 1_900, &["lab/1/freezer"]), "lab/2/freezer");
    assert_eq!(second.silence.forget(&filter("lab/2/#")), 1);
    copy(&second, &mut first);
    assert_eq!(silent(&first, 2_000, &["lab/2/freezer"]), "");
    assert_eq!(silent(&first, 9_000, &[]), "lab/1/freezer");
    first.set_silence_rules(Vec::new());
    assert_eq!(silent(&first, 9_000, &["lab/1/freezer"]), "");
}

#[test]
fn a_rule_without_any_message_fires_for_its_filter() {
    for text in ["lab/+", "lab/#", "lab/1"] {
        let mut node = watching(member(1), text);
        assert_eq!(silent(&node, 1_000, &[]), text);
        node.on_publish(None, "lab/1", b"", 1_500);
        assert_eq!(silent(&node, 2_000, &[text]), "");
    }
}

#[test]
fn an_exclusion_applies_only_to_its_rule_and_resolves_only_its_topics() {
    let excluding = SilenceRule { except: vec![filter("lab/+/status")], ..rule("lab/#") };
    let mut node = watching(member(1), "lab/#");
    ["lab/1/t", "lab/1/status"].iter().for_each(|topic| node.on_publish(None, topic, b"1", 1));
    assert_eq!(silent(&node, 2_000, &[]), "lab/1/status lab/1/t");
    node.set_silence_rules(vec![excluding, rule("lab/2/status")]);
    ["lab/2/status", "lab/3/status"].iter().for_each(|topic| node.on_publish(None, topic, b"1", 2_000));
    node.silence.on_copy("lab/4/status", 0);
    assert_eq!(silent(&node, 3_000, &["lab/1/t", "lab/1/status"]), "lab/1/t lab/2/status");

    node.set_silence_rules(vec![SilenceRule { since_ms: 4_000, ..rule("lab/#") }]);
    let firing = ["lab/1/t", "lab/2/status"];
    assert_eq!(silent(&node, 4_999, &firing), "lab/1/t lab/2/status");
    assert_eq!(silent(&node, 5_000, &firing), "lab/1/t lab/2/status lab/1/status lab/3/status");
}

#[test]
fn a_rule_whose_topics_are_all_excluded_fires_for_its_filter() {
    let mut node = member(1);
    node.set_silence_rules(vec![SilenceRule { except: vec![filter("lab/+")], ..rule("lab/#") }]);
    node.on_publish(None, "lab/status", b"1", 1);
    assert_eq!(silent(&node, 2_000, &[]), "lab/#");
}

#[test]
fn a_long_pause_becomes_the_usual_interval_only_if_it_repeats() {
    let mut node = member(1);
    let is_silent_after_day = [1, 2, 3].map(|day| {
        let start_ms = day * 86_400_000;
        (0..10).for_each(|nth| node.on_publish(Some((CONN, "a")), "t", b"", start_ms + nth * 10_000));
        is_overdue(record(&node, "a"), start_ms + 200_000)
    });
    assert_eq!(is_silent_after_day, [true, true, false]);
}

#[test]
fn alerts_are_limited_and_a_firing_one_is_not_displaced() {
    let mut node = watching(member(1), "#");
    (0..130).for_each(|number| node.on_publish(None, &number.to_string(), b"", number));
    node.on_publish(None, "freezer", b"", 6_000);
    let report = node.silence.evaluate(20_000, u64::MAX, &|topic| topic == "129");
    assert_eq!((report.silent.len(), &*report.silent[0].topic), (100, "129"));
    assert_eq!((report.unreported, &*report.latest_unreported[0].topic), (31, "freezer"));
}

#[test]
fn a_released_page_with_the_state_of_an_alert_opens() {
    let mut page = b"\x01\x00\x01\x01t\x01\x03\x00\x00\x01\xd0\x0f\xe8\x07\x01\x03\x00".to_vec();
    page.extend(crc32c::crc32c(&page).to_le_bytes());
    let mut node = watching(member(1), "#");
    assert_eq!(node.import(&page), Ok(()));
    assert_eq!([1_002, 1_003].map(|now_ms| silent(&node, now_ms, &[])), ["", "t"]);
}

#[test]
fn a_page_keeps_its_encoding_and_any_damage_is_detected() {
    let mut node = watching(member(1), "t");
    node.devices.on_event(&refusal("a"), 1);
    node.devices.on_connected(CONN, &identity("a", "alice"), 2);
    node.on_publish(Some((CONN, "a")), "t", b"", 3);
    node.devices.on_closed(CONN, "a", close(ReasonCode::SessionTakenOver, "taken"), 4);
    let page = node.export(&mut AntiEntropyCursor::default());
    let history =
        b"\x01\x01\x04\x8e\xad\xbe\x96\xfb\x06\x01\x02\x03\x00\x01\x02\x03\x00\x01\x04\x0e192.0.2.7:4000\
        \x01\x00\x01\x01\x0e192.0.2.7:4000\x01\x08intruder\x01\x01\x00\x00";
    {
        // Without the history, this is the page of feature level 4.
        let mut page = page[..page.len() - 4].strip_suffix(history).expect("the history is last").to_vec();
        page.extend(crc32c::crc32c(&page).to_le_bytes());
        insta::assert_snapshot!(page.escape_ascii());
        assert_eq!(member(2).import(&page), Ok(()));
    }
    for index in 0..page.len() {
        let mut damaged = page.clone();
        damaged[index] ^= 1;
        assert_eq!(
            [node.import(&damaged), node.import(&page[..index])],
            [Err(InvalidPage), Err(InvalidPage)]
        );
    }
}

#[test]
fn the_pages_of_a_level_add_up_to_the_whole_level() {
    let mut node = member(1);
    for topic in ["a", "a b/x", "a-1", "a-1/x", "a-1.5", "a-2", "a/x", "a/y", "a0", "b-1", "b-2", "b/x"] {
        node.on_publish(None, topic, b"1", 0);
    }
    let page = |after: &str, limit| {
        let level = |topic| str::split(topic, '/').next().filter(|name| *name > after);
        let subtrees = node.topics.subtrees("", after, &level, limit, 0).into_iter();
        Vec::from_iter(subtrees.map(|(name, subtree)| (name, subtree.messages)))
    };
    for limit in 1..5 {
        let mut pages = page("", limit);
        while let Some(next) = pages.last().map(|(last, _)| page(last, limit)).filter(|it| !it.is_empty()) {
            pages.extend(next);
        }
        assert_eq!(pages, page("", usize::MAX));
    }
}
