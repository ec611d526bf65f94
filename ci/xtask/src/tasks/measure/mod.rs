//! `cargo xtask measure`: starts brokers on this host and compares them with `quorate bench`.

mod idle_clients;
mod testbed;

use super::Subcommand;
use crate::error::{Error, Result};
use crate::{args, cargo};
use std::num::NonZeroU32;
use testbed::{CLUSTER, STANDALONE, Testbed, addresses};

pub(super) const TASK: Subcommand = Subcommand { name: "measure", help: HELP, run };

const HELP: &str = "\
Measures the figures of docs/reference/performance.md with `quorate bench`.

Usage: ci/measure EXPERIMENT [NUMBER]

  cluster [ROUNDS]     one node, three nodes, and three RMQTT nodes, saturated (default: 3)
  slow [ROUNDS]        the same brokers at 500 messages per second (default: 15)
  connect [ROUNDS]     connections to one node, a bare tokio server and mosquitto (default: 15)
  idle [CLIENTS]       memory of one node and of three, with CLIENTS idle clients each (default: 16800)
  elections [MINUTES]  three saturated nodes; fails if a shard changes its leader (default: 60)

Needs an otherwise idle Linux host. RMQTT and mosquitto are skipped unless they are installed.
CI does not run this task, because timings are not tested.";

/// A function that runs one measurement. The `u32` is a command-line parameter, such as the number of rounds
/// or clients.
type Experiment = fn(&mut Testbed, u32) -> Result<()>;

fn run(args: &[String]) -> Result<()> {
    if let [flag, address, count] = args
        && flag == idle_clients::WORKER_FLAG
    {
        return idle_clients::run_worker(address, args::number("CLIENTS", count)?);
    }
    let (experiment, number) = parse(args)?;
    experiment(&mut Testbed::new(cargo::release_quorate().run()?)?, number)
}

fn parse(args: &[String]) -> Result<(Experiment, u32)> {
    let [name, number] = args::positional(args)?;
    let (experiment, unit, default): (Experiment, _, _) = match name {
        Some("cluster") => (cluster, "ROUNDS", 3),
        Some("slow") => (slow, "ROUNDS", 15),
        Some("connect") => (connect, "ROUNDS", 15),
        Some("idle") => (idle, "CLIENTS", 16_800),
        Some("elections") => (elections, "MINUTES", 60),
        _ => {
            return Err(Error::Usage(
                "expected cluster, slow, connect, idle or elections; see --help".into(),
            ));
        }
    };
    let number = number.map(|text| args::number::<NonZeroU32>(unit, text)).transpose()?;
    Ok((experiment, number.map_or(default, NonZeroU32::get)))
}

fn start_clusters(testbed: &mut Testbed) -> Result<()> {
    testbed.start_standalone()?;
    testbed.start_cluster("error")?;
    testbed.start_rmqtt_if_installed()
}

fn cluster(testbed: &mut Testbed, rounds: u32) -> Result<()> {
    start_clusters(testbed)?;
    for (workload, publishers, subscribers) in [("fan-in", 16, 1), ("fan-out", 1, 100), ("pairs", 8, 8)] {
        for qos in [1, 2] {
            testbed.compare(&format!(
                "--rounds {rounds} --seconds 2 --warm-up 1 --qos {qos} --workload {workload} \
                 --publishers {publishers} --subscribers {subscribers}"
            ))?;
        }
    }
    Ok(())
}

fn slow(testbed: &mut Testbed, rounds: u32) -> Result<()> {
    start_clusters(testbed)?;
    // Rounds are long because Linux counts CPU time in ticks of 10 ms, and one node uses only about four
    // ticks per second at this message rate.
    testbed.compare(&format!(
        "--rounds {rounds} --seconds 6 --warm-up 1 --publishers 8 --subscribers 8 --rate 500"
    ))
}

fn connect(testbed: &mut Testbed, rounds: u32) -> Result<()> {
    let baseline = cargo::release_bare_example().run()?;
    // The baseline server cannot deliver messages, so its readiness check only connects.
    testbed.probe_workload = "connect";
    testbed.start_standalone()?;
    testbed.start_baseline(&baseline)?;
    testbed.start_mosquitto_if_installed()?;
    [1, 25].into_iter().try_for_each(|clients| {
        testbed.compare(&format!(
            "--rounds {rounds} --seconds 1 --warm-up 0 --workload connect --publishers {clients}"
        ))
    })
}

fn idle(testbed: &mut Testbed, clients: u32) -> Result<()> {
    testbed.start_standalone()?;
    testbed.start_cluster("error")?;
    let hosts = [&[STANDALONE][..], &CLUSTER].concat();
    let before: Vec<i64> = hosts.iter().map(|host| testbed.resident_kib(host)).collect::<Result<_>>()?;
    let mut workers = Vec::new();
    for address in addresses(&hosts) {
        eprintln!("connecting {clients} clients to {address}");
        workers.push(idle_clients::WorkerProcess::start(&address, clients)?);
    }
    testbed.wait_until_serving(&CLUSTER)?;
    let clients = i64::from(clients);
    println!("The first node is standalone. The others are a cluster with {} clients.", 3 * clients);
    for (host, before) in hosts.iter().zip(before) {
        let after = testbed.resident_kib(host)?;
        println!(
            "{host}: {} MiB, {} bytes per local client",
            after / 1024,
            (after - before) * 1024 / clients
        );
    }
    Ok(())
}

fn elections(testbed: &mut Testbed, minutes: u32) -> Result<()> {
    testbed.start_cluster("error,shards=debug")?;
    let load = |seconds: u64| {
        let options = format!("--workload persistent --publishers 20 --subscribers 20 --seconds {seconds}");
        testbed.bench(&addresses(&CLUSTER), &options)
    };
    let leader_changes = || testbed.logs().map(|logs| logs.matches("leader known").count());
    eprintln!("warming up for one minute, while the members balance the shard leaders");
    load(60)?.run_quietly()?;
    let during_warm_up = leader_changes()?;
    load(u64::from(minutes) * 60)?.run()?;
    let afterwards = leader_changes()? - during_warm_up;
    println!(
        "The members logged {during_warm_up} leader changes during the warm-up, and {afterwards} after it."
    );
    match (during_warm_up, afterwards) {
        (0, _) => {
            Err(Error::Check("no `leader known` line was logged, so elections cannot be counted".into()))
        }
        (_, 0) => Ok(()),
        _ => Err(Error::Check("a shard changed its leader under load".into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_is_optional_and_positive() {
        let number = |line: &str| {
            let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            parse(&args).map(|(_, number)| number).map_err(|error| error.exit_code())
        };
        assert_eq!([number("idle"), number("slow 2")], [Ok(16_800), Ok(2)]);
        for invalid in ["", "fast", "slow 0", "slow two", "slow 1 2"] {
            assert_eq!(number(invalid), Err(2), "{invalid}");
        }
    }
}
