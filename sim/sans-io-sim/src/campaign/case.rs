//! The case file: one shrunk run, which `SIM_CASE` replays without any search.
//!
//! The file is JSON with one line for each fault and each request. Requests are not serializable, so the
//! file stores the seed from which the campaign's workload draws their contents again.

use super::failure::name_of_the_test;
use super::{Campaign, Failure, Summary};
use crate::fault::{FaultTrigger, ScheduledFault};
use crate::host::Node;
use crate::machine::{Machine, PlannedRequest, RequestTime, RunPlan};
use crate::time::{Duration, Instant};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const VERSION: u64 = 2;
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The fields that all versions of the case file format share.
#[derive(Deserialize)]
struct CaseFileHeader {
    /// The version of the file format. `None` in version 1, which has no such field.
    version: Option<u64>,
    /// The test that wrote the file.
    test: String,
    /// The seed of the campaign that failed.
    seed: u64,
}

#[derive(Deserialize)]
struct SavedCase {
    workload_seed: u64,
    run_seed: u64,
    heal_at_ns: u64,
    buggify: bool,
    faults: Vec<ScheduledFault>,
    requests: Vec<SavedRequest>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SavedRequest {
    id: u32,
    client: usize,
    /// `None` if the client chooses the node.
    node: Option<Node>,
    when: SendTime,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum SendTime {
    AtNs(u64),
    AfterNs(u64),
}

/// A case file (a saved failing run) of format version 1. It lists which of the seed's random faults and
/// requests to keep, and their new times in nanoseconds.
#[derive(Deserialize)]
struct CaseV1 {
    run_seed: u64,
    heal_at: u64,
    /// The start and end of each fault.
    faults: BTreeMap<u32, (u64, u64)>,
    /// The time of each request, or the pause before the request.
    requests: BTreeMap<u32, (Option<u64>, u64)>,
}

impl CaseV1 {
    fn apply<R>(&self, mut plan: RunPlan<R>) -> RunPlan<R> {
        (plan.seed, plan.heal_at) = (self.run_seed, Instant::from_nanos(self.heal_at));
        plan.faults.retain_mut(|scheduled| {
            let Some(&(start, end)) = self.faults.get(&scheduled.id.0) else { return false };
            if let FaultTrigger::At(at) = &mut scheduled.trigger {
                *at = Instant::from_nanos(start);
                scheduled.duration = Duration::from_nanos(end.saturating_sub(start));
            }
            true
        });
        plan.requests.retain_mut(|planned| {
            planned.when = match self.requests.get(&planned.id.0) {
                Some((Some(at), _)) => RequestTime::At(Instant::from_nanos(*at)),
                Some((None, pause)) => RequestTime::After(Duration::from_nanos(*pause)),
                None => return false,
            };
            true
        });
        plan
    }
}

/// The text of the case file for `plan`, which the search found at `seed`.
pub(super) fn written<R>(seed: u64, plan: &RunPlan<R>) -> String {
    let requests = plan.requests.iter().map(|planned| SavedRequest {
        id: planned.id.0,
        client: planned.client,
        node: planned.request.as_ref().map(|(node, _)| *node),
        when: match planned.when {
            RequestTime::At(at) => SendTime::AtNs(at.as_nanos()),
            RequestTime::After(pause) => {
                SendTime::AfterNs(u64::try_from(pause.as_nanos()).unwrap_or(u64::MAX))
            }
        },
    });
    let fields = [
        ("version", json(VERSION)),
        ("test", json(name_of_the_test())),
        ("seed", json(seed)),
        ("workload_seed", json(plan.workload_seed)),
        ("run_seed", json(plan.seed)),
        ("heal_at_ns", json(plan.heal_at.as_nanos())),
        ("buggify", json(plan.buggify)),
        ("faults", json_lines(&plan.faults)),
        ("requests", json_lines(requests)),
    ];
    format!("{{\n{}\n}}\n", fields.map(|(name, value)| format!("  \"{name}\": {value}")).join(",\n"))
}

fn json(value: impl Serialize) -> String {
    serde_json::to_string(&value).expect("a case has no map with non-string keys")
}

fn json_lines(items: impl IntoIterator<Item: Serialize>) -> String {
    let lines: Vec<String> = items.into_iter().map(|item| format!("\n    {}", json(item))).collect();
    format!("[{}\n  ]", lines.join(","))
}

fn parse<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, String> {
    serde_json::from_str(text).map_err(|error| {
        format!("not a case file ({error}); pass the .case file that a failure report names")
    })
}

fn read(file: &str) -> Result<String, String> {
    let unreadable = |error| format!("{error}; pass the .case file that a failure report names");
    let metadata = std::fs::metadata(file).map_err(unreadable)?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(unreadable(std::io::Error::other("not a regular file of at most 16 MiB")));
    }
    std::fs::read_to_string(file).map_err(unreadable)
}

impl<M: Machine> Campaign<M> {
    /// Replays the failing run that is saved in `file`. Does nothing if a different test wrote the file.
    ///
    /// # Panics
    /// If the file is unreadable or invalid, or does not fit this campaign.
    pub(super) fn replay(&self, file: &str) -> Result<Summary, Box<Failure>> {
        let load = || {
            let text = read(file)?;
            let header: CaseFileHeader = parse(&text)?;
            let plan = (header.test == name_of_the_test()).then(|| self.parse_case(&text)).transpose()?;
            Ok((header, plan))
        };
        let (header, plan) = load().unwrap_or_else(|error: String| panic!("SIM_CASE: {file}: {error}"));
        let Some(plan) = plan else {
            println!("not run: SIM_CASE is a case of {}", header.test);
            return Ok(Summary::default());
        };
        crate::panics::listen();
        let outcome = self.perform(&plan, true);
        match self.evaluate(&outcome) {
            Err(finding) => Err(Box::new(Failure::new(
                header.seed,
                finding,
                self.setup.nodes,
                &plan,
                &outcome,
                String::new(),
            ))),
            Ok(decision) => Ok(Summary::of(&outcome, decision)),
        }
    }

    /// Parses the faults and requests from the `text` of a case file. Panics unless they fit this campaign.
    pub(super) fn plan_of_case(&self, text: &str) -> RunPlan<M::Request> {
        self.parse_case(text).unwrap_or_else(|error| panic!("the failure is from another campaign: {error}"))
    }

    /// Parses the text of a case file into the faults and requests to replay.
    pub(super) fn parse_case(&self, text: &str) -> Result<RunPlan<M::Request>, String> {
        let header: CaseFileHeader = parse(text)?;
        match header.version {
            None => Ok(parse::<CaseV1>(text)?.apply(self.plan(header.seed))),
            Some(VERSION) => self.restore(parse(text)?).map_err(|mismatch| {
                format!(
                    "{mismatch}; restore the campaign's settings, or run the campaign again for a new case"
                )
            }),
            Some(version) => Err(format!(
                "the case has version {version}, but this sans-io-sim reads version {VERSION} and cases without a \
                 version; upgrade sans-io-sim, or run the campaign again for a new case"
            )),
        }
    }

    fn restore(&self, case: SavedCase) -> Result<RunPlan<M::Request>, String> {
        let nodes = self.setup.nodes;
        let named = case.faults.iter().flat_map(|scheduled| scheduled.fault.nodes());
        if let Some(node) =
            named.chain(case.requests.iter().filter_map(|request| request.node)).find(|node| node.0 >= nodes)
        {
            return Err(format!(
                "the case names node {node}, but the campaign has {nodes} nodes, numbered from 0"
            ));
        }
        let mut ids = BTreeSet::new();
        if let Some(repeated) = case.faults.iter().find(|scheduled| !ids.insert(scheduled.id)) {
            return Err(format!("the case has fault {} twice", repeated.id));
        }
        let mut drawn: BTreeMap<u32, _> = self
            .plan(case.workload_seed)
            .requests
            .into_iter()
            .map(|planned| (planned.id.0, planned))
            .collect();
        let restore = |SavedRequest { id, client, node, when }| {
            let planned = drawn.remove(&id).filter(|_| client < self.clients).ok_or_else(|| {
                format!("request {id} of client {client} is repeated, or the campaign has no such request or client")
            })?;
            let when = match when {
                SendTime::AtNs(at) => RequestTime::At(Instant::from_nanos(at)),
                SendTime::AfterNs(pause) => RequestTime::After(Duration::from_nanos(pause)),
            };
            let request = planned.request.map(|(drawn_node, request)| (node.unwrap_or(drawn_node), request));
            Ok(PlannedRequest { id: planned.id, client, when, request })
        };
        Ok(RunPlan {
            seed: case.run_seed,
            workload_seed: case.workload_seed,
            requests: case.requests.into_iter().map(restore).collect::<Result<_, String>>()?,
            faults: case.faults,
            heal_at: Instant::from_nanos(case.heal_at_ns),
            buggify: case.buggify,
        })
    }
}
