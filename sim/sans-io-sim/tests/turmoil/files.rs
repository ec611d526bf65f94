//! Hosts that use `sans_io_sim::fs`, and crashes between their file calls.

use crate::{SERVER, TestProgram, campaign, idle, logs, millis, pair, sleep};
use sans_io_sim::fault::Fault;
use sans_io_sim::turmoil::log;
use sans_io_sim::{Campaign, fs};
use std::io::Write;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use turmoil::net::{TcpListener, TcpStream, UdpSocket};

#[derive(Clone, Copy, PartialEq)]
enum SeededBug {
    None,
    NoSync,
    NoDirectorySync,
    InPlace,
    Race,
}

async fn add(more: u64, bug: SeededBug) -> u64 {
    let total = more + fs::read_to_string("total").map_or(0, |text| text.parse::<u64>().unwrap());
    if bug == SeededBug::Race {
        sleep(2).await;
    }
    let name = if bug == SeededBug::InPlace { "total" } else { "new" };
    let mut file = fs::File::create(name).unwrap();
    write!(file, "{total}").unwrap();
    if bug != SeededBug::NoSync {
        file.sync_all().unwrap();
    }
    fs::rename(name, "total").unwrap();
    if bug != SeededBug::NoDirectorySync {
        fs::sync_dir("/").unwrap();
    }
    total
}

/// A counter that replaces its file for each request.
fn counter(bug: SeededBug) -> Campaign<TestProgram> {
    let call = async |more| {
        let mut stream = TcpStream::connect("server:80").await?;
        stream.write_u64(more).await?;
        stream.read_u64().await
    };
    let serve = move || async move {
        let listener = TcpListener::bind("0.0.0.0:80").await?;
        loop {
            let (mut stream, _) = listener.accept().await?;
            tokio::spawn(async move {
                let total = add(stream.read_u64().await?, bug).await;
                stream.write_u64(total).await
            });
        }
    };
    let campaign = campaign(move |sim| {
        sim.host("server", serve);
        sim.client("client", move |more| async move {
            Ok(timeout(millis(30), call(more)).await.ok().and_then(Result::ok))
        });
    });
    campaign.last(0, millis(60)).linearizable(0, |total, more, answer| {
        *total += more;
        answer.is_none_or(|answer| answer == total)
    })
}

#[test]
fn an_atomic_replacement_survives_crashes_in_file_calls() {
    let summary = counter(SeededBug::None).run(40).to_string();
    assert!(summary.contains("crash at disk op") && !summary.contains("warning"), "{summary}");
}

#[test]
fn each_bug_is_reported_with_its_cause() {
    for (bug, cause) in [
        (SeededBug::NoSync, "dropped unsynced writes to 'total'"),
        (SeededBug::NoDirectorySync, "undid the unsynced rename of 'new' to 'total'"),
        (SeededBug::InPlace, "'total'"),
        (SeededBug::Race, "so they may race"),
    ] {
        let failure = counter(bug).try_run(0..100).unwrap_err();
        assert!(failure.cause.concat().contains(cause), "{failure}");
        assert_eq!(failure.cause[0] == "The failure needs no fault.", bug == SeededBug::Race, "{failure}");
    }
}

#[test]
fn only_the_outputs_from_before_a_crash_leave_the_host() {
    struct CleanupOnDrop(fs::File);
    impl Drop for CleanupOnDrop {
        fn drop(&mut self) {
            self.0.sync_all().unwrap();
            fs::remove_file("started").unwrap();
        }
    }
    async fn server() -> turmoil::Result {
        if fs::exists("started")? {
            log(format!("late file: {}", fs::exists("late")?));
            return idle().await;
        }
        let (_cleanup, socket) =
            (CleanupOnDrop(fs::File::create("started")?), UdpSocket::bind("0.0.0.0:80").await?);
        fs::sync_dir("/")?;
        sleep(30).await;
        socket.try_send_to(&[1], "client:80")?;
        log("before");
        let result = fs::write("late", "");
        socket.try_send_to(&[2], "client:80")?;
        log("after");
        result.unwrap();
        idle().await
    }
    async fn client() -> turmoil::Result {
        let (socket, mut buffer) = (UdpSocket::bind("0.0.0.0:80").await?, [0]);
        loop {
            socket.recv_from(&mut buffer).await?;
            assert!(!fs::exists("started")?, "each host has its own disk");
            log(buffer[0]);
        }
    }
    for power in [false, true] {
        let logs = logs(pair(server, client), Fault::CrashAtDiskOp { node: SERVER, ops: 1, power });
        assert_eq!(Vec::from_iter(logs.iter().map(|(_, line)| line)), ["before", "1", "late file: false"]);
    }
}

#[test]
fn a_crash_can_interrupt_a_recovery() {
    async fn server() -> turmoil::Result {
        log("recovering");
        fs::sync_dir("/")?;
        log("ready");
        idle().await
    }
    let fault = Fault::CrashInRecovery { node: SERVER, ops: 1, times: 1 };
    let campaign = pair(server, idle).inject(sans_io_sim::Instant::from_millis(5), millis(110), fault);
    let logs = logs(campaign, Fault::Clog(SERVER));
    let lines = Vec::from_iter(logs.iter().map(|(_, line)| line));
    assert_eq!(lines, ["recovering", "ready", "recovering", "recovering", "ready"]);
}

#[test]
fn a_program_that_uses_the_files_of_turmoil_gets_a_warning() {
    let write = || turmoil::fs::shim::std::fs::write("/total", "1");
    let summary = pair(move || async move { Ok(write()?) }, idle).run(1).to_string();
    let failing = pair(move || async move { Err(format!("{:?}", write()).into()) }, idle);
    for text in [summary, failing.try_run(0..1).unwrap_err().to_string()] {
        assert!(text.contains("Import `sans_io_sim::fs` instead"), "{text}");
    }
}
