//! Tests when sockets are offered to I/O threads, and when those threads are woken.

use super::{Bytes, ConnId, DuplexStream, Fixture, Input, Instant, Output, duplex, run};
use crate::node::OffloadPool;
use crate::node::client::USES_BEFORE_OFFLOAD;
use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Waker};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// A mock offload pool that replaces the first stream offered to it with `stream`. It keeps the
/// replaced stream open.
struct MockSwappingPool {
    stream: DuplexStream,
    is_done: bool,
}

impl OffloadPool<DuplexStream> for MockSwappingPool {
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
fn receive_only_client_is_offloaded_and_still_read() {
    run(async {
        let fixture = Fixture::new(|_, input, out| {
            if let Input::SnapshotStored { .. } = input {
                out.push(Output::SendClient { conn: ConnId(1), bytes: Bytes::from_static(b"x") });
            }
        });
        let ((mut at_home, far), (mut moved, stream)) = (duplex(100), duplex(100));
        fixture.node.borrow_mut().set_offload_pool(Box::new(MockSwappingPool { stream, is_done: false }));
        assert!(fixture.open(far));
        let messages = usize::from(USES_BEFORE_OFFLOAD) + 1;
        for sent in 1..=messages {
            fixture.disk.change(|disk| disk.reports.snapshots.push(Default::default()));
            fixture.until("it is sent", |observed| observed.sent == sent).await;
        }
        assert_eq!(at_home.read(&mut [0; 100]).await.expect("open"), messages);
        moved.write_all(b"ping").await.expect("open");
        fixture.until("the offloaded stream is read", |observed| observed.received == 4).await;
    });
}

/// A mock offload pool that reports every second stream as offloaded. Each call to `wake` records
/// which clients have already received data.
struct MockAlternatingPool {
    serves_next: Cell<bool>,
    clients: RefCell<Vec<DuplexStream>>,
    had_news: Rc<RefCell<Vec<Vec<bool>>>>,
}

impl OffloadPool<DuplexStream> for MockAlternatingPool {
    fn look(&mut self, _: Instant) {}

    fn take(&mut self, _: &mut DuplexStream) -> bool {
        false
    }

    fn serves(&self, _: &DuplexStream) -> bool {
        self.serves_next.replace(!self.serves_next.get())
    }

    fn wake(&self) {
        let mut context = Context::from_waker(Waker::noop());
        let has_news = |client: &mut DuplexStream| pin!(client.read_u8()).poll(&mut context).is_ready();
        self.had_news.borrow_mut().push(self.clients.borrow_mut().iter_mut().map(has_news).collect());
    }
}

#[test]
fn offloaded_sockets_are_flushed_before_local_ones() {
    run(async {
        let fixture = Fixture::new(|_, input, out| {
            if let Input::SnapshotStored { .. } = input {
                let send = |conn| Output::SendClient { conn: ConnId(conn), bytes: Bytes::from_static(b"x") };
                out.extend((1..=4).map(send));
            }
        });
        let (clients, streams): (Vec<_>, Vec<_>) = (1..=4).map(|_| duplex(100)).unzip();
        let had_news = Rc::new(RefCell::new(Vec::new()));
        let threads = MockAlternatingPool {
            serves_next: false.into(),
            clients: clients.into(),
            had_news: had_news.clone(),
        };
        fixture.node.borrow_mut().set_offload_pool(Box::new(threads));
        assert!(streams.into_iter().all(|stream| fixture.open(stream)));
        fixture.disk.change(|disk| disk.reports.snapshots.push(Default::default()));
        fixture.until("all is sent", |observed| observed.sent == 4).await;
        let first = had_news.take().into_iter().find(|news| news.contains(&true));
        assert_eq!(first, Some(vec![false, true, false, true]));
    });
}
