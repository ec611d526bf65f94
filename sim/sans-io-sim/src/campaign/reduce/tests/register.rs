//! A replicated register with optional seeded bugs, and a builder for runs with fixed writes and faults.

use crate::fault::{Fault, FaultId, FaultTrigger, ScheduledFault};
use crate::machine::{PlannedRequest, RequestTime, RunPlan};
use crate::{
    Campaign, Duration, Failure, Input, Instant, Io, Machine, Node, ProcessError, RequestId, Violation,
};

/// A node becomes primary if it gets no first heartbeat within this time multiplied by (node number + 1).
const TIMEOUT: Duration = Duration::from_millis(30);
const HEARTBEAT: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SeededBug {
    None,
    UnsyncedRename,
    IgnoredSyncError,
    /// The node acknowledges a write before it has synced the write.
    EarlyAnswer,
}

/// The primary stores a value and copies it to the backup. A takeover has no quorum, so a partition
/// makes the replicas differ.
pub(super) struct ReplicatedRegister {
    is_primary: bool,
    version: u8,
    value: u8,
}

#[derive(Clone, Debug)]
pub(super) enum RegisterRequest {
    Put(u8),
    Get,
}

#[derive(Clone, Debug)]
pub(super) enum RegisterMessage {
    Heartbeat,
    Copy { version: u8, value: u8 },
}

impl Machine for ReplicatedRegister {
    type Message = RegisterMessage;
    type Request = RegisterRequest;
    type Answer = u8;

    fn open(io: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        let stored = io.disk().read_at("value", 0, 2).unwrap_or_default();
        let [version, value] = stored.try_into().unwrap_or([0; 2]);
        io.wake_in(TIMEOUT * (io.node().0 as u32 + 1));
        Ok(ReplicatedRegister { is_primary: false, version, value })
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        match input {
            Input::Request(id, RegisterRequest::Get) => io.answer(id, self.value),
            Input::Request(id, RegisterRequest::Put(value)) => {
                let (version, is_early) =
                    (self.version + 1, *io.config::<SeededBug>() == SeededBug::EarlyAnswer);
                if is_early {
                    io.answer(id, value);
                }
                self.store(version, value, io)?;
                io.peers().for_each(|peer| io.send(peer, RegisterMessage::Copy { version, value }));
                if !is_early {
                    io.answer(id, value);
                }
            }
            Input::Message(_, RegisterMessage::Copy { version, value }) => self.store(version, value, io)?,
            Input::Message(_, RegisterMessage::Heartbeat) if !self.is_primary => io.wake_in(2 * TIMEOUT),
            Input::Wake => {
                self.is_primary = true;
                if !io.buggify("skipped heartbeat") {
                    io.peers().for_each(|peer| io.send(peer, RegisterMessage::Heartbeat));
                }
                io.wake_in(HEARTBEAT);
            }
            _ => {}
        }
        Ok(())
    }

    fn role(&self) -> &'static str {
        if self.is_primary { "primary" } else { "backup" }
    }

    fn describe(&self) -> Vec<(&'static str, String)> {
        vec![("version", self.version.to_string()), ("value", self.value.to_string())]
    }
}

impl ReplicatedRegister {
    fn store(&mut self, version: u8, value: u8, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        let (disk, bug) = (io.disk(), *io.config::<SeededBug>());
        if !disk.list()?.contains(&"value.tmp".to_owned()) {
            disk.create("value.tmp", 0)?;
        }
        disk.write_at("value.tmp", 0, &[version, value])?;
        let tolerate = |result: Result<(), _>| {
            result.or_else(|error| (bug == SeededBug::IgnoredSyncError).then_some(()).ok_or(error))
        };
        tolerate(disk.sync("value.tmp"))?;
        disk.rename("value.tmp", "value")?;
        if bug != SeededBug::UnsyncedRename {
            tolerate(disk.sync_dir())?;
        }
        (self.version, self.value) = (version, value);
        if io.peers().count() > 0 {
            io.applied(version.into(), &RegisterRequest::Put(value));
        }
        Ok(())
    }
}

/// A campaign that checks that acknowledged writes are durable. The written values must increase, so that a
/// lower value in a later answer shows a lost write.
pub(super) fn campaign(bug: SeededBug, nodes: usize) -> Campaign<ReplicatedRegister> {
    let campaign = Campaign::new(|_| RegisterRequest::Get).config(bug).nodes(nodes).fault_classes(&[]);
    campaign.last(RegisterRequest::Get, Duration::from_millis(20)).check("writes are durable", |history| {
        let operations = history.operations();
        let answered = operations.iter().filter(|operation| operation.node == Node(0));
        let answered: Vec<_> =
            answered.filter_map(|operation| Some((operation.id, *operation.answer?.1))).collect();
        match answered.windows(2).find(|pair| pair[1].1 < pair[0].1) {
            Some(&[(write, value), (read, older)]) => {
                Err(Violation::from(format!("node 0 returned {older} after {value}")).about([write, read]))
            }
            _ => Ok(()),
        }
    })
}

/// A plan whose faults all end by 500 ms. A write is (time in ms, node), and a fault is (trigger, duration in
/// ms, fault).
pub(super) fn plan(
    campaign: &Campaign<ReplicatedRegister>,
    writes: &[(u64, usize)],
    faults: Vec<(FaultTrigger, u64, Fault)>,
) -> RunPlan<RegisterRequest> {
    let requests = (0..).zip(writes).map(|(index, (millis, node)): (u8, _)| PlannedRequest {
        id: RequestId(index.into()),
        client: 0,
        when: RequestTime::At(Instant::from_millis(*millis)),
        request: Some((Node(*node), RegisterRequest::Put(index + 1))),
    });
    let faults = (0..).zip(faults).map(|(id, (trigger, millis, fault))| {
        ScheduledFault::new(FaultId(id), trigger, Duration::from_millis(millis), fault)
    });
    let (requests, faults, heal_at) = (requests.collect(), faults.collect(), Instant::from_millis(500));
    RunPlan { requests, faults, heal_at, buggify: false, ..campaign.plan(0) }
}

pub(super) fn at(millis: u64) -> FaultTrigger {
    Instant::from_millis(millis).into()
}

/// `plan` with the first seed that makes it fail.
pub(super) fn failing(
    campaign: &Campaign<ReplicatedRegister>,
    plan: &RunPlan<RegisterRequest>,
) -> RunPlan<RegisterRequest> {
    let mut plans = (0..100).map(|seed| RunPlan { seed, ..plan.clone() });
    plans.find(|plan| campaign.judge(&campaign.perform(plan, false)).is_some()).expect("a seed fails")
}

/// The report of `plan` without shrinking.
pub(super) fn report(campaign: &Campaign<ReplicatedRegister>, plan: &RunPlan<RegisterRequest>) -> Failure {
    let plan = failing(campaign, plan);
    let outcome = campaign.perform(&plan, true);
    let finding = campaign.judge(&outcome).expect("the plan fails");
    Failure::new(0, finding, campaign.setup.nodes, &plan, &outcome, String::new())
}
