//! Kills and power losses.

use crate::{SERVER, TestProgram, campaign, idle, logs, millis, pair, sleep};
use sans_io_sim::fault::Fault;
use sans_io_sim::turmoil::log;
use sans_io_sim::{Campaign, FaultClass};
use std::io::{self, Write};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use turmoil::fs::shim::std::fs;
use turmoil::net::{TcpListener, TcpStream, UdpSocket};

fn append(byte: u8, syncs: bool) -> io::Result<u64> {
    let mut file = fs::OpenOptions::new().create(true).append(true).open("/added")?;
    file.write_all(&[byte])?;
    if syncs {
        file.sync_all()?;
        fs::sync_dir("/")?;
    }
    Ok(fs::read("/added")?.into_iter().map(u64::from).sum())
}

/// A counter that keeps its total in a file.
fn counter(syncs: bool) -> Campaign<TestProgram> {
    let add = async |more| {
        let mut stream = TcpStream::connect("server:80").await?;
        stream.write_u8(more as u8).await?;
        stream.read_u64().await
    };
    let serve = move || async move {
        let listener = TcpListener::bind("0.0.0.0:80").await?;
        loop {
            let (mut stream, _) = listener.accept().await?;
            tokio::spawn(async move {
                let total = append(stream.read_u8().await?, syncs).unwrap();
                stream.write_u64(total).await
            });
        }
    };
    let campaign = campaign(move |sim| {
        sim.host("server", serve);
        sim.client("client", move |more| async move {
            Ok(timeout(millis(30), add(more)).await.ok().and_then(Result::ok))
        });
    });
    campaign.last(0, millis(250)).linearizable(0, |total, more, answer| {
        *total += more;
        answer.is_none_or(|answer| answer == total)
    })
}

#[test]
fn a_durable_counter_survives_all_faults() {
    let summary = counter(true).run(20);
    for fault in ["kill", "power loss", "isolated node", "clogged node", "latency between nodes"] {
        assert!(summary.faults.contains_key(fault), "{summary}");
    }
    assert!(summary.answered < summary.asked && summary.answered > summary.asked / 2, "{summary}");
}

#[test]
fn only_a_power_loss_drops_unsynced_writes() {
    assert!(counter(false).fault_classes(&[FaultClass::Kills]).run(10).faults["kill"] > 10);
    let campaign = counter(false).fault_classes(&[FaultClass::PowerLoss]);
    let failure = campaign.try_run(0..20).unwrap_err();
    assert_eq!(failure.invariant, "linearizability");
    assert!(failure.reduced.contains("-> 1, 8 requests -> 1,"), "{failure}");
    assert!(failure.cause[0].contains("node 0 lost power"), "{failure}");
    assert!(failure.timeline.lanes.iter().any(|lane| lane.name == "node 0: server"));
}

#[test]
fn peers_notice_a_kill_but_not_a_power_loss() {
    async fn server() -> turmoil::Result {
        let listener = TcpListener::bind("0.0.0.0:80").await?;
        let _stream = listener.accept().await?;
        idle().await
    }
    async fn client() -> turmoil::Result {
        let mut stream = TcpStream::connect("server:80").await?;
        tokio::spawn(async move { log(stream.read_u8().await.unwrap_err().kind()) });
        sleep(40).await;
        TcpStream::connect("server:81").await.unwrap_err();
        log("refused");
        idle().await
    }
    let killed = logs(pair(server, client), Fault::Kill(SERVER));
    assert!(matches!(&killed[..], [(20..25, end), (40..50, _)] if end.contains("end of file")), "{killed:?}");
    let powered_off = logs(pair(server, client), Fault::PowerLoss(SERVER));
    assert!(matches!(&powered_off[..], [(120.., line)] if line == "refused"), "{powered_off:?}");
}

#[test]
fn the_destructors_of_a_crashed_host_have_no_effect() {
    struct SendOnDrop(UdpSocket);
    impl Drop for SendOnDrop {
        fn drop(&mut self) {
            append(7, true).unwrap();
            self.0.try_send_to(b"farewell", "client:80").unwrap();
            log("farewell");
            panic!("farewell");
        }
    }
    async fn server() -> turmoil::Result {
        log(format!("total {}", append(1, true)?));
        let _farewell = SendOnDrop(UdpSocket::bind("0.0.0.0:80").await?);
        idle().await
    }
    async fn client() -> turmoil::Result {
        UdpSocket::bind("0.0.0.0:80").await?.recv_from(&mut [0; 8]).await?;
        Err("received a datagram".into())
    }
    for fault in [Fault::Kill(SERVER), Fault::PowerLoss(SERVER)] {
        assert_eq!(logs(pair(server, client), fault), [(0, "total 1".into()), (121, "total 2".into())]);
    }
}

#[test]
fn a_crash_closes_streams_in_the_same_order_whatever_the_task_ids() {
    async fn server() -> turmoil::Result {
        let listener = TcpListener::bind("0.0.0.0:80").await?;
        loop {
            // With unread data, the read half sends an RST. The write half sends a FIN if dropped first.
            let (reader, writer) = listener.accept().await?.0.into_split();
            tokio::spawn(async move { (idle().await.is_ok(), reader) });
            tokio::spawn(async move { (idle().await.is_ok(), writer) });
        }
    }
    async fn client() -> turmoil::Result {
        for number in 0..7 {
            tokio::spawn(async move {
                let mut stream = TcpStream::connect("server:80").await.unwrap();
                stream.write_all(&vec![0; number % 2]).await.unwrap();
                log(format!("{number}: {}", stream.read_u8().await.unwrap_err().kind()));
            });
        }
        idle().await
    }
    let closed = || logs(pair(server, client), Fault::Kill(SERVER));
    let first = closed();
    assert_eq!(first.len(), 7, "{first:?}");
    for _ in 0..3 {
        // Advances tokio's counter of task ids.
        drop(tokio::runtime::Builder::new_current_thread().build().unwrap().spawn(async {}));
        assert_eq!(closed(), first);
    }
}
