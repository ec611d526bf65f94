//! The behaviour of `chaos`: its help, in pipes, and under signals.

use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

fn start(arguments: &[&str]) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chaos"));
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().expect("chaos starts")
}

/// The exit status, and what was printed on standard output and on standard error.
fn end(child: Child) -> (Option<i32>, String, String) {
    let output = child.wait_with_output().expect("the child can be waited for");
    let text = |bytes| String::from_utf8(bytes).expect("the output is UTF-8");
    (output.status.code(), text(output.stdout), text(output.stderr))
}

#[test]
fn the_help_groups_the_commands_by_task() {
    let (status, help, _) = end(start(&["--help"]));
    assert_eq!(status, Some(0), "{help}");
    for group in [
        "Find and explain failures:\n  run ",
        "Compare architectures:\n  compare ",
        "Test your own software:\n  client ",
        "Develop Quorate:\n  check ",
        "Tools:\n  completions ",
    ] {
        assert!(help.contains(group), "{group:?} is not in:\n{help}");
    }
    assert!(!help.contains("Commands:") && !help.contains("parent process"), "{help}");
    assert!(help.lines().all(|line| line.len() <= 100), "{help}");
}

#[test]
fn the_examples_of_the_help_do_what_they_say() {
    let outcomes = [
        ("show the built-in scenarios", 0, "\nqueued-at-crash "),
        ("run 20 seeds of one of them", 0, "\n20 seeds, 0 violations"),
        ("replay a run that passes", 0, "all promises hold"),
        ("see it fail with a bug", 1, "\nviolated invariant "),
        ("minimize that failure", 1, "\nreduced: "),
    ];
    let (_, help, _) = end(start(&["--help"]));
    let examples: Vec<&str> = help.lines().filter_map(|line| line.strip_prefix("  chaos ")).collect();
    assert_eq!(examples.len(), outcomes.len(), "{help}");
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    for (example, (description, status, expected)) in examples.into_iter().zip(outcomes) {
        let arguments = example.strip_suffix(description).expect("the example has this description");
        let mut command = Command::new(env!("CARGO_BIN_EXE_chaos"));
        command.args(arguments.split_whitespace()).current_dir(folder.path());
        let output = command.output().expect("chaos starts");
        let text = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(status), "{example}:\n{text}");
        assert!(text.contains(expected), "{example}:\n{text}");
    }
}

#[test]
fn a_former_scenario_name_is_refused_with_the_current_one() {
    for (arguments, expected) in [
        (&["run", "--scenario", "in-peace"][..], "use 'no-faults'"),
        (&["replay", "in-peace"], "use 'no-faults'"),
        (&["replay", "cluster/in-peace", "1"], "use 'cluster/no-faults'"),
        (&["replay", "no-such-scenario", "1"], "unknown scenario"),
    ] {
        let (status, _, error) = end(start(arguments));
        assert!(status == Some(2) && error.contains(expected), "{arguments:?}: {error}");
    }
}

#[test]
fn a_closed_output_pipe_is_no_error() {
    for arguments in [&["list"][..], &["replay", "qos2-replay", "5", "--history"], &["completions", "bash"]] {
        let mut child = start(arguments);
        drop(child.stdout.take());
        assert_eq!(end(child), (Some(0), String::new(), String::new()), "{arguments:?}");
    }
}

/// Starts a campaign that would take hours, and waits until it has named a failure.
fn long_campaign() -> Child {
    let bug = ["--scenario", "crash-loop", "--seeded-bug", "early-acknowledgement"];
    let mut child = start(&[&["run", "--seeds", "1000000", "--jobs", "1"][..], &bug].concat());
    let mut heard = BufReader::new(child.stderr.as_mut().expect("the stream is piped"));
    let mut line = String::new();
    heard.read_line(&mut line).expect("the read succeeds");
    assert!(
        line.starts_with("failed: chaos replay crash-loop ") && line.contains("early-acknowledgement: "),
        "{line}"
    );
    child
}

#[test]
fn an_interrupted_campaign_prints_its_results() {
    for signal in [Signal::INT, Signal::TERM] {
        let child = long_campaign();
        // Send the signal twice, as `timeout` does: to the program and to its process group.
        kill_process(Pid::from_child(&child), signal).expect("the process is running");
        std::thread::sleep(Duration::from_millis(5));
        let _ = kill_process(Pid::from_child(&child), signal);
        let (status, text, _) = end(child);
        let last: Vec<&str> = text.lines().rev().take(2).collect();
        assert_eq!((status, last[1]), (Some(1), "stopped early: these are the results so far"), "{text}");
        assert!(last[0].ends_with(" violations, 0 liveness failures, 0 crashes"), "{text}");
    }
}

#[test]
fn a_campaign_ends_when_standard_error_is_closed() {
    let mut child = long_campaign();
    drop(child.stderr.take());
    assert_eq!(end(child).0, Some(1));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads the thread names from Linux's /proc")]
fn an_interrupted_shrink_leaves_a_report() {
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let out = folder.path().display().to_string();
    let bug = ["--seeded-bug", "early-acknowledgement", "--jobs", "1", "--out", &out];
    let child = start(&[&["shrink", "crash-loop", "39"][..], &bug].concat());
    while !handles_signals(&child) {
        std::thread::sleep(Duration::from_millis(1));
    }
    kill_process(Pid::from_child(&child), Signal::TERM).expect("the process is running");
    let (status, text, _) = end(child);
    assert_eq!(status, Some(1), "{text}");
    assert!(text.contains("\nstopped early: this is the smallest run found so far\n"), "{text}");
    let report = std::fs::read_to_string(folder.path().join("report.txt")).expect("the file exists");
    assert!(text.starts_with(&report) && folder.path().join("run.json").is_file(), "{text}");
}

#[test]
fn a_build_that_takes_minutes_is_announced() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chaos"));
    command.args(["run", "--engine", "madsim", "--seeds", "1"]).env("CARGO", "true");
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
    let output = command.current_dir(root).output().expect("chaos starts");
    let text = String::from_utf8(output.stderr).expect("the output is UTF-8");
    assert!(output.status.success() && text.contains("The first time takes minutes"), "{text}");
}

/// Whether `chaos` has started its signal thread. The signal mask is no such proof: it changes before tokio has
/// registered its action, and a signal in between is discarded.
fn handles_signals(child: &Child) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{}/task", child.id())).expect("the process is running");
    let name = |thread: std::fs::DirEntry| std::fs::read_to_string(thread.path().join("comm")).ok();
    threads.flatten().filter_map(name).any(|name| name == "signals\n")
}

#[test]
fn the_state_of_a_node_and_its_events_are_printed_in_words() {
    let (status, text, _) = end(start(&["replay", "qos2-replay", "5", "--until", "0.006", "--dump", "1"]));
    assert_eq!(status, Some(0), "{text}");
    for expected in
        ["node 1 reports Connected: conn 1, client_id \"publisher\"", "shard 0:\n", " session_id: 1\n"]
    {
        assert!(text.contains(expected), "{expected:?} is not in:\n{text}");
    }
    assert!(!text.contains("Some(") && !text.contains("(\n"), "{text}");
}

#[test]
fn fit_reproduces_measurements_and_refuses_incomplete_ones() {
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let [input, out] = ["in.json", "out.json"].map(|name| folder.path().join(name).display().to_string());
    let fit = |count: usize| {
        let case = |index: usize| {
            serde_json::json!({
                "architecture": "centralized", "nodes": 1, "pairs_per_node": 1, "is_durable": false,
                "speed": { "rate": 100 }, "is_validation": index == 0,
                "per_second": [100], "cpu_percent": [2],
            })
        };
        let measurements = serde_json::json!({
            "host": { "sync_us": [700, 900], "network_us": 50, "quota_us": [2_000, 20_000] },
            "security": [], "cases": Vec::from_iter((0..count).map(case)),
        });
        std::fs::write(&input, measurements.to_string()).expect("the file is writable");
        end(start(&["fit", "--measurements", &input, "--out", &out]))
    };
    let (status, _, error) = fit(2);
    assert!(status == Some(2) && error.contains("incomplete"), "{error}");
    let (status, table, error) = fit(9);
    assert!(status == Some(0) && table.contains("+0 %"), "{table}{error}");
    assert!(std::fs::read_to_string(&out).expect("it was written").contains("\"network_us\": 50"));
}
