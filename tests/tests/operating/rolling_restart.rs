//! Tests `quorate members safe-to-stop`.

use tests::Cluster;

#[test]
fn a_node_is_safe_to_stop_only_while_the_other_members_are_up() {
    let mut cluster = Cluster::builder(3).shards(2).start();
    cluster.members(1, "drain 1").assert_error(1, "stopping one node is safe only if");
    cluster.members(1, "safe-to-stop 9 --wait").assert_error(1, "node 9 is not a member");
    cluster.members(1, "safe-to-stop 1 --wait").assert_success();

    cluster.stop(1);
    cluster.members(2, "safe-to-stop 2").assert_error(1, "do not stop node 2 now: node 1 cannot be reached");
    cluster.members(2, "safe-to-stop 2 --wait --timeout 0").assert_error(1, "do not stop node 2");
    cluster.members(2, "safe-to-stop 1 --wait").assert_success();

    // The configuration is that of the stopped member.
    let mut waiting = cluster.start("members --config 1.toml safe-to-stop 2 --wait");
    waiting.await_output("waiting: ");
    cluster.start_node(1);
    waiting.expect_line("node 2 is safe to stop");
    waiting.finish().assert_success();
}
