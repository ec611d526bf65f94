//! The single-node scenario families, run on the architectures that have few or no families of their own.

use super::{ScenarioFamily, federated};
use crate::architectures;
use std::sync::LazyLock;

/// The architectures that have stories of their own: those for one node and those for clusters.
const HAVE_THEIR_OWN: [&str; 2] = ["centralized", "ownership"];

/// Single-node stories that say nothing, or take too long, on several nodes.
const ALONE: [&str; 3] = ["id-wrap", "bit-rot", "async-crash"];

/// All stories for these architectures.
pub fn all() -> &'static [ScenarioFamily] {
    static STORIES: LazyLock<Vec<ScenarioFamily>> = LazyLock::new(|| {
        let alone = super::ALL.iter().filter(|story| !ALONE.contains(&story.name));
        let of = |architecture| alone.clone().map(move |story| story.in_architecture(architecture));
        let told = architectures::ALL.iter().filter(|one| !HAVE_THEIR_OWN.contains(&one.name)).flat_map(of);
        let own = federated::ALL.into_iter().map(|(name, story)| story.with_shortcomings_of(name));
        told.chain(own).collect()
    });
    &STORIES
}

/// Whether `story` runs on the named architecture.
pub(crate) fn belongs_to(story: &ScenarioFamily, architecture: &str) -> bool {
    story.name.strip_prefix(architecture).is_some_and(|rest| rest.starts_with('/'))
}

/// The family of an architecture for `seed`. Even seeds get a swarm, and odd seeds get the other families
/// in turn.
///
/// # Panics
/// If there is no such architecture.
pub fn turn(architecture: &str, seed: u64) -> &'static ScenarioFamily {
    let stories: Vec<&ScenarioFamily> =
        all().iter().filter(|story| belongs_to(story, architecture)).collect();
    let (swarm, others) = (super::general::turn(&stories, seed), &stories[2..]);
    let round = usize::try_from(seed / 2 % others.len() as u64).expect("below a length");
    if seed.is_multiple_of(2) { swarm } else { others[round] }
}
