//! How `chaos` behaves beside other programs: in pipes, and when it is told to stop.

use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

fn start(arguments: &[&str]) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chaos"));
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().expect("it can be run")
}

/// The exit status, and what was printed on standard output and on standard error.
fn end(child: Child) -> (Option<i32>, String, String) {
    let output = child.wait_with_output().expect("it can be waited for");
    let text = |bytes| String::from_utf8(bytes).expect("it prints text");
    (output.status.code(), text(output.stdout), text(output.stderr))
}

#[test]
fn a_reader_that_has_seen_enough_is_no_mistake() {
    for arguments in [&["list"][..], &["replay", "qos2-replay", "5", "--history"], &["completions", "bash"]] {
        let mut child = start(arguments);
        drop(child.stdout.take());
        assert_eq!(end(child), (Some(0), String::new(), String::new()), "{arguments:?}");
    }
}

/// Starts a campaign that would take hours, and waits until it has named a failure.
fn long_campaign() -> Child {
    let mistake = ["--scenario", "crash-loop", "--mistake", "early-acknowledgement"];
    let mut child = start(&[&["run", "--seeds", "1000000", "--jobs", "1"][..], &mistake].concat());
    let mut heard = BufReader::new(child.stderr.as_mut().expect("it is a pipe"));
    let mut line = String::new();
    heard.read_line(&mut line).expect("it can be read");
    assert!(
        line.starts_with("failed: chaos replay crash-loop ") && line.contains("early-acknowledgement: "),
        "{line}"
    );
    child
}

#[test]
fn a_campaign_that_is_stopped_says_what_it_saw() {
    for signal in [Signal::INT, Signal::TERM] {
        let child = long_campaign();
        // Like `timeout`, which sends it to the program and to its group.
        kill_process(Pid::from_child(&child), signal).expect("it runs");
        std::thread::sleep(Duration::from_millis(5));
        let _ = kill_process(Pid::from_child(&child), signal);
        let (status, text, _) = end(child);
        let last: Vec<&str> = text.lines().rev().take(2).collect();
        assert_eq!((status, last[1]), (Some(1), "stopped early: this is what was seen until then"), "{text}");
        assert!(last[0].ends_with(" violations, 0 liveness failures, 0 crashes"), "{text}");
    }
}

#[test]
fn a_campaign_that_nobody_listens_to_ends() {
    let mut child = long_campaign();
    drop(child.stderr.take());
    assert_eq!(end(child).0, Some(1));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads the signal mask from Linux's /proc")]
fn a_reduction_that_is_stopped_leaves_a_report() {
    let folder = tempfile::tempdir().expect("there is room for a folder");
    let out = folder.path().display().to_string();
    let mistake = ["--mistake", "early-acknowledgement", "--jobs", "1", "--out", &out];
    let child = start(&[&["shrink", "crash-loop", "39"][..], &mistake].concat());
    // Before it has asked for the signal, that would end it at once.
    let status = format!("/proc/{}/status", child.id());
    while !std::fs::read_to_string(&status).expect("it runs").lines().any(catches_term) {
        std::thread::sleep(Duration::from_millis(1));
    }
    kill_process(Pid::from_child(&child), Signal::TERM).expect("it runs");
    let (status, text, _) = end(child);
    assert_eq!(status, Some(1), "{text}");
    assert!(text.contains("\nstopped early: this is the smallest run found until then\n"), "{text}");
    let report = std::fs::read_to_string(folder.path().join("report.txt")).expect("it was written");
    assert!(text.starts_with(&report) && folder.path().join("run.json").is_file(), "{text}");
}

#[test]
fn a_build_that_takes_minutes_is_announced() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chaos"));
    command.args(["run", "--engine", "madsim", "--seeds", "1"]).env("CARGO", "true");
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
    let output = command.current_dir(root).output().expect("it can be run");
    let text = String::from_utf8(output.stderr).expect("it prints text");
    assert!(output.status.success() && text.contains("The first time takes minutes"), "{text}");
}

/// Whether a line of a process's status says that it handles SIGTERM.
fn catches_term(line: &str) -> bool {
    let caught = line.strip_prefix("SigCgt:").and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    caught.is_some_and(|mask| mask & 1 << (Signal::TERM.as_raw() - 1) != 0)
}

#[test]
fn the_state_of_a_node_and_its_events_are_printed_in_words() {
    let (status, text, _) = end(start(&["replay", "qos2-replay", "5", "--until", "0.006", "--dump", "1"]));
    assert_eq!(status, Some(0), "{text}");
    for expected in ["node 1 reports Connected: conn 1, client_id \"publisher\"", "shard 0:\n", " epoch: 1\n"]
    {
        assert!(text.contains(expected), "{expected:?} is not in:\n{text}");
    }
    assert!(!text.contains("Some(") && !text.contains("(\n"), "{text}");
}
