//! Behaviour that concerns a whole test process: `SIM_CRASH_MODEL`, and the exit after a deadlock.

use sans_io_sim::disk::CrashModel;
use sans_io_sim::storage::{CrashTest, Process};
use sans_io_sim::{Campaign, Duration, Input, Io, Machine, ProcessError, fs};
use std::io::Write;
use std::process::Command;

/// Runs one test of this module. Returns its exit status and its output.
fn run(test: &str, model: &str) -> (Option<i32>, String) {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--include-ignored", "--exact", &format!("subprocess::{test}")]);
    let output = command.env("SIM_CRASH_MODEL", model).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// A log that cannot recover from an incomplete record.
struct FragileLog(fs::File);

impl FragileLog {
    fn recover() -> Result<Self, ProcessError> {
        let file = fs::File::options().create(true).append(true).open("log")?;
        fs::sync_dir("/")?;
        assert!(file.metadata()?.len().is_multiple_of(8), "torn tail");
        Ok(FragileLog(file))
    }

    fn append(&mut self) -> Result<(), ProcessError> {
        self.0.write_all(&[1; 8])?;
        Ok(self.0.sync_all()?)
    }
}

impl Machine for FragileLog {
    type Message = ();
    type Request = ();
    type Answer = ();

    fn open(_: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        FragileLog::recover()
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        let Input::Request(id, ()) = input else { return Ok(()) };
        self.append().map(|()| io.answer(id, ()))
    }
}

fn campaign(model: CrashModel) -> Campaign<FragileLog> {
    Campaign::new(|_| ()).nodes(1).crash_model(model)
}

#[test]
fn a_campaign_chooses_and_names_its_model() {
    let summary = campaign(CrashModel::default()).run(100).to_string();
    assert!(summary.contains("\ncrash model: default (ext4, XFS, APFS); SIM_CRASH_MODEL=harsh"), "{summary}");
    assert!(campaign(CrashModel::HARSH).try_run(0..100).unwrap_err().reason.contains("torn tail"));
}

#[test]
fn a_crash_test_names_its_model() {
    let test = CrashTest::new(|_| FragileLog::recover()?.append(), |_| FragileLog::recover().map(drop));
    let test = test.samples(50).crash_model(CrashModel::TORN_SECTORS).recovery_timeout(Duration::MAX);
    test.run();
    assert!(test.try_run().to_string().ends_with("\ncrash model: torn-sectors"));
}

#[test]
fn the_environment_overrides_the_model_and_the_replay_keeps_it() {
    for test in ["a_campaign_chooses_and_names_its_model", "a_crash_test_names_its_model"] {
        for model in ["harsh", "torn-sectors,arbitrary-lengths"] {
            let (_, output) = run(test, model);
            let replay = format!("SIM_CRASH_MODEL={model} SIM_");
            assert!(output.contains("torn tail") && output.contains(&replay), "{output}");
        }
        let (_, output) = run(test, "mild");
        assert!(output.contains("SIM_CRASH_MODEL is \"mild\"; set it to default, harsh"), "{output}");
    }
}

#[test]
#[ignore = "ends the process; the next test runs it"]
fn deadlock() {
    let recover = |_: &Process| {
        let (_sender, receiver) = std::sync::mpsc::channel();
        if fs::read("a")?.is_empty() { Ok(receiver.recv()?) } else { Ok(()) }
    };
    CrashTest::new(|_| Ok(fs::write("a", "1")?), recover).recovery_timeout(Duration::from_secs(2)).run();
}

#[test]
fn a_deadlock_is_reported_with_its_crash_and_the_earlier_failures() {
    let (status, output) = run("deadlock", "");
    assert_eq!(status, Some(101), "{output}");
    for part in [
        "failure 1: '/a': ",
        "failure 2: the recovery does not end within 2s",
        "after call 1: create 'a'",
        "-2.crash cargo test subprocess::deadlock",
    ] {
        assert!(output.contains(part), "{output}");
    }
}
