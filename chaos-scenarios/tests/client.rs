//! `chaos client` with real programs: the sample client, correct and with each of its mistakes.
//!
//! An overloaded host must not change a result. The sample therefore gets a long keep-alive, so that it
//! neither times out nor seems silent, and only a test that waits for the patience shortens it.

use serde_json::Value;
use std::io::{BufRead as _, BufReader, Read as _};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use tempfile::TempDir;

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/clients/sample.py");

/// The interpreter itself, because a wrapper script would cost more than a run.
static PYTHON: LazyLock<Option<String>> = LazyLock::new(|| {
    let output = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output();
    let path = output.ok().and_then(|it| String::from_utf8(it.stdout).ok()).filter(|path| !path.is_empty());
    if path.is_none() {
        eprintln!("skipped: python3 is not installed");
    }
    path.map(|path| path.trim().to_owned())
});

/// A running `chaos client --json`.
struct ChaosProcess {
    child: Child,
    out: TempDir,
}

impl ChaosProcess {
    /// With a `schedule`, replays it.
    fn start(options: &str, schedule: Option<&str>, program: &[&str]) -> Self {
        let out = tempfile::tempdir().expect("a temporary folder can be made");
        let mut command = Command::new(env!("CARGO_BIN_EXE_chaos"));
        command.args(["client", "--json", "--out"]).arg(out.path()).args(options.split_whitespace());
        if let Some(faults) = schedule {
            let file = out.path().join("schedule.toml");
            std::fs::write(&file, format!("fault = [{faults}]")).expect("the file can be written");
            command.arg("--replay").arg(file);
        }
        command.env("TMPDIR", out.path());
        command.env("KEEP_ALIVE_S", if program.contains(&"no-ping") { "1" } else { "600" });
        command.arg("--").args(program).stdout(Stdio::piped()).stderr(Stdio::piped());
        ChaosProcess { child: command.spawn().expect("chaos starts"), out }
    }

    /// The exit status, the report and standard error.
    fn end(self) -> (Option<i32>, Value, String) {
        let output = self.child.wait_with_output().expect("chaos can be waited for");
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        for finding in entries(&report).filter_map(|entry| entry.get("finding")) {
            let timeline = std::path::Path::new(finding["timeline"].as_str().expect("a path"));
            assert!(timeline.starts_with(self.out.path()) && timeline.is_file());
        }
        (output.status.code(), report, String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

fn entries(report: &Value) -> impl Iterator<Item = &Value> {
    ["invariants", "advice"].into_iter().filter_map(|key| report[key].as_array()).flatten()
}

fn with_result<'a>(report: &'a Value, result: &str) -> Vec<&'a str> {
    entries(report).filter(|entry| entry["result"] == result).filter_map(|it| it["name"].as_str()).collect()
}

#[test]
fn generated_schedules_catch_each_classic_mistake() {
    let Some(python) = PYTHON.as_deref() else { return };
    let mistakes = [
        ("3.1.1", "no-resend", "ResendUnacknowledged"),
        ("3.1.1", "resend-reversed", "ResendInOrder"),
        ("3.1", "no-dup", "DupOnResend"),
        ("3.1.1", "publish-after-pubrel", "NoPublishAfterRelease"),
        ("3.1.1", "constant-id", "UnusedIdentifier"),
        ("3.1.1", "no-puback", "AnswerEveryPacket"),
        ("3.1.1", "no-ping", "KeepAlive"),
        ("3.1.1", "length-in-characters", "WellFormed"),
        ("5", "ignore-receive-maximum", "ReceiveMaximum"),
        ("5", "stale-alias", "TopicAlias"),
    ];
    let running = mistakes.map(|(version, mistake, _)| {
        let deliver = if mistake == "no-puback" { "--deliver on" } else { "" };
        // MQTT 5 runs can have a Server Keep Alive of 1 s, and a false KeepAlive would end the search.
        // A client that repeats its mistake on every connection makes its run last for the whole patience.
        let patience = if version == "5" { 20 } else { 2 };
        let options = format!("--seeds 200 --until-failure --jobs 4 --patience {patience} {deliver}");
        ChaosProcess::start(&options, None, &[python, "-S", SAMPLE, version, mistake])
    });
    for ((_, mistake, invariant), (status, report, log)) in
        mistakes.into_iter().zip(running.map(ChaosProcess::end))
    {
        assert!(with_result(&report, "violated").contains(&invariant), "{mistake}: {report:#}\n{log}");
        assert_eq!(status, Some(1));
    }
}

#[test]
fn the_correct_client_passes() {
    let Some(python) = PYTHON.as_deref() else { return };
    let start = |(version, options, schedule)| {
        ChaosProcess::start(&format!("--deliver on {options}"), schedule, &[python, "-S", SAMPLE, version])
    };
    // Only this schedule certainly leaves a message unacknowledged.
    let lost_ack = Some("{ kind = 'cut-before', at = 'broker PUBACK' }");
    let cases = [
        ("3.1", "--seeds 5", None),
        ("3.1.1", "--seeds 5", None),
        ("5", "--seeds 5 --patience 20", None),
        ("3.1.1", "", lost_ack),
    ];
    for ((.., schedule), (status, report, log)) in
        cases.into_iter().zip(cases.map(start).map(ChaosProcess::end))
    {
        assert_eq!(status, Some(0), "{report:#}\n{log}");
        let exercised = if schedule.is_some() { "ResendUnacknowledged" } else { "WellFormed" };
        assert!(with_result(&report, "passed").contains(&exercised), "{report:#}");
        let has_limits = report["mqtt_version"] == "5.0";
        assert!(has_limits || with_result(&report, "not exercised").contains(&"BrokerLimits"), "{report:#}");
    }
}

#[test]
fn lost_work_fails_the_command_but_advice_only_if_it_is_strict() {
    let Some(python) = PYTHON.as_deref() else { return };
    let schedule = "{ kind = 'cut-after', at = 'client PUBLISH' }, { kind = 'lose-session' }";
    let cases = [
        ("no-reconnect", "", "Reconnect", "violated", 1),
        ("no-resubscribe", "", "Resubscribe", "violated", 1),
        ("qos-0", "", "ProtectMessages", "passed", 0),
        ("qos-0", "--strict", "ProtectMessages", "passed", 1),
    ];
    let running = cases.map(|(mistake, options, ..)| {
        ChaosProcess::start(
            &format!("--patience 2 {options}"),
            Some(schedule),
            &[python, "-S", SAMPLE, "3.1.1", mistake],
        )
    });
    for ((.., advice, outcome, expected), (status, report, log)) in
        cases.into_iter().zip(running.map(ChaosProcess::end))
    {
        assert!(with_result(&report, "advised").contains(&advice), "{report:#}\n{log}");
        assert!(with_result(&report, outcome).contains(&"KeepWorking"), "{report:#}\n{log}");
        assert_eq!(status, Some(expected));
    }
}

#[test]
fn a_supervised_program_may_exit_during_an_outage() {
    let Some(python) = PYTHON.as_deref() else { return };
    let schedule = Some("{ kind = 'outage', at = 'client PUBLISH' }");
    let (status, report, log) =
        ChaosProcess::start("--restart", schedule, &[python, "-S", SAMPLE, "3.1.1", "no-reconnect"]).end();
    assert!(status == Some(0) && report["longest_outage_ms"].as_u64() >= Some(12_000), "{report:#}\n{log}");
}

#[test]
fn a_program_that_exits_if_the_broker_is_down_at_its_start_gets_advice() {
    let Some(python) = PYTHON.as_deref() else { return };
    let running = [&["3.1.1", "no-reconnect"][..], &["3.1.1"]].map(|arguments| {
        ChaosProcess::start(
            "",
            Some("{ kind = 'down-at-start' }"),
            &[&[python, "-S", SAMPLE], arguments].concat(),
        )
    });
    let [(status, report, log), (_, correct, _)] = running.map(ChaosProcess::end);
    assert!(status == Some(0) && report.to_string().contains("down at its start"), "{report:#}\n{log}");
    assert!(
        ["KeepWorking", "Reconnect"].iter().all(|it| with_result(&correct, "passed").contains(it)),
        "{correct:#}"
    );
}

#[test]
fn a_program_may_publish_and_exit_without_reading() {
    let Some(python) = PYTHON.as_deref() else { return };
    let packets = r"b'\x10\x0c\0\4MQTT\4\2\0\0\0\0' b'\x32\5\0\1t\0\1' b'\xe0\0'";
    let code = format!("import socket; socket.create_connection(('{{host}}', {{port}})).send({packets})");
    let (status, report, log) = ChaosProcess::start("--seeds 2", None, &[python, "-S", "-c", &code]).end();
    assert!(with_result(&report, "advised").contains(&"AwaitAcknowledgement"), "{report:#}\n{log}");
    assert_eq!(status, Some(0));
}

#[test]
fn a_setup_that_would_judge_nothing_is_an_error() {
    let Some(python) = PYTHON.as_deref() else { return };
    let cases = [
        ("--sequence absent", "of --sequence"),
        ("--stored true --deliver 21.5", "needs {seq}"),
        ("--stored false", "the command of --stored failed"),
        ("--cert /dev/null --key /dev/null", "/dev/null"),
    ];
    let (status, _, log) = ChaosProcess::start("--seeds 1", None, &[python, "{ca}"]).end();
    assert!(status == Some(2) && log.contains("add --tls"), "{log}");
    let running =
        cases.map(|(options, _)| ChaosProcess::start(options, None, &[python, "-S", SAMPLE, "3.1.1"]));
    for ((_, expected), (status, _, log)) in cases.into_iter().zip(running.map(ChaosProcess::end)) {
        assert!(status == Some(2) && log.contains(expected), "{log}");
    }
}

#[test]
fn a_fault_whose_packet_never_occurs_is_reported() {
    let Some(python) = PYTHON.as_deref() else { return };
    let schedule = Some("{ kind = 'maximum-qos' }");
    let (status, report, log) = ChaosProcess::start("", schedule, &[python, "-S", SAMPLE, "3.1.1"]).end();
    let warning = report["warning"].as_str().unwrap_or_default();
    assert!(status == Some(0) && warning.contains("was not injected"), "{report:#}\n{log}");
}

#[test]
fn a_device_keeps_running_through_all_schedules() {
    let Some(python) = PYTHON.as_deref() else { return };
    let mut chaos = ChaosProcess::start("--listen 0 --seeds 2", None, &[]);
    let mut line = String::new();
    BufReader::new(chaos.child.stderr.as_mut().expect("it is piped")).read_line(&mut line).expect("a line");
    let port = line.trim().strip_prefix("waiting for a client on port ").expect("the port is announced");
    let mut device = Command::new(python);
    device.args(["-S", SAMPLE, "3.1.1"]).env("MQTT_HOST", "127.0.0.1").env("MQTT_PORT", port);
    device.env("KEEP_ALIVE_S", "600");
    let mut device = device.spawn().expect("the device starts");
    let (status, report, log) = chaos.end();
    device.kill().and_then(|()| device.wait()).expect("the device can be stopped");
    assert_eq!((status, &report["runs"]), (Some(0), &Value::from(3)), "{report:#}\n{log}");
}

#[test]
fn a_program_that_never_connects_is_an_error() {
    let (status, _, log) =
        ChaosProcess::start("", None, &["sh", "-c", "echo \"$0 $MQTT_HOST\"; exit 3", "{host}"]).end();
    assert_eq!(status, Some(2));
    assert!(
        log.contains("exit status: 3 before it connects") && log.contains("| 127.0.0.1 127.0.0.1"),
        "{log}"
    );
    let (status, _, log) = ChaosProcess::start("", None, &["head", "-c", "100000", "/dev/zero"]).end();
    assert!(status == Some(2) && log.len() < 1_000, "a long line is not shortened");
    let (status, _, log) = ChaosProcess::start("", None, &["/nonexistent"]).end();
    assert!(status == Some(2) && log.contains("cannot start /nonexistent"), "{log}");
}

#[test]
fn the_children_of_the_program_end_even_if_chaos_is_killed() {
    let Some(python) = PYTHON.as_deref() else { return };
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let port = listener.local_addr().expect("it has an address").port();
    let code = format!("import socket; socket.create_connection(('127.0.0.1', {port})).recv(1)");
    let mut chaos = ChaosProcess::start(
        "--timeout 600",
        None,
        &["sh", "-c", "\"$0\" -S -c \"$1\" & wait", python, &code],
    );
    let (mut grandchild, _) = listener.accept().expect("the grandchild connects");
    chaos.child.kill().expect("chaos can be killed");
    chaos.end();
    grandchild.set_read_timeout(Some(std::time::Duration::from_secs(120))).expect("the timeout is not zero");
    assert_eq!(grandchild.read(&mut [0]).expect("the grandchild ends"), 0);
}
