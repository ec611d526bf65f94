//! Follows the README as a new user would: creates a project, and runs the counter example with and without
//! its sync, and `replicated_log` before and after its fix.
//!
//! `UPDATE_DOCS=1` writes the output into the README.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

const BEGIN: &str = "<!-- without a sync: begin -->\n```text\n";
const END: &str = "```\n<!-- without a sync: end -->";

fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn write(path: &Path, text: &str) {
    fs::write(path, text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
}

/// Replaces the first occurrence of `old`, which must exist.
fn changed(text: &str, old: &str, new: &str) -> String {
    assert!(text.contains(old), "`{old}` no longer occurs in the example");
    text.replacen(old, new, 1)
}

/// Runs one test of the project. Returns whether it passed, and its output.
fn run(project: &Path, test: &str) -> (bool, String) {
    run_with(project, test, &[])
}

/// Like [`run`], with environment variables.
fn run_with(project: &Path, test: &str, variables: &[(&str, &str)]) -> (bool, String) {
    let output = Command::new(env!("CARGO"))
        .args(["test", "--quiet", "--offline", "--test", test, "--", "--nocapture"])
        .current_dir(project)
        .env("CARGO_TARGET_DIR", project.join("target"))
        .envs([("CARGO_PROFILE_DEV_DEBUG", "false"), ("CARGO_INCREMENTAL", "0")])
        .env_remove("RUST_BACKTRACE")
        .envs(variables.iter().copied())
        .output()
        .expect("cargo can be started");
    let all = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&all).into_owned())
}

#[test]
fn the_examples_of_the_guide_print_the_documented_output() {
    let project = Path::new(env!("CARGO_TARGET_TMPDIR")).join("stranger");
    fs::create_dir_all(project.join("tests")).expect("the project directory is writable");
    fs::create_dir_all(project.join("src")).expect("the project directory is writable");
    let manifest = format!(
        "[package]\nname = \"stranger\"\nedition = \"2024\"\n\n[dev-dependencies]\n\
         sans-io-sim = {{ path = '{}' }}\n\n[workspace]\n",
        env!("CARGO_MANIFEST_DIR")
    );
    write(&project.join("Cargo.toml"), &manifest);
    write(&project.join("src/lib.rs"), "");
    // With the lock file of the unpacked package or of the workspace, the build needs no download.
    if let Some(lock) = ["Cargo.lock", "../../Cargo.lock"].map(file).into_iter().find(|lock| lock.exists()) {
        fs::copy(&lock, project.join("Cargo.lock")).expect("the project directory is writable");
    }

    let guide = read(&file("README.md"));
    let code = guide.split("```rust\n").nth(1).and_then(|rest| rest.split("```").next());
    let code = code.expect("the guide has an example");
    let log = changed(&read(&file("examples/replicated_log.rs")), "fn main() {", "#[test]\nfn log() {");
    write(&project.join("tests/counter.rs"), code);
    write(&project.join("tests/unsynced.rs"), &changed(code, "disk.sync(\"added\")?;", ""));
    write(&project.join("tests/log.rs"), &log);
    let fixed = changed(&log, "let kept = counts[1];", "let kept = counts[1].min(self.synced);");
    write(&project.join("tests/fixed.rs"), &fixed);

    let (passed, printed) = run(&project, "counter");
    assert!(passed, "{printed}");
    let summary =
        |text: &str| text.lines().find(|line| line.starts_with("2000 runs hold")).map(str::to_owned);
    let (documented, actual) = (
        summary(&guide).expect("the guide has a summary"),
        summary(&printed).expect("the campaign prints a summary"),
    );
    let guide = if updates() { guide.replace(&documented, &actual) } else { guide };
    assert!(guide.contains(&actual), "UPDATE_DOCS=1 writes into the guide: {actual}");
    let (passed, printed) = run(&project, "unsynced");
    assert!(!passed, "{printed}");
    assert!(!printed.contains("broken"), "{printed}");
    compare(&guide, &printed);
    let case = printed.split_once("SIM_CASE=").and_then(|(_, rest)| rest.split_once(" cargo test"));
    let case = case.expect("the report has a SIM_CASE command").0;
    let variables = [("SIM_CASE", case), ("SIM_STEP", "1"), ("SIM_AT", "1ms"), ("SIM_WHY", "1")];
    let (_, printed) = run_with(&project, "unsynced", &variables);
    for section in ["violated: linearizability", "all steps:", "state at 0.0010 s:", "reseeded at"] {
        assert!(printed.contains(section), "{section:?} is not in:\n{printed}");
    }
    let (passed, printed) = run_with(&project, "unsynced", &[("SIM_KEEP_GOING", "1"), ("SIM_SEEDS", "20")]);
    assert!(!passed && printed.contains(" of 20 runs fail, in 1 group:"), "{printed}");
    assert!(printed.contains("replay:     SIM_KEEP_GOING=1 SIM_SEED="), "{printed}");
    // The `replicated_log` example takes two more builds and 10,000 unoptimised runs, so only `ci/full` runs it.
    if env::var_os("QUORATE_CAMPAIGN").is_none_or(|length| length != "full") {
        return;
    }
    let (passed, printed) = run(&project, "log");
    assert!(!passed && printed.contains("violated: acknowledged entries are durable"), "{printed}");
    let (passed, printed) = run(&project, "fixed");
    assert!(passed && printed.contains("10000 runs hold"), "{printed}");
}

fn updates() -> bool {
    env::var_os("UPDATE_DOCS").is_some()
}

/// Compares the failure report in the README (`guide`) with the report in `printed`.
fn compare(guide: &str, printed: &str) {
    let report = printed.split_once("violated: ").expect("the output has a report").1;
    let last_line = report.find("\ninspect:").expect("the report has its last line") + 1;
    let report = &report[..last_line + report[last_line..].find('\n').expect("the line ends")];
    let project = printed.split_once("timeline:   ").and_then(|(_, rest)| rest.split_once("target/sim/"));
    let project = project.expect("the report names its files").0;
    let report = format!("violated: {}\n", report.trim_end().replace(project, ""));
    let (before, rest) = guide.split_once(BEGIN).expect("the guide has the begin marker");
    let (documented, after) = rest.split_once(END).expect("the guide has the end marker");
    if updates() {
        write(&file("README.md"), &format!("{before}{BEGIN}{report}{END}{after}"));
    } else {
        assert_eq!(documented, report, "UPDATE_DOCS=1 writes this into the guide");
    }
}

/// The commands in FINDINGS.md reproduce the bugs that it describes.
#[test]
fn the_documented_findings_are_reproduced() {
    // This test runs from target/debug/deps/, and the examples are in target/debug/examples/.
    let program = env::current_exe().expect("a test has a path");
    let examples = program.ancestors().nth(2).expect("the test is two folders deep").join("examples");
    let findings = read(&file("FINDINGS.md"));
    let commands = findings
        .lines()
        .filter_map(|line| line.strip_prefix("`SIM_STRATEGY=blind SIM_SEED=")?.strip_suffix('`'));
    let mut count = 0;
    for command in commands {
        let (seed, example) =
            command.split_once(" cargo run --release --example ").expect("the command names an example");
        let output = Command::new(examples.join(example))
            .envs([("SIM_STRATEGY", "blind"), ("SIM_SEED", seed)])
            .output();
        let output = output.unwrap_or_else(|error| panic!("{example}, which cargo test builds: {error}"));
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && printed.contains(&format!("seed {seed}, shrunk")), "{printed}");
        count += 1;
    }
    assert_eq!(count, 2);
}
