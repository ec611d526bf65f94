//! Nondeterministic machines whose checks all hold, and the reports that locate their first difference.
#![expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "these machines break the rules")]

use super::failure;
use sans_io_sim::{Campaign, Client, Duration, Input, Io, Machine, Node, ProcessError, Rng};
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

type RequestHandler = Box<dyn Fn(&mut Io<'_, CustomNode>) -> Result<(), ProcessError> + Sync>;

/// Runs the configured handler for each request.
struct CustomNode;

impl Machine for CustomNode {
    type Message = String;
    type Request = u64;
    type Answer = ();

    fn open(io: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        if io.disk().list()?.is_empty() {
            io.disk().create("data", 0)?;
        }
        Ok(CustomNode)
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        if let Input::Request(id, _) = input {
            let handler = *io.config::<&RequestHandler>();
            handler(io)?;
            io.answer(id, ());
        }
        Ok(())
    }
}

fn configured(
    campaign: Campaign<CustomNode>,
    handler: impl Fn(&mut Io<'_, CustomNode>) -> Result<(), ProcessError> + Sync + 'static,
) -> Campaign<CustomNode> {
    let handler: &'static RequestHandler = Box::leak(Box::new(Box::new(handler) as RequestHandler));
    campaign.config(handler)
}

fn campaign(
    handler: impl Fn(&mut Io<'_, CustomNode>) -> Result<(), ProcessError> + Sync + 'static,
) -> Campaign<CustomNode> {
    configured(Campaign::new(|_| 7), handler)
}

fn entropy() -> u64 {
    RandomState::new().hash_one(0)
}

fn next_node(io: &Io<'_, CustomNode>) -> Node {
    Node((io.node().0 + 1) % 3)
}

/// Asserts that the report has each of `parts`, and returns its lines for the two runs.
fn assert_report(campaign: &Campaign<CustomNode>, parts: &[&str]) -> [String; 2] {
    let failure = failure(campaign, 40);
    let report = failure.to_string();
    assert_eq!(failure.invariant, "the same seed gives the same run", "{report}");
    for part in parts.iter().chain(&["The usual causes", "replay:     SIM_SEED="]) {
        assert!(report.contains(part), "{part:?} is not in:\n{report}");
    }
    let outputs = ["first run: ", "second run: "].map(|run| {
        let line = report.lines().find_map(|line| line.trim().strip_prefix(run));
        line.unwrap_or_else(|| panic!("{report}")).trim().to_owned()
    });
    assert_ne!(outputs[0], outputs[1], "{report}");
    outputs
}

fn write_random_bytes(io: &mut Io<'_, CustomNode>) -> Result<(), ProcessError> {
    let mut page = [0; 4_096];
    page[3_000] = 1;
    page[3_001..3_009].copy_from_slice(&entropy().to_le_bytes());
    Ok(io.disk().write_at("data", 512, &page)?)
}

#[test]
fn random_bytes_on_disk_are_shown_at_their_position() {
    for output in
        assert_report(&campaign(write_random_bytes), &["input:       node ", "handles request", ": 7\n"])
    {
        assert!(
            output.starts_with("writes to 'data' at offset 512: ...") && output.ends_with("of 4096)"),
            "{output}"
        );
    }
}

#[test]
fn nondeterministic_writes_can_be_allowed_without_allowing_other_outputs() {
    let summary = campaign(write_random_bytes).allow_nondeterministic_writes().try_run(0..5);
    assert_eq!(summary.unwrap_or_else(|failure| panic!("{failure}")).runs, 5);
    let logs = campaign(|io| {
        io.log(entropy());
        Ok(())
    });
    assert_report(&logs.allow_nondeterministic_writes(), &["second run:  logs: "]);
    // The names of synced files are part of the engine's trace.
    let names = campaign(|io| {
        let name = format!("tmp-{}", entropy());
        io.disk().create(&name, 0)?;
        Ok(io.disk().sync(&name)?)
    });
    assert_report(&names.allow_nondeterministic_writes().fault_classes(&[]), &["in the trace", " synced ["]);
}

#[test]
fn a_real_clock_at_the_end_of_a_long_message_is_shown() {
    let campaign = campaign(|io| {
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_nanos();
        io.send(next_node(io), format!("{} sent at {now}", "ä".repeat(500)));
        Ok(())
    });
    assert_report(&campaign, &["first run:   sends to node ", "ää sent at "]);
}

#[test]
fn a_clock_that_ticks_once_during_the_campaign_is_noticed() {
    // A check runs once for each seed, after the seed's repetition. So the clock never ticks between the two.
    let checks = Arc::new(AtomicU64::new(0));
    let clock = checks.clone();
    let campaign = campaign(move |io| {
        io.send(next_node(io), format!("second {}", clock.load(Ordering::Relaxed) / 36));
        Ok(())
    });
    let campaign = campaign.threads(1).check("counts the runs", move |_| {
        checks.fetch_add(1, Ordering::Relaxed);
        Ok(())
    });
    assert_report(&campaign, &["\"second 0\"", "\"second 1\""]);
}

#[test]
fn the_order_of_a_hash_set_is_recognized() {
    let campaign = campaign(|io| {
        let pages: HashSet<u64> = (0..20).collect();
        Ok(pages.into_iter().try_for_each(|page| io.disk().write_at("data", page, &[0]))?)
    });
    assert_report(&campaign, &["differ only in their order"]);
}

#[test]
fn a_timer_that_never_expires_and_a_file_name_are_outputs() {
    let timer = campaign(|io| {
        io.set_timer("lease", Duration::from_secs(60) + Duration::from_nanos(entropy() >> 30));
        Ok(())
    });
    assert_report(&timer, &["second run:  sets the timer \"lease\" to "]);
    let name = campaign(|io| Ok(io.disk().create(&format!("tmp-{}", entropy()), 0)?));
    assert_report(&name, &["second run:  creates 'tmp-"]);
}

#[test]
fn a_violation_in_a_nondeterministic_run_is_named_too() {
    let campaign = campaign(write_random_bytes).check("always fails", |_| Err("no reason".into()));
    assert_report(&campaign, &["also violates \"always fails\": no reason"]);
}

struct RandomClient;

impl Client<CustomNode> for RandomClient {
    fn next_request(&mut self, _: &mut Rng, _: usize) -> (Node, u64) {
        (Node(0), entropy())
    }

    fn on_answer(&mut self, _: Option<&()>) {}
}

#[test]
fn a_nondeterministic_client_shows_as_an_input_that_differs() {
    let campaign = configured(Campaign::with_clients(|_| RandomClient), |_| Ok(()));
    assert_report(&campaign, &["whose input differs", "node 0 handles request", "`Client`"]);
}
