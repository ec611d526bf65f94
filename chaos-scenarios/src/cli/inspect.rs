//! `chaos replay --until`, `--dump` and `--step`: inspect a run at any time.

use super::print::{ignore_broken_pipe, print};
use crate::check::case::SimCase;
use crate::explain::labels::label;
use crate::explain::outline::{one_line, outline};
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::Instant;
use clap::Args;
use sim::history::{EventKind, Record};
use sim::{RunOptions, RunOutcome};
use std::io::{BufRead as _, Read as _, Write};

/// The number of records that are shown before the time at which the run stops.
const LAST_RECORDS: usize = 10;
const COMMAND_BYTES_MAX: u64 = 4_096;

const HELP: &str = "\
Enter           print the next record
N               print the next N records
N s             continue to the time N, in seconds
/TEXT           skip to the next record that contains TEXT
d NODE[.SHARD]  print the current state of a node
q               quit
";

#[derive(Args)]
pub(crate) struct InspectArgs {
    /// Stop at this simulated time, without checking the invariants
    #[arg(long, value_name = "SECONDS", conflicts_with_all = ["history", "timeline"])]
    until: Option<f64>,
    /// Print this node's final state, for all shards or for one
    #[arg(long, value_name = "NODE[.SHARD]", conflicts_with_all = ["history", "timeline"])]
    dump: Option<String>,
    /// Step through the history interactively; type ? for the commands
    #[arg(long, conflicts_with_all = ["history", "timeline", "dump"])]
    step: bool,
}

impl InspectArgs {
    pub(crate) fn is_requested(&self) -> bool {
        self.until.is_some() || self.dump.is_some() || self.step
    }
}

pub(crate) fn inspect(args: &InspectArgs, case: &SimCase) -> Result<u8, String> {
    let until = args.until.map(instant).transpose()?;
    if args.step {
        let outcome = case.perform(RunOptions { until, ..RunOptions::default() });
        return ignore_broken_pipe(step(case, &outcome, &mut std::io::stdout().lock())).map(|()| 0);
    }
    let outcome = case.perform(RunOptions { until, states: true, ..RunOptions::default() });
    let records = &outcome.history.records;
    let last = &records[records.len().saturating_sub(LAST_RECORDS)..];
    print(&last.iter().map(|record| line(case, record) + "\n").collect::<String>())?;
    if let Some(target) = &args.dump {
        print(&node_state(&outcome, target)?)?;
    }
    Ok(0)
}

fn instant(seconds: f64) -> Result<Instant, String> {
    match seconds {
        0.0..=1e6 => Ok(Instant::from_nanos((seconds * 1e9) as u64)),
        _ => Err(format!("{seconds} is not a valid time; give seconds from 0 to 1000000")),
    }
}

/// A record on one line, with prose in place of `Debug` text.
fn line(case: &SimCase, record: &Record) -> String {
    let (text, event) = (record.to_string(), record.kind.to_string());
    let readable = match &record.kind {
        EventKind::Broker { node, .. } => {
            let debug = event.split_once(" reports ").map_or(&event[..], |(_, debug)| debug);
            format!("node {node} reports {}", one_line(debug))
        }
        EventKind::FaultStarted { fault } | EventKind::FaultEnded { fault } => {
            let Some(fault) = case.scenario.faults.iter().find(|planned| planned.id == *fault) else {
                return text;
            };
            format!("{event}: {}", label(fault.kind.name()))
        }
        _ => return text,
    };
    text.strip_suffix(&event).unwrap_or_default().to_owned() + &readable
}

/// The state of a node at the end of `outcome`. `target` is `NODE` or `NODE.SHARD`.
fn node_state(outcome: &RunOutcome, target: &str) -> Result<String, String> {
    let wrong = || format!("'{target}' is not a node; write 2 for node 2, or 2.0 for its shard 0");
    let (node, shard) = target.split_once('.').map_or((target, None), |(node, shard)| (node, Some(shard)));
    let node = NodeId(node.parse().map_err(|_| wrong())?);
    let shard = match shard {
        Some(shard) => Some(ShardId(shard.parse().map_err(|_| wrong())?)),
        None => None,
    };
    let states = outcome.states.get(&node).ok_or_else(|| format!("there is no node {node} in this run"))?;
    let wanted = states.iter().filter(|(own, _)| shard.is_none_or(|shard| shard == **own));
    let text: String =
        wanted.map(|(shard, state)| format!("node {node}, shard {shard}:\n{}", outline(state))).collect();
    Ok(if text.is_empty() { format!("node {node} is down, or has no such shard\n") } else { text })
}

/// The next line of standard input, or `None` at its end.
fn read_command() -> Option<std::io::Result<String>> {
    let line = std::io::stdin().lock().take(COMMAND_BYTES_MAX + 1).lines().next()?;
    Some(line.and_then(|line| match line.len() as u64 > COMMAND_BYTES_MAX {
        true => {
            Err(std::io::Error::other(format!("a command exceeds the limit of {COMMAND_BYTES_MAX} bytes")))
        }
        false => Ok(line),
    }))
}

/// Steps through the records, with commands from standard input.
fn step(case: &SimCase, outcome: &RunOutcome, out: &mut impl Write) -> std::io::Result<()> {
    let records = &outcome.history.records;
    let mut next = 0_usize;
    out.write_all(HELP.as_bytes())?;
    for command in std::iter::from_fn(read_command) {
        let command = command?;
        let (word, rest) = command.trim().split_once(' ').unwrap_or((command.trim(), ""));
        let end = match (word, word.parse::<f64>()) {
            ("q", _) => return Ok(()),
            ("", _) => next + 1,
            ("d", _) => {
                let until = records.get(next.saturating_sub(1)).map(|record| record.at);
                let now = case.perform(RunOptions { until, states: true, ..RunOptions::default() });
                writeln!(out, "{}", node_state(&now, rest).unwrap_or_else(|error| error))?;
                continue;
            }
            (_, Ok(seconds)) if rest == "s" => match instant(seconds) {
                Ok(time) => records.partition_point(|record| record.at <= time),
                Err(error) => {
                    writeln!(out, "{error}")?;
                    continue;
                }
            },
            (_, Ok(count)) => next.saturating_add(count.max(0.0) as usize),
            _ if word.starts_with('/') => {
                let text = &command.trim()[1..];
                let found = records[next..].iter().position(|record| {
                    line(case, record).contains(text) || record.to_string().contains(text)
                });
                let Some(found) = found else {
                    writeln!(out, "no later record has '{text}'")?;
                    continue;
                };
                next += found;
                next + 1
            }
            _ => {
                out.write_all(HELP.as_bytes())?;
                continue;
            }
        };
        for record in records.iter().take(end).skip(next) {
            writeln!(out, "{}", line(case, record))?;
        }
        next = end.clamp(next, records.len());
        if next == records.len() {
            return writeln!(out, "end of the history");
        }
    }
    Ok(())
}
