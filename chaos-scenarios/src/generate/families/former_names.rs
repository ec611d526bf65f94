//! The former names of scenario families. Stored `run.json` files hold them, and they name the families'
//! random streams, so that a recorded seed keeps its scenario.

/// Each former name, with the current one.
const RENAMED: &[(&str, &str)] = &[
    ("a-minute-later", "state-expiry"),
    ("all-lose-power", "cluster-power-loss"),
    ("another-user", "foreign-user-takeover"),
    ("answered-by-the-hearer", "delegated-ack-failover"),
    ("applied-late", "slow-follower-apply"),
    ("clean-crowd", "clean-session-burst"),
    ("clock-set-right", "clock-correction"),
    ("clocks-apart", "clock-skew-failover"),
    ("crowd-moves", "mass-reconnect"),
    ("far-behind", "snapshot-catch-up"),
    ("flood-while-nobody-leads", "leaderless-flood"),
    ("full-member", "full-member-disk"),
    ("heard-by-one-of-two", "partial-fan-out"),
    ("heard-from-connack", "qos0-after-resume"),
    ("identifiers-come-around", "packet-id-wraparound"),
    ("in-one-go", "pipelined-packets"),
    ("in-peace", "no-faults"),
    ("kept-for-so-long", "disconnect-session-expiry"),
    ("lease-runs-out", "lease-expiry"),
    ("long-sleep", "long-pause"),
    ("more-than-a-span", "push-window-overflow"),
    ("narrow-links", "low-bandwidth-links"),
    ("narrow-member", "low-bandwidth-member"),
    ("nodes-tell", "sys-topics"),
    ("passing-messages", "unlogged-publish-failover"),
    ("publish-left-behind", "stale-publish"),
    ("release-left-behind", "stale-pubrel"),
    ("right-regained", "permission-restored"),
    ("room-again", "disk-full-recovery"),
    ("rotten-disk-replaced", "corrupt-disk-replaced"),
    ("sends-and-leaves", "publish-and-disconnect"),
    ("shared-rights", "shared-permissions"),
    ("split-views", "partial-partitions"),
    ("stand-still", "process-pause"),
    ("subscribed-in-between", "subscribe-during-retry"),
    ("wiped-disk-comes-back", "wiped-node-rejoins"),
    ("within-the-lease", "valid-lease-kept"),
];

/// The current name of a family in a stored file. A prefix such as `cluster/` is kept.
pub(crate) fn current(stored: &str) -> String {
    let (prefix, name) = stored.split_at(stored.rfind('/').map_or(0, |slash| slash + 1));
    let name = RENAMED.iter().find(|(former, _)| *former == name).map_or(name, |(_, current)| current);
    format!("{prefix}{name}")
}

/// The name of the random stream of `family`.
pub(super) fn random_stream(family: &str) -> &str {
    RENAMED.iter().find(|(_, current)| *current == family).map_or(family, |(former, _)| former)
}

#[cfg(test)]
mod tests {
    use super::{RENAMED, current};
    use crate::generate::families::find;

    #[test]
    fn former_names_lead_to_existing_families() {
        for (former, name) in RENAMED {
            assert_eq!(find(&current(former)).map(|family| family.name), Some(*name));
        }
        assert_eq!(current("cluster/in-peace"), "cluster/no-faults");
        assert_eq!(current("cluster/swarm"), "cluster/swarm");
    }
}
