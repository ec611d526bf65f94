//! Runs every fenced block in `docs/guide`, `docs/tutorials` and `docs/reference/by-hand.md`, unchanged and in
//! the order of its page.
//!
//! [`page`] describes the markers that say how a block is run, and [`shell`] the sandbox. Commands
//! use the real programs, except for `cargo`, `sudo`, `docker`, `kubectl` and `sendmail`:
//! `prelude.sh` has stand-ins for these, and states their limits. Commands in running text are not
//! executed, but their subcommands, flags and option names must exist.

mod page;
mod shell;

use page::{CommandExample, GuidePage, PageAction, PageStep};
use shell::{TIMEOUT, TestShell, read_log};
use std::path::{Path, PathBuf};
use std::process::Command;
use tests::installed::skip;
use tests::sources::{files_in, read, relative, root, rust_files};
use tests::{chaos_binary, poll_within, quorate_binary, succeed};

/// Words in commands, each with the external program that it needs.
const EXTERNAL_PROGRAMS: [(&str, &str); 14] = [
    ("curl", "curl"),
    ("dist", "dpkg-deb"),
    ("haproxy", "haproxy"),
    ("micropython", "micropython"),
    ("mosquitto", "mosquitto"),
    ("mosquitto_pub", "mosquitto_pub"),
    ("mosquitto_sub", "mosquitto_sub"),
    ("openssl", "openssl"),
    ("paho_c_pub", "paho_c_pub"),
    ("promtool", "promtool"),
    ("python3", "python3"),
    ("real-runtime/deploy/debian/build", "dpkg-deb"),
    ("sqlite3", "sqlite3"),
    ("start_nginx", "nginx"),
];

/// Defines one test for each page, so that the pages run in parallel.
macro_rules! pages {
    ($list:ident in $folder:literal; $($test:ident: $file:literal,)*) => {
        const $list: &[&str] = &[$(concat!($folder, "/", $file)),*];
        $(#[test]
        #[cfg_attr(not(full_campaign), ignore = "needs QUORATE_CAMPAIGN=full")]
        fn $test() {
            run_page($file, &load(&root().join($folder).join($file)));
        })*
    };
}

pages! {
    TUTORIALS in "docs/tutorials";
    tutorial_compare_architectures: "compare-architectures.md",
    tutorial_find_a_bug: "find-a-bug.md",
    tutorial_sensor_to_plot: "sensor-to-plot.md",
}

pages! {
    GUIDE in "docs/guide";
    administration: "administration.md",
    alerts: "alerts.md",
    archive: "archive.md",
    backlog: "backlog.md",
    backup: "backup.md",
    balancing: "balancing.md",
    bench: "bench.md",
    bridges: "bridges.md",
    chaos: "chaos.md",
    clients: "clients.md",
    containers: "containers.md",
    database: "database.md",
    deploy: "deploy.md",
    devices: "devices.md",
    experiments: "experiments.md",
    extending: "extending.md",
    hardware: "hardware.md",
    import: "import.md",
    install: "install.md",
    monitoring: "monitoring.md",
    mosquitto: "mosquitto.md",
    operations: "operations.md",
    proxies: "proxies.md",
    recovery: "recovery.md",
    security: "security.md",
    sensors: "sensors.md",
    topics: "topics.md",
    torture: "torture.md",
}

pages! {
    REFERENCE in "docs/reference";
    by_hand: "by-hand.md",
}

#[test]
fn the_readme_replays_a_failing_seed() {
    let readme = read(&root().join("README.md"));
    let (_, section) = readme.split_once("\n## Replay a failure\n").expect("the README has the section");
    let (section, _) = section.split_once("\n## ").expect("another section follows");
    run_page("README.md, Replay a failure", &page::parse(section).expect("the section is well-formed"));
}

#[test]
fn every_page_has_a_test() {
    let expected: Vec<PathBuf> = GUIDE.iter().chain(TUTORIALS).map(|page| root().join(page)).collect();
    assert_eq!(guide_pages(), expected);
}

#[test]
fn other_jobs_read_the_blocks_that_are_left_to_them() {
    for path in tested_pages() {
        for step in load(&path).sessions.iter().flatten() {
            let PageAction::RunBy { job, selector } = &step.action else { continue };
            let page = relative(&path).replace("docs/", "");
            let sources = job_sources(job);
            assert!(
                sources.contains(&page) && sources.contains(selector),
                "{page}:{}: {job} does not read {selector:?} from this page",
                step.line
            );
        }
    }
}

/// The code of a CI job that `ci/full` starts, or of a directory of Rust tests, without comments.
fn job_sources(job: &str) -> String {
    let files = match job.strip_prefix("ci/") {
        Some(name) => {
            let jobs = read(&root().join("ci/jobs.txt"));
            assert!(jobs.split([' ', ';', '\n']).any(|word| word == name), "ci/full does not run {job}");
            let mut files = rust_files(&root().join("ci"));
            files.retain(|file| file.with_extension("").iter().any(|part| part == name));
            files.push(root().join(job));
            let suites = std::fs::read_dir(root().join("tests").join(name)).into_iter().flatten().flatten();
            files.extend(suites.map(|entry| entry.path()).filter(|path| path.is_file()));
            files
        }
        None => rust_files(&root().join(job)),
    };
    let text: String = files.iter().map(|file| read(file)).collect();
    let is_comment = |line: &str| line.starts_with("# ") || line.starts_with("//");
    text.lines().filter(|line| !is_comment(line.trim_start())).collect()
}

#[test]
fn inline_commands_and_options_exist() {
    let options = stdout_of(quorate_binary(), &["config"]);
    for path in tested_pages() {
        for span in load(&path).spans {
            let place = format!("{}: `{span}`", relative(&path));
            match span.split_whitespace().collect::<Vec<_>>()[..] {
                ["quorate", ref arguments @ ..] => assert_in_help(quorate_binary(), arguments, &place),
                ["chaos", ref arguments @ ..] => assert_in_help(chaos_binary(), arguments, &place),
                [word, ..] => {
                    if let Some((section, key)) = word.split_once('.')
                        && let Some((_, rest)) = options.split_once(&format!("[{section}]\n"))
                    {
                        assert!(rest.contains(&format!("{key} =")), "{place}: there is no such option");
                    }
                }
                [] => panic!("{place}: the inline code span is empty"),
            }
        }
    }
}

/// Checks that the leading lower-case words are a subcommand, and that its help has every flag.
fn assert_in_help(program: &Path, arguments: &[&str], place: &str) {
    let is_subcommand = |word: &&str| word.starts_with(|first: char| first.is_ascii_lowercase());
    let subcommand = arguments.iter().copied().take_while(is_subcommand);
    let help = stdout_of(program, &subcommand.chain(["--help"]).collect::<Vec<_>>());
    for flag in arguments.iter().filter(|word| word.starts_with("--")) {
        assert!(help.split_whitespace().any(|word| word == *flag), "{place}: there is no flag {flag}");
    }
}

fn stdout_of(program: &Path, arguments: &[&str]) -> String {
    succeed(Command::new(program).args(arguments)).stdout
}

fn guide_pages() -> Vec<PathBuf> {
    ["docs/guide", "docs/tutorials"].iter().flat_map(|folder| files_in(&root().join(folder), "md")).collect()
}

fn tested_pages() -> Vec<PathBuf> {
    guide_pages().into_iter().chain(REFERENCE.iter().map(|page| root().join(page))).collect()
}

fn load(path: &Path) -> GuidePage {
    page::parse(&read(path)).unwrap_or_else(|cause| panic!("{}: {cause}", relative(path)))
}

fn run_page(name: &str, page: &GuidePage) {
    if !TestShell::is_supported() {
        skip(&format!("{name} needs `unshare` and Linux network namespaces"));
        return;
    }
    for steps in &page.sessions {
        let mut shell = TestShell::open();
        for step in steps {
            let place = format!("{name}:{}", step.line);
            if let Some(program) = missing_program(&mut shell, step) {
                skip(&format!("{place} and the rest of its session need {program}"));
                break;
            }
            run_step(&mut shell, &step.action, &place);
        }
    }
}

fn missing_program(shell: &mut TestShell, step: &PageStep) -> Option<&'static str> {
    let words = step.words();
    if words.contains(&"fastest.py") && shell.run("/usr/bin/python3 -c 'import zeroconf'").0 != 0 {
        return Some("python3-zeroconf");
    }
    if words.contains(&"mean.py") && shell.run("python3 -c 'import pandas'").0 != 0 {
        return Some("pandas");
    }
    let uses_paho = words.iter().any(|word| word.ends_with("paho_sensor.py"));
    if uses_paho && shell.run("python3 -c 'import paho.mqtt.enums'").0 != 0 {
        return Some("paho-mqtt");
    }
    if words.contains(&"start_nginx") && shell.run("test -f \"$nginx_stream_module\"").0 != 0 {
        return Some("libnginx-mod-stream");
    }
    let needed = EXTERNAL_PROGRAMS.iter().filter(|(word, _)| words.contains(word));
    needed.map(|(_, program)| *program).find(|program| shell.run(&format!("command -v {program}")).0 != 0)
}

fn run_step(shell: &mut TestShell, action: &PageAction, place: &str) {
    let mut run = |command: &str, expected: i32| {
        let (status, output) = shell.run(command);
        assert_eq!(status, expected, "{place}: wrong exit status of `{command}`:\n{output}");
        output
    };
    match action {
        PageAction::Run { examples, status } => {
            for example in examples {
                let output = run(&example.command, *status);
                compare(example, &output).unwrap_or_else(|cause| panic!("{place}: {cause}"));
            }
        }
        PageAction::Start(examples) => {
            let logs: Vec<PathBuf> = examples.iter().map(|example| shell.start(&example.command)).collect();
            for (example, log) in examples.iter().zip(logs) {
                assert!(
                    !example.output.is_empty(),
                    "{place}: the page must show an output line that proves that the command started"
                );
                let observe = || (place, compare(example, &read_log(&log)).err());
                poll_within(TIMEOUT, observe, |(_, mismatch)| mismatch.is_none());
            }
        }
        PageAction::Check { file, text } => {
            run(&format!("cat >>{file} <<'END_OF_BLOCK' && quorate check {file}\n{text}END_OF_BLOCK\n"), 0);
        }
        PageAction::Save { file, text } => {
            run(&format!("cat >{file} <<'END_OF_BLOCK'\n{text}END_OF_BLOCK\n"), 0);
        }
        PageAction::Setup(command) => {
            run(command, 0);
        }
        PageAction::Await(command) => {
            poll_within(TIMEOUT, || (place, command, shell.run(command)), |(.., (status, _))| *status == 0);
        }
        // Verified by `other_jobs_read_the_blocks_that_are_left_to_them`.
        PageAction::RunBy { .. } => {}
    }
}

fn compare(example: &CommandExample, output: &str) -> Result<(), String> {
    match example.missing_line(output) {
        None => Ok(()),
        Some(line) => Err(format!("`{}` does not print {line:?}:\n{output}", example.command)),
    }
}
