//! The command line of `chaos`.

use chaos_scenarios::architectures;
use chaos_scenarios::engines::{Engine, apart};
use chaos_scenarios::seeded_bugs::SeededBug;
use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgAction, Command, value_parser};
use clap_complete::Shell;
use std::path::PathBuf;

/// The width of help texts in characters, however wide the terminal is.
const HELP_WIDTH: usize = 100;

pub(crate) fn command() -> Command {
    Command::new("chaos")
        .max_term_width(HELP_WIDTH)
        .version(env!("CARGO_PKG_VERSION"))
        .about("Breaks the broker on purpose and checks its promises. The same seed gives the same run")
        .after_help(
            "Examples:\n  chaos run --seeds 2000                break one node in 2,000 ways\n  \
             chaos run --cluster --seeds 1000      break clusters\n  \
             chaos run plant.toml --seeds 1000     run your own scenario file\n  \
             chaos replay qos2-replay 5            make one run again\n  \
             chaos shrink qos2-replay 5            make a run that fails small, and explain it\n\n\
             Exit status: 0 all promises hold, 1 one is violated, 2 wrong use, 3 something stays stuck after everything \
             healed, 4 the broker panicked, 5 a run was not deterministic.",
        )
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(Command::new("list").about("Lists the scenarios"))
        .subcommand(run())
        .subcommand(merge())
        .subcommand(replay())
        .subcommand(shrink())
        .subcommand(why())
        .subcommand(compare())
        .subcommand(failover())
        .subcommand(torture())
        .subcommand(perform())
        .subcommand(
            Command::new("completions")
                .about("Prints a script that has your shell complete commands and options")
                .arg(Arg::new("shell").value_name("SHELL").required(true).value_parser(value_parser!(Shell)).help("Your shell")),
        )
}

fn story(name: &'static str) -> Arg {
    Arg::new(name).value_name("SCENARIO").help("A name from `chaos list`")
}

/// A scenario and its seed, or a file that holds a run.
fn a_run() -> [Arg; 2] {
    let seed = Arg::new("seed").value_name("SEED").value_parser(value_parser!(u64));
    [
        story("scenario")
            .value_name("SCENARIO|FILE")
            .required(true)
            .help("A name from `chaos list`, a scenario file in TOML, or a run.json from `chaos shrink`"),
        seed.help("The seed [default for a file: its own]"),
    ]
}

fn number(name: &'static str, value: &'static str) -> Arg {
    Arg::new(name).long(name).value_name(value).value_parser(value_parser!(u64))
}

fn flag(name: &'static str) -> Arg {
    Arg::new(name).long(name).action(ArgAction::SetTrue)
}

fn file(name: &'static str) -> Arg {
    Arg::new(name).long(name).value_name("FILE")
}

fn engine() -> Arg {
    Arg::new("engine")
        .long("engine")
        .value_name("ENGINE")
        .default_value(Engine::Des.name())
        .value_parser(PossibleValuesParser::new(Engine::ALL.map(Engine::name)))
        .help("What runs the nodes: the simulator, the production runtime on a simulated network, or real processes")
}

fn quorate() -> Arg {
    Arg::new("quorate")
        .long("quorate")
        .value_name("PATH")
        .value_parser(value_parser!(PathBuf))
        .help("The program for the engine `process` [default: the one beside this program]")
}

fn mistake() -> Arg {
    Arg::new("mistake")
        .long("mistake")
        .value_name("MISTAKE")
        .value_parser(PossibleValuesParser::new(SeededBug::ALL.map(SeededBug::name)))
        .help("Plants this mistake in every node, to see how it is found; `none` removes the one in a file")
}

fn jobs() -> Arg {
    number("jobs", "J")
        .help("Runs at the same time [default: one for each core; 4 with the engine `process`]")
}

fn run() -> Command {
    Command::new("run")
        .about("Runs many seeds and judges each run")
        .next_help_heading("What to run")
        .arg(
            Arg::new("file")
                .value_name("FILE")
                .conflicts_with_all(["scenario", "cluster", "architecture"])
                .help("A scenario file in TOML; see docs/reference/scenario-files.md"),
        )
        .arg(
            story("scenario").long("scenario").help("Only this scenario [default: all of one node, in turn]"),
        )
        .arg(flag("cluster").conflicts_with("scenario").help("All scenarios of several nodes"))
        .arg(
            Arg::new("architecture")
                .long("architecture")
                .value_name("NAME")
                .conflicts_with_all(["scenario", "cluster"])
                .value_parser(PossibleValuesParser::new(
                    architectures::ALL.map(|architecture| architecture.name),
                ))
                .help("All scenarios of this architecture"),
        )
        .args([engine(), quorate(), mistake()])
        .next_help_heading("How much")
        .arg(number("seeds", "N").default_value("2000").help("How many seeds"))
        .arg(number("minutes", "M").conflicts_with("seeds").help(
            "Begin new runs for so many minutes, with an engine other than `des` [default of `process`: 5]",
        ))
        .arg(number("from", "SEED").default_value("0").help("The first seed"))
        .arg(jobs())
        .arg(
            flag("until-failure").help(
                "Stop at the first seed that fails; seeds that are known to have failed once are left out",
            ),
        )
        .arg(number("until-plateau", "N").conflicts_with("pieces").help(
            "Go on until N more runs bring nothing new: no situation, packet, or fault during something else",
        ))
        .arg(
            Arg::new("shard")
                .long("shard")
                .value_name("I/N")
                .value_parser(super::part::parse_shard)
                .help("Run one of N equal parts; `chaos merge` puts their --json files together"),
        )
        .next_help_heading("Results")
        .args(forms())
        .arg(
            Arg::new("pieces")
                .long("pieces")
                .value_name("DIR")
                .conflicts_with("until-failure")
                .help("Save checkpoints in DIR, and resume from them after an interruption"),
        )
        .arg(
            number("piece-size", "N")
                .value_parser(value_parser!(u64).range(1..))
                .requires("pieces")
                .help("Runs in each checkpoint [default: 1000]"),
        )
        .arg(flag("batch").requires("json").help(
            "For job schedulers: exit with 0 if the part is complete, even if runs failed, and with 75 if it was interrupted",
        ))
}

/// The options that select the forms of a summary.
fn forms() -> [Arg; 4] {
    [
        file("json").help("Also write the summary, with all findings, to FILE"),
        file("markdown").help("Also write the summary as a page of Markdown to FILE"),
        file("junit").help("Also write the summary to FILE for CI systems (JUnit's XML)"),
        flag("coverage").help("Also print which faults struck during what, and which packets were sent"),
    ]
}

fn merge() -> Command {
    Command::new("merge")
        .about("Verifies and combines the parts of a campaign (`chaos run --shard I/N --json FILE`)")
        .arg(Arg::new("files").value_name("FILE").required(true).num_args(1..).help("Their files"))
        .arg(flag("partial").help("Report the runs so far, although parts are missing or were interrupted"))
        .arg(engine().help("The engine of the parts, for files of older versions that do not record it"))
        .args(forms())
}

fn perform() -> Command {
    let seed =
        Arg::new("seed").value_name("SEED").required(true).value_parser(value_parser!(u64)).help("The seed");
    Command::new(apart::SUBCOMMAND)
        .about("One run in this process, told to the process that started it")
        .hide(true)
        .args([story("scenario").required(true), seed, engine(), quorate(), flag("lines")])
}

fn replay() -> Command {
    Command::new("replay")
        .about("Makes one run again, twice, compares the two, and says what happened")
        .args(a_run())
        .args([engine(), quorate(), mistake()])
        .arg(flag("history").help("Print every record of the history"))
        .arg(flag("payloads").requires("history").help("Print payloads in full length there"))
        .arg(flag("strict").help("Judge by all promises, even those that the architecture cannot keep"))
        .arg(file("timeline").help("Also write the run as a page for a browser to FILE"))
        .arg(
            Arg::new("until")
                .long("until")
                .value_name("SECONDS")
                .value_parser(value_parser!(f64))
                .conflicts_with_all(["history", "timeline"])
                .help("Stop at this simulated time; what is due by then is not judged"),
        )
        .arg(
            Arg::new("dump")
                .long("dump")
                .value_name("NODE[.SHARD]")
                .conflicts_with_all(["history", "timeline"])
                .help("Print what this node holds in the end, of all shards or of one"),
        )
        .arg(
            flag("step")
                .conflicts_with_all(["history", "timeline", "dump"])
                .help("Go through the history record by record; type ? for what you can do there"),
        )
}

fn shrink() -> Command {
    Command::new("shrink")
        .about("Makes a run that fails small, and explains it")
        .args(a_run())
        .args([mistake(), jobs()])
        .arg(Arg::new("out").long("out").value_name("DIR").value_parser(value_parser!(PathBuf)).help(
            "The folder for run.toml, run.json, report.txt and timeline.html [default: target/findings/SCENARIO-SEED]",
        ))
}

fn why() -> Command {
    Command::new("why")
        .about("Finds the moment that decides a failure, by giving chance another seed from different moments on")
        .args(a_run())
        .args([mistake(), jobs()])
        .arg(number("points", "N").default_value("10").help("How many moments to try, in two rounds"))
        .arg(number("runs", "N").default_value("20").help("How many runs from each"))
}

fn torture() -> Command {
    Command::new("torture")
        .about("Breaks another MQTT broker, and judges what its clients saw")
        .arg(
            Arg::new("recipe")
                .value_name("RECIPE")
                .required(true)
                .help("A broker that is known (mosquitto, mosquitto-careful, rmqtt, rmqtt-cluster, rumqttd), or a file that says how to start one"),
        )
        .arg(
            story("scenario")
                .long("scenario")
                .help("Only this one [default: those that any broker can be told, in turn]"),
        )
        .arg(
            number("seeds", "N")
                .default_value("16")
                .help("How many seeds, each with its faults and without any"),
        )
        .arg(number("from", "SEED").default_value("0").help("The first seed"))
        .arg(number("jobs", "J").help("Runs at the same time [default: 6, which mostly wait]"))
        .arg(file("markdown").help("Also write the report to FILE"))
        .arg(file("histories").value_name("DIR").help("Also write everything that clients saw to DIR, a file for each run"))
}

fn compare() -> Command {
    Command::new("compare")
        .about("Compares architectures under the same clients and faults")
        .next_help_heading("Your deployment")
        .arg(
            file("deployment")
                .action(ArgAction::Append)
                .value_parser(value_parser!(PathBuf))
                .conflicts_with_all(["quick", "seeds", "data"])
                .help("Simulate the nodes and clients that FILE describes; can be repeated"),
        )
        .arg(
            number("clients", "N")
                .value_delimiter(',')
                .action(ArgAction::Append)
                .requires("deployment")
                .help("With so many clients, of each kind in proportion; several numbers with commas between them"),
        )
        .arg(
            Arg::new("architecture")
                .long("architecture")
                .value_name("NAME")
                .action(ArgAction::Append)
                .requires("deployment")
                .value_parser(PossibleValuesParser::new(
                    architectures::ALL.map(|architecture| architecture.name),
                ))
                .help("Only this architecture; can be repeated"),
        )
        .arg(number("seed", "SEED").requires("deployment").help("What chance does [default: 0]"))
        .next_help_heading("How much")
        .arg(flag("quick").help("Only what answers the main questions"))
        .arg(number("seeds", "N").default_value("8").help("Runs of each combination"))
        .arg(jobs())
        .arg(
            file("data")
                .conflicts_with_all(["quick", "json"])
                .help("Take the figures of FILE, which --json wrote, instead of measuring"),
        )
        .arg(file("json").help("Also write the figures to FILE"))
        .arg(file("markdown").help("Also write the tables to FILE, as Markdown"))
        .arg(file("html").help("Also write a page with charts to FILE"))
        .arg(file("plot").help("Also draw how the figures grow with --clients to FILE, as SVG"))
}

fn failover() -> Command {
    Command::new("failover")
        .about("Kills leaders of shards, and measures how long clients wait, in simulated time")
        .arg(number("seeds", "N").default_value("200").help("How many seeds, each with one crash"))
        .arg(number("from", "SEED").default_value("0").help("The first seed"))
}
