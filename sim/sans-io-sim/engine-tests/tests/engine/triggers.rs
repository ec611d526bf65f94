//! Faults that start at an injection point.

use super::{log, observe};
use sans_io_sim::fault::{Fault, PointKind, PointTrigger};
use sans_io_sim::{Campaign, Duration, Event, History, Input, Io, Machine, Node, ProcessError, StopReason};

const DOWNTIME: Duration = Duration::from_millis(20);

/// A test node that writes, syncs and sends on a timer, and logs each step. Only node 1 does so, once.
struct StepLoggingNode {
    has_work: bool,
}

#[derive(Clone, Debug)]
struct Ping;

impl Machine for StepLoggingNode {
    type Message = Ping;
    type Request = ();
    type Answer = ();

    fn open(io: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        let is_new = io.disk().list()?.is_empty();
        if is_new {
            io.disk().create("log-1", 0)?;
            io.disk().sync_dir()?;
            io.wake_in(Duration::from_millis(50));
        }
        Ok(StepLoggingNode { has_work: is_new && io.node() == Node(1) })
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        match input {
            Input::Request(id, ()) => io.answer(id, ()),
            Input::Wake if self.has_work => {
                io.disk().write_at("log-1", 0, b"entry")?;
                io.log("written");
                io.disk().sync("log-1")?;
                io.log("synced");
                io.marker("half done");
                io.log("marked");
                io.send(Node(0), Ping);
                io.log("sent");
            }
            _ => {}
        }
        Ok(())
    }
}

fn campaign(trigger: PointTrigger, fault: Fault) -> Campaign<StepLoggingNode> {
    let campaign = Campaign::new(|_| ()).fault_classes(&[]).last((), Duration::from_millis(100));
    campaign.inject(trigger, DOWNTIME, fault)
}

fn stops(history: &History<StepLoggingNode>) -> Vec<(Node, StopReason)> {
    let stops = history.records.iter().filter_map(|record| match &record.what {
        Event::Down { node, why } => Some((*node, why.clone())),
        _ => None,
    });
    stops.collect()
}

#[test]
fn a_crash_interrupts_the_handler_at_its_point() {
    let cases = [
        (PointTrigger::new(PointKind::DiskSync).label("log-"), &["written"][..]),
        (PointTrigger::new(PointKind::Marker).label("half done"), &["written", "synced"]),
        (PointTrigger::new(PointKind::Send).label("Ping"), &["written", "synced", "marked"]),
    ];
    for (trigger, expected) in cases {
        for (fault, reason) in
            [(Fault::Kill(Node(1)), StopReason::Killed), (Fault::PowerLoss(Node(1)), StopReason::PowerLost)]
        {
            for (lines, stops) in
                observe(campaign(trigger.clone(), fault), 8, |history| (log(history), stops(history)))
            {
                assert_eq!(lines, expected, "{trigger:?}");
                assert_eq!(stops, [(Node(1), reason.clone())], "{trigger:?}");
            }
        }
    }
}

#[test]
fn a_delayed_crash_lets_the_handler_finish() {
    let trigger = PointTrigger::new(PointKind::Marker).delay(Duration::from_micros(1));
    for (lines, stops) in
        observe(campaign(trigger, Fault::Kill(Node(1))), 8, |history| (log(history), stops(history)))
    {
        assert_eq!(lines, ["written", "synced", "marked", "sent"]);
        assert_eq!(stops, [(Node(1), StopReason::Killed)]);
    }
}

#[test]
fn relative_nodes_are_the_sender_the_receiver_and_the_rest() {
    for (relative, absolute) in [(0, 1), (1, 0), (2, 2)] {
        let campaign = campaign(PointTrigger::new(PointKind::Send).relative(), Fault::Kill(Node(relative)));
        assert!(
            observe(campaign, 4, stops).iter().all(|stops| *stops == [(Node(absolute), StopReason::Killed)])
        );
    }
}

#[test]
fn a_point_that_is_never_reached_starts_no_fault() {
    for trigger in
        [PointTrigger::new(PointKind::Marker).skip(1), PointTrigger::new(PointKind::Marker).node(Node(2))]
    {
        assert!(observe(campaign(trigger, Fault::Kill(Node(1))), 4, stops).iter().all(Vec::is_empty));
    }
}

#[test]
fn a_power_loss_before_a_sync_records_the_lost_write() {
    let campaign = campaign(PointTrigger::new(PointKind::DiskSync).label("log-"), Fault::PowerLoss(Node(1)));
    let histories = observe(campaign, 20, |history| format!("{history:?}"));
    assert!(
        histories.iter().any(|text| text.contains("node 1 dropped unsynced writes to 'log-1'")),
        "{histories:?}"
    );
}

#[test]
#[should_panic = "names node 3, but the run has only 3 nodes"]
fn a_fault_of_an_unknown_node_is_refused() {
    let mut config = sans_io_sim::world::SimConfig::new(0, 3);
    let id = sans_io_sim::fault::FaultId(0);
    config.faults.push(sans_io_sim::fault::ScheduledFault::new(
        id,
        sans_io_sim::Instant::ZERO,
        DOWNTIME,
        Fault::Kill(Node(3)),
    ));
    sans_io_sim::world::World::<super::streams::DownloadSystem>::new(config);
}
