//! The checks of `chaos merge` and `chaos run --pieces`.

use serde_json::Value;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use tempfile::TempDir;

const CHAOS: &str = env!("CARGO_BIN_EXE_chaos");
/// Options that select a cheap scenario.
pub(crate) const PASSING: &str = "--scenario pubcomp-without-delivery";
/// Options whose first seed violates an invariant.
pub(crate) const FAILING: &str = "--scenario queued-at-crash --seeded-bug early-acknowledgement --from 5";

/// A temporary directory in which shell commands run. Its `bin` directory, with `chaos`, is on the `PATH`.
pub(crate) struct Sandbox(TempDir);

impl Sandbox {
    pub(crate) fn new() -> Self {
        let sandbox = Sandbox(tempfile::tempdir().expect("a temporary directory"));
        fs::create_dir(sandbox.path("bin")).expect("the directory is writable");
        std::os::unix::fs::symlink(CHAOS, sandbox.path("bin/chaos")).expect("the directory is writable");
        sandbox
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_else(|error| panic!("cannot read {name}: {error}"))
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("the directory is writable");
    }

    pub(crate) fn command(&self, script: &str) -> Command {
        let path = format!("{}:{}", self.path("bin").display(), std::env::var("PATH").expect("PATH is set"));
        let mut command = Command::new("sh");
        command.arg("-c").arg(format!("exec 2>&1\n{script}")).current_dir(&self.0);
        command.env("PATH", path).env("HOME", self.0.path()).stdin(Stdio::null()).stdout(Stdio::piped());
        command
    }

    /// Runs `script`, and checks its exit status and that its output contains `expected`.
    #[track_caller]
    pub(crate) fn expect(&self, script: &str, status: i32, expected: &[&str]) -> String {
        let output = self.command(script).output().expect("the shell starts");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert_eq!(output.status.code(), Some(status), "{script}\n{text}");
        for expected in expected {
            assert!(text.contains(expected), "`{script}` does not print {expected:?}:\n{text}");
        }
        text
    }

    /// Runs a part of a campaign of six seeds that pass.
    #[track_caller]
    fn part(&self, shard: &str, file: &str) {
        self.expect(&format!("chaos run {PASSING} --seeds 6 --shard {shard} --json {file}"), 0, &[]);
    }

    fn edit(&self, name: &str, edit: impl FnOnce(&mut Value)) {
        let mut value = serde_json::from_str(&self.read(name)).expect("the file is JSON");
        edit(&mut value);
        self.write(name, &value.to_string());
    }
}

/// Runs the commands that an error of `chaos merge` suggests, and returns their number.
pub(crate) fn run_suggested_commands(sandbox: &Sandbox, error: &str) -> usize {
    let commands = error.lines().filter_map(|line| line.split_once(": chaos run "));
    commands.map(|(_, options)| sandbox.expect(&format!("chaos run {options}"), 0, &[])).count()
}

#[test]
fn missing_parts_are_named_with_commands_that_complete_the_campaign() {
    let sandbox = Sandbox::new();
    sandbox.expect("mkdir \"it's here\"", 0, &[]);
    sandbox.part("2/3", "\"it's here/2.json\"");
    let merge = "chaos merge it*/*.json --markdown report.md --junit report.xml";
    let error = sandbox.expect(merge, 2, &["part 1/3 is missing", "part 3/3 is missing"]);
    assert!(!sandbox.path("report.md").exists());

    sandbox.expect(&format!("{merge} --partial"), 0, &["incomplete: ", "\n2 seeds, 0 violations"]);
    for report in ["report.md", "report.xml"] {
        assert!(sandbox.read(report).contains("part 3/3 is missing"), "{report}");
    }

    assert_eq!(run_suggested_commands(&sandbox, &error), 2);
    let merged = sandbox.expect(merge, 0, &["\nverified: all 3 parts"]);
    let merged: Vec<&str> = merged.lines().filter(|line| !line.starts_with("verified: ")).collect();
    let whole = sandbox.expect(&format!("chaos run {PASSING} --seeds 6 2>/dev/null"), 0, &[]);
    assert_eq!(merged, whole.lines().collect::<Vec<_>>());
}

#[test]
fn every_run_is_counted_exactly_once() {
    let sandbox = Sandbox::new();
    for (shard, file) in [("1/2", "a"), ("2/4", "b"), ("3/4", "c"), ("4/4", "d"), ("1/99999999999", "e")] {
        sandbox.part(shard, file);
    }
    sandbox.expect("chaos merge a b d a", 2, &["part 1/2 is in both a and a"]);
    sandbox.expect("chaos merge --partial a c", 2, &["part 1/2 in a overlaps part 3/4 in c"]);
    sandbox.expect("chaos merge a b", 2, &["part 4/4 is missing"]);
    sandbox.expect("chaos merge e", 2, &["more than 1000000 parts"]);
    sandbox.expect("chaos merge a b d", 0, &["\n6 seeds, "]);

    sandbox.expect("chaos merge --partial a b --json ab", 0, &[]);
    sandbox.expect("chaos merge ab", 2, &["part 4/4 is missing"]);
    sandbox.expect("chaos merge ab b d", 2, &["part 2/4 is in both ab and b"]);
    sandbox.expect("chaos merge ab d", 0, &["verified: all 3 parts", "\n6 seeds, "]);
}

#[test]
fn parts_with_different_parameters_are_refused() {
    let sandbox = Sandbox::new();
    sandbox.part("1/6", "a");
    for (options, difference) in [
        (format!("{PASSING} --seeds 5"), "--seeds: 6 and 5"),
        (format!("{PASSING} --seeds 6 --from 1"), "--from: not set and 1"),
        (format!("{PASSING} --seeds 6 --engine turmoil"), "--engine: not set and turmoil"),
        (format!("{PASSING} --seeds 6 --until-failure"), "--until-failure: not set and set"),
        (format!("{FAILING} --seeds 6"), "--seeded-bug: not set and early-acknowledgement"),
        (
            "--scenario lost-pubrel --seeds 6".to_owned(),
            "--scenario: pubcomp-without-delivery and lost-pubrel",
        ),
        ("--architecture tree --seeds 0".to_owned(), "--architecture: not set and tree"),
    ] {
        sandbox.expect(&format!("chaos run {options} --shard 999/999 --json b"), 0, &[]);
        sandbox.expect("chaos merge --partial a b", 2, &["different parameters", difference]);
    }
    let equivalent = "--seeds 06 --from 0 --engine des --jobs 1 --coverage --pieces p";
    sandbox.expect(&format!("chaos run {PASSING} {equivalent} --shard 2/6 --json b"), 0, &[]);
    sandbox.expect("chaos merge --partial a b", 0, &["\n2 seeds, "]);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "appending to an executable invalidates its signature")]
fn a_copy_of_the_executable_is_the_same_build_and_a_changed_one_is_not() {
    let sandbox = Sandbox::new();
    let run = format!("./copy run {PASSING} --seeds 6 --shard 2/2 --json b");
    sandbox.part("1/2", "a");
    sandbox.expect(&format!("cp bin/chaos copy && {run} --pieces p && chaos merge a b"), 0, &["verified"]);
    sandbox.expect(&format!("echo >>copy && {run} && chaos merge a b"), 2, &["different builds"]);
    sandbox.expect(&format!("{run} --pieces p"), 2, &["different builds"]);
}

#[test]
fn a_violation_in_one_part_decides_the_merged_result() {
    let sandbox = Sandbox::new();
    sandbox.expect(&format!("chaos run {FAILING} --seeds 1 --shard 1/2 --json a"), 1, &[]);
    sandbox.expect(&format!("chaos run {FAILING} --seeds 1 --shard 2/2 --json b"), 0, &[]);
    sandbox.expect("chaos merge a", 2, &["of which 1 failed"]);
    let replay = "chaos replay queued-at-crash 5 --seeded-bug early-acknowledgement";
    sandbox.expect(
        "chaos merge a b",
        1,
        &[replay, "\n1 seeds, 1 violations, 0 liveness failures, 0 crashes\n"],
    );
}

#[test]
fn unusable_files_are_named_with_the_cause() {
    let sandbox = Sandbox::new();
    sandbox.part("1/1", "good");
    let good = sandbox.read("good");
    for (text, cause) in [
        ("", "is empty"),
        (&good[..good.len() / 2], "is truncated"),
        (&good.repeat(2), "invalid JSON"),
        ("6 seeds, 0 violations", "invalid JSON"),
        (r#"{"story": "swarm"}"#, "is not a result of `chaos run --json`"),
        (&good.replace("\"seeds\": 6", "\"seeds\": 7"), "checksum does not match"),
        (r#"{"stories":{}}"#, "an early release wrote it"),
        (&good.replace("\"campaign\"", "\"campaigm\""), "checksum does not match"),
        (&good.replace("\"checksum\"", "\"checksun\""), "checksum does not match"),
    ] {
        sandbox.write("bad", text);
        sandbox.expect("chaos merge bad absent", 2, &["\n  bad ", cause, "absent cannot be read"]);
    }
    sandbox.write("windows", &format!("\u{feff}{}", good.replace('\n', "\r\n")));
    sandbox.edit("good", |_| {});
    sandbox.expect("chaos merge windows && chaos merge good", 0, &["verified"]);
}

#[test]
fn checkpoints_are_reused_only_for_the_same_runs() {
    let sandbox = Sandbox::new();
    let run = |options: &str| format!("chaos run {PASSING} --pieces p --piece-size 2 {options}");
    let first = "p/00000-pubcomp-without-delivery-0-2.json";
    sandbox.expect(&run("--seeds 4"), 0, &[]);
    sandbox.expect(&run("--seeds 6"), 0, &["resumed 4 of 6 runs"]);
    sandbox.expect(&run("--seeds 6 --shard 1/2"), 2, &[first, "--shard: not set and 1/2"]);
    sandbox.expect(
        &run("--seeds 6 --seeded-bug early-acknowledgement"),
        2,
        &["--seeded-bug: not set and early"],
    );

    sandbox.write(first, r#"{"first":"#);
    sandbox.expect(&run("--seeds 6"), 2, &["is truncated", "Delete the file"]);
}

#[test]
fn a_checkpoint_keeps_its_violations() {
    let sandbox = Sandbox::new();
    let run = format!("chaos run {FAILING} --seeds 1 --pieces p");
    sandbox.expect(&run, 1, &[]);
    sandbox.expect(&run, 1, &["resumed 1 of 1 runs", "\n1 seeds, 1 violations"]);
}

#[test]
fn the_content_of_a_scenario_file_is_a_parameter_and_its_path_is_not() {
    let sandbox = Sandbox::new();
    let scenario = "duration = \"1s\"\n[[client]]\nname = \"c\"\npublish = \"a\"\nevery = \"200ms\"\n";
    sandbox.write("Jo's plant.toml", scenario);
    sandbox.write("copy.toml", scenario);
    let first = r#"chaos run "Jo's plant.toml" --seeds 2 --shard 1/2 --json 1.json --pieces p"#;
    sandbox.expect(first, 0, &[]);
    sandbox.expect(first, 0, &["resumed 1 of 1 runs"]);
    let error = sandbox.expect("chaos merge 1.json", 2, &["part 2/2 is missing"]);
    assert_eq!(run_suggested_commands(&sandbox, &error), 1);
    sandbox.expect("chaos merge 1.json 2.json", 0, &["verified: all 2 parts"]);

    let second = "chaos run copy.toml --seeds 2 --shard 2/2 --json 2.json && chaos merge 1.json 2.json";
    sandbox.expect(second, 0, &["verified: all 2 parts"]);
    for name in ["Jo's plant.toml", "copy.toml"] {
        sandbox.write(name, &scenario.replace("200ms", "100ms"));
    }
    sandbox.expect(second, 2, &["different parameters", "scenario file content"]);
    sandbox.expect(first, 2, &["different parameters", "scenario file content"]);
}
