//! When sockets are offered to other threads.

use super::{Bench, Bytes, ConnId, DuplexStream, Input, Instant, Output, duplex, run};
use crate::node::Spread;
use crate::node::link::USES_AT_HOME;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Puts its stream in the place of the first one that is offered, and keeps that one open.
struct Exchange {
    stream: DuplexStream,
    is_done: bool,
}

impl Spread<DuplexStream> for Exchange {
    fn look(&mut self, _: Instant) {}

    fn take(&mut self, stream: &mut DuplexStream) -> bool {
        let moves = !std::mem::replace(&mut self.is_done, true);
        if moves {
            std::mem::swap(stream, &mut self.stream);
        }
        moves
    }
}

#[test]
fn a_client_that_only_listens_moves_after_some_messages_and_is_still_heard() {
    run(async {
        let bench = Bench::new(|_, input, out| {
            if let Input::SnapshotStored { .. } = input {
                out.push(Output::SendClient { conn: ConnId(1), bytes: Bytes::from_static(b"x") });
            }
        });
        let ((mut at_home, far), (mut moved, stream)) = (duplex(100), duplex(100));
        bench.node.borrow_mut().spread_over(Box::new(Exchange { stream, is_done: false }));
        assert!(bench.open(far));
        let messages = usize::from(USES_AT_HOME) + 1;
        for sent in 1..=messages {
            bench.disk.change(|disk| disk.reports.snapshots.push(Default::default()));
            bench.until("it is sent", |seen| seen.sent == sent).await;
        }
        assert_eq!(at_home.read(&mut [0; 100]).await.expect("open"), messages);
        moved.write_all(b"ping").await.expect("open");
        bench.until("it is read where it is now", |seen| seen.received == 4).await;
    });
}
