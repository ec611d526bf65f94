//! The built-in invariants, the clients, and the settings that turmoil cannot honour.

use crate::{SERVER, TestProgram, campaign, idle, millis, pair, sleep};
use sans_io_sim::fault::Fault;
use sans_io_sim::turmoil::log;
use sans_io_sim::{Campaign, Client, Failure, FaultClass, Instant, Node, Rng, panics};
use std::sync::atomic::{AtomicU64, Ordering};
use turmoil::net::UdpSocket;

fn failure(campaign: &Campaign<TestProgram>) -> Box<Failure> {
    campaign.try_run(0..1).unwrap_err()
}

fn with_call<F>(call: impl Fn(u64) -> F + Copy + Sync + 'static) -> Campaign<TestProgram>
where
    F: Future<Output = turmoil::Result<Option<u64>>> + 'static,
{
    let campaign = campaign(move |sim| {
        sim.host("server", idle);
        sim.client("client", call);
        sim.call_timeout(millis(100));
    });
    campaign.fault_classes(&[]).clients(1, 1)
}

#[test]
fn a_panic_in_a_spawned_task_fails_the_run() {
    let failure = failure(&pair(idle, async || {
        tokio::spawn(async { panic!("out of range") });
        idle().await
    }));
    assert_eq!(failure.invariant, "no panics");
    assert!(failure.reason.starts_with("node 1 (client) panics: out of range, at "), "{failure}");
}

#[test]
fn an_error_of_a_host_or_a_client_fails_the_run() {
    let of_host = failure(&pair(async || Err("no settings".into()), idle));
    assert_eq!(of_host.reason, "node 0 (server) returns an error: no settings");
    let of_client = failure(&with_call(async |_| Err("bad status".into())));
    assert_eq!(of_client.reason, "node 1 (client) returns an error: bad status (request 0)");
}

#[test]
fn a_call_must_finish_after_the_heal() {
    let failure = failure(&with_call(async |_| idle().await.map(|()| None)));
    assert_eq!(failure.invariant, "every call finishes after the heal");
}

#[test]
fn the_last_call_must_be_answered() {
    let campaign = with_call(async |request| Ok((request > 0).then_some(request))).last(0, millis(10));
    assert_eq!(failure(&campaign).invariant, "every node answers after the heal");
}

#[test]
fn a_packet_that_differs_between_runs_is_reported() {
    static RUNS: AtomicU64 = AtomicU64::new(0);
    let failure = failure(&pair(idle, async || {
        let text = format!("run {}", RUNS.fetch_add(1, Ordering::Relaxed));
        UdpSocket::bind("0.0.0.0:80").await?.send_to(text.as_bytes(), "server:80").await?;
        idle().await
    }));
    assert_eq!(failure.invariant, "the same seed gives the same run");
    assert!(failure.reason.contains("(port 80 to 80)"), "{failure}");
}

#[test]
fn an_unbiased_select_is_deterministic_only_with_tokio_unstable() {
    let campaign = pair(idle, async || {
        for _ in 0..64 {
            log(tokio::select! { () = async {} => 0, () = async {} => 1 });
        }
        idle().await
    });
    let failure = campaign.try_run(0..1).err();
    assert_eq!(failure.is_none(), cfg!(tokio_unstable));
    assert!(failure.is_none_or(|failure| failure.reason.contains("tokio_unstable")));
}

#[test]
fn the_wall_clock_is_simulated() {
    let campaign = with_call(async |_| Ok(turmoil::since_epoch().map(|time| time.as_nanos() as u64)));
    assert_eq!(campaign.run(1).answered, 1);
}

#[test]
fn a_client_can_choose_its_requests_from_earlier_answers() {
    struct AnswerChainingClient(u64);
    impl Client<TestProgram> for AnswerChainingClient {
        fn next_request(&mut self, _: &mut Rng, _: usize) -> (Node, u64) {
            (SERVER, self.0)
        }
        fn on_answer(&mut self, answer: Option<&u64>) {
            self.0 = *answer.unwrap();
        }
    }
    let campaign = Campaign::with_clients(|_| AnswerChainingClient(0)).turmoil(|sim: &mut TestProgram| {
        sim.host("server", idle);
        for name in ["left", "right"] {
            sim.client(name, async |request| {
                sleep(1).await;
                Ok(Some(request + 1))
            });
        }
    });
    let campaign = campaign.fault_period(millis(100)).clients(2, 3).check("in sequence", |history| {
        let calls = |client| history.operations().into_iter().filter(move |call| call.client == client);
        for client in 0..2 {
            let calls: Vec<_> = calls(client).map(|call| (call.node.0, *call.request)).collect();
            assert_eq!(calls, [0, 1, 2].map(|request| (client + 1, request)));
        }
        Ok(())
    });
    assert_eq!(campaign.run(3).answered, 18);
}

#[test]
fn settings_that_turmoil_cannot_honour_are_refused() {
    let valid = || pair(idle, idle);
    let cases = [
        (valid().fault_classes(&FaultClass::NETWORK), "cannot inject faults of the class LostLinks"),
        (valid().inject(Instant::ZERO, millis(1), Fault::Pause(SERVER)), "\"node 0 is paused\""),
        (valid().versions(1), "is upgraded"),
        (valid().invariant("never checked", |_| Ok(())), "cannot see the state"),
        (valid().nodes(2), "do not apply"),
    ];
    for (campaign, expected) in cases {
        let message = panics::guarded(|| campaign.try_run(0..1).is_ok()).unwrap_err();
        assert!(message.contains(expected), "{message}");
    }
    let message = panics::guarded(|| drop(campaign(|sim| sim.host("server", idle)))).unwrap_err();
    assert!(message.contains("no client"), "{message}");
}

#[test]
fn a_program_that_partitions_links_itself_is_reported() {
    let failure = failure(&pair(idle, async || {
        for _ in 0..20 {
            UdpSocket::bind("0.0.0.0:80").await?.send_to(&[0], "server:80").await?;
        }
        sleep(1).await;
        turmoil::partition("client", "server");
        idle().await
    }));
    assert!(failure.reason.contains("remove its calls"), "{failure}");
}

#[test]
fn failures_are_grouped_by_cause() {
    let campaign = with_call(async |request| match request {
        1..5 => Err(format!("status {request}").into()),
        _ => panic!("cannot handle {request}"),
    });
    let groups = campaign.try_run_grouped(0..12).unwrap_err();
    let mut invariants: Vec<_> = groups.iter().map(|group| group.example.invariant).collect();
    invariants.sort_unstable();
    assert_eq!(invariants, ["no host or client returns an error", "no panics"]);
}
