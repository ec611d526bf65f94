//! The command line of `chaos compare FILE`: validation, parts and resumption.

use crate::merge::Sandbox;

const SWEEP: &str = "chaos compare lab.toml --vary client.sensor.qos=1,2 --seeds 3 --jobs 1";

fn sandbox() -> Sandbox {
    let sandbox = Sandbox::new();
    let clients = "[{ name = 'logger', subscribe = 'a' }, { name = 'sensor', publish = 'a' }]";
    sandbox.write("lab.toml", &format!("duration = '1s'\nclient = {clients}"));
    sandbox
}

#[test]
fn merged_parts_equal_the_whole_sweep() {
    let sandbox = sandbox();
    sandbox.expect(&format!("{SWEEP} --csv whole.csv --plot p99=whole.svg"), 0, &["p99_ms"]);
    sandbox.expect(&format!("{SWEEP} --shard 2/2 --json 2.json"), 0, &[]);
    sandbox.expect("chaos merge 2.json 2.json", 2, &["counted twice"]);
    let error = sandbox.expect("chaos merge 2.json", 2, &[]);
    let suggested = error.lines().find_map(|line| line.split_once("part 1/2 is missing: "));
    sandbox.expect(suggested.expect("the error has a command").1, 0, &[]);
    sandbox.expect("chaos merge 2.json 1.json --csv parts.csv --plot p99", 0, &["verified: all 2 parts"]);
    assert_eq!(sandbox.read("whole.csv").lines().count(), 7);
    assert_eq!(sandbox.read("parts.csv"), sandbox.read("whole.csv"));
    assert_eq!(sandbox.read("p99.svg"), sandbox.read("whole.svg"));
}

#[test]
fn a_batch_resumes_only_its_own_sweep() {
    let (sandbox, batch) = (sandbox(), format!("{SWEEP} --batch --json 1.json"));
    sandbox.expect(&batch, 0, &[]);
    sandbox.expect(&batch, 0, &["resumed 6 of 6 runs"]);
    sandbox.expect(&batch.replace("1,2", "0,1"), 2, &["cannot resume", "qos=0,1"]);
}

#[test]
fn wrong_options_are_refused_before_any_run() {
    let sandbox = sandbox();
    for (options, why) in [
        ("--plot p98", "there is no metric 'p98'"),
        ("--plot p99=a.png", "must end in .svg"),
        ("--plot capacity", "add --capacity"),
        ("--plot p99=missing/a.svg", "cannot write missing/a.svg"),
        ("--markdown lab.toml", "is an input"),
        ("--markdown runs.csv", "two options write"),
        ("--vary replicas=1,3", "has no effect"),
    ] {
        sandbox.expect(&format!("{SWEEP} --csv runs.csv {options}"), 2, &[why]);
        assert!(!sandbox.path("runs.csv").exists());
    }
}

#[test]
fn the_timeline_of_a_passing_run_numbers_its_faults_in_the_words_of_the_file() {
    let sandbox = sandbox();
    let fault = "fault = [{ kind = 'latency', client = 'logger' }]";
    sandbox.write("lab.toml", &format!("{fault}\n{}", sandbox.read("lab.toml")));
    sandbox.expect("chaos replay lab.toml --timeline run.html", 0, &["client c0 logger, delay 100ms"]);
    assert!(sandbox.read("run.html").contains("fault f0 begins: "));
}
