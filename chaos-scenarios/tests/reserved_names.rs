//! Checks that the campaign generates and judges each topic and client identifier that the core reserves.

use chaos_scenarios::check::cases::CaseCounts;
use chaos_scenarios::check::trial;
use chaos_scenarios::generate::families;
use chaos_scenarios::run::campaign;
use std::collections::BTreeSet;
use std::path::Path;

/// Each name, a family whose histories show it, and the checker that judges its behaviour.
const SIMULATED: [(&str, &str, &str); 7] = [
    ("$SYS", "sys-topics", "SysMessagesValid"),
    ("$SYS/brokers", "sys-topics", "SysMessagesValid"),
    ("$SYS/broker/connection", "bridged-sites", "BridgeState"),
    ("$archive", "archived-readings", "ExportIsComplete"),
    ("$bridge", "bridged-sites", "BridgeMapping"),
    ("$dead-letter", "bridged-sites", "DeadLetterJustified"),
    ("$share", "shared-redispatch", "SharedDeliveredOnce"),
];

/// The other names, each with the reason.
const UNSIMULATED: [(&str, &str); 6] = [
    ("$SYS/broker", "the node that a client asks answers from its own counters"),
    ("$SYS/recording/barrier", "only the archive receives it, so its checkers judge the effect"),
    ("$SYS/recording/gap", "only the archive subscribes to it, so its checkers judge the effect"),
    ("$queue", "the reference model generates and judges it"),
    ("$share/$queue", "the reference model generates and judges it"),
    ("$session", "the simulated operator discards the messages that it skips"),
];

/// The names with which a string of the core begins, outside its tests.
fn reserved_names(directory: &Path, names: &mut BTreeSet<String>) {
    for path in directory.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        if path.file_stem().is_some_and(|stem| stem == "tests") {
            continue;
        }
        if path.is_dir() {
            reserved_names(&path, names);
            continue;
        }
        let source = std::fs::read_to_string(&path).unwrap();
        let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
        for rest in code.split("\"$").skip(1).filter(|rest| rest.starts_with(char::is_alphabetic)) {
            let name = rest.split(['"', '\\', '{', '#', ':']).next().unwrap();
            names.insert(format!("${}", name.trim_end_matches('/')));
        }
    }
}

#[test]
fn every_reserved_name_is_simulated_or_has_a_reason() {
    let mut names = BTreeSet::new();
    reserved_names(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../broker-core/src"), &mut names);
    let listed = SIMULATED.iter().map(|it| it.0).chain(UNSIMULATED.map(|it| it.0));
    assert_eq!(names, listed.map(str::to_owned).collect());
}

#[test]
fn a_run_shows_each_simulated_name_and_its_checker_judges_that_run() {
    for (name, family, checker) in SIMULATED {
        let family = families::find(family).expect("the family exists");
        let is_judged = |seed| {
            let summary =
                campaign::run(&campaign::unknown(campaign::tasks(seed, 1, Some(family))), 1, |_| {});
            CaseCounts::all(&summary.coverage).iter().any(|it| it.checker.name == checker && it.judged() > 0)
        };
        // Only the operator reads dead letters, so no packet has their topic.
        let text = name.replace("$dead-letter", "DeadLetter");
        let is_shown = |seed| format!("{:?}", trial::perform(&family.scenario(seed)).history).contains(&text);
        assert!((0..40).any(|seed| is_shown(seed) && is_judged(seed)), "{name}");
    }
}
