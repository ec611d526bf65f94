//! Meters whose readings the cluster archives, and exports at random nodes, which the outcome ledger judges.

use super::cases::InvariantCase;
use super::client::{Connection, api, get, http, items, login};
use super::files::{self, ADMIN_TOKEN};
use super::host::EPOCH_MS;
use super::topology::{FOUNDERS, JOINER, MQTT_PORT, SETTLE_MS};
use super::world::{OperationsRun, pause};
use broker_core::codec::packet::Publish;
use quorate_ledger::{ArrivalOrder, SequenceTracker};
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::{fs, io};
use tokio::task::spawn_local;

/// The topic of each meter. The first is deleted during the run, and the filter of the last is added late.
const TOPICS: [&str; 4] = ["meter/old", "meter/a", "meter/b", "late/a"];
const DELETED: usize = 0;
const LATE: usize = 3;
/// The time after a change of the topology in which a copy is most likely to be stale.
const RECOVERY_MS: u64 = 2_500;

pub(super) struct ArchiveWorkload {
    world: Rc<OperationsRun>,
    /// The number of readings that each meter has sent. It sends each one once.
    sent: RefCell<[u64; TOPICS.len()]>,
    /// The readings that were sent after their filter was added, and were acknowledged.
    owed: RefCell<[Vec<u64>; TOPICS.len()]>,
    has_late_filter: Cell<bool>,
    deleted_at: Cell<Option<u64>>,
}

impl ArchiveWorkload {
    /// Starts the tasks, in every other run.
    pub(super) fn start(world: &Rc<OperationsRun>) -> Option<Rc<Self>> {
        let workload = world.has("archive").then(|| ArchiveWorkload {
            world: world.clone(),
            sent: RefCell::default(),
            owed: RefCell::default(),
            has_late_filter: false.into(),
            deleted_at: None.into(),
        });
        Some(Rc::new(workload?)).inspect(|workload| drop(spawn_local(workload.clone().run())))
    }

    async fn run(self: Rc<Self>) {
        self.add_filter("meter/#").await;
        for meter in 0..TOPICS.len() {
            spawn_local(self.clone().publish(meter));
        }
        spawn_local(self.clone().change_policy());
        spawn_local(self.clone().remove_a_filter());
        spawn_local(self.clone().lose_a_file());
        for node in 1..=JOINER {
            spawn_local(self.clone().audit_repeatedly(node));
        }
    }

    /// Exports at `node` now and then, and often after a change of the topology, while its copy may be stale.
    async fn audit_repeatedly(self: Rc<Self>, node: usize) {
        let world = &self.world;
        loop {
            let due_at = world.now() + world.between(1_000, 80_000);
            pause(world.between(50, 500)).await;
            // An export merges and repairs, and could hide a defect. So half of the changes get none.
            let is_watched = || world.has(&format!("exports after {}", world.topology.borrow().changed_at));
            while world.now() < due_at && (world.stable_ms() > RECOVERY_MS || !is_watched()) {
                pause(100).await;
            }
            if world.members().contains(&node) {
                self.audit(node).await;
            }
        }
    }

    /// An absent holder loses its session when a filter is removed.
    async fn remove_a_filter(self: Rc<Self>) {
        let world = &self.world;
        self.add_filter("spare").await;
        pause(world.between(20_000, 160_000)).await;
        self.await_absence().await;
        let remove = || api(world.any_node(), "DELETE", "/archive/filter?filter=spare", &Value::Null);
        while !matches!(remove().await, Some((200 | 404, _))) {
            pause(1_000).await;
        }
        world.note("the archive has lost the filter spare");
    }

    /// Deletes the file of one stopped founder, or puts back the file from an earlier stop.
    async fn lose_a_file(self: Rc<Self>) {
        let (world, earlier) = (&self.world, self.world.folder.path().join("earlier-archive"));
        let node = world.between(*FOUNDERS.start() as u64, *FOUNDERS.end() as u64) as usize;
        let directory = files::path(world, node, "data/archive");
        let stopped_at = || {
            let host = &world.topology.borrow().hosts[node];
            (!host.is_up && world.now() > host.stopped_at + 200).then_some(host.stopped_at)
        };
        let (mut last_stop, is_deleted) = (None, world.one_in(3));
        while world.continues_after(100, 100).await {
            if stopped_at().is_none() || stopped_at() == last_stop || !directory.exists() {
                continue;
            }
            if std::mem::replace(&mut last_stop, stopped_at()).is_none() {
                copy_files(&directory, &earlier).expect("the directory is writable");
                continue;
            }
            world.note(&format!(
                "fault: node {node} gets {} archive",
                if is_deleted { "no" } else { "an older" }
            ));
            *world.log.borrow_mut().faults.entry("lost archive file").or_default() += 1;
            fs::remove_dir_all(&directory).expect("the directory is writable");
            if !is_deleted {
                copy_files(&earlier, &directory).expect("the directory is writable");
            }
            return;
        }
    }

    /// In most runs, waits until a node is down or cut off, so that it misses a change of the policy.
    async fn await_absence(&self) {
        let deadline = self.world.now() + self.world.pick(&[0, 40_000, 40_000]);
        while self.world.now() < deadline && self.world.topology.borrow().is_whole() {
            pause(500).await;
        }
    }

    async fn add_filter(&self, filter: &str) {
        let body = json!({ "filter": filter, "keep_s": self.world.pick(&[None, Some(86_400)]) });
        while !matches!(api(self.world.any_node(), "PUT", "/archive/filter", &body).await, Some((200, _))) {
            pause(1_000).await;
        }
        self.world.note(&format!("the archive has the filter {filter}"));
    }

    async fn change_policy(self: Rc<Self>) {
        let world = &self.world;
        pause(world.between(20_000, 100_000)).await;
        self.await_absence().await;
        self.add_filter("late/+").await;
        self.has_late_filter.set(true);
        pause(world.between(1_000, 60_000)).await;
        self.await_absence().await;
        self.owed.borrow_mut()[DELETED].clear();
        let body = json!({ "filter": TOPICS[DELETED], "since_ms": 0, "until_ms": EPOCH_MS + 2 * SETTLE_MS });
        loop {
            let node = world.any_node();
            // A deletion ends at the node's own time. The status 404 claims that an earlier attempt has succeeded.
            let is_on_time = || world.topology.borrow().hosts[node].clock_offset_ms >= 0;
            if is_on_time()
                && matches!(api(node, "POST", "/archive/deletions", &body).await, Some((200 | 404, _)))
                && is_on_time()
            {
                world.note(&format!("the readings of {} are deleted", TOPICS[DELETED]));
                return self.deleted_at.set(Some(world.now()));
            }
            pause(1_000).await;
        }
    }

    async fn publish(self: Rc<Self>, meter: usize) {
        let world = &self.world;
        // The deleted readings precede the first fault.
        let goes_on = || !world.is_ending.get() && (meter != DELETED || world.now() < 3 * SETTLE_MS / 2);
        while goes_on() {
            let connect = login(&format!("meter-{meter}"), "device", 0);
            let Ok(mut connection) = Connection::open(world, world.any_node(), MQTT_PORT, connect).await
            else {
                pause(500).await;
                continue;
            };
            while goes_on() && !world.one_in(40) {
                let (number, is_archived) =
                    (self.sent.borrow()[meter], meter != LATE || self.has_late_filter.get());
                self.sent.borrow_mut()[meter] += 1;
                if connection.send(world, Publish::new(TOPICS[meter], number.to_string())).await != Some(true)
                {
                    break;
                }
                self.owed.borrow_mut()[meter].extend(is_archived.then_some(number));
                pause(world.between(0, 1_500)).await;
            }
            connection.close().await;
        }
    }

    /// Judges an export of `node`, and returns it. No more than two copies are lost at a time, so no gap is excused.
    async fn audit(&self, node: usize) -> Option<Vec<u8>> {
        let (world, probe) = (&self.world, self.world.probe(node));
        let counts = self.owed.borrow().each_ref().map(Vec::len);
        let response =
            http(node, ADMIN_TOKEN, "GET /api/v1/archive/readings?format=jsonl", "json", &[]).await;
        let is_undisturbed = world.is_undisturbed(probe);
        if is_undisturbed {
            let answer = response.as_ref().map(|(status, body)| (*status, String::from_utf8_lossy(body)));
            let is_answered = matches!(answer, Some((200, _)));
            let observed =
                if is_answered { String::new() } else { format!("node {node} answers {answer:?}") };
            world.check(InvariantCase::Answered, is_answered, &observed);
        }
        let (_, body) = response.filter(|(status, _)| *status == 200)?;
        let (mut received, mut faults) = (TOPICS.map(|_| SequenceTracker::default()), Vec::new());
        for row in serde_json::Deserializer::from_slice(&body).into_iter::<Value>() {
            let row = row.unwrap_or_default();
            let reading = TOPICS.iter().position(|topic| row["topic"] == *topic).zip(row["payload"].as_u64());
            match reading.filter(|(meter, number)| *number < self.sent.borrow()[*meter]) {
                Some((meter, number)) if received[meter].receive(number) != ArrivalOrder::Duplicate => {}
                Some((meter, number)) => {
                    faults.push(format!("repeats reading {number} of {}", TOPICS[meter]));
                }
                None => faults.push(format!("has the unknown row {row}")),
            }
        }
        for (meter, owed) in self.owed.borrow().iter().enumerate() {
            let is_missing = |number: &&u64| received[meter].missing_count(**number..**number + 1) > 0;
            let missing = Vec::from_iter(owed.iter().take(counts[meter]).filter(is_missing));
            faults.extend(
                (!missing.is_empty()).then(|| format!("lacks readings {missing:?} of {}", TOPICS[meter])),
            );
        }
        world
            .note(&format!("node {node} exports {} readings", body.split(|byte| *byte == b'\n').count() - 1));
        world.check(
            InvariantCase::Exported,
            faults.is_empty(),
            &format!("that of node {node} {}", faults.join(", and ")),
        );
        if self.deleted_at.get().is_some_and(|at| at <= probe.at) {
            let observed = format!("node {node} exports readings of {}", TOPICS[DELETED]);
            world.check(InvariantCase::Deleted, received[DELETED].end() == 0, &observed);
        }
        Some(body)
    }

    /// Checks that three copies are complete and without gaps, and that all nodes export the same bytes.
    pub(super) async fn check_copies(&self) {
        let (world, mut exports) = (&self.world, Vec::new());
        for node in world.members() {
            exports.push(self.audit(node).await);
            world.check(
                InvariantCase::CopiesEqual,
                exports.last() == exports.first(),
                &format!("the export of node {node} differs"),
            );
        }
        let status = get(world.any_node(), "/archive").await.unwrap_or_default();
        let rows = exports[0].iter().flatten().filter(|byte| **byte == b'\n').count();
        let is_whole = |copy: &&Value| {
            let status = &copy["status"];
            status["problem"].is_null() && status["readings"] == rows && items(&status["gaps"]).is_empty()
        };
        let observed = format!("an export has {rows} readings, and the copies are {}", status["copies"]);
        world.check(
            InvariantCase::CopiesEqual,
            items(&status["copies"]).iter().filter(is_whole).count() == 3,
            &observed,
        );
    }
}

fn copy_files(source: &Path, target: &Path) -> io::Result<()> {
    fs::create_dir(target)?;
    for entry in fs::read_dir(source)? {
        let entry = entry?;
        fs::copy(entry.path(), target.join(entry.file_name()))?;
    }
    Ok(())
}
