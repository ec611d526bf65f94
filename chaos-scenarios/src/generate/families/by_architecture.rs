//! The single-node scenario families, run on the architectures that have few or no families of their own.

use super::{ScenarioFamily, federated};
use chaos_checkers::architectures;
use std::sync::LazyLock;

/// The architectures that have families of their own: those for one node and those for clusters.
const HAVE_THEIR_OWN: [&str; 2] = ["centralized", "ownership"];

/// Single-node families that are meaningless or too slow on several nodes.
const SINGLE_NODE_ONLY: [&str; 3] = ["id-wrap", "bit-rot", "async-crash"];

/// All families for these architectures.
pub fn all() -> &'static [ScenarioFamily] {
    static FAMILIES: LazyLock<Vec<ScenarioFamily>> = LazyLock::new(|| {
        let portable = super::ALL.iter().filter(|family| !SINGLE_NODE_ONLY.contains(&family.name));
        let of = |architecture| portable.clone().map(move |family| family.in_architecture(architecture));
        let ported =
            architectures::all().iter().filter(|one| !HAVE_THEIR_OWN.contains(&one.name)).flat_map(of);
        let own = federated::ALL.into_iter().map(|(name, family)| family.with_shortcomings_of(name));
        ported.chain(own).collect()
    });
    &FAMILIES
}

/// Whether `family` runs on the named architecture.
pub(crate) fn belongs_to(family: &ScenarioFamily, architecture: &str) -> bool {
    family.name.strip_prefix(architecture).is_some_and(|rest| rest.starts_with('/'))
}

/// The family of an architecture for `seed`. Even seeds get a swarm, and odd seeds get the other families
/// in turn.
///
/// # Panics
/// If there is no such architecture.
pub fn turn(architecture: &str, seed: u64) -> &'static ScenarioFamily {
    let families: Vec<&ScenarioFamily> =
        all().iter().filter(|family| belongs_to(family, architecture)).collect();
    let (swarm, others) = (super::general::turn(&families, seed), &families[2..]);
    let round = usize::try_from(seed / 2 % others.len() as u64).expect("an index fits in usize");
    if seed.is_multiple_of(2) { swarm } else { others[round] }
}
