//! Tests of reading, writing and documenting scenario files.

use super::faults::{FaultTargets, kinds, visit_kind};
use super::values::{ClientRef, NodeRef, SubscriptionCodec};
use super::{ScenarioDocument, ScenarioFile, TableVisitor, shell_argument, steps, to_toml};
use crate::check::trial::{self, TrialOutcome};
use crate::generate::families::{self, ScenarioFamily};
use crate::generate::seeded_bugs::SeededBug;
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use sim::history::{ClientIndex, QoS, Subscription};
use sim::scenario::{Action, Architecture, ClientSpec, FaultKind, Scenario, StepId, StepProgress, Trigger};
use std::collections::BTreeSet;
use std::path::Path;

const EXAMPLES: [&str; 4] = [
    include_str!("../../../scenarios/power-loss.toml"),
    include_str!("../../../scenarios/offline-queue.toml"),
    include_str!("../../../scenarios/partition.toml"),
    include_str!("../../../scenarios/fleet.toml"),
];

fn parse(text: &str) -> Result<ScenarioFile, String> {
    ScenarioFile::parse(Path::new("a.toml"), text)
}

fn all_families() -> impl Iterator<Item = &'static ScenarioFamily> {
    families::ALL.iter().chain(families::cluster::all()).chain(families::by_architecture::all())
}

fn json(scenario: &Scenario) -> String {
    serde_json::to_string(scenario).unwrap()
}

#[test]
fn scenarios_of_all_stories_load_back_unchanged_under_the_same_rules() {
    let mut failures = Vec::new();
    for family in all_families() {
        let is_varied = family.name.ends_with("swarm") || family.name == "archived-readings";
        for seed in 0..if is_varied && !family.is_guided() { 20 } else { 2 } {
            let scenario = family.scenario(seed);
            let file = match to_toml(&scenario, SeededBug::None).and_then(|text| parse(&text)) {
                Ok(file) => file,
                Err(error) => {
                    failures.push(format!("{} {seed}: {error}", family.name));
                    continue;
                }
            };
            assert_eq!(json(&file.scenario(file.seed())), json(&scenario), "{} {seed}", family.name);
            let loaded = file.into_family();
            if (loaded.shortcomings(), loaded.leaves_open(1))
                != (family.shortcomings(), family.leaves_open(1))
            {
                failures.push(format!("{} {seed}: other invariants apply", family.name));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn unusual_scenarios_load_back_unchanged() {
    let mut scenario = Scenario::cluster("quotes \"'\\", u64::MAX, 3, 2, 3);
    scenario.topology.nodes[0].node = NodeId(7);
    for id in ["", "", "none", "twin", "twin", "twin-4", "line\nbreak"] {
        scenario.client(ClientSpec { nodes: vec![NodeId(7)], ..ClientSpec::durable(id, Default::default()) });
    }
    let removed_step = Trigger::After { step: StepId(99), milestone: StepProgress::Received, delay_ms: 5 };
    scenario.step(removed_step, ClientIndex(4), Action::Ping);
    scenario.step(
        Trigger::Received { client: ClientIndex(u32::MAX), count: 2, delay_ms: 0 },
        ClientIndex(1),
        Action::Drop,
    );
    for (_, violation) in steps::VIOLATIONS.into_iter().skip(2) {
        scenario.step(
            Trigger::At(Instant::from_nanos(1_000_000_001)),
            ClientIndex(2),
            Action::Misdeed(violation),
        );
    }
    scenario.fault(20, 10, FaultKind::WallJump { node: NodeId(2), by_ms: -1_500 });
    let file = parse(&to_toml(&scenario, SeededBug::PassedOn).unwrap()).unwrap();
    assert_eq!(
        (json(&file.scenario(file.seed())), file.seeded_bug()),
        (json(&scenario), SeededBug::PassedOn)
    );
}

#[test]
fn defaults_are_not_written() {
    let scenario = parse(EXAMPLES[0]).unwrap().scenario(0);
    let text = to_toml(&scenario, SeededBug::None).unwrap();
    let keys: Vec<&str> = text.lines().filter_map(|line| Some(line.split_once(" = ")?.0)).collect();
    // The seed marks the file as a recorded run, even if it is 0.
    let expected = "name seed nodes name publish qos every name qos subscribe kind node at for";
    assert_eq!(keys.join(" "), expected, "{text}");
}

#[test]
fn each_seed_draws_fault_times_from_the_ranges() {
    let file = parse(EXAMPLES[0]).unwrap();
    assert_eq!(file.scenario(0).architecture, Architecture::Ownership { shards: 4, replicas: 3 });
    let faults: Vec<_> = (0..20).map(|seed| file.scenario(seed).faults.remove(0)).collect();
    for fault in &faults {
        assert!((4_000..=7_000).contains(&fault.from.as_millis()), "{fault:?}");
        assert_eq!(fault.until.as_nanos() - fault.from.as_nanos(), 1_500_000_000);
    }
    assert_eq!(faults.iter().map(|fault| fault.from).collect::<BTreeSet<_>>().len(), 20);
    assert_eq!(file.scenario(3).faults[0], faults[3]);
}

#[test]
fn a_count_gives_each_client_its_own_name_topics_and_first_node() {
    let text = "nodes = 3\nstep = [{ client = 'b-1', at = '1s', action = 'ping' }]\nclient = [
        { name = 'a', count = 2, publish = 't/{n}', will = { topic = 'w/{n}' } },
        { name = 'b', count = 2, client_id = 'x{n}y', subscribe = 't/{n}', nodes = [3, 1] }]";
    let scenario = parse(text).unwrap().scenario(0);
    let clients = scenario.clients.iter().map(|client| {
        let (workload, will) = (client.workload.as_ref().unwrap(), client.will.iter().map(|it| &*it.topic));
        let filters = workload.subscriptions.iter().map(|it| &*it.filter);
        let topics: Vec<&str> = workload.topics.iter().map(|it| &**it).chain(filters).chain(will).collect();
        format!("{}@{} {}", client.client_id, client.nodes[0].0, topics.join(" "))
    });
    assert_eq!(clients.collect::<Vec<_>>(), ["a-0@1 t/0 w/0", "a-1@2 t/1 w/1", "x0y@3 t/0", "x1y@1 t/1"]);
    assert_eq!(scenario.steps[0].client, ClientIndex(3));
    to_toml(&scenario, SeededBug::None).unwrap();
}

#[test]
fn a_fault_hits_all_listed_nodes_or_counted_clients_at_the_same_time() {
    let text = "nodes = 3\nclient = [{ name = 'a' }, { name = 'b', count = 2 }]\nfault = [
        { kind = 'kill', node = [3, 1], for = '1s..2s' }, { kind = 'reset', client = 'b' }]";
    let faults = parse(text).unwrap().scenario(5).faults;
    let kinds: Vec<_> = faults.iter().map(|fault| (fault.id.0, fault.kind.clone())).collect();
    let kill = |node| FaultKind::Kill { node: NodeId(node) };
    let reset = |client| FaultKind::Reset { client: ClientIndex(client) };
    assert_eq!(kinds, [(0, kill(3)), (1, kill(1)), (2, reset(1)), (3, reset(2))]);
    let times: Vec<_> = faults.iter().map(|fault| (fault.from, fault.until)).collect();
    assert!(times[0] == times[1] && times[1] != times[2] && times[2] == times[3], "{times:?}");
}

#[test]
fn wrong_counts_and_lists_are_refused() {
    let long = format!("{{ name = 'a', count = 1000, publish = '{}' }}", "t".repeat(5_000));
    let many = "{ name = 'a', count = 600 }";
    for (clients, faults, expected) in [
        ("{ name = 'a', count = 0 }", "", "`count`: 0 is out of range"),
        ("{ name = 'a', count = 600 }, { name = 'b', count = 401 }", "", "more than 1000 clients"),
        (&long, "", "more than 4 MiB"),
        ("{ name = 'a-1' }, { name = 'a', count = 2 }", "", "\"a-1\" is taken"),
        ("{ name = 'a', count = 2 }, { name = 'a' }", "", "\"a\" is taken"),
        ("{ name = 'a', count = 2, publish = '{n/2}' }", "", "unknown placeholder; use {n}"),
        ("", "{ kind = 'kill', node = [1, 4] }", "there is no node 4"),
        ("", "{ kind = 'kill', node = [1, 1] }", "repeats a node"),
        ("", "{ kind = 'kill', node = [] }", "but found an array"),
        ("", "{ kind = 'kill', nodes = [1, 2] }", "did you mean `node`?"),
        ("", "{ kind = 'set-replicas', replicas = 1, node = [1] }", "unknown key `node`"),
        ("", "{ kind = 'kill', node = [1, 2] }, { kind = 'kill', node = 1, id = 1 }", "has the id 1"),
        (many, "{ kind = 'reset', client = 'a' }, { kind = 'reset', client = 'a' }", "more than 1000 faults"),
    ] {
        let error =
            parse(&format!("nodes = 3\nclient = [{clients}]\nfault = [{faults}]")).expect_err(expected);
        assert!(error.contains(expected), "expected {expected}\n     got {error}");
    }
}

#[test]
fn the_examples_hold_without_warnings() {
    for text in EXAMPLES {
        let file = parse(text).unwrap();
        assert_eq!(file.warnings(), [""; 0]);
        let family = file.into_family();
        assert!(family.shortcomings().is_empty() && !family.leaves_open(1));
        for seed in 0..3 {
            let trial = trial::run(family, seed);
            assert_eq!(trial.ending(), TrialOutcome::Holds, "{text}\n{seed}: {:?}", trial.causes());
            assert!(trial.published > 0 && !trial.faults.is_empty(), "{text}");
        }
    }
}

#[test]
fn a_byte_order_mark_and_crlf_change_nothing() {
    let windows = format!("\u{feff}{}", EXAMPLES[2].replace('\n', "\r\n"));
    assert_eq!(json(&parse(&windows).unwrap().scenario(1)), json(&parse(EXAMPLES[2]).unwrap().scenario(1)));
    let error = parse("\u{feff}nodes = 1\r\nname = \"é\" x\r\n").unwrap_err();
    assert!(error.starts_with("a.toml:2:12: invalid TOML"), "{error}");
}

#[test]
fn errors_name_the_position_the_cause_and_the_remedy() {
    const CLIENT: &str = "[[client]]\nname = 'sensor'\n";
    let with_client = |rest: &str| format!("{CLIENT}{rest}");
    let step = |rest: &str| with_client(&format!("[[step]]\nclient = 'sensor'\n{rest}"));
    for (text, expected) in [
        ("# comment".into(), "1:1: the file is empty"),
        ("nodse = 3".into(), "1:1: unknown key `nodse`; did you mean `nodes`?"),
        ("node = 3".into(), "1:8: `node`: expected a table (did you mean `nodes`?), but found an integer"),
        ("nodes = 33".into(), "1:9: `nodes`: 33 is out of range; use a value from 1 to 32"),
        ("duration = 5".into(), "1:12: `duration`: expected a duration with a unit, such as \"1.5s\""),
        ("duration = '2h'".into(), "1:12: `duration`: 2h is out of range; use a value from 0s to 1h"),
        ("duration = '1.5ms'".into(), "1:12: `duration`: \"1.5ms\" is too precise; use a multiple of 1ms"),
        ("shards = 2".into(), "1:10: the architecture \"centralized\" has no `shards`"),
        (
            "architecture = 'flood'".into(),
            "1:16: `architecture`: unknown value \"flood\"; did you mean `flooding`?",
        ),
        ("[node.2]\nsync_time = '1ms'".into(), "1:7: unknown key `2` in `node`"),
        ("[fault]\nkind = 'kill'".into(), "1:1: `fault`: expected tables that each begin with [[fault]]"),
        ("[[fault]]\nknid = 'kill'".into(), "2:1: unknown key `knid` in `fault`; did you mean `kind`?"),
        (
            "[[fault]]\nkind = 'power loss'".into(),
            "2:8: `kind`: unknown value \"power loss\"; did you mean `power-loss`?",
        ),
        ("[[fault]]\nkind = 'kill'\nnode = 2".into(), "3:8: `node`: there is no node 2; use one of 1"),
        ("nodes = 3\n[[fault]]\nkind = 'kill'".into(), "2:1: missing key `node` in `fault`"),
        ("[[fault]]\nkind = 'kill'\nat = '2s..1s'".into(), "3:6: `at`: the range ends before it begins"),
        (
            "[[fault]]\nkind = 'kill'\nuntil = '9s'\nfor = '1s'".into(),
            "4:7: the fault has both `for` and `until`",
        ),
        ("[[fault]]\nkind = 'leave'".into(), "2:8: this fault needs a replicated cluster"),
        (with_client(CLIENT), "4:8: the client name \"sensor\" is taken"),
        (
            with_client("publsh = 'a'\nevery = '1s'"),
            "3:1: unknown key `publsh` in `client`; did you mean `publish`?",
        ),
        ("node.segment_bytes = '1GiB'".into(), "1:22: `segment_bytes`: 1024MiB is out of range"),
        (
            with_client("subscribe = { filter = '$share/g/a', no_local = true }"),
            "3:49: `subscribe`: MQTT forbids `no_local`",
        ),
        (
            with_client(
                "version = '3.1.1'\n[[step]]\nclient = 'sensor'\nat = 0\naction = 'disconnect'\nreason = 4",
            ),
            "7:10: MQTT 3.1.1 has no `reason`",
        ),
        (
            (0..300)
                .map(|n| format!("[[client]]\nname = 'c{n}'\npublish = 'a'\nsubscribe = '#'\npayload = 0\n"))
                .collect(),
            "1:1: a run would take about 136 million events",
        ),
        (with_client("every = '1s'"), "3:9: `every` has no effect"),
        (with_client("publish = ['a', 'b/#']"), "3:17: `publish`: \"b/#\" is not a valid topic"),
        (with_client("subscribe = 'a/#/b'"), "3:13: `subscribe`: \"a/#/b\" is not a valid topic filter"),
        (with_client("publish = 'a'\nqos = 3"), "4:7: `qos`: 3 is out of range; use a value from 0 to 2"),
        (with_client("publish = 'a'\npayload = '2MiB'"), "4:11: `payload`: 2MiB is out of range"),
        (
            with_client("publish = 'a'\npayload = '1MiB'\nevery = '1ms'"),
            "1:1: the clients would transfer about 10000 MiB",
        ),
        (
            format!("duration = '1h'\n{CLIENT}publish = 'a'\nevery = '1ms'"),
            "2:1: a run would take about 47 million events",
        ),
        (
            with_client("[[fault]]\nkind = 'reset'\nclient = 'senser'"),
            "5:10: `client`: unknown client \"senser\"; did you mean `sensor`?",
        ),
        (step("after = 'x'\naction = 'ping'"), "5:9: `after`: no earlier step is named \"x\""),
        (step("at = 0\nafter = 0\naction = 'ping'"), "6:9: the step has both `at` and `after`"),
        (
            step("at = 0\naction = 'disconnect'\nreason = 1"),
            "7:10: a client cannot disconnect with reason 0x01",
        ),
        (
            "[[fault]]\nkind = 'kill'\n".repeat(1_001),
            "2001:1: there are 1001 [[fault]] tables, but the limit is 1000",
        ),
    ] {
        let error = parse(&text).expect_err(expected);
        assert!(error.starts_with(&format!("a.toml:{expected}")), "expected {expected}\n     got {error}");
    }
}

#[test]
fn settings_without_an_effect_are_warnings() {
    for (text, expected) in [
        ("fault = [{ kind = 'kill', at = '10s' }]", "never happens"),
        ("fault = [{ kind = 'isolate' }]", "no effect without links"),
        ("fault = [{ kind = 'crash-leader', shard = 1 }]", "there is no shard 1"),
        ("fault = [{ kind = 'mqtt-31', client = 'a' }]", "no effect on an MQTT 5.0 client"),
        (
            "fault = [{ kind = 'configure', option = 'drop-oldest' }, \
             { kind = 'configure', option = 'refuse-when-full' }]",
            "cannot combine this option",
        ),
        ("fault = [{ kind = 'configure', option = 'shard-key', at = '3s' }]", "`at` has no effect"),
        ("fault = [{ kind = 'upgrade-from', node = 1, level = 2, at = '1s', for = '1s' }]", "runs level 6"),
        ("fault = [{ kind = 'wipe' }]", "node 1 loses its data"),
        ("step = [{ client = 'a', at = '11s', action = 'ping' }]", "never happens"),
        ("step = [{ client = 'a', after = 7, action = 'ping' }]", "no other step has the id 7"),
    ] {
        let file = parse(&format!("client = [{{ name = 'a' }}]\n{text}")).unwrap();
        assert!(
            matches!(file.warnings(), [only] if only.starts_with("a.toml:2:") && only.contains(expected)),
            "{file:?}"
        );
    }
}

#[test]
fn oversized_and_binary_files_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.toml");
    std::fs::File::create(&path).unwrap().set_len(1 << 30).unwrap();
    assert!(ScenarioFile::load(&path).unwrap_err().contains("is larger than 4 MiB"));
    std::fs::write(&path, b"nodes = 1\n# \xff\x1b[2J").unwrap();
    let error = ScenarioFile::load(&path).unwrap_err();
    assert!(error.contains("a.toml:2:3: invalid UTF-8") && !error.contains('\x1b'), "{error}");
    assert!(parse(&format!("nodes = {}", "[".repeat(100_000))).unwrap_err().contains("invalid TOML"));
}

#[test]
fn any_value_for_any_key_is_accepted_or_reported_with_its_position() {
    let values = [
        "0",
        "-1",
        "99999999999999999999999999999999999999999",
        "1.5",
        "true",
        "''",
        "'none'",
        "'.'",
        "'é..é'",
        "'-1s'",
        "'18446744073709551615d'",
        "'0.0000000000000000000001s'",
        "[]",
        "[[]]",
        "{}",
        "1979-05-27",
    ];
    for example in EXAMPLES {
        for (key, old) in example.lines().filter_map(|line| line.split_once(" = ")) {
            for value in values {
                match parse(&example.replacen(&format!("{key} = {old}"), &format!("{key} = {value}"), 1)) {
                    Ok(file) => assert_eq!(file.scenario(1).check(), Ok(()), "{key} = {value}"),
                    Err(error) => assert!(error.starts_with("a.toml:") && error.contains(" | "), "{error}"),
                }
            }
        }
    }
}

#[test]
fn paths_are_quoted_for_a_shell() {
    for (path, quoted) in
        [("a/b-1.toml", "a/b-1.toml"), ("-a.toml", "./-a.toml"), ("it's $x", r#""it's "'$x'"#)]
    {
        assert_eq!(shell_argument(Path::new(path)), quoted);
    }
}

#[test]
fn the_reference_page_lists_every_key_fault_and_action() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/scenario-files.md");
    let page = std::fs::read_to_string(page).unwrap();
    assert!(page.contains(EXAMPLES[0]), "the page's example differs from scenarios/power-loss.toml");
    let keys_of = |visit: &mut dyn FnMut(&mut TableVisitor<'_>)| {
        let mut fields = TableVisitor::writer();
        visit(&mut fields);
        fields.visited_keys()
    };
    let mut missing = Vec::new();
    let mut check_row = |name: &str, keys: BTreeSet<String>| {
        let has_keys = |row: &str| keys.iter().all(|key| row.contains(&format!("`{key}`")));
        let is_named =
            |row: &str| row.split('|').nth(1).is_some_and(|cell| cell.contains(&format!("`{name}`")));
        if !page.lines().any(|row| is_named(row) && has_keys(row)) {
            missing.push(format!("a row for {name} with {keys:?}"));
        }
    };
    let targets = FaultTargets::new(NodeRef(&[NodeId(1)]), ClientRef(&[]), 1);
    for (name, mut kind) in kinds() {
        check_row(name, keys_of(&mut |fields| visit_kind(fields, &mut kind, targets)));
    }
    let violations = steps::VIOLATIONS.map(|(name, violation)| (name, Action::Misdeed(violation)));
    for (name, mut action) in steps::actions() {
        check_row(name, keys_of(&mut |fields| steps::visit_action(fields, &mut action, targets.nodes)));
    }

    let mut keys = keys_of(&mut |fields| {
        SubscriptionCodec(QoS::AtMostOnce).visit(fields, &mut Subscription::plain("#", QoS::AtMostOnce));
    });
    for (name, mut action) in violations {
        keys.insert(name.to_owned());
        keys.extend(keys_of(&mut |fields| steps::visit_action(fields, &mut action, targets.nodes)));
    }
    for family in all_families() {
        keys.extend(keys_of(&mut |fields| {
            ScenarioDocument::new(family.scenario(0), SeededBug::None).visit(fields);
        }));
    }
    // The configuration reference documents the broker's limits.
    let limits = serde_json::to_value(broker_core::limits::Limits::default()).unwrap();
    keys.retain(|key| key.parse::<u32>().is_err() && limits.get(key).is_none());
    let is_listed =
        |key: &String| [format!("`{key}`"), format!("{key}]")].iter().any(|form| page.contains(form));
    missing.extend(keys.into_iter().filter(|key| !is_listed(key)));
    assert!(missing.is_empty(), "docs/reference/scenario-files.md lacks {missing:#?}");

    let names: BTreeSet<&str> = kinds().iter().map(|(_, kind)| kind.name()).collect();
    let unnamed: Vec<_> = FaultKind::names().into_iter().filter(|name| !names.contains(*name)).collect();
    assert_eq!(unnamed, ["lost node that is replaced"], "only `replace` with `lost` has a second name");
}
