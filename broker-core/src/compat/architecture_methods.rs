//! The released names of renamed methods of the architectures.

use crate::architecture::Architecture;
use crate::architecture::centralized::Centralized;
use crate::architecture::ownership::Ownership;
use crate::base::time::Instant;
use crate::gateway::{Gateway, LeaderTotals};
use crate::membership::Change;
use crate::shard::ShardState;
use crate::wal::DiskSpace;

impl Centralized {
    renamed! {
        fn machine(&Self) -> &ShardState => shard_state;
    }

    #[doc(hidden)]
    pub fn set_room(&mut self, space: DiskSpace, gateway: &mut Gateway) {
        Architecture::set_room(self, gateway.now(), space, gateway);
    }

    #[doc(hidden)]
    pub fn led(&self) -> LeaderTotals {
        Architecture::led(self)
    }

    #[doc(hidden)]
    pub fn on_snapshot_given_up(&mut self) {
        self.on_snapshot(false);
    }
}

impl Ownership {
    renamed! {
        fn life(&Self) -> u64 => boot_epoch;
        fn tell_driver(&mut Self, gateway: &mut Gateway) => report_membership;
    }

    #[doc(hidden)]
    pub fn machines(&self) -> impl Iterator<Item = &ShardState> {
        self.shard_states()
    }

    #[doc(hidden)]
    pub fn led(&self) -> LeaderTotals {
        Architecture::led(self)
    }

    #[doc(hidden)]
    pub fn led_machines(&self) -> impl Iterator<Item = &ShardState> {
        self.led_shard_states()
    }

    #[doc(hidden)]
    pub fn set_room(&mut self, now: Instant, space: DiskSpace, gateway: &mut Gateway) {
        self.set_disk_space(now, space, gateway.turn());
    }

    #[doc(hidden)]
    pub fn on_change(&mut self, request: u64, change: Change, gateway: &mut Gateway) {
        self.request_change(request, change, gateway.turn());
    }

    #[doc(hidden)]
    pub fn on_snapshot_given_up(&mut self) {
        self.on_snapshot(false);
    }
}
