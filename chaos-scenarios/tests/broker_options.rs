//! Checks that the checkers tie each broker option to its effect, in both directions.

use chaos_scenarios::check::trial;
use chaos_scenarios::generate::families;
use sim::scenario::{BrokerOption, FaultKind};

/// Runs a dense scenario with and without `option`. Each history must pass under its own configuration, and
/// violate an invariant under the other one: `uncaused` for the effect, and `ignored` for its absence.
fn assert_judged(option: BrokerOption, uncaused: &str, ignored: &str) {
    let family = families::find("dense-swarm").expect("the family exists");
    let scenarios = (0..1_000).map(|seed| family.scenario(seed)).filter(|it| it.has_option(option));
    let is_judged = scenarios.take(30).any(|mut with| {
        with.faults.retain(|it| {
            matches!(
                it.kind,
                FaultKind::Configure { .. }
                    | FaultKind::Stranger { .. }
                    | FaultKind::BridgedSites { .. }
                    | FaultKind::BridgeRules { .. }
            )
        });
        let mut without = with.clone();
        without.faults.retain(|fault| fault.kind != FaultKind::Configure { option });
        [(&with, &without, uncaused), (&without, &with, ignored)].into_iter().all(|(own, other, name)| {
            let outcome = trial::perform(own);
            assert_eq!(trial::judge(family, own, &outcome).broken, [], "seed {}", own.seed);
            trial::judge(family, other, &outcome).broken.iter().any(|it| it.name == name)
        })
    });
    assert!(is_judged, "no run tells whether the nodes have {option:?}");
}

#[test]
fn dropping_the_newest_is_judged() {
    assert_judged(BrokerOption::DropNewest, "QueuedOrRefused", "NackJustified");
}

#[test]
fn dropping_the_oldest_is_judged() {
    assert_judged(BrokerOption::DropOldest, "OptionsApplied", "OptionsApplied");
}

#[test]
fn refusing_when_full_is_judged() {
    assert_judged(BrokerOption::RefuseWhenFull, "NackJustified", "OptionsApplied");
}

#[test]
fn upgraded_qos0_is_judged() {
    assert_judged(BrokerOption::UpgradeQos0, "OverlappingSubscriptions", "OverlappingSubscriptions");
}

#[test]
fn control_characters_are_judged() {
    assert_judged(BrokerOption::RefuseControlCharacters, "RefusalJustified", "OptionsApplied");
}

#[test]
fn wide_subscriptions_are_judged() {
    assert_judged(BrokerOption::WideSubscriptions, "OptionsApplied", "NackJustified");
}

#[test]
fn identifier_prefixes_are_judged() {
    assert_judged(BrokerOption::ClientIdPrefixes, "RefusalJustified", "OptionsApplied");
}
