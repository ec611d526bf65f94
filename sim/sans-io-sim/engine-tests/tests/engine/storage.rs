//! Asynchronous syncs and truncation.

use super::failure;
use sans_io_sim::disk::{Disk, DiskError};
use sans_io_sim::{Campaign, Duration, FaultClass, Input, Io, Machine, ProcessError, RequestId, Rng, SyncId};
use std::collections::BTreeSet;

/// The contents of the file `a` after each possible power loss.
fn after_power_losses(disk: &Disk) -> BTreeSet<Vec<u8>> {
    let contents = (0..300).map(|seed| {
        let disk = disk.copy();
        disk.power_loss(&mut Rng::from_seed(seed));
        disk.read_at("a", 0, usize::MAX).unwrap()
    });
    contents.collect()
}

fn disk_with(content: &[u8]) -> Disk {
    let disk = Disk::new(Rng::from_seed(1));
    disk.create("a", 0).unwrap();
    disk.write_at("a", 0, content).unwrap();
    disk.sync("a").unwrap();
    disk.sync_dir().unwrap();
    disk
}

#[test]
fn a_truncation_is_durable_only_after_a_sync() {
    let disk = disk_with(&[7; 1_500]);
    disk.truncate("a", 100).unwrap();
    assert_eq!(disk.len("a").unwrap(), 100);
    let outcomes = after_power_losses(&disk);
    assert!(outcomes.contains(&vec![7; 1_500]) && outcomes.contains(&vec![7; 100]));
    assert!(outcomes.iter().all(|content| content.starts_with(&[7; 100])));
    disk.sync("a").unwrap();
    assert_eq!(after_power_losses(&disk), BTreeSet::from([vec![7; 100]]));
    disk.truncate("a", 102).unwrap();
    assert_eq!(disk.read_at("a", 99, 9).unwrap(), [7, 0, 0]);
}

#[test]
fn an_asynchronous_sync_covers_only_earlier_writes() {
    let disk = disk_with(b"a");
    disk.write_at("a", 1, b"b").unwrap();
    let sync = disk.begin_sync("a").unwrap();
    assert!(after_power_losses(&disk).contains(&b"a"[..]));
    disk.write_at("a", 2, b"c").unwrap();
    disk.finish_sync(&sync).unwrap();
    let outcomes = after_power_losses(&disk);
    assert!(outcomes.iter().all(|content| content.starts_with(b"ab")), "{outcomes:?}");
    assert!(outcomes.contains(&b"ab"[..]) && outcomes.contains(&b"abc"[..]), "{outcomes:?}");
}

#[test]
fn an_asynchronous_sync_does_not_undo_a_later_blocking_sync() {
    let disk = disk_with(b"a");
    disk.write_at("a", 0, b"b").unwrap();
    let sync = disk.begin_sync("a").unwrap();
    disk.write_at("a", 0, b"cd").unwrap();
    disk.sync("a").unwrap();
    disk.finish_sync(&sync).unwrap();
    assert_eq!(after_power_losses(&disk), BTreeSet::from([b"cd".to_vec()]));
}

/// A counter with group commit. Its seeded bug acknowledges writes that arrived after the sync began.
struct GroupCommitCounter {
    total: u64,
    waiting: Vec<(SyncId, RequestId, u64)>,
}

struct EarlyAckFlag(bool);

impl Machine for GroupCommitCounter {
    type Message = ();
    type Request = ();
    type Answer = u64;

    fn open(io: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        if io.disk().list()?.is_empty() {
            io.disk().create("count", 0)?;
        }
        io.disk().sync("count")?;
        io.disk().sync_dir()?;
        Ok(GroupCommitCounter { total: io.disk().len("count")?, waiting: Vec::new() })
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        if let Input::Request(id, ()) = input {
            io.disk().write_at("count", self.total, &[1])?;
            self.total += 1;
            self.waiting.push((io.sync_async("count"), id, self.total));
        }
        Ok(())
    }

    fn sync_done(
        &mut self,
        done: SyncId,
        result: Result<(), DiskError>,
        io: &mut Io<'_, Self>,
    ) -> Result<(), ProcessError> {
        result?;
        let is_early = io.config::<EarlyAckFlag>().0;
        for (_, id, total) in self.waiting.extract_if(.., |(sync, ..)| is_early || *sync <= done) {
            io.answer(id, total);
        }
        Ok(())
    }
}

#[test]
fn acknowledging_a_write_with_an_earlier_sync_is_found() {
    let campaign = |bug| {
        let campaign =
            Campaign::<GroupCommitCounter>::new(|_| ()).config(EarlyAckFlag(bug)).nodes(1).clients(3, 8);
        let campaign = campaign.fault_classes(&[FaultClass::PowerLoss, FaultClass::SlowDisks]);
        campaign.last((), Duration::from_millis(50)).linearizable(0, |total: &mut u64, (), answer| {
            *total += 1;
            answer.is_none_or(|answer| answer == total)
        })
    };
    campaign(false).try_run(0..500).unwrap_or_else(|failure| panic!("{failure}"));
    assert_eq!(failure(&campaign(true), 2_000).invariant, "linearizability");
}
