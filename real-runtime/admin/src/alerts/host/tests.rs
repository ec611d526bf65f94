use super::{
    AlertOptions, CertificateExpiries, Condition, Duration, HostObservations, HostState, LatencyHistogram,
    MemoryPressure, NodeId, SystemTime, backups, certificates, clock_offsets, lost_addresses, slow_sync_us,
};
use broker_core::time::WallTime;
use quorate_common::backup_directory::{self, FAILURE_MARKER};
use quorate_common::config::BackupSection;
use quorate_node::transport::tls::{Expiry, ExpiryKind};
use std::fs::File;
use std::net::SocketAddr;

fn hour(number: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(number * 3_600)
}

fn names(conditions: &[Condition]) -> Vec<&'static str> {
    conditions.iter().map(|condition| condition.alert).collect()
}

fn address(text: &str) -> SocketAddr {
    text.parse().expect("a socket address")
}

fn healthy() -> HostObservations {
    let client_addresses = vec![address("192.0.2.1:1883"), address("198.51.100.1:1883")];
    HostObservations {
        now: hour(0),
        state: HostState { client_addresses, ..HostState::default() },
        expiries: CertificateExpiries::default(),
        lost_addresses: Vec::new(),
        damaged_log: [].into(),
        slow_sync_time: Duration::from_secs(10),
        clock_offsets: Vec::new(),
    }
}

#[test]
fn each_fault_has_its_alert_and_only_its_consequences() {
    let (all, mut short) = (healthy().state.client_addresses, healthy());
    short.state.memory = MemoryPressure::Short;
    let mut unusable = healthy();
    unusable.state.certificate_error = Some("a.crt has no certificate".to_owned());
    let damaged_log = [("wal-1".to_owned(), "the file is missing".to_owned())].into();
    // Each case has its alerts, whether the node is unready, and whether its restart is unsafe.
    let cases: [(_, &[&str], _, _); 8] = [
        (healthy(), &[], false, false),
        (
            HostObservations { lost_addresses: all[..1].to_vec(), ..healthy() },
            &["address_lost"],
            false,
            false,
        ),
        (HostObservations { lost_addresses: all, ..healthy() }, &["address_lost"], true, false),
        (HostObservations { damaged_log, ..healthy() }, &["log_damaged"], false, true),
        (
            HostObservations { slow_sync_time: Duration::from_secs(11), ..healthy() },
            &["disk_slow"],
            false,
            false,
        ),
        (
            HostObservations { clock_offsets: vec![(NodeId(2), -3_600)], ..healthy() },
            &["clock_differs"],
            false,
            false,
        ),
        (unusable, &["certificate_unusable"], false, true),
        (short, &["memory_short"], false, false),
    ];
    for (input, alerts, is_unready, is_unsafe) in cases {
        assert_eq!(names(&input.conditions(NodeId(1), &AlertOptions::default())), alerts);
        let consequences = (!input.problems(NodeId(1)).is_empty(), input.restart_obstacle().is_some());
        assert_eq!(consequences, (is_unready, is_unsafe), "{alerts:?}");
    }
}

#[test]
fn an_address_that_the_host_lacks_is_lost() {
    let client_addresses = ["0.0.0.0:1883", "127.0.0.1:1883", "203.0.113.77:1883"].map(address).to_vec();
    let lost = lost_addresses(&HostState { client_addresses, ..HostState::default() });
    assert_eq!(lost, [address("203.0.113.77:1883")]);
}

#[test]
fn only_slow_syncs_count() {
    let mut latency = LatencyHistogram::default();
    [1, 250, 400, 2_600].into_iter().for_each(|ms| latency.add(Duration::from_millis(ms)));
    assert_eq!(slow_sync_us(&latency), 250_000 + 2_500_000);
}

#[test]
fn an_expiry_is_announced_again_as_it_nears() {
    let stages = |kind, first_day: u64| {
        let (not_before, not_after) = (hour(24 * first_day), hour(24 * 100));
        let expiry = Expiry { kind, file: "a.crt".into(), name: "CN=lab".to_owned(), not_before, not_after };
        [86, 87, 93, 97, 99, 101].map(|day| {
            let conditions = certificates::conditions(
                NodeId(1),
                [&expiry].into_iter(),
                hour(24 * day),
                &AlertOptions::default(),
            );
            conditions.first().map(|condition| condition.stage)
        })
    };
    let all = [None, Some(0), Some(1), Some(2), Some(3), Some(4)];
    assert_eq!([stages(ExpiryKind::Server, 0), stages(ExpiryKind::Ca, 0)], [all; 2]);
    assert_eq!(
        stages(ExpiryKind::Crl, 92),
        [None, None, None, None, Some(3), Some(4)],
        "a CRL for eight days"
    );
    assert_eq!(
        stages(ExpiryKind::Server, 87)[..2],
        [Some(4), Some(0)],
        "the clock reaches the certificate's start"
    );
}

#[test]
fn old_cas_do_not_hide_the_next_expiry() {
    let ca = |day: u64| Expiry {
        kind: ExpiryKind::Ca,
        file: "ca.crt".into(),
        name: format!("CN={day}"),
        not_before: hour(0),
        not_after: hour(24 * day),
    };
    let cas = Vec::from_iter((1..=20).chain([105]).map(ca));
    let conditions =
        certificates::conditions(NodeId(1), cas.iter(), hour(24 * 100), &AlertOptions::default());
    assert!(conditions[0].text.starts_with("the CA CN=105 expires in 5 days (ca.crt)"), "{conditions:?}");
}

#[test]
fn the_members_outside_the_majority_have_the_wrong_clocks() {
    let offsets = |seconds: &[u64], spread_s| {
        let clocks = Vec::from_iter((1..).map(NodeId).zip(seconds.iter().map(|seconds| seconds * 1_000)));
        Vec::from_iter(
            clock_offsets(&clocks, Duration::from_secs(spread_s))
                .into_iter()
                .map(|(node, lead)| (node.0, lead)),
        )
    };
    assert_eq!(offsets(&[4_000], 0), []);
    assert_eq!(offsets(&[4_000, 4_030, 4_010], 0), []);
    assert_eq!(offsets(&[4_000, 4_000, 400], 0), [(3, -3_600)]);
    assert_eq!(offsets(&[4_100, 4_000], 0), [(1, 100), (2, -100)], "two members have no majority");
    assert_eq!(offsets(&[4_040, 4_000, 4_000], 10), [], "a slow response is no wrong clock");
}

#[test]
fn the_files_of_the_backup_directory_decide_its_alerts() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let options = BackupSection { directory: dir.path().to_owned(), ..BackupSection::default() };
    let add_backup = |at: u64| {
        let file =
            File::create(backup_directory::path_at(dir.path(), WallTime::from_millis(at))).expect("writable");
        file.set_modified(hour(at)).expect("the owner can set the time");
    };
    let alerts = |at| names(&backups::conditions(NodeId(1), &options, hour(at)));
    assert_eq!(alerts(100), [""; 0], "no backup was ever attempted");
    add_backup(100);
    assert_eq!([alerts(129), alerts(130)], [vec![], vec!["backup_overdue"]]);
    add_backup(9_000);
    assert_eq!(alerts(130), ["backup_overdue"], "a backup from the future does not count");
    File::create(dir.path().join(FAILURE_MARKER)).expect("writable");
    assert_eq!(alerts(101), ["backup_failed"]);
    drop(dir);
    assert_eq!(alerts(101), ["backup_overdue"], "the directory is gone");
}
