//! Counts the lost messages that a restore of the surviving disk recovers after two of three nodes are lost.

use crate::study::experiment::{percent, round};
use crate::study::sweep::SweepPoint;
use broker_core::ids::NodeId;
use serde_json::{Value, json};
use sim::history::{BackupEvent, ClientIndex, EventKind, History, MessageId, Packet};
use sim::scenario::FaultKind;

const SALVAGE: FaultKind =
    FaultKind::Salvage { nodes: 3, shards: 16, replicas: 3, directories: 1, power: false, damaged_bytes: 0 };

/// Returns the totals as a row of the report's data. The seed selects the salvaged disk, so only about a
/// third of the `seeds` count: those that select the survivor's.
pub(super) fn measure(point: &SweepPoint, seeds: u64, done: &mut dyn FnMut()) -> Result<Value, String> {
    let (mut runs, mut lost, mut recovered) = (0_u64, 0, 0);
    for seed in 0..seeds {
        let mut experiment = point.experiment(seed);
        experiment.scenario.fault(experiment.end_ms, experiment.end_ms, SALVAGE);
        let (outcome, measurements) = experiment.simulate()?;
        done();
        let is_lost = |node| {
            experiment.scenario.faults.iter().any(|it| it.kind == FaultKind::PermanentFailure { node })
        };
        let survivor = experiment.map.nodes().find(|node| !is_lost(*node)).ok_or("no node survives")?;
        let Some(restored) = restore_of(survivor, &outcome.history)?.cloned() else { continue };
        runs += 1;
        for (publisher, log) in (0..).map(ClientIndex).zip(experiment.observe(outcome, measurements).clients)
        {
            for (number, message) in (0..).zip(&log.messages) {
                // A message of the warm-up can precede its subscription.
                if message.produced.and(message.accepted).is_some() && message.arrivals.is_empty() {
                    lost += 1;
                    recovered += u64::from(is_delivered(&restored, MessageId { publisher, number }));
                }
            }
        }
    }
    let share = percent(recovered, lost).ok_or("no restore had a lost message to recover; use more seeds")?;
    Ok(json!({
        "architecture": point.parameter("architecture"), "runs": runs, "lost": lost, "recovered": recovered,
        "recovered_percent": round(share),
    }))
}

/// The history of the restored cluster, or `None` if the disk of a lost node was salvaged.
fn restore_of(survivor: NodeId, history: &History) -> Result<Option<&History>, String> {
    for record in &history.records {
        match &record.kind {
            EventKind::Backup(BackupEvent::Salvaged(report)) if report.directories != [survivor] => {
                return Ok(None);
            }
            EventKind::Backup(BackupEvent::Failed(error)) => {
                return Err(format!("the salvage failed: {error}"));
            }
            EventKind::Backup(BackupEvent::Restored(run)) => return Ok(Some(&run.history)),
            _ => {}
        }
    }
    Err("the run ended before the restore".to_owned())
}

fn is_delivered(history: &History, tag: MessageId) -> bool {
    history.records.iter().any(|record| match &record.kind {
        EventKind::Received { packet, .. } => {
            matches!(packet, Packet::Publish(publish) if publish.tag() == Some(tag))
        }
        _ => false,
    })
}
