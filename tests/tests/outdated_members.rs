//! A cluster of a release before `c8cb122c`, under load, in which one member is upgraded by mistake.
//! `ci/upgrade --outdated` runs this.

use crate::fixtures::releases::{Release, await_level};
use crate::upgrade::{PUBLISHERS, SUBSCRIBERS};
use broker_core::FeatureLevel;
use std::env;
use std::path::Path;
use tests::workload::Workload;
use tests::{Client, Cluster, Workdir, binary_under_test, http, poll_until, v5};

/// The feature level of the outdated release.
const OUTDATED_LEVEL: FeatureLevel = FeatureLevel::new(5);

#[test]
#[ignore = "ci/upgrade runs it: it needs two released programs"]
fn they_are_refused_and_both_ways_to_upgrade_lose_nothing() {
    let (release, released) = Release::from_environment();
    let folder = env::var_os("OUTDATED").expect("OUTDATED names the folder of the outdated program");
    let outdated = Path::new(&folder).join("quorate");

    upgrade_after_a_refusal(&outdated, |cluster, workload| {
        [1, 2].into_iter().for_each(|node| workload.remove_node(node));
        cluster.stop_all();
        // A majority serves, although the operator has forgotten to upgrade node 1.
        cluster.start_nodes(&[2, 3]);
        [2, 3].into_iter().for_each(|node| workload.add_node(cluster, node));
        cluster.install(&outdated);
        cluster.start_node(1);
        await_refusal(cluster, 2);
        workload.await_all_clients(Some(1));
        replace(cluster, workload, 1, &binary_under_test());
    });

    upgrade_after_a_refusal(&outdated, |cluster, workload| {
        [3, 1, 2].into_iter().for_each(|node| replace(cluster, workload, node, &released));
        await_level(cluster, release.level);
        [1, 2, 3].into_iter().for_each(|node| replace(cluster, workload, node, &binary_under_test()));
    });
}

/// Starts a cluster of `outdated`, and lets the current version run on node 3 until it has refused the others.
/// Then stops node 3, calls `upgrade`, and checks all messages.
fn upgrade_after_a_refusal(outdated: &Path, upgrade: impl FnOnce(&mut Cluster, &Workload)) {
    let config = format!("monitoring.listen = ['{{http}}']\n{}", Cluster::FOR_TRAFFIC);
    let mut cluster = Cluster::builder(3).dir(&Workdir::with_binary(outdated)).config(&config).start();
    await_level(&mut cluster, OUTDATED_LEVEL);
    let workload = Workload::start(&cluster, &PUBLISHERS, &SUBSCRIBERS);
    workload.await_all_clients(None);

    workload.remove_node(3);
    cluster.stop(3);
    cluster.install(&binary_under_test());
    cluster.start_node(3);
    await_refusal(&mut cluster, 3);
    assert!(Client::try_connect(cluster.address(3), v5("probe")).is_err(), "node 3 must serve no client");
    workload.await_all_clients(Some(3));
    // A proxy must keep using the older members.
    for node in [1, 2] {
        poll_until(
            || http::request(cluster.http_address(node), "GET", "/ready", "", ""),
            |it| it.status() == 200,
        );
    }
    cluster.stop(3);

    upgrade(&mut cluster, &workload);
    await_level(&mut cluster, FeatureLevel::NEWEST);
    workload.await_all_clients(None);
    println!("{} messages, none lost", workload.finish().assert_delivered());
}

/// Waits until `node` has logged the refusal, which must offer both ways.
fn await_refusal(cluster: &mut Cluster, node: u8) {
    let line = cluster.process(node).await_output("c8cb122c");
    assert!(line.contains("stop all members"), "{line}");
}

/// Restarts `node` with `binary`, and waits until all clients make progress.
fn replace(cluster: &mut Cluster, workload: &Workload, node: u8, binary: &Path) {
    workload.remove_node(node);
    if cluster.running().any(|running| running == node) {
        cluster.stop(node);
    }
    cluster.install(binary);
    cluster.start_nodes(&[node]);
    workload.add_node(cluster, node);
    workload.await_all_clients(None);
}
