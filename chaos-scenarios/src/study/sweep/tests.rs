use super::{Axis, RunSource, SweepPlan, SweepPoint, SweepRun};
use crate::study::experiment::plot::AxisScale;
use crate::study::experiment::{Experiment, Metric, RunMetrics, RunSample, calibrated_costs};
use sim::scenario::Architecture;

const SITE: &str = "nodes = 3\nseconds = 6\n\
                    [[clients]]\nname = 'sensor'\ncount = 3\npublish = 'lab/{n}'\nevery_s = 0.2\n\
                    [[clients]]\nname = 'logger'\ncount = 1\nsubscribe = ['lab/#']\n";
const SCENARIO: &str = "nodes = 3\nduration = '8s'\n\
                        [[client]]\nname = 'logger'\nsubscribe = 'lab/#'\nnodes = 2\n\
                        [[client]]\nname = 'sensor'\npublish = ['lab/a', 'lab/b', 'lab/c', 'other']\n\
                        nodes = 3\nwill.topic = 'lab/will'\n";
const POWER_LOSS: &str = "[[fault]]\nkind = 'power-loss'\nnode = 1\nat = '1s'\nfor = '6s'\n";

pub(crate) fn plan(text: &str, axes: &[&str]) -> Result<SweepPlan, String> {
    let axes = axes.iter().copied().map(Axis::parse).collect::<Result<Vec<_>, _>>()?;
    let mut plan = SweepPlan::default();
    plan.add("lab.toml".as_ref(), text, &axes, calibrated_costs())?;
    Ok(plan)
}

pub(super) fn simulate(point: &SweepPoint, seed: u64) -> RunMetrics {
    point.measure(seed, &[], Experiment::run).expect("the run ends")
}

fn only(sample: RunSample) -> RunMetrics {
    RunMetrics { sample, ..RunMetrics::default() }
}

pub(crate) fn measured(text: &str, axes: &[&str], metric: Metric) -> Vec<f64> {
    let points = plan(text, axes).expect("the sweep is valid").points;
    points.iter().map(|point| simulate(point, 1).sample[&metric]).collect()
}

#[test]
fn the_common_keys_affect_both_kinds_of_file() {
    for text in [SITE, SCENARIO] {
        for axis in ["delay=0ms,25ms", "loss=0,20"] {
            let p99 = measured(text, &[axis], Metric::P99Ms);
            assert!(p99[0] < 50.0 && p99[1] > 50.0, "{axis}: {p99:?}");
        }
        let points =
            plan(text, &["architecture=ownership,routes", "replicas=2", "shards=7"]).expect("valid").points;
        assert_eq!(
            points[0].experiment(0).scenario.architecture,
            Architecture::Ownership { shards: 7, replicas: 2 }
        );
        assert!(!points[1].experiment(0).scenario.has_leaders());
    }
}

#[test]
fn the_election_timeout_bounds_a_failover() {
    let axes = [
        "election_timeout=500ms,4s",
        "client.sensor.count=16",
        "client.sensor.every=500ms",
        "client.sensor.publish=lab/{n}",
    ];
    let delays = measured(&format!("{SCENARIO}{POWER_LOSS}"), &axes, Metric::LongestDelayMs);
    assert!(delays[0] < 2_000.0 && delays[1] > 2_500.0, "{delays:?}");
}

#[test]
fn only_subscribed_topics_can_be_lost() {
    let lost =
        measured(&format!("{SCENARIO}{POWER_LOSS}"), &["architecture=ownership,tree"], Metric::LostPercent);
    assert!(lost[0] == 0.0 && lost[1] > 20.0, "{lost:?}");
    let changing = plan(SCENARIO, &["client.logger.weights.unsubscribe=1"]).expect("valid");
    assert!(changing.warnings().iter().any(|warning| warning.contains("loss is not measured")));
    assert!(!simulate(&changing.points[0], 0).sample.contains_key(&Metric::LostPercent));
}

#[test]
fn misleading_figures_come_with_a_warning() {
    let run = |text: &str, axis: &str| {
        let plan = plan(text, &[axis]).expect("valid");
        let mut results = plan.empty_results("");
        results.runs.push(SweepRun::new((0, 1, RunSource::Simulated), Ok(simulate(&plan.points[0], 1))));
        (results.legend(&[]), results.runs.remove(0).metrics)
    };
    assert!(!run(SITE, "loss=0").0.contains("Warning"));
    let (legend, metrics) = run(&SITE.replace("lab/#", "Lab/#"), "loss=0");
    assert!(legend.contains("no message arrived"), "{legend}");
    assert!(!metrics.contains_key(&Metric::UndeliveredPercent), "{metrics:?}");
    let (_, metrics) = run(SITE, "loss=100");
    assert!(metrics[&Metric::OutageMs] > 5_000.0, "{metrics:?}");
}

#[test]
fn a_mean_of_only_some_runs_comes_with_a_warning() {
    let mut results = plan(SITE, &["loss=0,40"]).expect("valid").empty_results("");
    let (with, without) = (RunSample::from([(Metric::LostPercent, 0.0)]), RunSample::new());
    for (point, seed, sample) in [(0, 0, &without), (1, 0, &with), (1, 1, &without)] {
        results.runs.push(SweepRun::new((point, seed, RunSource::Simulated), Ok(only(sample.clone()))));
    }
    let legend = results.legend(&[Metric::LostPercent]);
    assert!(legend.contains("in 1 of 3 runs, lost_percent could not be measured"), "{legend}");
    assert!(legend.contains("loss=40") && !legend.contains("loss=0"), "{legend}");
}

#[test]
fn links_come_up_at_the_delay_of_a_satellite() {
    let axes = ["architecture=flooding,tree", "delay=300ms"];
    assert_eq!(measured(SITE, &axes, Metric::UndeliveredPercent), [0.0, 0.0]);
}

#[test]
fn seeds_vary_the_placement() {
    let point = plan(SITE, &["delay=50ms", "clients.sensor.count=1"]).expect("valid").points.remove(0);
    let medians: Vec<f64> = (0..6).map(|seed| simulate(&point, seed).sample[&Metric::P50Ms]).collect();
    assert!(medians.iter().any(|median| (median - medians[0]).abs() > 40.0), "{medians:?}");
}

#[test]
fn the_command_line_overrides_the_sweep_of_the_file() {
    let text = format!("{SITE}[vary]\nnodes = [5, 9]\nclients.sensor.qos = [0, 2]");
    let names: Vec<String> =
        plan(&text, &["nodes=2"]).expect("valid").points.into_iter().map(|it| it.name).collect();
    assert_eq!(names, [0, 2].map(|qos| format!("lab.toml, nodes=2, clients.sensor.qos={qos}")));
}

#[test]
fn an_invalid_combination_is_refused_with_its_values() {
    for (text, axis, why) in [
        (SITE, "nodes", "such as nodes=3,5,9"),
        (SITE, "nodes=", "empty"),
        (SITE, "nodes=3,3", "twice"),
        (SITE, "nodes=3,0", "lab.toml, nodes=0: nodes = 0 is not between"),
        (SITE, "replica=3", "also has the keys"),
        (SITE, "delay=25", "with a unit"),
        (SITE, "loss=101", "from 0 to 100"),
        (SITE, "election_timeout=450ms", "multiple of 100ms"),
        (SITE, "clients.probe.qos=1", "no [[clients]] has the name"),
        (SITE, "clients.*.profile=other", "unknown variant"),
        (SCENARIO, "client.sensor.evry=1s", "did you mean `every`"),
        (SCENARIO, "architecture=bridged", "needs a site file"),
        (SCENARIO, "seed=1,2", "--seeds"),
    ] {
        let Err(error) = plan(text, &[axis]) else { panic!("{axis} was accepted") };
        assert!(error.contains(why), "{axis}: {error}");
    }
}

#[test]
fn a_deeply_nested_key_is_refused() {
    let key = "a.".repeat(50_000) + "a";
    for result in [plan(SITE, &[&format!("{key}=1")]), plan(&format!("{SITE}\n[vary]\n'{key}' = [1]"), &[])] {
        let Err(error) = result else { panic!("the key was accepted") };
        assert!(error.contains("more than 16 parts"), "{error}");
    }
}

#[test]
fn all_outputs_show_real_runs_beside_simulated_ones() {
    let mut results = plan(SITE, &["delay=0ms,1.5s"]).expect("valid").empty_results("abc");
    for (seed, source, ms) in
        [(0, RunSource::Simulated, 59.0), (1, RunSource::Simulated, 61.0), (0, RunSource::Real, 50.0)]
    {
        results.runs.push(SweepRun::new((1, seed, source), Ok(only([(Metric::P99Ms, ms)].into()))));
    }
    results.runs.push(SweepRun::new((1, 1, RunSource::Real), Err("no, never".to_owned())));
    let table = results.markdown(&[]);
    assert!(table.contains("| 1.5s | p99_ms | 60±13 | 50 | +20 % | 2, 1 |"), "{table}");
    assert!(results.legend(&[]).contains("1 of 4 runs failed"));
    let csv = results.csv().expect("it is written to memory");
    for part in
        ["file,delay_ms,", "\nlab,1500,ownership,", ",0,real,abc,50,\n", ",1,real,abc,,\"no, never\"\n"]
    {
        assert!(csv.contains(part), "{part}: {csv}");
    }
    // The axis spans 0 to 80 ms, from y = 276 to y = 36.
    let svg = results.plot(&[Metric::P99Ms], AxisScale::Linear).expect("it was measured");
    assert!(svg.contains(" 135.0V57.0") && svg.contains(">real<"), "{svg}");
    assert!(results.plot(&[Metric::P50Ms], AxisScale::Linear).is_err());
}

#[test]
fn seeds_move_the_clients_of_a_scenario_file_unless_it_names_their_nodes() {
    let first_nodes = |text: &str| {
        let point = plan(text, &[]).expect("valid").points.remove(0);
        std::collections::BTreeSet::from_iter(
            (0..3).map(|seed| point.experiment(seed).scenario.clients[0].nodes[0].0),
        )
    };
    assert_eq!(first_nodes(SCENARIO), [2].into());
    assert_eq!(first_nodes(&SCENARIO.replace("nodes = 2\n", "")), [1, 2, 3].into());
}

#[test]
fn a_subscriber_that_disconnects_keeps_its_session() {
    let axes = ["client.logger.weights.disconnect=1", "client.logger.every=100ms"];
    assert_eq!(measured(SCENARIO, &axes, Metric::LostPercent), [0.0]);
}

#[test]
fn messages_are_missed_after_suback_only_with_asynchronous_route_propagation() {
    let mut points = SweepPlan::of_comparison(true, calibrated_costs()).expect("the file is valid").points;
    points.retain(|point| point.parameter("warm_up").is_some());
    let missed = |name| {
        let point = points.iter().find(|point| point.parameter("architecture") == Some(name)).expect(name);
        (0..3).map(|seed| simulate(point, seed).sample[&Metric::LostQos0Percent]).sum::<f64>()
    };
    assert!(missed("routes") > 0.0);
    assert_eq!((missed("flooding"), missed("ownership")), (0.0, 0.0));
}

#[test]
fn nothing_is_lost_or_duplicated_without_faults() {
    for point in plan(SITE, &["architecture=all,bridged"]).expect("valid").points {
        let sample = simulate(&point, 0).sample;
        let harm =
            [Metric::UndeliveredPercent, Metric::DuplicatedOrReorderedPercent].map(|metric| sample[&metric]);
        assert_eq!(harm, [0.0; 2], "{}", point.name);
    }
}

#[test]
fn a_flood_costs_a_message_and_its_answer_for_each_other_node() {
    let frames = measured(SITE, &["architecture=flooding"], Metric::FramesPerMessage)[0];
    assert!((3.9..5.5).contains(&frames), "{frames}");
}

#[test]
fn a_partition_loses_what_is_forwarded_from_memory_only() {
    let axes = ["architecture=flooding-memory,flooding", "fault=isolate", "duration=30s"];
    let lost = measured(SITE, &axes, Metric::LostPercent);
    assert!(lost[0] > 0.0 && lost[1] == 0.0, "{lost:?}");
}
