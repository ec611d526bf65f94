//! Byte streams, through a system that implements the engine's trait directly.

use sans_io_sim::fault::{ClientFault, Fault, FaultId, ScheduledFault};
use sans_io_sim::world::{Bytes, ClientEvent, ExitReason, ServerEvent, SimConfig, StreamId, System, World};
use sans_io_sim::{Duration, Instant, Node};

const FILE_BYTES: usize = 200_000;

/// The node sends one file to a client, and closes the stream.
#[derive(Default)]
pub(crate) struct DownloadSystem {
    /// The sizes of the partial writes.
    written: Vec<usize>,
    received: Vec<u8>,
    end: Option<(Instant, ClientEvent)>,
}

fn file() -> Vec<u8> {
    (0..FILE_BYTES).map(|index| (index % 251) as u8).collect()
}

impl System for DownloadSystem {
    type Message = Bytes;
    type Event = ();
    type Record = ();

    fn begin(&mut self, world: &mut World<Self>) {
        world.connect(0, Node(0));
    }

    fn start(&mut self, _: &mut World<Self>, _: Node) -> Result<(), ExitReason> {
        Ok(())
    }

    fn on_server_event(&mut self, world: &mut World<Self>, _: Node, stream: StreamId, event: ServerEvent) {
        match event {
            ServerEvent::Accepted(_) => self.written.push(world.server_write(stream, file().into())),
            ServerEvent::Written(bytes) => self.written.push(bytes),
            _ => return,
        }
        if self.written.iter().sum::<usize>() == FILE_BYTES {
            world.server_close(stream);
        }
    }

    fn on_client_event(&mut self, world: &mut World<Self>, _: usize, _: StreamId, event: ClientEvent) {
        match event {
            ClientEvent::Data(bytes) => self.received.extend(bytes),
            end => self.end = Some((world.now(), end)),
        }
    }
}

/// Runs a download with `faults`. Each fault starts at the given time in milliseconds, and ends at 5 s.
fn download(faults: &[(u64, Fault)]) -> DownloadSystem {
    let mut config = SimConfig::new(1, 1);
    config.clients = 1;
    for (id, (at_ms, fault)) in (0..).zip(faults) {
        let (at, duration) = (Instant::from_millis(*at_ms), Duration::from_millis(5_000 - at_ms));
        config.faults.push(ScheduledFault::new(FaultId(id), at, duration, fault.clone()));
    }
    let mut download = DownloadSystem::default();
    World::new(config).run(&mut download);
    download
}

const SLOW_READER: Fault =
    Fault::Client { client: 0, fault: ClientFault::SlowReader { bytes_per_10ms: 1_000 } };

#[test]
fn a_slow_reader_causes_partial_writes_and_still_gets_every_byte() {
    let DownloadSystem { written, received, end } = download(&[(0, SLOW_READER)]);
    assert!(written.iter().all(|bytes| *bytes <= 4_096), "{written:?}");
    assert!(received == file());
    let (at, event) = end.expect("the node closes the stream");
    assert!(event == ClientEvent::Closed && at >= Instant::from_millis(1_990), "{event:?} at {at:?}");
}

#[test]
fn a_killed_node_resets_its_streams_at_once_and_a_powerless_node_only_after_its_restart() {
    for (fault, expected_ms) in [(Fault::Kill(Node(0)), 100..200), (Fault::PowerLoss(Node(0)), 5_000..5_010)]
    {
        let DownloadSystem { received, end, .. } = download(&[(0, SLOW_READER), (100, fault)]);
        let (at, event) = end.expect("the stream ends");
        assert!(event == ClientEvent::Reset && expected_ms.contains(&at.as_millis()), "{event:?} at {at:?}");
        assert!(file().starts_with(&received));
    }
}
