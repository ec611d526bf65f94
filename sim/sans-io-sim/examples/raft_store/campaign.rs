//! The workload and the properties of the store. No check refers to a particular bug.
//!
//! This file declares the store's modules, so one `#[path]` attribute includes the whole store in a test.

#[path = "bugs.rs"]
mod bugs;
#[path = "codec.rs"]
mod codec;
#[path = "kv.rs"]
mod kv;
#[path = "leader.rs"]
mod leader;
#[path = "message.rs"]
mod message;
#[path = "node.rs"]
mod node;
#[path = "replication.rs"]
mod replication;
#[path = "requests.rs"]
mod requests;
#[path = "storage.rs"]
mod storage;

pub(crate) use bugs::Bug;
pub(crate) use node::Store;

use kv::{Key, Request, Value};
use message::{EntryId, Term};
use sans_io_sim::{Campaign, Cluster, Duration, Node, Rng, Violation};
use std::collections::BTreeMap;

const KEYS: u64 = 3;
/// The number of distinct register values. It is small, so that a compare-and-swap often succeeds.
const VALUES: u64 = 5;
/// The time from the end of the faults to the final request.
const SETTLE: Duration = Duration::from_millis(500);
/// The time within which the cluster must recover from the faults.
const RECOVERY_MAX: Duration = Duration::from_secs(3);

/// A campaign with default settings for the store with `bug`, or for the correct store.
pub(crate) fn campaign(bug: Option<Bug>) -> Campaign<Store> {
    Campaign::<Store>::new(random_request)
        .config(bug)
        .last(Request::Get(0), SETTLE)
        .linearizable_by_key(Request::key, 0, |register: &mut Value, request, answer| {
            let expected = request.execute(register);
            answer.is_none_or(|answer| *answer == expected)
        })
        // Two safety properties of the Raft paper's figure 3. `Io::applied` checks State Machine Safety.
        .invariant_with("election safety", BTreeMap::new(), election_safety)
        .invariant_with("leader completeness", Vec::new(), leader_completeness)
        .eventually("every node applies the leader's log", RECOVERY_MAX, converged)
}

fn random_request(rng: &mut Rng) -> Request {
    let key = rng.below(KEYS) as Key;
    let [from, to] = [(); 2].map(|()| rng.below(VALUES) as Value);
    match rng.below(5) {
        0 | 1 => Request::Get(key),
        2 | 3 => Request::Put(key, to),
        _ => Request::Cas { key, from, to },
    }
}

fn leaders<'a>(cluster: &'a Cluster<'_, Store>) -> impl Iterator<Item = (Node, &'a Store)> {
    cluster.running().filter(|(_, store)| store.is_leader())
}

/// At most one leader is elected in a term.
fn election_safety(
    elected: &mut BTreeMap<Term, Node>,
    cluster: &Cluster<'_, Store>,
) -> Result<(), Violation> {
    for (node, store) in leaders(cluster) {
        let first = *elected.entry(store.term()).or_insert(node);
        if first != node {
            return Err(format!("nodes {first} and {node} were both elected in term {}", store.term()).into());
        }
    }
    Ok(())
}

/// An entry that is committed in a term is in the log of the leaders of all later terms.
fn leader_completeness(
    commits: &mut Vec<(EntryId, Term)>,
    cluster: &Cluster<'_, Store>,
) -> Result<(), Violation> {
    for (_, store) in cluster.running() {
        if store.commit.index > commits.last().map_or(0, |(entry, _)| entry.index) {
            commits.push((store.commit, store.term()));
        }
    }
    for (node, store) in leaders(cluster) {
        // By the Log Matching Property, it suffices to check the last entry committed before this term.
        if let Some((EntryId { index, term }, committed_in)) =
            commits.iter().copied().rfind(|(_, committed_in)| *committed_in < store.term())
            && !store.storage.contains(EntryId { index, term })
        {
            let leader = format!("node {node} leads term {}", store.term());
            let entry = format!("entry {index} of term {term}, which was committed in term {committed_in}");
            return Err(format!("{leader} without {entry}").into());
        }
    }
    Ok(())
}

/// There is a leader, and every follower has applied its whole log.
fn converged(cluster: &Cluster<'_, Store>) -> bool {
    leaders(cluster).any(|(_, leader)| {
        let node::Role::Leader(state) = &leader.role else { return false };
        let caught_up =
            |store: &Store| store.term() == leader.term() && store.commit == leader.storage.last();
        state.followers.keys().all(|follower| cluster.get(*follower).is_some_and(caught_up))
    })
}
