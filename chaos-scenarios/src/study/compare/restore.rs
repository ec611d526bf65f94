//! Counts the lost messages that a restore of the surviving disk recovers after two of three nodes are lost.

use super::scenario::{self, END_MS, PublisherWorkload};
use super::{BASELINE, ComparisonCell};
use crate::study::experiment::{ComparedArchitecture, CpuCosts, FaultClass, percent, round};
use broker_core::ids::NodeId;
use serde_json::{Value, json};
use sim::RunOptions;
use sim::history::{BackupEvent, EventKind, History, MessageId, Packet};
use sim::scenario::FaultKind;

const ARCHITECTURE: &str = "ownership";
const SURVIVOR: NodeId = NodeId(3);
const SALVAGE: FaultKind =
    FaultKind::Salvage { nodes: 3, shards: 16, replicas: 3, directories: 1, power: false, damaged_bytes: 0 };

/// Returns the totals as a row of the report's data. The seed selects the salvaged disk, so only about a
/// third of the `seeds` count: those that select the survivor's.
pub(crate) fn measure(costs_us: CpuCosts, seeds: u64, done: &mut dyn FnMut()) -> Result<Value, String> {
    let architecture = ComparedArchitecture::named(ARCHITECTURE)?.0;
    let setting = ComparisonCell { architecture, fault: FaultClass::TwoNodesLost, ..BASELINE };
    let (mut runs, mut lost, mut recovered) = (0_u64, 0, 0);
    for seed in 0..seeds {
        let (mut experiment, pairs) = scenario::build(setting, costs_us, seed, PublisherWorkload::Steady);
        experiment.scenario.fault(END_MS, END_MS, SALVAGE);
        let (outcome, _) =
            sim::run_measured(&experiment.scenario, &experiment.environment, RunOptions::default());
        done();
        if let Some(message) = outcome.crash {
            return Err(format!("restore, seed {seed}: {message}"));
        }
        let Some(restored) = restore_of_survivor(&outcome.history)? else { continue };
        let observation = experiment.run()?;
        runs += 1;
        for [publisher, _] in pairs {
            for (number, message) in (0..).zip(&observation.clients[publisher.index()].messages) {
                if message.accepted.is_some() && message.arrivals.is_empty() {
                    lost += 1;
                    recovered += u64::from(is_delivered(restored, MessageId { publisher, number }));
                }
            }
        }
    }
    let share = percent(recovered, lost).ok_or("no restore had a lost message to recover; use more seeds")?;
    Ok(json!({
        "architecture": ARCHITECTURE, "runs": runs, "lost": lost, "recovered": recovered,
        "recovered_percent": round(share),
    }))
}

/// The history of the restored cluster, or `None` if the disk of a lost node was salvaged.
fn restore_of_survivor(history: &History) -> Result<Option<&History>, String> {
    for record in &history.records {
        match &record.kind {
            EventKind::Backup(BackupEvent::Salvaged(report)) if report.directories != [SURVIVOR] => {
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
