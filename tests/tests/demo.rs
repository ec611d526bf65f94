//! `chaos demo`: its faults, its refusals and its cleanup. `clients::dashboard` tests its page.

use rustix::process::{Pid, Signal, test_kill_process};
use serde_json::Value;
use std::fs;
use std::io::Write as _;
use std::net::SocketAddr;
use std::process::Command;
use tests::http::{HttpMessage, request};
use tests::{
    Process, Workdir, bind_loopback, chaos_binary, dial, eventually, poll_until, quorate_binary, run,
    send_signal,
};

/// A `chaos demo` whose temporary files are in `dir`.
fn command(dir: &Workdir, arguments: &str) -> Command {
    // `chaos` starts the `quorate` next to it.
    quorate_binary();
    let mut command = dir.program(chaos_binary(), &format!("demo {arguments}"));
    command.env("TMPDIR", dir.root());
    command
}

fn is_empty(dir: &Workdir) -> bool {
    fs::read_dir(dir.root()).expect("the directory exists").next().is_none()
}

/// Whether the process has ended. An orphan stays a zombie if the container's first process does not reap it.
fn has_ended(pid: u64) -> bool {
    test_kill_process(Pid::from_raw(pid as i32).expect("the process id is not 0")).is_err()
        || fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| stat.contains(") Z "))
}

struct DemoProcess {
    process: Process,
    address: SocketAddr,
    dir: Workdir,
}

impl DemoProcess {
    fn start() -> Self {
        let dir = Workdir::new();
        let mut process = Process::start(&mut command(&dir, "--port 0"));
        let address = process
            .expect("the address", |line| line.strip_prefix("open http://")?.strip_suffix('/')?.parse().ok());
        process.await_output("both clusters are ready");
        DemoProcess { process, address, dir }
    }

    fn state(&self) -> Value {
        request(self.address, "GET", "/api/state", "", "").json()
    }

    fn act(&self, path: &str) {
        assert_eq!(request(self.address, "POST", &format!("/api/{path}"), "", "").status(), 200, "{path}");
    }

    /// Waits until `condition` holds for both sides.
    #[track_caller]
    fn await_sides(&self, condition: impl Fn(&Value) -> bool) -> Value {
        poll_until(|| self.state(), |state| (0..2).all(|side| condition(&state["sides"][side])))
    }

    fn pids(&self) -> Vec<u64> {
        let state = self.state();
        (0..6).filter_map(|index| state["sides"][index / 3]["nodes"][index % 3]["pid"].as_u64()).collect()
    }
}

#[test]
fn temporary_faults_act_on_both_sides_and_heal() {
    let demo = DemoProcess::start();
    let before = demo.pids();
    ["kill/1", "pause/2", "partition/3"].into_iter().for_each(|path| demo.act(path));
    let blocked = demo.await_sides(|side| side["nodes"][0]["pid"].is_null());
    assert!(has_ended(before[0]) && has_ended(before[3]));
    // The logger leaves its paused node.
    let later = demo.await_sides(|side| side["clients"][3]["node"] != 1);
    let links = |state: &Value, side: usize| {
        let links = state["sides"][side]["links"].as_array().expect("a side has links").iter();
        links.filter(|link| link["from"] == 2 || link["to"] == 2).cloned().collect::<Vec<_>>()
    };
    assert!((0..2).all(|side| links(&blocked, side) == links(&later, side)), "{blocked} {later}");

    demo.act("heal");
    let healed = demo.await_sides(|side| side["is_settled"] == true && side["clients"][3]["node"] == 1);
    assert!((0..2).all(|side| links(&healed, side) != links(&later, side)), "{healed}");
    assert_eq!(healed["sides"][1]["counts"]["lost"], 0, "{healed}");
    let has_restarted: Vec<bool> =
        demo.pids().iter().zip(before).map(|(now, before)| *now != before).collect();
    assert_eq!(has_restarted, [true, false, false, true, false, false]);
    demo.process.stop();
}

#[test]
fn foreign_and_malformed_requests_change_nothing() {
    let demo = DemoProcess::start();
    // More silent connections than the server keeps must not lock other requests out.
    let _silent: Vec<_> = (0..100).map(|_| dial(demo.address)).collect();
    let own = format!("Host: {}\r\n", demo.address);
    for (line, headers, status) in [
        ("POST /api/kill/1", format!("{own}Origin: http://elsewhere.example\r\n"), 403),
        ("POST /api/kill/1", format!("{own}Origin: http://127.0.0.1:1\r\n"), 403),
        ("POST /api/kill/1", format!("{own}Origin: null\r\n"), 403),
        (
            "POST /api/kill/1",
            "Host: elsewhere.example\r\nOrigin: http://elsewhere.example\r\n".to_owned(),
            403,
        ),
        ("POST /api/kill/1", String::new(), 403),
        ("GET /api/state", format!("{own}Sec-Fetch-Site: cross-site\r\n"), 403),
        ("GET /api/kill/1", own.clone(), 405),
        ("POST /api/kill/4", own.clone(), 404),
        ("POST /api/heal", own.clone(), 409),
        ("GET", own.clone(), 400),
        ("GET /", format!("{own}Cookie: {}\r\n", "x".repeat(150_000)), 431),
        ("GET /", "Host: localhost\r\nSec-Fetch-Site: cross-site\r\n".to_owned(), 200),
    ] {
        let mut stream = dial(demo.address);
        write!(stream, "{line} HTTP/1.1\r\n{headers}\r\n").expect("the server reads the request");
        let response = HttpMessage::read(stream).expect("the server responds");
        assert_eq!(response.status(), status, "{line} with {headers:.200}");
        // The answer to a malformed request has no content that a policy could restrict.
        let has_policy = response.head.contains("content-security-policy: default-src 'none'");
        assert!(has_policy || response.head.contains("content-length: 0\n"), "{}", response.head);
    }
    assert_eq!(demo.state()["events"], Value::Array(Vec::new()));
    demo.process.stop();
}

#[test]
fn no_signal_leaves_a_process_or_a_file() {
    for signal in [Signal::TERM, Signal::HUP, Signal::KILL] {
        let demo = DemoProcess::start();
        demo.act("pause/1");
        let pids = demo.pids();
        assert_eq!((pids.len(), is_empty(&demo.dir)), (6, false));
        send_signal(demo.process.pid(), signal);
        let is_clean = || pids.iter().copied().all(has_ended) && is_empty(&demo.dir);
        let finished = demo.process.finish();
        match signal {
            Signal::KILL => eventually(is_clean),
            _ => assert!(finished.status.success() && is_clean(), "{signal:?}: {finished:?}"),
        }
    }
}

#[test]
fn a_failed_start_is_explained_and_leaves_no_file() {
    let dir = Workdir::new();
    let (_listener, taken) = bind_loopback();
    for (arguments, expected) in [
        (format!("--port {}", taken.port()), "choose another port with --port"),
        ("--port 0 --quorate missing".to_owned(), "build it with `cargo build"),
        (format!("--port 0 --quorate {}", chaos_binary().display()), "ended with status 2"),
    ] {
        let finished = run(&mut command(&dir, &arguments));
        finished.assert_failure(2, expected);
        assert!(is_empty(&dir));
    }
}
