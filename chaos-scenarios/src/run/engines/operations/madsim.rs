//! Runs the hosts under madsim.

use super::host::{self, SimulatedHost};
use super::topology::{JOINER, address};
use super::world::{OperationsRun, SimulatorCommand, pause};
use crate::run::engines::panics;
use madsim::net::NetSim;
use madsim::runtime::{Handle, Runtime};
use madsim::time::TimeHandle;
use quorate_node::simulation;
use quorate_node::transport::madsim::MadsimNet;
use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::Duration;

const TICK_MS: u64 = 10;

thread_local! {
    /// All tasks run on one thread, but madsim requires `Send` task constructors.
    static WORLD: RefCell<Option<Rc<OperationsRun>>> = const { RefCell::new(None) };
}

/// Runs `drive` on host 0 until the run is over. Returns the message of a panic.
pub(super) fn run<F: Future<Output = ()> + 'static>(
    world: &Rc<OperationsRun>,
    drive: fn(Rc<OperationsRun>) -> F,
) -> Option<String> {
    let mut config = madsim::Config::default();
    config.net.send_latency = Duration::from_micros(100)..Duration::from_millis(20);
    let runtime = Runtime::with_seed_and_config(world.seed, config);
    WORLD.set(Some(world.clone()));
    let ended = catch_unwind(AssertUnwindSafe(|| runtime.block_on(supervise(world, drive))));
    simulation::install(None);
    WORLD.take();
    // The tasks cannot be dropped outside the runtime, and the process ends after this run.
    std::mem::forget(runtime);
    ended.err().map(|_| panics::take().unwrap_or_default())
}

async fn supervise<F: Future<Output = ()> + 'static>(
    world: &Rc<OperationsRun>,
    drive: fn(Rc<OperationsRun>) -> F,
) {
    let (handle, net) = (Handle::current(), NetSim::current());
    let hosts: [_; JOINER + 1] = std::array::from_fn(|node| {
        let process = move || async move {
            let world = WORLD.with_borrow(Clone::clone).expect("a run is in progress");
            if node == 0 {
                // The other hosts must first find that they have not been started.
                pause(TICK_MS).await;
                drive(world.clone()).await;
            }
            host::process(world, node).await;
        };
        handle.create_node().ip(address(node, 0).ip()).init(process).build().id()
    });
    let current =
        Box::new(move || hosts.iter().position(|host| *host == madsim::plugin::node()).unwrap_or(0));
    simulation::install(Some(Rc::new(SimulatedHost { world: world.clone(), net: MadsimNet, current })));
    while !world.is_over.get() {
        pause(TICK_MS).await;
        world.clock.set(TimeHandle::current().elapsed().as_millis() as u64);
        for command in world.commands.take() {
            match command {
                SimulatorCommand::Start(node) => handle.restart(hosts[node]),
                SimulatorCommand::Kill(node) => handle.kill(hosts[node]),
                SimulatorCommand::Cut(a, b) => {
                    [(a, b), (b, a)].into_iter().for_each(|(from, to)| net.clog_link(hosts[from], hosts[to]))
                }
                SimulatorCommand::Repair(a, b) => [(a, b), (b, a)]
                    .into_iter()
                    .for_each(|(from, to)| net.unclog_link(hosts[from], hosts[to])),
            }
        }
    }
}
