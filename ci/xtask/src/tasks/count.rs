//! `cargo xtask count`: the cost of a delivered message in the core, counted by valgrind.

use crate::error::{Error, Result};
use crate::process::{self, CommandExt};
use crate::{args, cargo, files, markdown};
use std::path::Path;
use std::process::Command;

pub(super) const HELP: &str = "\
Counts the instructions, allocations and I/O per delivered message.

Usage: ci/count [--check]

Runs the core without sockets under valgrind, so every run gives the same numbers.
Prints the Markdown tables for ci/counts.md.

  --check   fail if the instructions exceed the figures in ci/counts.md by more than 10 %,
            if a batched durable message on three nodes exceeds its budget of instructions
            or allocations, if sparse traffic exceeds its budget of fsyncs, or if the
            instructions of a function grow faster than the load
            (`chaos check instructions/ARCHITECTURE`)";

const PAGE: &str = "ci/counts.md";

/// A traffic pattern of the `load` example.
struct TrafficPattern {
    argument: &'static str,
    /// The name of the traffic pattern in the table of [`PAGE`].
    label: &'static str,
    /// The number of traffic rounds in the shorter of the two measured runs. The longer run has three times
    /// as many.
    rounds: u32,
}

const PAIRS: TrafficPattern = TrafficPattern { argument: "point", label: "50 pairs", rounds: 20 };
const ONE_BY_ONE: TrafficPattern = TrafficPattern { argument: "single", label: "one by one", rounds: 20 };
const FAN_IN: TrafficPattern = TrafficPattern { argument: "fan-in", label: "fan-in 50:1", rounds: 20 };
const FAN_OUT: TrafficPattern = TrafficPattern { argument: "fan-out", label: "fan-out 1:50", rounds: 20 };
/// Traffic with a durable session. It has few rounds, because messages that go through the Raft log take
/// several times as long under valgrind.
const DURABLE: TrafficPattern =
    TrafficPattern { argument: "kept", label: "50 pairs and a durable session", rounds: 5 };
const DURABLE_PAIRS: TrafficPattern =
    TrafficPattern { argument: "durable-point", label: "durable, 50 pairs", rounds: 5 };
const DURABLE_ONE_BY_ONE: TrafficPattern =
    TrafficPattern { argument: "durable-single", label: "durable, one by one", rounds: 10 };
const DURABLE_FAN_OUT: TrafficPattern =
    TrafficPattern { argument: "durable-fan-out", label: "durable, fan-out 1:50", rounds: 10 };

struct LoadCase {
    nodes: u8,
    shape: TrafficPattern,
    qos: u8,
}

impl LoadCase {
    /// The most instructions and allocations that a message may take, whatever [`PAGE`] says.
    fn budget(&self) -> Option<[f64; 2]> {
        (self.nodes == 3 && self.shape.argument == DURABLE_PAIRS.argument).then_some([45_000.0, 20.0])
    }

    /// The first two table cells, which identify this measurement's row in [`PAGE`].
    fn key(&self) -> [String; 2] {
        [self.nodes.to_string(), format!("{}, QoS {}", self.shape.label, self.qos)]
    }
}

const CASES: [LoadCase; 18] = [
    LoadCase { nodes: 1, shape: PAIRS, qos: 0 },
    LoadCase { nodes: 1, shape: PAIRS, qos: 1 },
    LoadCase { nodes: 1, shape: ONE_BY_ONE, qos: 1 },
    LoadCase { nodes: 1, shape: FAN_IN, qos: 0 },
    LoadCase { nodes: 1, shape: FAN_IN, qos: 1 },
    LoadCase { nodes: 1, shape: FAN_OUT, qos: 0 },
    LoadCase { nodes: 1, shape: FAN_OUT, qos: 1 },
    LoadCase { nodes: 3, shape: PAIRS, qos: 0 },
    LoadCase { nodes: 3, shape: PAIRS, qos: 1 },
    LoadCase { nodes: 3, shape: ONE_BY_ONE, qos: 1 },
    LoadCase { nodes: 3, shape: FAN_OUT, qos: 1 },
    LoadCase { nodes: 3, shape: DURABLE, qos: 1 },
    LoadCase { nodes: 1, shape: DURABLE_PAIRS, qos: 1 },
    LoadCase { nodes: 1, shape: DURABLE_ONE_BY_ONE, qos: 1 },
    LoadCase { nodes: 1, shape: DURABLE_FAN_OUT, qos: 1 },
    LoadCase { nodes: 3, shape: DURABLE_PAIRS, qos: 1 },
    LoadCase { nodes: 3, shape: DURABLE_ONE_BY_ONE, qos: 1 },
    LoadCase { nodes: 3, shape: DURABLE_FAN_OUT, qos: 1 },
];

/// The architectures in which the instructions of every function must grow linearly with the load.
const LINEAR: [&str; 3] = ["ownership", "centralized", "routes"];

/// The kinds of traffic of `load sparse`, each with the most fsyncs that three nodes may take for it.
const FSYNC_BUDGETS: [(&str, f64); 3] = [
    ("a reading, at 2 a second", 4.0),
    ("connect, publish, disconnect", 6.0),
    ("the same with a durable session, a will and a subscription", 13.0),
];
/// A quorum needs two fsyncs. The margin allows for those that replace an fsync of the idle cluster.
const FSYNCS_MIN: f64 = 1.5;

/// Messages, frames, frame bytes, syncs, written bytes, instructions and allocations.
type CostCounters = [f64; 7];

pub(super) fn run(args: &[String]) -> Result<()> {
    if let Some(arg) = args.iter().find(|arg| *arg != "--check") {
        return Err(args::unexpected(arg));
    }
    let check = !args.is_empty();
    if !process::is_installed("valgrind") {
        return Err(Error::Usage("valgrind is not installed; ci/install installs it".to_owned()));
    }
    let load = cargo::load_example().run()?;
    let fsyncs = count_fsyncs(&load)?;
    println!("{}", fsync_table(fsyncs));
    if check {
        check_fsyncs(fsyncs)?;
    }
    let runs: Vec<(&LoadCase, u32)> =
        CASES.iter().flat_map(|case| [(case, case.shape.rounds), (case, 3 * case.shape.rounds)]).collect();
    let totals = process::parallel_map(&runs, |&(case, rounds)| {
        measure(&load, case, rounds, !check || case.budget().is_some())
    })?;
    let costs: Vec<CostCounters> = totals.chunks(2).map(|pair| per_message(pair[0], pair[1])).collect();
    if check {
        return compare_with_page(&costs).and_then(|()| check_budgets(&costs)).and_then(|()| check_growth());
    }
    print!("{}", table(&costs));
    Ok(())
}

fn count_fsyncs(load: &Path) -> Result<[f64; 3]> {
    let output = Command::new(load).arg("sparse").read()?;
    let counts: Option<Vec<f64>> = output.split_whitespace().map(number).collect();
    counts.and_then(|counts| counts.try_into().ok()).ok_or_else(|| {
        Error::format(load.display(), format!("expected three numbers, got '{}'", output.trim_end()))
    })
}

fn fsync_table(fsyncs: [f64; 3]) -> String {
    let mut out = "| sparse traffic | fsyncs of three nodes | budget |\n| --- | ---: | ---: |\n".to_owned();
    for ((label, budget), count) in FSYNC_BUDGETS.into_iter().zip(fsyncs) {
        out += &format!("| {label} | {count:.1} | {budget} |\n");
    }
    out
}

fn check_fsyncs(fsyncs: [f64; 3]) -> Result<()> {
    for ((label, budget), count) in FSYNC_BUDGETS.into_iter().zip(fsyncs) {
        if !(FSYNCS_MIN..=budget).contains(&count) {
            return Err(Error::Check(format!(
                "{label}: {count:.2} fsyncs, expected {FSYNCS_MIN} to {budget}; check which writes are \
                 urgent in `load sparse`"
            )));
        }
    }
    Ok(())
}

fn check_budgets(costs: &[CostCounters]) -> Result<()> {
    for (case, [.., instructions, allocations]) in CASES.iter().zip(costs) {
        if let Some([instructions_max, allocations_max]) = case.budget()
            && (*instructions > instructions_max || *allocations > allocations_max)
        {
            return Err(Error::Check(format!(
                "{}: {instructions:.0} instructions and {allocations:.1} allocations exceed the budget of \
                 {instructions_max} and {allocations_max}; profile the `load` example with callgrind",
                case.shape.label
            )));
        }
    }
    Ok(())
}

fn check_growth() -> Result<()> {
    let chaos = cargo::chaos().run()?;
    let check = |name: &&str| Command::new(&chaos).args(["check", &format!("instructions/{name}")]).run();
    process::parallel_map(&LINEAR, check).map(drop)
}

fn measure(load: &Path, case: &LoadCase, rounds: u32, count_allocations: bool) -> Result<CostCounters> {
    let workload =
        [case.shape.argument.to_owned(), case.qos.to_string(), rounds.to_string(), case.nodes.to_string()];
    let valgrind = |options: [&str; 2], label: &str| -> Result<(String, f64)> {
        let output = Command::new("valgrind").args(options).arg(load).args(&workload).capture()?.success()?;
        let count = number_after(label, &output.stderr).ok_or_else(|| {
            Error::format("valgrind", format!("no number after '{label}' in:\n{}", output.stderr))
        })?;
        Ok((output.stdout, count))
    };
    let (work, instructions) =
        valgrind(["--tool=callgrind", "--callgrind-out-file=/dev/null"], "Collected :")?;
    let allocations = if count_allocations {
        valgrind(["--tool=memcheck", "--leak-check=no"], "total heap usage:")?.1
    } else {
        0.0
    };
    let counters: Option<Vec<f64>> =
        work.split_whitespace().map(number).chain([Some(instructions), Some(allocations)]).collect();
    counters.and_then(|counters| counters.try_into().ok()).ok_or_else(|| {
        Error::format(load.display(), format!("expected five numbers, got '{}'", work.trim_end()))
    })
}

/// The cost per message: the difference between a long and a short run, divided by the difference in their
/// message counts. This cancels out the cost of start-up and connecting.
fn per_message(short: CostCounters, long: CostCounters) -> CostCounters {
    std::array::from_fn(|index| (long[index] - short[index]) / (long[0] - short[0]))
}

fn table(costs: &[CostCounters]) -> String {
    let mut out = "| nodes | | instructions | allocations | frames | bytes sent | syncs | bytes written |\n\
                   | --- | --- | ---: | ---: | ---: | ---: | ---: | ---: |\n"
        .to_owned();
    for (case, [_, frames, sent, syncs, written, instructions, allocations]) in CASES.iter().zip(costs) {
        let ([nodes, label], instructions) = (case.key(), with_separators(*instructions as u64));
        out += &format!(
            "| {nodes} | {label} | {instructions} | {allocations:.1} | {frames:.2} | {sent:.0} | \
             {syncs:.3} | {written:.0} |\n"
        );
    }
    out
}

fn with_separators(number: u64) -> String {
    match number {
        ..1_000 => number.to_string(),
        _ => format!("{},{:03}", with_separators(number / 1_000), number % 1_000),
    }
}

fn compare_with_page(costs: &[CostCounters]) -> Result<()> {
    let page = files::read(PAGE)?;
    let mut within_limit = true;
    for (case, [.., instructions, _]) in CASES.iter().zip(costs) {
        let (now, recorded) = (instructions.trunc(), recorded_instructions(&page, case)?);
        println!(
            "nodes {}, {}, QoS {}: {now} instructions per message, {recorded} documented",
            case.nodes, case.shape.argument, case.qos
        );
        within_limit &= now * 10.0 <= recorded * 11.0;
    }
    if within_limit {
        return Ok(());
    }
    Err(Error::Check(format!(
        "a message costs over 10 % more than {PAGE} says; find the cause, or update the figure there"
    )))
}

fn recorded_instructions(page: &str, case: &LoadCase) -> Result<f64> {
    let key = case.key();
    let row = page.lines().map(markdown::cells).find(|cells| cells.starts_with(&key));
    row.and_then(|cells| number(cells.get(2)?)).ok_or_else(|| {
        Error::format(PAGE, format!("no row | {} | with a number of instructions", key.join(" | ")))
    })
}

fn number_after(label: &str, text: &str) -> Option<f64> {
    number(text.split_once(label)?.1.split_whitespace().next()?)
}

/// Parses a number that may have thousands separators.
fn number(text: &str) -> Option<f64> {
    text.replace(',', "").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valgrind_summaries_are_parsed() {
        assert_eq!(number_after("Collected :", "==7== Events : Ir\n==7== Collected : 4711\n"), Some(4711.0));
        assert_eq!(
            number_after("total heap usage:", "==7== total heap usage: 12,345 allocs, 9 frees"),
            Some(12345.0)
        );
        assert_eq!(number_after("Collected :", "valgrind: no such file"), None);
    }

    #[test]
    fn either_counter_can_exceed_the_budget() {
        for (instructions, allocations, is_ok) in
            [(45e3, 20.0, true), (46e3, 20.0, false), (45e3, 20.1, false)]
        {
            let costs = [[1.0, 0.0, 0.0, 0.0, 0.0, instructions, allocations]; CASES.len()];
            assert_eq!(check_budgets(&costs).is_ok(), is_ok);
        }
    }

    #[test]
    fn fsyncs_must_lie_between_a_quorum_and_the_budget() {
        assert!(check_fsyncs([4.0, 6.0, 13.0]).is_ok());
        for fsyncs in [[4.1, 6.0, 13.0], [4.0, 6.1, 13.0], [4.0, 6.0, 13.1], [1.0, 6.0, 13.0]] {
            assert!(check_fsyncs(fsyncs).is_err(), "{fsyncs:?}");
        }
    }

    #[test]
    fn fixed_costs_cancel_out() {
        let costs =
            per_message([10.0, 0.0, 0.0, 0.0, 0.0, 1500.0, 25.0], [30.0, 0.0, 0.0, 0.0, 0.0, 2500.0, 35.0]);
        assert_eq!(costs[5..], [50.0, 0.5]);
    }

    #[test]
    fn the_printed_table_can_be_checked() {
        let table = table(&[[1.0, 0.5, 80.0, 0.25, 90.0, 1_002_030.0, 4.0]; CASES.len()]);
        assert!(table.contains("| 1,002,030 | 4.0 | 0.50 | 80 | 0.250 | 90 |"), "{table}");
        for case in &CASES {
            assert_eq!(recorded_instructions(&table, case).unwrap(), 1_002_030.0);
        }
    }

    #[test]
    fn the_page_has_a_figure_for_each_case() {
        let page = files::read(files::in_repository(PAGE)).unwrap();
        for case in &CASES {
            assert!(recorded_instructions(&page, case).unwrap() > 100.0);
        }
    }
}
