//! Sweeps of site files with a geography.

use super::tests::{measured, plan, simulate};
use super::{RunSource, SweepRun};
use crate::study::experiment::plot::AxisScale;
use crate::study::experiment::{Breakdown, Experiment, Metric, RunMetrics, SiteTraffic, calibrated_costs};
use std::collections::BTreeMap;

/// The site `far` is 40 ms from the others, which are 2 ms apart.
const SITES: &str = "architecture = 'routes'\nseconds = 6\nsites = ['far', 'a', 'b']\ndelay = '40ms'\n\
                     links = [{ between = ['a', 'b'], delay = '2ms' }]\n";
const PAIRS: &str = "[[clients]]\nname = 'sensor'\ncount = 12\npublish = 'lab/{n}'\nevery_s = 0.2\n\
                     [[clients]]\nname = 'reader'\ncount = 12\nsubscribe = ['lab/{n}']\n";
const FROM_A_TO_B: [&str; 2] = ["clients.sensor.site=a", "clients.reader.site=b"];

fn file() -> String {
    format!("{SITES}{PAIRS}")
}

fn from_a_to_b(axes: &[&str], metric: Metric) -> Vec<f64> {
    measured(&file(), &[&FROM_A_TO_B, axes].concat(), metric)
}

#[test]
fn a_message_takes_the_delay_of_its_path() {
    let axes = ["hub=far", "architecture=routes,tree,centralized,bridged"];
    let [routes, tree, central, bridged] = from_a_to_b(&axes, Metric::P50Ms)[..] else {
        panic!("four points")
    };
    assert!(routes < 12.0 && tree < 12.0, "the tree follows the costs: {routes}, {tree}");
    assert!((80.0..100.0).contains(&central) && (80.0..120.0).contains(&bridged), "{central}, {bridged}");
}

#[test]
fn a_narrow_or_lossy_link_slows_the_messages() {
    let p99 = from_a_to_b(&["links.0.kbit_per_s=10000,24"], Metric::P99Ms);
    assert!(p99[0] < 20.0 && p99[1] > 1_000.0, "{p99:?}");
    let busiest = from_a_to_b(&["links.0.kbit_per_s=24"], Metric::BusiestLinkPercent)[0];
    assert!((90.0..=102.0).contains(&busiest), "a link carries no more than its bandwidth: {busiest}");
    // The clients of a central broker lose packets too.
    let p99 = from_a_to_b(&["hub=a", "architecture=routes,centralized", "links.0.loss=0,10"], Metric::P99Ms);
    assert!(p99[0].max(p99[2]) < 20.0 && p99[1].min(p99[3]) > 150.0, "{p99:?}");
}

#[test]
fn a_narrow_link_slows_nodes_bridges_and_remote_clients_alike() {
    let axes = ["hub=b", "architecture=routes,bridged,centralized", "links.0.kbit_per_s=32"];
    for point in plan(&file(), &[&FROM_A_TO_B[..], &axes].concat()).expect("valid").points {
        let RunMetrics { sample, traffic, .. } = simulate(&point, 1);
        let carried = traffic.links.iter().find(|link| (link.from, link.to) == (1, 2)).expect("a leads to b");
        assert!((2.0..4.4).contains(&carried.kb_per_s.iter().sum::<f64>()), "{}: {carried:?}", point.name);
        assert!(sample[&Metric::P99Ms] > 1_000.0 && sample[&Metric::BusiestLinkPercent] > 95.0, "{sample:?}");
    }
}

#[test]
fn a_bridge_stays_on_the_link_to_its_hub_and_its_backlog_outlasts_a_lost_node() {
    let axes = [
        "architecture=bridged",
        "clusters=a:2+b/far:3",
        "links=[{ between = ['a', 'b'], delay = '2ms' }, { between = ['a', 'far'], kbit_per_s = 8 }]",
        "clients.sensor.site=far",
        "clients.reader.site=a",
        "clients.*.keep_alive=10s",
        "fault=permanent-failure",
        "fault_site=b",
    ];
    let point = plan(&file(), &axes).expect("valid").points.remove(0);
    for sample in (0..2).map(|seed| simulate(&point, seed).sample) {
        assert!(
            sample[&Metric::LongestDelayMs] > 60_000.0 && sample[&Metric::LostPercent] == 0.0,
            "{sample:?}"
        );
    }
}

#[test]
fn an_outage_repeats_on_its_schedule() {
    let axes = [
        "hub=b",
        "duration=20s",
        "links.0.outage={ for = '2s', every = '10s' }",
        "architecture=centralized,routes,bridged",
    ];
    for point in plan(&file(), &[&FROM_A_TO_B[..], &axes].concat()).expect("valid").points {
        let metrics = point.measure(0, &[Breakdown::Second], Experiment::run).expect("the run ends");
        let idle =
            metrics.parts[&Breakdown::Second].iter().filter(|(_, it)| it[&Metric::MissingReadings] > 30.0);
        let idle = Vec::from_iter(idle.map(|(second, _)| second.as_str()));
        let is_idle = |second| idle.contains(&second);
        assert!(
            ["5", "6", "15", "16"].map(is_idle) == [true; 4] && !["3", "10", "13"].into_iter().any(is_idle),
            "{idle:?}"
        );
        assert_eq!(metrics.sample[&Metric::UndeliveredPercent], 0.0, "{}", point.name);
    }
}

#[test]
fn clusters_can_span_sites_and_be_bridged_in_any_mix() {
    let axes = ["architecture=bridged", "clusters=a:2+b/far,far/a/b:3,a/far"];
    assert_eq!(from_a_to_b(&axes, Metric::Machines), [4.0, 5.0, 2.0]);
    assert_eq!(from_a_to_b(&axes, Metric::UndeliveredPercent), [0.0; 3]);
    // Only the second design sends the readings through `far`.
    let medians = from_a_to_b(&axes, Metric::P50Ms);
    assert!(medians[0].max(medians[2]) < 25.0 && medians[1] > 80.0, "{medians:?}");
    assert_eq!(from_a_to_b(&[axes[0], "sites.far.nodes=1"], Metric::Machines), [7.0]);
}

#[test]
fn a_bridge_carries_only_the_topics_that_are_wanted_beyond_it() {
    let axes = [&FROM_A_TO_B[..], &["architecture=bridged", "clusters=a+b/far"]].concat();
    let traffic = simulate(&plan(&file(), &axes).expect("valid").points[0], 1).traffic;
    assert!(traffic.links.iter().all(|link| link.to != 0 || link.kb_per_s[0] == 0.0), "{traffic:?}");
}

#[test]
fn results_can_be_divided_and_plotted_with_their_doubts() {
    let text =
        format!("{}[[clients]]\nname = 'remote'\nsite = 'far'\npublish = 'lab/0'\nevery = '100ms'\n", file());
    let plan = plan(&text, &[&FROM_A_TO_B[..], &["links.0.kbit_per_s=10000,24"]].concat()).expect("valid");
    let (mut results, all) =
        (plan.empty_results(""), [Breakdown::Group, Breakdown::Site, Breakdown::Percentile]);
    for (index, point) in plan.points.iter().enumerate() {
        results
            .runs
            .push(SweepRun::new((index, 0, RunSource::Simulated), point.measure(0, &all, Experiment::run)));
    }
    let medians = |by| {
        Vec::from_iter(
            results.split(by).expect("it was kept").runs.iter().map(|it| it.metrics[&Metric::P50Ms]),
        )
    };
    let (groups, sites) = (medians(Breakdown::Group), medians(Breakdown::Site));
    assert!(groups[0] < 12.0 && groups[2] > 40.0, "{groups:?}");
    assert_eq!([sites[0], sites[1], sites[2]], [groups[2], groups[0], groups[5]], "no client at b publishes");
    assert!(results.split(Breakdown::Second).expect_err("it was not kept").contains("--by second"));
    let svg = results.plot(&[Metric::P99Ms], AxisScale::Linear).expect("it was measured");
    assert!(
        ["0: bandwidth, kbit/s", "p99 latency, ms", "saturated"].iter().all(|it| svg.contains(it)),
        "{svg}"
    );
    assert_eq!(svg.matches("width=\"16.0\"").count(), 1, "only the narrow link is marked");
    let distribution =
        results.split(Breakdown::Percentile).and_then(|it| it.plot(&[Metric::LatencyMs], AxisScale::Linear));
    assert!(distribution.expect("it was kept").contains("stroke-dasharray=\"6 3\""));
}

#[test]
fn locality_sets_the_share_of_local_deliveries() {
    let local = measured(&file(), &["locality=0,50,100"], Metric::LocalPercent);
    assert!(local[0] == 0.0 && (45.0..55.0).contains(&local[1]) && local[2] == 100.0, "{local:?}");
    assert_eq!(measured(&file(), &["locality=100"], Metric::LinkDataKbPerS), [0.0]);
}

#[test]
fn every_architecture_has_its_traffic_on_the_links_that_it_uses() {
    let axes =
        [&FROM_A_TO_B[..], &["hub=far", "architecture=routes,centralized,bridged,single-log"]].concat();
    for (index, point) in plan(&file(), &axes).expect("valid").points.iter().enumerate() {
        let RunMetrics { sample, traffic, .. } = simulate(point, 1);
        let ends =
            |from: usize, to: usize| format!("{}>{}", traffic.sites[from].name, traffic.sites[to].name);
        let data: BTreeMap<_, _> =
            traffic.links.iter().map(|it| (ends(it.from, it.to), it.kb_per_s[0])).collect();
        // Each second has 60 messages of 64 bytes.
        let path: &[&str] = [&["a>b"][..], &["a>far", "far>b"], &["a>far", "far>b"], &[]][index];
        assert!(path.iter().all(|link| (3.8..12.0).contains(&data[*link])), "{}: {data:?}", point.name);
        assert!((sample[&Metric::LinkDataKbPerS] - data.values().sum::<f64>()).abs() < 0.01);
        assert!(
            sample[&Metric::InitialSubscriptionsKb] > 0.0 && sample[&Metric::LinkSubscriptionsKbPerS] == 0.0
        );
    }
}

#[test]
fn a_moving_client_takes_its_session_along() {
    let axes = ["clients.reader.move_every_s=2", "architecture=ownership,flooding"];
    assert_eq!(measured(&file(), &axes, Metric::LostPercent)[0], 0.0);
    let clean = [axes[0], "architecture=ownership,centralized", "clients.reader.session=clean"];
    assert_eq!(measured(&file(), &clean, Metric::LostPercent), [0.0; 2], "nothing is owed before the SUBACK");
    // With `flooding`, each node that the client has visited keeps a session with another copy.
    let duplicated = measured(&file(), &axes, Metric::DuplicatedPercent);
    assert!(duplicated[0] < 5.0 && duplicated[1] > 5.0, "{duplicated:?}");
    let sample = |axes: &[&str]| simulate(&plan(&file(), axes).expect("valid").points[0], 1).sample;
    let moving = sample(&["clients.reader.move_every_s=2", "clients.sensor.site=a"]);
    assert!(
        moving[&Metric::LinkSubscriptionsKbPerS] > 0.1
            && (15.0..50.0).contains(&moving[&Metric::LocalPercent]),
        "{moving:?}"
    );
}

#[test]
fn skew_concentrates_the_clients_on_the_first_topics() {
    let points =
        plan(&file(), &["clients.reader.count=100", "clients.reader.topics=12", "clients.reader.skew=0,1"]);
    let readers_of_first = points.expect("valid").points.into_iter().map(|point| {
        let clients = point.experiment(0).scenario.clients;
        let filters =
            clients.iter().flat_map(|client| client.workload.iter().flat_map(|it| &it.subscriptions));
        filters.filter(|subscription| &*subscription.filter == "lab/0").count()
    });
    // The twelfth harmonic number is 3.1.
    assert!(matches!(readers_of_first.collect::<Vec<_>>()[..], [8..=9, 32..=33]));
}

#[test]
fn only_the_named_site_is_cut_off() {
    let axes = ["fault=site-cut", "hub=far", "architecture=routes,centralized", "fault_site=far,b"];
    let outages = from_a_to_b(&axes, Metric::OutageMs);
    assert!(outages[0] < 100.0 && outages[1..].iter().all(|ms| *ms > 1_000.0), "{outages:?}");
    let uniform =
        format!("architecture = 'routes'\nseconds = 6\nnodes = 3\nfault = 'site-cut'\nhub = 1\n{PAIRS}");
    let axes = ["clients.sensor.site=2", "clients.reader.site=3", "fault_site=1,2,3"];
    let outages = measured(&uniform, &axes, Metric::OutageMs);
    assert!(outages[0] < 100.0 && outages[1..].iter().all(|ms| *ms > 1_000.0), "{outages:?}");
}

#[test]
fn a_site_file_with_the_former_keys_gives_the_same_runs() {
    let outages = |keys: &str, axes: &[&str]| {
        measured(&format!("{keys}\n{}", file()), &[&FROM_A_TO_B, axes].concat(), Metric::OutageMs)
    };
    let former = outages("trouble = 'site-cut'", &["trouble_site=far,b", "clients.sensor.session=kept"]);
    assert!(former[0] < 100.0 && former[1] > 1_000.0, "{former:?}");
    let axes = ["fault=site-cut", "fault_site=far,b", "clients.sensor.session=durable"];
    assert_eq!(outages("trouble = 'none'", &axes), former);
    assert_eq!(outages("fault = 'site-cut'\nfault_site = 'b'", &axes[2..]), former[1..]);
    let both = format!("fault = 'crash'\ntrouble = 'crash'\n{}", file());
    let error =
        super::SweepPlan::default().add("lab.toml".as_ref(), &both, &[], calibrated_costs()).unwrap_err();
    assert!(error.contains("are the same setting"), "{error}");
}

#[test]
fn a_saturated_node_delivers_no_more_under_more_load() {
    let text = format!("nodes = 1\nseconds = 4\n{PAIRS}[vary]\nclients.sensor.every_s = [0.02, 0.005]");
    let mut plan = super::SweepPlan::default();
    plan.add("lab.toml".as_ref(), &text, &[], calibrated_costs().scaled(500.0)).expect("valid");
    let mut results = plan.empty_results("");
    for (index, point) in plan.points.iter().enumerate() {
        results.runs.push(SweepRun::new((index, 0, RunSource::Simulated), Ok(simulate(point, 0))));
        assert!(results.runs[index].metrics[&Metric::DeliveredPerS] < 300.0, "{:?}", results.runs);
    }
    assert!(results.legend(&[]).contains("a node was saturated"));
}

#[test]
fn the_map_and_the_list_of_links_show_each_site() {
    let plan = plan(&file().replace("far", "R&D"), &["architecture=tree"]).expect("valid");
    let (mut results, metrics) = (plan.empty_results(""), simulate(&plan.points[0], 0));
    let without = RunMetrics { traffic: SiteTraffic::default(), ..simulate(&plan.points[0], 0) };
    results.runs.push(SweepRun::new((0, 0, RunSource::Simulated), Ok(without)));
    assert!(results.map().expect_err("no run has traffic").contains("--map"));
    results.runs[0] = SweepRun::new((0, 0, RunSource::Simulated), Ok(metrics));
    let map = results.map().expect("a run has traffic");
    assert!(map.contains(">R&amp;D #") && !map.contains("NaN"), "{map}");
    assert_eq!(results.links_csv().expect("a run has traffic").lines().count(), 7);
    assert!(results.text(&[]).contains("local_percent"));
}

#[test]
fn a_geography_that_cannot_be_meant_is_refused() {
    for (axis, why) in [
        ("nodes=3", "remove `nodes`"),
        ("hub=c", "use one of: far, a, b"),
        ("links.0.between=['a', 'a']", "two sites"),
        ("links.0.delay=2", "with a unit"),
        ("links=missing.csv", "cannot read missing.csv"),
        ("locality=101", "from 0 to 100"),
        ("clients.sensor.locality=50", "only subscribes"),
        ("clients.reader.move_every=0s", "move_every"),
        ("clusters=a+c", "no site \"c\""),
        ("clusters=a/a", "listed twice"),
        ("clusters=a:0", "no number of nodes"),
        ("links.0.loss=101", "from 0 to 100"),
        ("links.0.outage.for=1s", "needs `at` or `every`"),
        ("links.0.outage={ for = '2s', every = '2s' }", "longer than"),
        ("links.0.outage={ for = '30s', every = '5min' }", "begins after the run"),
        ("clients.reader.topics=0", "`topics` must be"),
        ("parameters.width=3", "no architecture of this program"),
    ] {
        let Err(error) = plan(&file(), &[axis]) else { panic!("{axis} was accepted") };
        assert!(error.contains(why), "{axis}: {error}");
    }
    let Err(error) = plan(&file().replace("'far', ", ""), &[]) else { panic!("`delay` is unused") };
    assert!(error.contains("`delay` has no effect"), "{error}");
    let Err(error) = plan(&file().replace("delay = '40ms'", ""), &[]) else { panic!("a link is missing") };
    assert!(error.contains("no link between \"far\" and \"a\""), "{error}");
}
