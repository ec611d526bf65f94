//! The ingredients that inject faults into the stores.

use super::builder::{ArchiveBuilder, FIRST_FILTER};
use crate::generate::generator::cluster::shuffled;
use broker_core::ids::NodeId;
use sim::scenario::{ArchiveCommand, FaultKind, StoreFault};

pub(super) fn single(builder: &mut ArchiveBuilder<'_>) {
    let (node, at_ms, fault) = (builder.any_node(), builder.any_time(1_000), any_fault(builder));
    inject(builder, node, at_ms, fault);
}

/// Deletes a file late enough for the repair to have rows to fetch.
pub(super) fn lost_file(builder: &mut ArchiveBuilder<'_>) {
    // Further members are no holders at first.
    let node = *builder.rng.pick(&builder.nodes[..builder.nodes.len().min(3)]);
    let at_ms = builder.any_time(2_500) + 2_000;
    inject(builder, node, at_ms, StoreFault::Vanish);
}

/// Injects the same fault, or different ones, into two stores or into all.
pub(super) fn overlapping(builder: &mut ArchiveBuilder<'_>) {
    let mut nodes = shuffled(&mut builder.rng, &builder.nodes);
    nodes.truncate(builder.pick(&[2, usize::MAX]));
    let (from_ms, spread_ms) = (builder.any_time(2_000), builder.pick(&[1, 300, 1_200]));
    let common = builder.rng.chance(1, 2).then(|| any_fault(builder));
    for node in nodes {
        let at_ms = from_ms + builder.rng.below(spread_ms);
        let fault = common.unwrap_or_else(|| any_fault(builder));
        inject(builder, node, at_ms, fault);
    }
}

/// Lets a copy fetch its history from slow stores. Meanwhile it stops briefly or fails in another way, or the
/// operator deletes readings while the replies are on their way.
pub(super) fn during_repair(builder: &mut ArchiveBuilder<'_>) {
    let (node, at_ms, extra_ms) = (builder.any_node(), builder.any_time(3_500), builder.pick(&[150, 700]));
    let others = Vec::from_iter(builder.nodes.iter().copied().filter(|other| *other != node));
    let (later_ms, variant) = (at_ms + builder.rng.between(500, 2_000), builder.rng.below(5));
    let slow = if variant < 2 { &others[..others.len().min(1)] } else { &others[..] };
    for &other in slow {
        builder.fault(
            at_ms,
            3_400,
            FaultKind::ArchiveStore { node: other, fault: StoreFault::Slow { extra_ms } },
        );
    }
    inject(builder, node, at_ms, StoreFault::Vanish);
    match (variant, slow) {
        (..2, &[from]) => {
            builder.fault(at_ms, 3_400, FaultKind::PeerLatency { from, to: node, extra_ms: 700 });
            builder.command(
                later_ms,
                ArchiveCommand::Delete { filter: FIRST_FILTER.to_owned(), age_max_ms: None },
            );
        }
        (2 | 3, _) => {
            builder.fault(
                later_ms,
                600,
                FaultKind::ArchiveStore { node, fault: StoreFault::Fill { bytes: -1_000 } },
            );
        }
        _ => {
            let fault = any_fault(builder);
            inject(builder, node, later_ms, fault);
        }
    }
}

/// Restores a backup after the loss of all files, or after a mistaken deletion.
pub(super) fn restore_after_loss(builder: &mut ArchiveBuilder<'_>) {
    let at_ms = builder.any_time(3_500);
    builder.command(at_ms, ArchiveCommand::Backup);
    if builder.rng.chance(2, 3) {
        for node in builder.nodes.clone() {
            inject(builder, node, at_ms + 1_000, StoreFault::Vanish);
        }
    } else {
        let filter = FIRST_FILTER.to_owned();
        builder.command(at_ms + 1_000, ArchiveCommand::Delete { filter: filter.clone(), age_max_ms: None });
        builder.command(at_ms + 1_800, ArchiveCommand::Undelete(filter));
    }
    let restore_ms = at_ms + builder.rng.between(2_000, 3_300);
    builder.command(restore_ms, ArchiveCommand::Restore);
}

fn any_fault(builder: &mut ArchiveBuilder<'_>) -> StoreFault {
    let (extra_ms, rows) = (builder.pick(&[20, 150, 700]), builder.pick(&[1, 1, 3, 20]));
    // The copy stops after a few readings, stops at once, or cannot even store its queue.
    let bytes = builder.pick(&[2_000, 300, 0, -1_000, -(60 << 20)]);
    builder.pick(&[
        StoreFault::Slow { extra_ms },
        StoreFault::Hang,
        StoreFault::Fail,
        StoreFault::Fill { bytes },
        StoreFault::LoseSyncs,
        StoreFault::DamageRows(rows),
        StoreFault::HideRows(rows),
        StoreFault::Vanish,
        StoreFault::OlderCopy,
    ])
}

/// Adds a fault, together with the events that give it an effect.
fn inject(builder: &mut ArchiveBuilder<'_>, node: NodeId, at_ms: u64, fault: StoreFault) {
    let mut length_ms: u64 = builder.pick(&[300, 1_000, 2_000, 3_500]);
    match fault {
        StoreFault::DamageRows(_) | StoreFault::HideRows(_) => {
            // An export merges the rows, and a later one reads them.
            let delay_ms = builder.pick(&[1, 100, 1_000]);
            builder.export_at(at_ms - 500, node);
            builder.export_at(at_ms + delay_ms, node);
            length_ms = 0;
        }
        StoreFault::Vanish => length_ms = 0,
        StoreFault::LoseSyncs => {
            let (power_ms, down_ms) =
                ((at_ms + length_ms).min(builder.period.max - 300), builder.pick(&[50, 600]));
            builder.fault(power_ms, down_ms, FaultKind::PowerLoss { node });
            length_ms += 20;
        }
        _ => {}
    }
    builder.fault(at_ms, length_ms, FaultKind::ArchiveStore { node, fault });
}
