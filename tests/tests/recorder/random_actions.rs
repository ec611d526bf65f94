//! A user handles the files of a real recorder at random, and follows the advice of each refusal.
//!
//! In the end, each reading must be in a file that the user holds, or within a row of `gaps`.
//! `QUORATE_RECORDER_SEED` and `QUORATE_RECORDER_SEEDS` give the first seed and their number.

use super::{name, subscribed};
use broker_core::internal::annotation::ARRIVAL_PROPERTY;
use broker_core::internal::base::rng::Rng;
use rusqlite::types::FromSql;
use rusqlite::{Connection, OpenFlags};
use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Stdio};
use tests::installed::are_installed;
use tests::{Client, Process, Workdir, eventually, number_from_env, poll_until, v3, v5};

const STEPS: usize = 25;

#[derive(Clone, Copy, Debug)]
enum RandomAction {
    Start,
    Stop,
    Kill,
    /// Copies the main file alone.
    Copy,
    CopyByCommand,
    /// Moves the main file away, and continues in a new one.
    Move,
    /// Continues in the main file under a new name.
    Rename,
    Restore,
    Rotate,
    OpenReader,
    CloseReader,
    RepeatSetup,
}

const ACTIONS: [RandomAction; 15] = {
    use RandomAction::{CloseReader, Copy, CopyByCommand, Kill, Move, OpenReader, Rename, RepeatSetup};
    use RandomAction::{Restore, Rotate, Start, Stop};
    [
        Start,
        Start,
        Start,
        Stop,
        Kill,
        Kill,
        Copy,
        CopyByCommand,
        Move,
        Rename,
        Restore,
        Rotate,
        OpenReader,
        CloseReader,
        RepeatSetup,
    ]
};

/// An `sqlite3` shell with an unfinished transaction.
struct SqliteReader(Child);

impl Drop for SqliteReader {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).expect("the reader is our child");
    }
}

struct Fixture {
    dir: Workdir,
    rng: Rng,
    client_id: String,
    sensor: Client,
    witness: Client,
    /// The arrival time of each reading, whose payload is its index.
    arrivals: Vec<i64>,
    /// The name of the current database.
    current: String,
    recorder: Option<Process>,
    reader: Option<SqliteReader>,
    copies: Vec<String>,
    /// The files that were moved away or rotated.
    archives: Vec<String>,
    /// The last file that was moved away.
    moved: String,
    names: usize,
    /// Whether a log may lie beside the wrong file. Any other program would then damage that file.
    is_disturbed: bool,
    /// Whether a file was restored, or a log was separated from its file.
    may_have_gaps: bool,
}

fn query<T: FromSql>(path: &Path, sql: &str) -> rusqlite::Result<Vec<T>> {
    let connection = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    connection.prepare(sql)?.query_map([], |row| row.get(0))?.collect()
}

impl Fixture {
    fn apply(&mut self, action: RandomAction) {
        let (current, exists) = (self.current.clone(), self.dir.path(&self.current).exists());
        match action {
            RandomAction::Start => self.start(),
            RandomAction::Stop => self.end_recorder(false),
            RandomAction::Kill => self.end_recorder(true),
            RandomAction::RepeatSetup if self.recorder.is_some() => {
                self.dir.run(&self.setup_line()).assert_error(1, "another recorder");
            }
            RandomAction::RepeatSetup => {
                self.launch(&self.setup_line(), "subscribed to ").finish().assert_success();
            }
            RandomAction::CloseReader => self.reader = None,
            RandomAction::OpenReader if !self.is_disturbed => self.open_reader(),
            RandomAction::Restore if !self.copies.is_empty() => {
                let copy = self.rng.pick(&self.copies).clone();
                if exists && self.rng.chance(1, 2) {
                    self.dir.remove(&current);
                }
                self.dir.write(&current, fs::read(self.dir.path(&copy)).expect("the copy exists"));
                self.may_have_gaps = true;
                self.after_disturbance();
            }
            RandomAction::Copy if exists => {
                let (copy, scratch) = (self.new_name(), Workdir::new());
                fs::copy(self.dir.path(&current), self.dir.path(&copy)).expect("the file exists");
                fs::copy(self.dir.path(&copy), scratch.path("r.db")).expect("the copy exists");
                let verdict = query::<String>(&scratch.path("r.db"), "PRAGMA integrity_check");
                // Only a checkpoint at this very moment can spoil the copy.
                match verdict.is_ok_and(|verdict| verdict == ["ok"]) {
                    true => self.copies.push(copy),
                    false => assert!(self.recorder.is_some() || self.is_disturbed, "the copy is damaged"),
                }
            }
            RandomAction::CopyByCommand | RandomAction::Rotate if exists => {
                let (target, is_copy) = (self.new_name(), matches!(action, RandomAction::CopyByCommand));
                let option = if is_copy { "copy" } else { "rotate" };
                // A rotation of a restored file would fail on the reader's lock.
                self.reader.take_if(|_| self.is_disturbed);
                let finished = self.dir.run(&format!("recorder {current} --{option}-to {target}"));
                if !finished.status.success() {
                    finished.assert_error(1, "does not fit");
                } else if is_copy {
                    self.copies.push(target);
                } else {
                    self.archives.push(target);
                }
            }
            RandomAction::Move if !self.is_disturbed => {
                self.moved = self.new_name();
                self.dir.rename(&current, &self.moved);
                self.archives.push(self.moved.clone());
                self.after_disturbance();
            }
            RandomAction::Rename if !self.is_disturbed => {
                self.current = self.new_name();
                self.dir.rename(&current, &self.current);
                self.after_disturbance();
                self.dir.rename(&format!("{current}.login"), &format!("{}.login", self.current));
                self.start();
            }
            _ => {}
        }
    }

    fn new_name(&mut self) -> String {
        self.names += 1;
        format!("{}.db", self.names)
    }

    fn after_disturbance(&mut self) {
        self.is_disturbed = true;
        let is_kill = self.rng.chance(1, 2);
        self.end_recorder(is_kill);
    }

    fn end_recorder(&mut self, is_kill: bool) {
        let Some(recorder) = self.recorder.take() else { return };
        if is_kill {
            return recorder.kill();
        }
        recorder.terminate();
        let finished = recorder.finish();
        assert!(
            finished.status.success() || self.is_disturbed && finished.status.code() == Some(1),
            "{finished:?}"
        );
    }

    fn setup_line(&self) -> String {
        format!("recorder lab/# {} --config q.toml --client-id {} --setup-only", self.current, self.client_id)
    }

    fn start(&mut self) {
        if self.recorder.is_none() {
            let line = match self.dir.path(&self.current).exists() {
                true => format!("recorder {}", self.current),
                false => self.setup_line().replace(" --setup-only", ""),
            };
            self.recorder = Some(self.launch(&line, "recording lab"));
        }
    }

    /// Runs a command until it prints `success`, and follows the advice of each refusal.
    fn launch(&mut self, line: &str, success: &str) -> Process {
        for _ in 0..4 {
            let mut process = self.dir.start(line);
            let observe = || {
                self.reader.take_if(|_| process.count_lines("locked by another program") > 0);
                process
                    .lines()
                    .find(|it| it.starts_with(success) || it.starts_with("quorate: "))
                    .map(String::from)
            };
            let said = poll_until(observe, Option::is_some).expect("a line");
            if said.starts_with(success) {
                self.is_disturbed = false;
                return process;
            }
            println!("  {said}");
            assert!(self.is_disturbed, "{said}");
            process.finish();
            let log = format!("{}-wal", self.current);
            let had_reader = self.reader.take().is_some();
            if said.contains("the file is gone") {
                self.may_have_gaps = true;
                self.dir.rename(&log, &format!("{}-wal", self.moved));
            } else if said.contains("does not fit") {
                self.dir.remove(&log);
            } else if let Some((_, paths)) = said.split_once(", and move ") {
                let (from, to) = paths.split_once(" to ").expect("two paths");
                fs::rename(from, to).expect("the log exists");
            } else {
                assert!(had_reader && said.contains("close the other programs"), "{said}");
            }
        }
        panic!("the advice does not help");
    }

    fn open_reader(&mut self) {
        let mut command = self.dir.program("sqlite3", &self.current);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("sqlite3 starts");
        let script = b".bail on\n.timeout 60000\nBEGIN; SELECT count(*) FROM readings;\n";
        child.stdin.as_mut().expect("a pipe").write_all(script).expect("sqlite3 reads");
        let count = BufReader::new(child.stdout.as_mut().expect("a pipe")).lines().next();
        self.reader = Some(SqliteReader(child));
        count.expect("the query succeeds").expect("a line");
    }

    fn publish(&mut self, must_wait: bool) {
        let payload = self.arrivals.len().to_string();
        self.sensor.publish("lab/a", &format!("{payload:0>500}"));
        let (_, arrived_ms) = self.witness.take_message().properties.user.pop().expect("an arrival time");
        self.arrivals.push(arrived_ms.parse().expect("a number"));
        if must_wait && self.recorder.is_some() {
            let stored = format!("SELECT id FROM readings WHERE CAST(payload AS INTEGER) = {payload}");
            eventually(|| {
                query::<i64>(&self.dir.path(&self.current), &stored).is_ok_and(|it| !it.is_empty())
            });
        }
    }

    /// Lets the recorder acknowledge everything, and looks for each reading.
    fn check(mut self) {
        self.reader = None;
        self.start();
        self.publish(true);
        self.end_recorder(false);
        let laptop = Workdir::new();
        fs::copy(self.dir.path(&self.current), laptop.path("r.db")).expect("the database exists");
        let others = self.archives.iter().chain(&self.copies).map(|name| self.dir.path(name));
        let (mut held, mut gaps) = (BTreeSet::new(), Vec::new());
        for path in others.chain([laptop.path("r.db")]) {
            let numbers = |sql| query::<i64>(&path, sql).expect("a readable file");
            assert_eq!(query::<String>(&path, "PRAGMA integrity_check").expect("a readable file"), ["ok"]);
            held.extend(numbers("SELECT CAST(payload AS INTEGER) FROM readings"));
            gaps.extend(
                numbers("SELECT from_ms FROM gaps").into_iter().zip(numbers("SELECT to_ms FROM gaps")),
            );
        }
        for (number, arrived_ms) in (0..).zip(&self.arrivals) {
            let is_named = gaps.iter().any(|(from_ms, to_ms)| (from_ms..=to_ms).contains(&arrived_ms));
            assert!(
                held.contains(&number) || is_named,
                "reading {number} of {arrived_ms} is lost; gaps: {gaps:?}"
            );
        }
        assert!(self.may_have_gaps || gaps.is_empty(), "nothing was restored, but there are gaps: {gaps:?}");
        println!("{} of {} readings are held, with {} gaps", held.len(), self.arrivals.len(), gaps.len());
    }
}

#[test]
fn no_handling_of_the_files_loses_a_reading_silently() {
    if !are_installed(&["sqlite3"]) {
        return;
    }
    let first = number_from_env("QUORATE_RECORDER_SEED", 0);
    for seed in first..first + number_from_env("QUORATE_RECORDER_SEEDS", 12) {
        let (dir, _node, address) = subscribed();
        let mut connect = v5("witness");
        connect.properties.user.push((ARRIVAL_PROPERTY.into(), "1".into()));
        let mut witness = Client::connect(address, connect);
        witness.subscribe("lab/#");
        let mut lab = Fixture {
            client_id: name(&dir),
            dir,
            rng: Rng::from_seed(seed),
            sensor: Client::connect(address, v3("sensor")),
            witness,
            arrivals: Vec::new(),
            current: "r.db".to_owned(),
            recorder: None,
            reader: None,
            copies: Vec::new(),
            archives: Vec::new(),
            moved: String::new(),
            names: 0,
            is_disturbed: false,
            may_have_gaps: false,
        };
        for _ in 0..STEPS {
            let action = *lab.rng.pick(&ACTIONS);
            println!("seed {seed}: {action:?}");
            lab.apply(action);
            for _ in 0..lab.rng.between(1, 4) {
                let must_wait = lab.rng.chance(2, 3);
                lab.publish(must_wait);
            }
        }
        lab.check();
    }
}
