//! The `chaos` commands with a scenario file.

use crate::merge::Sandbox;
use chaos_scenarios::generate::scenario_file::ScenarioFile;
use chaos_scenarios::generate::seeded_bugs::SeededBug;

const EXAMPLE: &str = include_str!("../scenarios/offline-queue.toml");

fn line_after<'a>(text: &'a str, prefix: &str) -> &'a str {
    let line = text.lines().find_map(|line| line.strip_prefix(prefix));
    line.unwrap_or_else(|| panic!("no line starts with {prefix:?} in:\n{text}"))
}

#[test]
fn a_failure_of_a_file_replays_and_shrinks_to_a_file_with_the_same_trace() {
    let sandbox = Sandbox::new();
    sandbox.write("my queue.toml", EXAMPLE);
    let text = sandbox.expect("chaos run 'my queue.toml' --seeds 20", 0, &[]);
    assert_eq!(line_after(&text, "20 seeds, "), "0 violations, 0 liveness failures, 0 crashes");

    let text =
        sandbox.expect("chaos run 'my queue.toml' --seeds 20 --seeded-bug early-acknowledgement", 1, &[]);
    let (arguments, _cause) = line_after(&text, "chaos replay ").split_once(": ").unwrap();
    sandbox.expect(&format!("chaos replay {arguments}"), 1, &[]);
    let text = sandbox.expect(&format!("chaos why {arguments} --points 2 --runs 2"), 0, &[]);
    assert!(text.starts_with("the run fails because "), "{text}");

    let text = sandbox.expect(&format!("chaos shrink {arguments}"), 1, &[]);
    let toml = line_after(&text, "replay: chaos replay ").split("   (at ").next().unwrap();
    assert!(toml.starts_with("target/findings/my-queue-") && toml.ends_with("/run.toml"), "{toml}");
    let json = toml.replace("run.toml", "run.json");
    let [from_toml, from_json] =
        [toml, &json].map(|file| sandbox.expect(&format!("chaos replay {file}"), 1, &[]));
    assert_eq!(line_after(&from_toml, "trace "), line_after(&from_json, "trace "));
    // Both files keep their seeded bug.
    for file in [toml, &json] {
        sandbox.expect(&format!("chaos run {file} --seeds 50"), 1, &[]);
        sandbox.expect(&format!("chaos run {file} --seeds 5 --seeded-bug none"), 0, &[]);
    }
}

#[test]
fn a_passing_file_has_a_short_summary_in_milliseconds_and_tables_on_request() {
    let sandbox = Sandbox::new();
    let scenario = "duration = \"1s\"\nnetwork.client_latency = \"20ms\"\n\
                    [[client]]\nname = \"c\"\npublish = \"a\"\nqos = 1\nevery = \"200ms\"\n";
    sandbox.write("a.toml", scenario);
    let text = sandbox.expect("chaos run a.toml --seeds 2", 0, &[]);
    assert!(text.lines().count() <= 10 && !text.contains("never reached"), "{text}");
    let (median, _) = line_after(&text, "time to PUBACK or PUBREC: p50 ").split_once(" ms").unwrap();
    assert!((40.0..60.0).contains(&median.parse::<f64>().unwrap()), "one round trip takes 40 ms:\n{text}");
    sandbox.expect("chaos run a.toml --seeds 2 --verbose", 0, &["never reached"]);
}

#[test]
fn clients_that_never_connect_are_a_liveness_failure_with_status_3() {
    let sandbox = Sandbox::new();
    let scenario = "duration = '1s'\nrecovery_timeout = '20s'\nnode.limits.connections_max = 1\n\
                    client = [{ name = 'sensor', count = 2, publish = 'lab/{n}' }]";
    sandbox.write("a.toml", scenario);
    sandbox.expect("chaos run a.toml --seeds 2", 3, &["0 violations, 2 liveness failures, 0 crashes"]);
    sandbox.expect("chaos replay a.toml 0", 3, &["Converges"]);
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
    let sandbox = Sandbox::new();
    sandbox.write("good.toml", EXAMPLE);
    sandbox.write("bad.toml", "\nnodse = 3");
    sandbox.write("disk.toml", "fault = [{ kind = 'fail-sync' }]");
    sandbox.write("routes.toml", "nodes = 3\narchitecture = 'routes'");
    for (line, expected) in [
        ("chaos run disk.toml --engine process", "the engine process cannot inject `fail-sync`"),
        ("chaos torture mosquitto --scenario disk.toml", "this recipe cannot inject `fail-sync`"),
        ("chaos torture mosquitto --scenario routes.toml", "set `nodes = 1`"),
        ("chaos run bad.toml", "chaos: bad.toml:2:1: unknown key `nodse`"),
        ("chaos replay absent.toml 1", "chaos: cannot read absent.toml"),
        ("chaos run good.toml --engine turmoil", "only in the simulator"),
        ("chaos replay good.toml 1 --engine turmoil", "only in the simulator"),
    ] {
        sandbox.expect(line, 2, &[expected]);
    }
}

#[test]
fn a_passing_run_reports_the_losses_of_its_architecture() {
    let sandbox = Sandbox::new();
    for (architecture, has_losses) in [("tree", true), ("ownership", false)] {
        let scenario = format!(
            r#"architecture = "{architecture}"
            nodes = 3
            client = [{{ name = "logger", subscribe = "lab/#" }}, {{ name = "s", publish = "lab/t", every = "200ms" }}]
            fault = [{{ kind = "power-loss", node = 1, at = "2s", for = "6s" }}]"#
        );
        sandbox.write("run.toml", &scenario);
        for command in ["chaos replay run.toml 0", "chaos run run.toml --seeds 3"] {
            let text = sandbox.expect(command, 0, &[]);
            assert_eq!(text.contains("exempt losses"), has_losses, "{text}");
        }
    }
}

#[test]
fn an_exempt_violation_is_named_and_can_be_shrunk() {
    let sandbox = Sandbox::new();
    let scenario = r#"architecture = "routes"
        nodes = 3
        client = [{ name = "logger", subscribe = "lab/#", nodes = [1, 3] }]
        fault = [{ kind = "isolate", node = 1, at = "3s", for = "5s" }, { kind = "reset", client = "logger", at = "4s" }]"#;
    sandbox.write("run.toml", scenario);
    let text = sandbox.expect("chaos replay run.toml 1", 0, &["19 SessionResumed: "]);
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines[0].ends_with("all promises hold"), "{text}");
    assert!(lines[1].starts_with("exempt violations"), "{text}");
    sandbox.expect("chaos shrink run.toml 1 --out small", 2, &["add --strict"]);
    sandbox.expect("chaos shrink run.toml 1 --strict --out small", 1, &["replay --strict small/run.toml"]);
    let text = sandbox.expect("chaos replay --strict small/run.toml", 1, &[]);
    assert!(!text.contains("exempt violations"), "{text}");
}

#[test]
fn the_queue_of_a_lost_or_expired_session_counts_as_a_loss() {
    let sandbox = Sandbox::new();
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
        sandbox.write("run.toml", &scenario);
        sandbox.expect("chaos replay run.toml 1", 0, &[&format!(" 1  {reason}")]);
    }
}

#[test]
fn a_resent_message_whose_first_copy_was_dropped_is_in_order() {
    let sandbox = Sandbox::new();
    sandbox.write("drop-oldest.toml", include_str!("data/drop-oldest.toml"));
    sandbox.expect("chaos run drop-oldest.toml --seeds 10", 0, &[]);
}

#[test]
fn an_archive_survives_the_store_faults_of_a_file() {
    let sandbox = Sandbox::new();
    sandbox.write("archive.toml", include_str!("data/archive.toml"));
    sandbox.expect("chaos run archive.toml --seeds 5", 0, &[]);
}

/// A file with a sensor, a logger with `filter`, and `faults`.
fn logger_file(filter: &str, faults: &str) -> String {
    format!(
        "duration = \"4s\"\nfault = [{faults}]\nclient = [\n\
         {{ name = \"sensor\", publish = \"lab/t\", every = \"200ms\" }},\n\
         {{ name = \"logger\", subscribe = \"{filter}\" }},\n]\n"
    )
}

#[test]
fn a_campaign_fails_if_it_misses_the_fault_or_the_subscribers_of_its_file() {
    let sandbox = Sandbox::new();
    for (filter, at, reason) in
        [("labs/#", "2s", "no seed delivered a message"), ("lab/#", "30s", "no seed reached the fault f0")]
    {
        sandbox.write("a.toml", &logger_file(filter, &format!("{{ kind = \"kill\", at = \"{at}\" }}")));
        sandbox.expect("chaos run a.toml --seeds 2 --json all.json", 2, &[reason]);
        sandbox.expect("grep unchecked all.json", 0, &[reason]);
        sandbox.expect("chaos replay a.toml 1", 0, &[]);
        sandbox.expect(
            "for i in 1 2; do chaos run a.toml --seeds 2 --shard $i/2 --json $i.json; done",
            0,
            &[],
        );
        sandbox.expect("chaos merge 1.json 2.json", 2, &[reason]);
        sandbox.expect("(echo 'seed = 0'; cat a.toml) > b.toml; chaos run b.toml --seeds 2", 0, &[]);
    }
}

#[test]
fn a_campaign_fails_if_one_subscriber_matches_nothing_or_no_message_is_skipped() {
    let sandbox = Sandbox::new();
    let clients = r#"{ name = "sensor", publish = "lab/t" }, { name = "logger", subscribe = "lab/#" }"#;
    sandbox.write("a.toml", &format!(r#"client = [{clients}, {{ name = "other", subscribe = "lba/#" }}]"#));
    sandbox.expect("chaos run a.toml --seeds 2 --markdown a.md", 2, &["the subscriber 'other'"]);
    sandbox.expect("grep error a.md", 0, &["the subscriber 'other'"]);

    for (resets, status, expected) in [(4, 0, "0 violations"), (1, 2, "the client was not stuck")] {
        let resets =
            (4..4 + resets).map(|at| format!(r#"{{ kind = "reset", client = "logger", at = "{at}s" }},"#));
        let faults = String::from_iter(resets)
            + r#"{ kind = "no-ack", client = "logger", at = "3s", for = "6s" },
                 { kind = "admin", command = "skip", client = "logger", node = 1, at = "8s" }"#;
        sandbox.write("b.toml", &format!("nodes = 3\nclient = [{clients}]\nfault = [{faults}]"));
        sandbox.expect("chaos run b.toml --seeds 2", status, &[expected]);
    }
}

#[test]
fn a_fault_without_an_effect_is_not_reached() {
    let sandbox = Sandbox::new();
    let clients = r#"{ name = "sensor", publish = "lab/t" }, { name = "logger", subscribe = "lab/#" }"#;
    for (fault, status, expected) in [
        (r#"kind = "no-ack", client = "sensor""#, 2, "nothing to acknowledge"),
        (r#"kind = "no-ack", client = "logger""#, 0, "0 violations"),
        (r#"kind = "partition", groups = [[1, 2, 3]]"#, 2, "one group has all nodes"),
        (r#"kind = "packet-loss", from = 1, to = 2, percent = 0"#, 2, "raise `percent`"),
    ] {
        sandbox.write("a.toml", &format!("nodes = 3\nclient = [{clients}]\nfault = [{{ {fault} }}]"));
        sandbox.expect("chaos run a.toml --seeds 2", status, &[expected]);
    }
}

#[test]
fn the_limitations_of_routes_excuse_no_loss_long_after_a_subscription() {
    let sandbox = Sandbox::new();
    let scenario = r#"
        architecture = "routes"
        nodes = 3
        node.sync_time = "10ms..30ms"
        client = [
            { name = "sensor", from = "2s", publish = "lab/t", every = "10ms", keep_alive = "2s" },
            { name = "logger", subscribe = "lab/#", keep_alive = "2s" },
        ]
        fault = [
            { kind = "client-crash", client = "logger", at = "3s", for = "6s" },
            { kind = "power-loss", node = [1, 2, 3], at = "4s" },
        ]"#;
    sandbox.write("a.toml", scenario);
    sandbox.expect("chaos run a.toml --seeds 6", 0, &["0 violations"]);
    sandbox.expect(
        "chaos run a.toml --seeds 6 --seeded-bug early-acknowledgement",
        1,
        &["NoAcknowledgedLoss"],
    );
}

#[test]
fn a_crash_counts_as_reached_only_if_its_disk_call_is_made() {
    let sandbox = Sandbox::new();
    for (disk_op, status, expected) in [(1, 0, "0 violations"), (1_000, 2, "did not make that disk call")] {
        let fault =
            format!("{{ kind = \"crash-at-disk-op\", at = \"2s\", for = \"1s\", disk_op = {disk_op} }}");
        sandbox.write("a.toml", &logger_file("lab/#", &fault));
        sandbox.expect("chaos run a.toml --seeds 2", status, &[expected]);
    }
}

#[test]
fn a_reset_counts_as_reached_only_if_its_client_is_connected() {
    let sandbox = Sandbox::new();
    let reset = "{ kind = \"reset\", client = \"sensor\", at = \"2s\" }";
    let crash = "{ kind = \"client-crash\", client = \"sensor\", at = \"1s\", for = \"2s\" }";
    sandbox.write("a.toml", &logger_file("lab/#", reset));
    sandbox.expect("chaos run a.toml --seeds 2", 0, &[]);
    sandbox.write("a.toml", &logger_file("lab/#", &format!("{crash}, {reset}")));
    sandbox.expect("chaos run a.toml --seeds 2", 2, &["the client had no connection"]);
}

#[test]
fn an_early_acknowledgement_harms_no_run_without_a_crash() {
    let sandbox = Sandbox::new();
    sandbox.write(
        "a.toml",
        &format!("nodes = 3\n{}", logger_file("lab/#", "{ kind = \"backup\", at = \"3s\" }")),
    );
    sandbox.expect("chaos run a.toml --seeds 2 --seeded-bug early-acknowledgement", 0, &[]);
}

#[test]
fn a_known_limitation_is_counted_and_fails_a_strict_campaign() {
    let (sandbox, run) = (Sandbox::new(), "chaos run --scenario routes/two-sessions --seeds 2");
    sandbox.expect(run, 0, &["under a known limitation", "gets a second one"]);
    sandbox.expect(&format!("{run} --strict"), 1, &["chaos replay routes/two-sessions 0 --strict: "]);
}

#[test]
fn a_forwarding_loop_is_reported_with_its_path() {
    let sandbox = Sandbox::new();
    // A large payload travels in a frame of its own.
    for payload in [10, 20_000] {
        let clients = logger_file("lab/#", "").replace("every", &format!("payload = {payload}, every"));
        sandbox.write("a.toml", &format!("nodes = 3\narchitecture = \"flooding\"\n{clients}"));
        let text = sandbox.expect("chaos replay a.toml 1 --seeded-bug passed-on", 1, &["NoForwardingLoop"]);
        let (_, rest) = text.split_once("circulates through the nodes ").expect("the report has the path");
        let path: Vec<&str> = rest.split(", ").take_while(|node| node.len() == 1).collect();
        assert!(
            path.len() == 4 && path[0] == path[3] && ["1", "2", "3"].iter().all(|it| path.contains(it)),
            "{text}"
        );
    }
}
