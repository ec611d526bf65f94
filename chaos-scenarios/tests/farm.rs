//! Runs the job files in `ci/farm` and the GNU parallel commands in `docs/reference/campaigns.md`,
//! with smaller campaigns. The tests take the place of Slurm and Kubernetes.

mod sshd;

use crate::merge::{FAILING, PASSING, Sandbox, run_suggested_commands};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use std::fs;
use std::os::unix::process::CommandExt as _;
use std::time::{Duration, Instant};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// The campaign in the job files and in the documentation.
const DOCUMENTED: &str = "--cluster --seeds 1000000";

fn repository_file(name: &str) -> String {
    fs::read_to_string(format!("{ROOT}/{name}")).unwrap_or_else(|error| panic!("cannot read {name}: {error}"))
}

#[track_caller]
fn replace(text: &str, old: &str, new: &str) -> String {
    assert!(text.contains(old), "{old:?} is not in:\n{text}");
    text.replace(old, new)
}

/// Options for a campaign that passes, with a checkpoint after every second run.
fn passing(seeds: u64) -> String {
    format!("{PASSING} --piece-size 2 --seeds {seeds}")
}

/// More seeds than a part can finish before the test interrupts it. The retry asks for fewer seeds, and
/// reuses the checkpoints.
const ENDLESS: u64 = 100_000;

/// Starts `script`, calls `interrupt` after the first checkpoint of part 1, and returns the exit status.
fn interrupt_part(sandbox: &Sandbox, script: &str, interrupt: impl FnOnce(Pid)) -> Option<i32> {
    let mut child = sandbox.command(script).process_group(0).spawn().expect("the shell starts");
    let checkpoint = sandbox.path("campaign/1.pieces/00000-pubcomp-without-delivery-0-2.json");
    let deadline = Instant::now() + Duration::from_secs(120);
    while !checkpoint.exists() {
        if child.try_wait().expect("the child exists").is_some() {
            panic!("the part ended early: {:?}", child.wait_with_output());
        }
        if Instant::now() > deadline {
            send_to_group(Pid::from_child(&child), Signal::KILL);
        }
        std::thread::sleep(Duration::from_millis(2));
    }
    interrupt(Pid::from_child(&child));
    child.wait_with_output().expect("the child exists").status.code()
}

fn send(pid: Pid, signal: Signal) {
    kill_process(pid, signal).expect("the process exists");
}

fn send_to_group(pid: Pid, signal: Signal) {
    kill_process_group(pid, signal).expect("the process group exists");
}

/// Checks that both parts of eight seeds complete, and that part 1 resumes.
#[track_caller]
fn assert_resumes(sandbox: &Sandbox, part: impl Fn(u32, &str) -> String) {
    sandbox.expect(&part(1, &passing(8)), 0, &["resumed "]);
    sandbox.expect(&part(2, &passing(8)), 0, &[]);
    sandbox.expect("chaos merge campaign/*.json", 0, &["verified: all 2 parts", "\n8 seeds, 0 violations"]);
}

/// The Kubernetes Job's command for one of two parts.
fn pod(part: u32, options: &str) -> String {
    let job = repository_file("ci/farm/kubernetes.yaml");
    assert!(job.contains("completions: 32\n"));
    let (_, script) = job.split_once("- |\n").expect("the Job has a script");
    let (script, _) = script.split_once("resources:").expect("the resources follow the script");
    let script = replace(&replace(script, DOCUMENTED, options), "/32", "/2");
    format!("JOB_COMPLETION_INDEX={}\n{}", part - 1, replace(&script, " /campaign/", " campaign/"))
}

#[test]
fn a_pod_fails_and_resumes_after_eviction_or_node_loss() {
    for (signal, status, state) in
        [(Signal::TERM, Some(75), "was interrupted"), (Signal::KILL, None, "is missing")]
    {
        let sandbox = Sandbox::new();
        assert_eq!(interrupt_part(&sandbox, &pod(1, &passing(ENDLESS)), |pid| send(pid, signal)), status);
        sandbox.expect(&pod(2, &passing(8)), 0, &[]);
        let file = if signal == Signal::TERM { 1 } else { 2 };
        let error =
            sandbox.expect(&format!("chaos merge campaign/{file}.json"), 2, &[&format!("part 1/2 {state}")]);
        let resumes =
            error.contains("--pieces campaign/1.pieces --piece-size 2 --shard 1/2 --json campaign/1.json");
        assert_eq!(resumes, signal == Signal::TERM, "{error}");
        assert_resumes(&sandbox, pod);
    }
}

#[test]
fn a_pod_that_finds_a_violation_succeeds() {
    let sandbox = Sandbox::new();
    sandbox.expect(&pod(1, &format!("{FAILING} --seeds 1")), 0, &["1 violations"]);
    let error = sandbox.expect("chaos merge campaign/*.json", 2, &["part 2/2 is missing"]);
    assert_eq!(run_suggested_commands(&sandbox, &error), 1);
    sandbox.expect("chaos merge campaign/*.json", 1, &["1 violations"]);
}

/// A checkout with an `scontrol` that logs its arguments. `chaos` records its process id.
fn slurm_sandbox() -> Sandbox {
    let sandbox = Sandbox::new();
    let setup = r#"mkdir -p campaign target/release && : >scontrol.log &&
        printf '#!/bin/sh\necho "$@" >>scontrol.log\n' >bin/scontrol &&
        printf '#!/bin/sh\necho $$ >chaos.pid\nexec chaos "$@"\n' >target/release/chaos &&
        chmod +x bin/scontrol target/release/chaos"#;
    sandbox.expect(setup, 0, &[]);
    sandbox
}

/// The command of one of two tasks of the Slurm job array.
fn slurm_task(part: u32, options: &str) -> String {
    format!(
        "export SLURM_ARRAY_JOB_ID=77 SLURM_ARRAY_TASK_ID={part} SLURM_ARRAY_TASK_COUNT=2 SLURM_CPUS_PER_TASK=1\n\
         exec bash '{ROOT}/ci/farm/slurm.sh' {options}"
    )
}

#[test]
fn a_slurm_task_resumes_and_requeues_itself_only_if_slurm_does_not() {
    type Interrupt = fn(&Sandbox, Pid);
    let time_limit: Interrupt = |_, script| send(script, Signal::USR1);
    let preemption: Interrupt = |_, script| send_to_group(script, Signal::TERM);
    let node_failure: Interrupt = |_, script| send_to_group(script, Signal::KILL);
    let out_of_memory: Interrupt = |sandbox, _| {
        let pid = sandbox.read("chaos.pid").trim().parse().ok().and_then(Pid::from_raw);
        send(pid.expect("the file holds a process id"), Signal::KILL);
    };
    for (interrupt, restarts, status, requests) in [
        (time_limit, 0, Some(75), "requeue 77_1\n"),
        (out_of_memory, 19, Some(137), "requeue 77_1\n"),
        (out_of_memory, 20, Some(137), ""),
        (preemption, 0, Some(75), ""),
        (node_failure, 0, None, ""),
    ] {
        let sandbox = slurm_sandbox();
        let script = format!("export SLURM_RESTART_COUNT={restarts}\n{}", slurm_task(1, &passing(ENDLESS)));
        assert_eq!(interrupt_part(&sandbox, &script, |pid| interrupt(&sandbox, pid)), status);
        assert_resumes(&sandbox, slurm_task);
        assert_eq!(sandbox.read("scontrol.log"), requests);
    }
}

#[test]
fn a_slurm_task_is_not_requeued_for_a_violation_or_a_usage_error() {
    let sandbox = slurm_sandbox();
    sandbox.expect(&slurm_task(1, "--scenario unknown"), 2, &[]);
    // `--engine` and `--until-failure` cannot be used with checkpoints, so the script must omit `--pieces`.
    sandbox.expect(&slurm_task(1, &format!("{PASSING} --seeds 0 --engine turmoil")), 0, &[]);
    sandbox.expect(&slurm_task(1, &format!("{FAILING} --seeds 1 --until-failure")), 0, &["1 violations"]);
    sandbox.expect(
        &format!("export CHAOS_PARTS=1\n{}", slurm_task(1, &format!("{FAILING} --seeds 1"))),
        0,
        &[],
    );
    sandbox.expect("chaos merge campaign/*.json", 1, &["verified: all 1 parts"]);
    assert_eq!(sandbox.read("scontrol.log"), "");
}

#[test]
fn gnu_parallel_retries_and_resumes_over_ssh() {
    if !sshd::is_installed() {
        return;
    }
    let page = repository_file("docs/reference/campaigns.md");
    let (_, section) = page.split_once("## Lab machines").expect("the page has the section");
    let commands = section.split("```").nth(1).and_then(|block| block.strip_prefix("sh\n"));
    let commands =
        replace(commands.expect("the section has commands"), DOCUMENTED, &format!("{FAILING} --seeds 3"));
    let commands = replace(&replace(&commands, "/32", "/3"), "seq 32", "seq 3");

    let sandbox = Sandbox::new();
    let _server = sshd::SshServer::start(&sandbox, &["broken", "healthy"]);
    sandbox.write("hosts", "broken\nhealthy\nunreachable\n");
    // A file in place of a directory makes every part fail on one host, and part 3 on the other.
    let obstacle = "healthy/chaos-campaign-1/campaign/3.pieces";
    let setup = format!(
        "cp bin/chaos . && mkdir -p broken/chaos-campaign-1 healthy/chaos-campaign-1/campaign && \
         touch broken/chaos-campaign-1/campaign {obstacle}"
    );
    sandbox.expect(&setup, 0, &[]);
    // The part number and the success of each entry in the job log.
    let jobs = || {
        let log = sandbox.read("campaign/jobs.log");
        let rows = log.lines().skip(1).map(|line| line.split('\t').collect::<Vec<_>>());
        let mut jobs: Vec<String> = rows.map(|row| format!("{} {}", row[0], row[6] == "0")).collect();
        jobs.sort();
        jobs
    };

    let output = sandbox.expect(&commands, 2, &["part 3/3 is missing"]);
    assert_eq!(jobs(), ["1 true", "2 true", "3 false"], "{output}");

    fs::remove_file(sandbox.path(obstacle)).expect("the file exists");
    let output = sandbox.expect(&commands, 1, &["verified: all 3 parts", "\n3 seeds, "]);
    assert_eq!(jobs(), ["1 true", "2 true", "3 false", "3 true"], "{output}");
    assert!(sandbox.read("campaign.md").contains("chaos replay queued-at-crash 5"));
}
