//! Varies when and where the clients send their requests. The contents come from the campaign's workload.

use crate::host::Node;
use crate::machine::RequestTime;
use crate::rng::Rng;
use crate::time::{Duration, Instant};

/// The sender, time and destination of one request.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestPlacement {
    /// The index of the request's content among the requests that the campaign's workload generated.
    pub(super) index: usize,
    pub(super) client: usize,
    pub(super) when: RequestTime,
    pub(super) node: Node,
}

/// The distribution of request times.
#[derive(Clone, Copy)]
enum RequestPacing {
    /// Clients pause between requests, so that the requests are spread over the whole run.
    Even,
    /// Most requests follow their predecessor at once.
    Bursts,
    /// All clients send at almost the same times, so their requests race.
    Rounds,
}

/// Draws new times and destinations for `slots`, and shuffles their contents. The requests are spread
/// over the time from `start` to `end`.
pub(super) fn redraw(
    slots: &mut [&mut RequestPlacement],
    start: Instant,
    end: Instant,
    nodes: usize,
    rng: &mut Rng,
) {
    for last in (1..slots.len()).rev() {
        let other = rng.index(last + 1);
        (slots[last].index, slots[other].index) = (slots[other].index, slots[last].index);
    }
    let pace = *rng.pick(&[RequestPacing::Even, RequestPacing::Bursts, RequestPacing::Rounds]);
    let span = (end.saturating_since(start).as_nanos() as u64) >> rng.below(3);
    let stay_percent = *rng.pick(&[0, 0, 70]);
    let jitter = *rng.pick(&[1_000_000, 10_000_000]);
    for of_client in slots.chunk_by_mut(|a, b| a.client == b.client) {
        let interval = span / of_client.len() as u64;
        let mut node = Node(rng.index(nodes));
        for (round, slot) in (0..).zip(of_client) {
            let pause = |nanos| RequestTime::After(Duration::from_nanos(nanos));
            slot.when = match pace {
                RequestPacing::Even => pause(rng.between(0, interval.saturating_mul(2))),
                RequestPacing::Bursts if rng.chance(2, 3) => pause(rng.below(jitter)),
                RequestPacing::Bursts => pause(rng.between(0, interval.saturating_mul(4))),
                RequestPacing::Rounds => {
                    RequestTime::At(start + Duration::from_nanos(round * interval + rng.below(jitter)))
                }
            };
            if !rng.chance(stay_percent, 100) {
                node = Node(rng.index(nodes));
            }
            slot.node = node;
        }
    }
}
