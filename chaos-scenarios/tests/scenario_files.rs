//! The `chaos` commands with a scenario file.

use chaos_scenarios::generate::scenario_file::ScenarioFile;
use chaos_scenarios::generate::seeded_bugs::SeededBug;
use std::path::Path;
use std::process::Command;

const EXAMPLE: &str = include_str!("../scenarios/offline-queue.toml");

/// Runs a command line in a shell in `folder`, as a user who copies it from a report would. Returns the
/// exit status and all output.
fn shell(folder: &Path, line: &str) -> (i32, String) {
    let script = format!("chaos() {{ \"$CHAOS\" \"$@\"; }}; {line} 2>&1");
    let mut command = Command::new("sh");
    command.args(["-c", &script]).env("CHAOS", env!("CARGO_BIN_EXE_chaos")).current_dir(folder);
    let output = command.output().unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

fn line_after<'a>(text: &'a str, prefix: &str) -> &'a str {
    let line = text.lines().find_map(|line| line.strip_prefix(prefix));
    line.unwrap_or_else(|| panic!("no line starts with {prefix:?} in:\n{text}"))
}

#[test]
fn a_failure_of_a_file_replays_and_shrinks_to_a_file_with_the_same_trace() {
    let folder = tempfile::tempdir().unwrap();
    let run = |line: &str| shell(folder.path(), line);
    std::fs::write(folder.path().join("my queue.toml"), EXAMPLE).unwrap();
    let (status, text) = run("chaos run 'my queue.toml' --seeds 20");
    assert_eq!(
        (status, line_after(&text, "20 seeds, ")),
        (0, "0 violations, 0 liveness failures, 0 crashes")
    );

    let (status, text) = run("chaos run 'my queue.toml' --seeds 20 --seeded-bug early-acknowledgement");
    assert_eq!(status, 1, "{text}");
    let (arguments, _cause) = line_after(&text, "chaos replay ").split_once(": ").unwrap();
    assert_eq!(run(&format!("chaos replay {arguments}")).0, 1);
    let (status, text) = run(&format!("chaos why {arguments} --points 2 --runs 2"));
    assert!(status == 0 && text.starts_with("the run fails because "), "{text}");

    let (status, text) = run(&format!("chaos shrink {arguments}"));
    assert_eq!(status, 1, "{text}");
    let toml = line_after(&text, "replay: chaos replay ").split("   (at ").next().unwrap();
    assert!(toml.starts_with("target/findings/my-queue-") && toml.ends_with("/run.toml"), "{toml}");
    let json = toml.replace("run.toml", "run.json");
    let [from_toml, from_json] = [toml, &json].map(|file| run(&format!("chaos replay {file}")));
    assert_eq!((from_toml.0, from_json.0), (1, 1));
    assert_eq!(line_after(&from_toml.1, "trace "), line_after(&from_json.1, "trace "));
    for file in [toml, &json] {
        assert_eq!(run(&format!("chaos run {file} --seeds 50")).0, 1, "{file} keeps its seeded bug");
        assert_eq!(run(&format!("chaos run {file} --seeds 5 --seeded-bug none")).0, 0, "{file}");
    }
}

#[test]
fn a_passing_file_has_a_short_summary_in_milliseconds_and_tables_on_request() {
    let folder = tempfile::tempdir().unwrap();
    let scenario = "duration = \"1s\"\nnetwork.client_latency = \"20ms\"\n\
                    [[client]]\nname = \"c\"\npublish = \"a\"\nqos = 1\nevery = \"200ms\"\n";
    std::fs::write(folder.path().join("a.toml"), scenario).unwrap();
    let (status, text) = shell(folder.path(), "chaos run a.toml --seeds 2");
    assert!(status == 0 && text.lines().count() <= 10 && !text.contains("never reached"), "{text}");
    let (median, _) = line_after(&text, "time to PUBACK or PUBREC: p50 ").split_once(" ms").unwrap();
    assert!((40.0..60.0).contains(&median.parse::<f64>().unwrap()), "one round trip takes 40 ms:\n{text}");
    let (status, text) = shell(folder.path(), "chaos run a.toml --seeds 2 --verbose");
    assert!(status == 0 && text.contains("never reached"), "{text}");
}

#[test]
fn clients_that_never_connect_are_a_liveness_failure_with_status_3() {
    let folder = tempfile::tempdir().unwrap();
    let scenario = "duration = '1s'\nrecovery_timeout = '20s'\nnode.limits.connections_max = 1\n\
                    client = [{ name = 'sensor', count = 2, publish = 'lab/{n}' }]";
    std::fs::write(folder.path().join("a.toml"), scenario).unwrap();
    let (status, text) = shell(folder.path(), "chaos run a.toml --seeds 2");
    assert!(status == 3 && text.contains("0 violations, 2 liveness failures, 0 crashes"), "{text}");
    let (status, text) = shell(folder.path(), "chaos replay a.toml 0");
    assert!(status == 3 && text.contains("Converges"), "{text}");
}

#[test]
fn the_seeded_bug_of_a_file_has_its_current_and_its_released_key() {
    for key in ["seeded_bug", "mistake"] {
        let text = format!("{key} = \"early-acknowledgement\"\n{EXAMPLE}");
        let file = ScenarioFile::parse("a.toml".as_ref(), &text).unwrap();
        assert_eq!(file.seeded_bug(), SeededBug::EarlyAcknowledgement, "{key}");
    }
}

#[test]
fn wrong_use_of_a_file_has_status_2() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("good.toml"), EXAMPLE).unwrap();
    std::fs::write(folder.path().join("bad.toml"), "\nnodse = 3").unwrap();
    std::fs::write(folder.path().join("disk.toml"), "fault = [{ kind = 'fail-sync' }]").unwrap();
    std::fs::write(folder.path().join("routes.toml"), "nodes = 3\narchitecture = 'routes'").unwrap();
    for (line, expected) in [
        ("chaos run disk.toml --engine process", "the engine process cannot inject `fail-sync`"),
        ("chaos torture mosquitto --scenario disk.toml", "this recipe cannot inject `fail-sync`"),
        ("chaos torture mosquitto --scenario routes.toml", "set `nodes = 1`"),
        ("chaos run bad.toml", "chaos: bad.toml:2:1: unknown key `nodse`"),
        ("chaos replay absent.toml 1", "chaos: cannot read absent.toml"),
        ("chaos run good.toml --engine turmoil", "only in the simulator"),
        ("chaos replay good.toml 1 --engine turmoil", "only in the simulator"),
    ] {
        let (status, text) = shell(folder.path(), line);
        assert!(status == 2 && text.contains(expected), "{line}: {text}");
    }
}

#[test]
fn a_passing_run_reports_the_losses_of_its_architecture() {
    let folder = tempfile::tempdir().unwrap();
    for (architecture, has_losses) in [("tree", true), ("ownership", false)] {
        let scenario = format!(
            r#"architecture = "{architecture}"
            nodes = 3
            client = [{{ name = "logger", subscribe = "lab/#" }}, {{ name = "s", publish = "lab/t", every = "200ms" }}]
            fault = [{{ kind = "power-loss", node = 1, at = "2s", for = "6s" }}]"#
        );
        std::fs::write(folder.path().join("run.toml"), scenario).unwrap();
        for command in ["chaos replay run.toml 0", "chaos run run.toml --seeds 3"] {
            let (status, text) = shell(folder.path(), command);
            assert_eq!((status, text.contains("exempt losses")), (0, has_losses), "{text}");
        }
    }
}

#[test]
fn an_exempt_violation_is_named_and_can_be_shrunk() {
    let folder = tempfile::tempdir().unwrap();
    let scenario = r#"architecture = "routes"
        nodes = 3
        client = [{ name = "logger", subscribe = "lab/#", nodes = [1, 3] }]
        fault = [{ kind = "isolate", node = 1, at = "3s", for = "5s" }, { kind = "reset", client = "logger", at = "4s" }]"#;
    std::fs::write(folder.path().join("run.toml"), scenario).unwrap();
    let (status, text) = shell(folder.path(), "chaos replay run.toml 1");
    let lines: Vec<&str> = text.lines().collect();
    assert!(status == 0 && lines[0].ends_with("all promises hold"), "{text}");
    assert!(lines[1].starts_with("exempt violations") && text.contains("19 SessionResumed: "), "{text}");
    let (status, text) = shell(folder.path(), "chaos shrink run.toml 1 --out small");
    assert!(status == 2 && text.contains("add --strict"), "{text}");
    let (status, text) = shell(folder.path(), "chaos shrink run.toml 1 --strict --out small");
    assert!(status == 1 && text.contains("replay --strict small/run.toml"), "{text}");
    let (status, text) = shell(folder.path(), "chaos replay --strict small/run.toml");
    assert!(status == 1 && !text.contains("exempt violations"), "{text}");
}

#[test]
fn the_queue_of_a_lost_or_expired_session_counts_as_a_loss() {
    let folder = tempfile::tempdir().unwrap();
    for (architecture, expiry, reason) in
        [("routes", "1h", "a known limitation"), ("ownership", "2s", "the broker reported")]
    {
        let scenario = format!(
            r#"architecture = "{architecture}"
            nodes = 3
            duration = "10s"
            client = [{{ name = "s" }}, {{ name = "logger", subscribe = "t", session_expiry = "{expiry}" }}]
            step = [
                {{ client = "logger", action = "disconnect", at = "3s" }},
                {{ client = "s", action = "publish", topic = "t", at = "4s" }},
            ]
            fault = [{{ kind = "permanent-failure", node = 2, at = "7s" }}]"#
        );
        std::fs::write(folder.path().join("run.toml"), scenario).unwrap();
        let (status, text) = shell(folder.path(), "chaos replay run.toml 1");
        assert!(status == 0 && text.contains(&format!(" 1  {reason}")), "{text}");
    }
}

#[test]
fn a_resent_message_whose_first_copy_was_dropped_is_in_order() {
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data");
    let (status, text) = shell(&data, "chaos run drop-oldest.toml --seeds 10");
    assert_eq!(status, 0, "{text}");
}
