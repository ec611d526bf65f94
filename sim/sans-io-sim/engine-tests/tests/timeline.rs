//! The data that the timeline of a failure draws.

use sans_io_sim::fault::Fault;
use sans_io_sim::timeline::{Timeline, TimelineMark};
use sans_io_sim::{Campaign, Duration, Event, Input, Instant, Io, Machine, Node, ProcessError, Violation};

/// Counts requests, and appends a block to a file for each. Only the first block is synced.
struct RequestCounter {
    total: u64,
}

/// A campaign configuration that makes replicas diverge: each node applies its own index as log entry 0.
struct DivergeFlag(bool);

impl Machine for RequestCounter {
    type Message = ();
    type Request = ();
    type Answer = u64;

    fn open(io: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        if io.disk().list()?.is_empty() {
            io.disk().create("log", 0)?;
            io.disk().sync_dir()?;
        }
        if io.config::<DivergeFlag>().0 {
            io.applied(0, &io.node().0);
        }
        Ok(RequestCounter { total: 0 })
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        if let Input::Request(id, ()) = input {
            io.disk().write_at("log", io.disk().len("log")?, &[1; 8_192])?;
            if self.total == 0 {
                io.disk().sync("log")?;
            }
            self.total += 1;
            io.answer(id, self.total);
        }
        Ok(())
    }

    fn role(&self) -> &'static str {
        if self.total > 0 { "leader" } else { "follower" }
    }

    fn describe(&self) -> Vec<(&'static str, String)> {
        vec![("name", "</script>".repeat(1_000)), ("total", self.total.to_string())]
    }
}

fn campaign() -> Campaign<RequestCounter> {
    Campaign::new(|_| ()).config(DivergeFlag(false)).nodes(1).clients(1, 12).fault_classes(&[])
}

fn timeline(campaign: &Campaign<RequestCounter>) -> Timeline {
    campaign.try_run(0..50).expect_err("the campaign fails").timeline
}

fn marks<'a>(timeline: &'a Timeline, kind: &str) -> Vec<&'a TimelineMark> {
    timeline.marks.iter().filter(|mark| mark.kind == kind).collect()
}

/// The timeline of a violation that names the first two requests, in a run that has a third.
fn blames_the_second_request() -> Timeline {
    timeline(&campaign().check("test", |history| match &history.operations()[..] {
        [first, second, _, ..] => Err(Violation::from("wrong").about([first.id, second.id])),
        _ => Ok(()),
    }))
}

#[test]
fn the_violation_is_on_the_answer_to_the_last_named_request() {
    let timeline = blames_the_second_request();
    let named: Vec<_> =
        timeline.annotations.guilty_arrows.iter().map(|index| &timeline.arrows[*index]).collect();
    let [_, first_answer, _, second_answer] = named[..] else { panic!("{named:?}") };
    assert!(first_answer.label.starts_with("() → 1 "), "{first_answer:?}");
    assert!(second_answer.label.starts_with("() → 2 "), "{second_answer:?}");
    let [violation] = marks(&timeline, "violation")[..] else { panic!("{:?}", timeline.marks) };
    assert_eq!((violation.lane, Some(violation.at_us)), (second_answer.to, second_answer.arrived_us));
    assert!(
        timeline.arrows.iter().any(|arrow| arrow.sent_us >= violation.at_us),
        "an unrelated request follows"
    );
}

#[test]
fn a_violation_that_names_nothing_is_on_no_lane() {
    let timeline = timeline(&campaign().check("test", |history| match history.operations().len() {
        0 => Ok(()),
        _ => Err("wrong".into()),
    }));
    assert!(marks(&timeline, "violation").is_empty());
    assert!(timeline.spans.iter().any(|span| span.kind == "violation" && span.lanes.is_empty()));
}

#[test]
fn roles_syncs_and_changed_fields_are_drawn() {
    let timeline = blames_the_second_request();
    let roles: Vec<_> = timeline.spans.iter().filter(|span| span.kind == "role").collect();
    let [follower, leader] = roles[..] else { panic!("{roles:?}") };
    assert_eq!((&*follower.label, &*leader.label), ("follower", "leader"));
    assert_eq!((follower.until_us, leader.until_us), (leader.from_us, timeline.until_us));
    assert_eq!(marks(&timeline, "disk")[0].label, "has synced 'log'");
    let states = &timeline.annotations.states;
    assert_eq!(states[0].fields[0].1.as_ref().unwrap().chars().count(), 2_001);
    assert_eq!(states[1].fields, [("total".to_owned(), Some("1".to_owned()))]);
}

#[test]
fn a_power_loss_is_labelled_with_the_data_that_it_undid() {
    let at = Instant::ZERO + Duration::from_millis(300);
    let campaign = campaign().inject(at, Duration::from_millis(10), Fault::PowerLoss(Node(0)));
    let timeline = timeline(&campaign.check("test", |history| {
        let lost = history.records.iter().any(|record| matches!(record.what, Event::DataLost { .. }));
        // The check names only a request that precedes the power loss.
        let first = history.operations().first().map(|operation| operation.id);
        if lost { Err(Violation::from("data was lost").about(first)) } else { Ok(()) }
    }));
    let (fault, loss) = (marks(&timeline, "fault")[0], marks(&timeline, "loss")[0]);
    assert_eq!(fault.label, "fault f0: node 0 loses power");
    assert!(timeline.causes[fault.cause.unwrap()].text.contains("node 0 loses power"));
    assert!(
        timeline.annotations.explanation.iter().any(|sentence| sentence.contains("unsynced writes to 'log'"))
    );
    assert!(loss.label.contains("unsynced writes to 'log'"), "{loss:?}");
    assert_eq!([fault, loss].map(|mark| &*timeline.lanes[mark.lane].name), ["node 0"; 2]);
}

#[test]
fn a_failed_sync_is_drawn() {
    let campaign = campaign().inject(Instant::ZERO, Duration::from_secs(4), Fault::FailSync(Node(0)));
    let timeline = timeline(&campaign.check("test", |history| {
        let halted = history.records.iter().any(|record| matches!(record.what, Event::Down { .. }));
        if halted { Err("the node halted".into()) } else { Ok(()) }
    }));
    assert!(marks(&timeline, "disk-error")[0].label.starts_with("fails to sync"));
}

#[test]
fn both_entries_are_marked_where_replicas_differ() {
    let timeline = timeline(&campaign().nodes(2).config(DivergeFlag(true)));
    let diverged = marks(&timeline, "diverged");
    let mut labels: Vec<&str> = diverged.iter().map(|mark| &*mark.label).collect();
    labels.sort_unstable();
    assert_eq!(labels, ["applies index 0: 0", "applies index 0: 1"]);
    assert_eq!(marks(&timeline, "violation")[0].lane, diverged[1].lane);
}
