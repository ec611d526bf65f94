//! Tests the parking of idle sockets with a mock `IdleSockets`.

use super::{Fixture, LONG, connect, receive};
use crate::node::{IdleSockets, ParkOutcome, ParkingTask};
use crate::util::tasks::run_in_virtual_time;
use broker_core::ids::ConnId;
use broker_core::{Input, Output};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::io::{AsyncWriteExt as _, DuplexStream};
use tokio::time::{sleep, timeout};

#[derive(Clone, Default)]
struct MockIdleSockets(Rc<RefCell<MockState>>);

#[derive(Default)]
struct MockState {
    streams: BTreeMap<ConnId, DuplexStream>,
    readable: Vec<ConnId>,
    waker: Option<Waker>,
}

impl MockIdleSockets {
    /// Waits until exactly these connections are parked.
    async fn has(&self, conns: &[u64]) {
        let has_them = || self.0.borrow().streams.keys().map(|conn| conn.0).eq(conns.iter().copied());
        let wait = async {
            while !has_them() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(LONG, wait).await.unwrap_or_else(|_| panic!("{conns:?} were not parked"));
    }

    fn tell_readable(&self, conn: ConnId) {
        let mut inside = self.0.borrow_mut();
        inside.readable.push(conn);
        inside.waker.take().into_iter().for_each(Waker::wake);
    }
}

impl IdleSockets<DuplexStream> for MockIdleSockets {
    fn put(&mut self, conn: ConnId, stream: DuplexStream) -> ParkOutcome<DuplexStream> {
        self.0.borrow_mut().streams.insert(conn, stream);
        ParkOutcome::Done
    }

    fn take(&mut self, conn: ConnId) -> Option<io::Result<DuplexStream>> {
        self.0.borrow_mut().streams.remove(&conn).map(Ok)
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<ConnId> {
        let mut inside = self.0.borrow_mut();
        inside.waker = Some(context.waker().clone());
        inside.readable.pop().map_or(Poll::Pending, Poll::Ready)
    }
}

#[test]
fn idle_client_is_parked_and_unparked_on_read_or_write() {
    run_in_virtual_time(async {
        // The core forwards all received bytes to the first client.
        let fixture = Fixture::new(|_, input, out| {
            if let Input::ClientBytes { bytes, .. } = input {
                out.push(Output::SendClient { conn: ConnId(1), bytes: bytes.clone() });
            }
        });
        let drawer = MockIdleSockets::default();
        tokio::task::spawn_local(ParkingTask::new(fixture.node.clone(), Box::new(drawer.clone())));
        let (mut first, mut second) = (connect(&fixture, 100), connect(&fixture, 100));
        let mut received = [0; 1];
        for _ in 0..3 {
            drawer.has(&[1, 2]).await;
            first.write_all(b"a").await.expect("the buffer has space");
            drawer.tell_readable(ConnId(1));
            receive(&mut first, &mut received).await;
            assert_eq!((&received, fixture.node.borrow().connections()), (b"a", 2));
            drawer.has(&[1, 2]).await;
            second.write_all(b"b").await.expect("the buffer has space");
            drawer.tell_readable(ConnId(2));
            receive(&mut first, &mut received).await;
            assert_eq!(&received, b"b");
        }
        drawer.has(&[1, 2]).await;
        drop(first);
        drawer.tell_readable(ConnId(1));
        fixture.until("the core has seen the close", |observed| observed.closed.contains(&ConnId(1))).await;
    });
}

#[test]
fn active_client_is_never_parked() {
    run_in_virtual_time(async {
        let fixture = Fixture::new(super::echo);
        let drawer = MockIdleSockets::default();
        tokio::task::spawn_local(ParkingTask::new(fixture.node.clone(), Box::new(drawer.clone())));
        let mut near = connect(&fixture, 100);
        for _ in 0..1_000 {
            near.write_all(b"x").await.expect("the buffer has space");
            receive(&mut near, &mut [0]).await;
            assert!(drawer.0.borrow().streams.is_empty());
            sleep(Duration::from_millis(40)).await;
        }
    });
}
