//! A replicated register with optional seeded bugs, and a builder for runs with fixed writes and faults.

use crate::fault::{Fault, FaultId, ScheduledFault, Trigger};
use crate::machine::{Plan, PlannedRequest, When};
use crate::{Campaign, Duration, Failure, Halt, Input, Instant, Io, Machine, Node, RequestId, Violation};

/// A node becomes primary if it gets no first heartbeat within this time multiplied by (node number + 1).
const TIMEOUT: Duration = Duration::from_millis(30);
const HEARTBEAT: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Bug {
    None,
    UnsyncedRename,
    IgnoredSyncError,
    /// The node acknowledges a write before it has synced the write.
    EarlyAnswer,
}

/// The primary stores a value and copies it to the backup. A takeover has no quorum, so a partition
/// makes the replicas differ.
pub(super) struct Register {
    is_primary: bool,
    version: u8,
    value: u8,
}

#[derive(Clone, Debug)]
pub(super) enum Request {
    Put(u8),
    Get,
}

#[derive(Clone, Debug)]
pub(super) enum Message {
    Heartbeat,
    Copy { version: u8, value: u8 },
}

impl Machine for Register {
    type Message = Message;
    type Request = Request;
    type Answer = u8;

    fn open(io: &mut Io<'_, Self>) -> Result<Self, Halt> {
        let stored = io.disk().read_at("value", 0, 2).unwrap_or_default();
        let [version, value] = stored.try_into().unwrap_or([0; 2]);
        io.wake_in(TIMEOUT * (io.node().0 as u32 + 1));
        Ok(Register { is_primary: false, version, value })
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), Halt> {
        match input {
            Input::Request(id, Request::Get) => io.answer(id, self.value),
            Input::Request(id, Request::Put(value)) => {
                let (version, is_early) = (self.version + 1, *io.config::<Bug>() == Bug::EarlyAnswer);
                if is_early {
                    io.answer(id, value);
                }
                self.store(version, value, io)?;
                io.peers().for_each(|peer| io.send(peer, Message::Copy { version, value }));
                if !is_early {
                    io.answer(id, value);
                }
            }
            Input::Message(_, Message::Copy { version, value }) => self.store(version, value, io)?,
            Input::Message(_, Message::Heartbeat) if !self.is_primary => io.wake_in(2 * TIMEOUT),
            Input::Wake => {
                self.is_primary = true;
                if !io.buggify("skipped heartbeat") {
                    io.peers().for_each(|peer| io.send(peer, Message::Heartbeat));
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

impl Register {
    fn store(&mut self, version: u8, value: u8, io: &mut Io<'_, Self>) -> Result<(), Halt> {
        let (disk, bug) = (io.disk(), *io.config::<Bug>());
        if !disk.list()?.contains(&"value.tmp".to_owned()) {
            disk.create("value.tmp", 0)?;
        }
        disk.write_at("value.tmp", 0, &[version, value])?;
        let tolerate = |result: Result<(), _>| {
            result.or_else(|error| (bug == Bug::IgnoredSyncError).then_some(()).ok_or(error))
        };
        tolerate(disk.sync("value.tmp"))?;
        disk.rename("value.tmp", "value")?;
        if bug != Bug::UnsyncedRename {
            tolerate(disk.sync_dir())?;
        }
        (self.version, self.value) = (version, value);
        if io.peers().count() > 0 {
            io.applied(version.into(), &Request::Put(value));
        }
        Ok(())
    }
}

/// A campaign that checks that acknowledged writes are durable. The written values must increase, so that a
/// lower value in a later answer shows a lost write.
pub(super) fn campaign(bug: Bug, nodes: usize) -> Campaign<Register> {
    let campaign = Campaign::new(|_| Request::Get).config(bug).nodes(nodes).fault_classes(&[]);
    campaign.last(Request::Get, Duration::from_millis(20)).check("writes are durable", |history| {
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
    campaign: &Campaign<Register>,
    writes: &[(u64, usize)],
    faults: Vec<(Trigger, u64, Fault)>,
) -> Plan<Request> {
    let requests = (0..).zip(writes).map(|(index, (millis, node)): (u8, _)| PlannedRequest {
        id: RequestId(index.into()),
        client: 0,
        when: When::At(Instant::from_millis(*millis)),
        request: Some((Node(*node), Request::Put(index + 1))),
    });
    let faults = (0..).zip(faults).map(|(id, (trigger, millis, fault))| {
        ScheduledFault::new(FaultId(id), trigger, Duration::from_millis(millis), fault)
    });
    let (requests, faults, heal_at) = (requests.collect(), faults.collect(), Instant::from_millis(500));
    Plan { requests, faults, heal_at, buggify: false, ..campaign.plan(0) }
}

pub(super) fn at(millis: u64) -> Trigger {
    Instant::from_millis(millis).into()
}

/// `plan` with the first seed that makes it fail.
pub(super) fn failing(campaign: &Campaign<Register>, plan: &Plan<Request>) -> Plan<Request> {
    let mut plans = (0..100).map(|seed| Plan { seed, ..plan.clone() });
    plans.find(|plan| campaign.judge(&campaign.perform(plan, false)).is_some()).expect("a seed fails")
}

/// The report of `plan` without shrinking.
pub(super) fn report(campaign: &Campaign<Register>, plan: &Plan<Request>) -> Failure {
    let plan = failing(campaign, plan);
    let outcome = campaign.perform(&plan, true);
    let finding = campaign.judge(&outcome).expect("the plan fails");
    Failure::new(0, finding, campaign.setup.nodes, &plan, &outcome, String::new())
}
