//! Runs the hosts under turmoil.

use super::host::{self, SimulatedHost};
use super::topology::{JOINER, address};
use super::world::{OperationsRun, SimulatorCommand};
use crate::run::engines::panics;
use crate::run::engines::turmoil::net::TurmoilNet;
use quorate_node::simulation;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use tokio::runtime::Handle;

/// A run lasts minutes, and its cost grows with the number of ticks.
const TICK: Duration = Duration::from_millis(20);

/// Runs `drive` on host 0 until the run is over. Returns the message of a panic.
pub(super) fn run<F: Future<Output = ()> + 'static>(
    world: &Rc<OperationsRun>,
    drive: fn(Rc<OperationsRun>) -> F,
) -> Option<String> {
    let mut sim = turmoil::Builder::new()
        .rng_seed(world.seed)
        .enable_random_order()
        .tick_duration(TICK)
        .simulation_duration(Duration::MAX)
        .min_message_latency(Duration::from_millis(1))
        .max_message_latency(2 * TICK)
        .tcp_capacity(1_024)
        .build();
    let (net, ip) = (TurmoilNet::default(), |node| address(node, 0).ip());
    // Each process has a runtime of its own, which identifies its host.
    let runtimes = Rc::new(RefCell::new([None; JOINER + 1]));
    for node in 1..=JOINER {
        let (world, runtimes) = (world.clone(), runtimes.clone());
        sim.host(ip(node), move || {
            runtimes.borrow_mut()[node] = Some(Handle::current().id());
            let process = host::process(world.clone(), node);
            async {
                process.await;
                Ok(())
            }
        });
        sim.crash(ip(node));
    }
    let current = Box::new(move || {
        let current = Handle::try_current().ok().map(|runtime| runtime.id());
        runtimes.borrow().iter().position(|runtime| *runtime == current).unwrap_or(0)
    });
    simulation::install(Some(Rc::new(SimulatedHost { world: world.clone(), net: net.clone(), current })));
    let driver = drive(world.clone());
    sim.client(ip(0), async {
        driver.await;
        Ok(())
    });
    let mut crash = None;
    while crash.is_none() && !world.is_over.get() {
        let stepped = sim.step();
        crash = panics::take().or_else(|| stepped.err().map(|error| error.to_string()));
        world.clock.set(sim.elapsed().as_millis() as u64);
        for command in world.commands.take() {
            match command {
                SimulatorCommand::Start(node) => {
                    net.without_process.borrow_mut().remove(&ip(node));
                    sim.bounce(ip(node));
                }
                SimulatorCommand::Kill(node) => {
                    net.without_process.borrow_mut().insert(ip(node));
                    sim.crash(ip(node));
                }
                SimulatorCommand::Cut(a, b) => sim.partition(ip(a), ip(b)),
                SimulatorCommand::Repair(a, b) => sim.repair(ip(a), ip(b)),
            }
        }
    }
    drop(sim);
    simulation::install(None);
    crash
}
