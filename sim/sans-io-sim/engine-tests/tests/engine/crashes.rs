//! Nothing that a crashed process does takes effect, but a graceful shutdown runs destructors.

use super::failure;
use sans_io_sim::disk::{Disk, File};
use sans_io_sim::fault::Fault;
use sans_io_sim::world::{Bytes, ExitReason, SimConfig, System, World};
use sans_io_sim::{
    Campaign, Duration, FaultClass, Input, Instant, Io, Machine, Node, ProcessError, Strategy,
};
use std::cell::RefCell;
use std::io::{BufWriter, Seek, SeekFrom, Write};

/// The values of the `WRITER` parameter, which selects the code that writes the buffered updates.
const DESTRUCTOR: u8 = 0;
const NEXT_PROCESS: u8 = 1;
const PANICKING_DESTRUCTOR: u8 = 2;

thread_local! {
    /// The disk handle and the buffered updates of an earlier process.
    static LEAKED: RefCell<Option<(Disk, Vec<u8>)>> = const { RefCell::new(None) };
}

/// A counter that acknowledges updates while they are only in a buffer.
struct BufferedCounter<const WRITER: u8> {
    total: u64,
    log: BufWriter<File>,
    disk: Disk,
}

impl<const WRITER: u8> Drop for BufferedCounter<WRITER> {
    fn drop(&mut self) {
        match WRITER {
            DESTRUCTOR => self.log.flush().and_then(|()| self.log.get_ref().sync_all()).unwrap(),
            NEXT_PROCESS => LEAKED.set(Some((self.disk.clone(), self.log.buffer().to_vec()))),
            _ => panic!("cannot close"),
        }
    }
}

impl<const WRITER: u8> Machine for BufferedCounter<WRITER> {
    type Message = ();
    type Request = u8;
    type Answer = u64;

    fn open(io: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        let is_restart = !io.disk().list()?.is_empty();
        if let Some((disk, updates)) = LEAKED.take().filter(|_| is_restart) {
            let _ = disk.write_at("added", disk.len("added")?, &updates);
        }
        let mut file = File::open_or_create(io.disk(), "added")?;
        io.disk().sync_dir()?;
        file.seek(SeekFrom::End(0))?;
        let total = io.disk().read_at("added", 0, usize::MAX)?.into_iter().map(u64::from).sum();
        Ok(BufferedCounter { total, log: BufWriter::new(file), disk: io.disk().clone() })
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        if let Input::Request(id, more) = input {
            self.log.write_all(&[more])?;
            self.total += u64::from(more);
            io.answer(id, self.total);
        }
        Ok(())
    }
}

fn campaign<const WRITER: u8>(faults: &[FaultClass]) -> Campaign<BufferedCounter<WRITER>> {
    let campaign = Campaign::new(|random| random.between(1, 9) as u8).nodes(1).strategy(Strategy::Blind);
    let campaign = campaign.fault_classes(faults).last(0, Duration::from_millis(200));
    campaign.linearizable(0, |total: &mut u64, more, answer| {
        *total += u64::from(*more);
        answer.is_none_or(|answer| answer == total)
    })
}

fn stopped<const WRITER: u8>() -> Campaign<BufferedCounter<WRITER>> {
    campaign(&[]).inject(Instant::from_millis(1_000), Duration::from_millis(300), Fault::Stop(Node(0)))
}

#[test]
fn a_crash_loses_the_writes_of_destructors_and_of_leaked_handles() {
    for class in [FaultClass::Kills, FaultClass::PowerLoss] {
        assert_eq!(failure(&campaign::<DESTRUCTOR>(&[class]), 10).invariant, "linearizability");
    }
    assert_eq!(failure(&campaign::<NEXT_PROCESS>(&[FaultClass::Kills]), 10).invariant, "linearizability");
}

#[test]
fn a_graceful_shutdown_runs_destructors() {
    stopped::<DESTRUCTOR>().try_run(0..10).unwrap_or_else(|failure| panic!("{failure}"));
    let failure = failure(&stopped::<PANICKING_DESTRUCTOR>(), 1);
    assert!(failure.reason.contains("node 0 panics: cannot close"), "{failure}");
}

/// A system that keeps one clone of its disk for all processes, and appends a byte at each start.
struct StaleDiskSystem(Disk);

impl System for StaleDiskSystem {
    type Message = Bytes;
    type Event = ();
    type Record = ();

    fn start(&mut self, _: &mut World<Self>, _: Node) -> Result<(), ExitReason> {
        let starts = self.0.len("starts").unwrap();
        self.0.write_at("starts", starts, &[1]).unwrap();
        if starts == 0 { Err(ExitReason::Error("first start".to_owned())) } else { Ok(()) }
    }

    fn handle_event(&mut self, _: &mut World<Self>, (): ()) {}
}

#[test]
fn a_system_can_keep_a_clone_of_its_disk_across_restarts() {
    let mut world = World::new(SimConfig::new(1, 1));
    let mut system = StaleDiskSystem(world.host(Node(0)).disk.clone());
    system.0.create("starts", 0).unwrap();
    world.run(&mut system);
    assert_eq!(system.0.len("starts").unwrap(), 2);
}
