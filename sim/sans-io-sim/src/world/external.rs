//! Drives a fault schedule for nodes outside the simulator: real processes, or the tasks of another
//! simulator. The caller supplies the time and carries out the faults.

use super::context::{WorldContext, WorldEvent};
use super::system::FaultPhase;
use crate::fault::{Fault, FaultId};
use crate::time::Instant;

/// A due event or fault change, which the caller of [`WorldContext::poll`] must carry out.
#[derive(Debug)]
#[non_exhaustive]
pub enum DueEvent<E> {
    /// An event from [`WorldContext::schedule`].
    Event(E),
    /// A fault has started, recurred or ended. [`WorldContext::faults`] already reflects the change.
    Fault(FaultId, FaultPhase),
    /// All faults have ended.
    Healed,
}

impl<E, R> WorldContext<E, R> {
    /// Advances the clock to `now`, but never backwards. Use this only if no `World` owns the context.
    pub fn advance_to(&mut self, now: Instant) {
        self.queue.now = self.queue.now.max(now);
    }

    /// The time at which [`WorldContext::poll`] next has work.
    pub fn next_at(&self) -> Option<Instant> {
        self.queue.next_at()
    }

    /// Returns the next due event or fault change. Call this until it returns `None`. `resolve` adjusts a
    /// fault that is about to start. Faults that wait for an injection point never start.
    ///
    /// # Panics
    /// If the context belongs to a [`World`](super::World).
    pub fn poll(&mut self, resolve: impl FnOnce(FaultId, Fault) -> Fault) -> Option<DueEvent<E>> {
        loop {
            if self.healing && !self.healed {
                let Some(&id) = self.faults().ids().first() else {
                    self.record_heal();
                    return Some(DueEvent::Healed);
                };
                self.end_fault(id);
                return Some(DueEvent::Fault(id, FaultPhase::Ended));
            }
            match self.queue.take_due()? {
                WorldEvent::System(event) => return Some(DueEvent::Event(event)),
                WorldEvent::FaultStart(index) if !self.healing => {
                    let id = self.schedule[index].id;
                    let fault = resolve(id, self.schedule[index].fault.clone());
                    self.start_fault(id, fault.name(), &fault);
                    return Some(DueEvent::Fault(id, FaultPhase::Started));
                }
                WorldEvent::FaultStart(_) => {}
                WorldEvent::FaultEnd(id) => {
                    if self.end_fault(id).is_some() {
                        return Some(DueEvent::Fault(id, FaultPhase::Ended));
                    }
                }
                WorldEvent::FaultStep(id) => {
                    if self.step_fault(id) == Some(true) {
                        return Some(DueEvent::Fault(id, FaultPhase::Recurred));
                    }
                }
                WorldEvent::Heal => self.healing = true,
                WorldEvent::Process(..)
                | WorldEvent::Start(_)
                | WorldEvent::Exit(_)
                | WorldEvent::ShutdownCheck(_)
                | WorldEvent::Link(_)
                | WorldEvent::Datagram(_)
                | WorldEvent::Stream(_) => {
                    panic!("`WorldContext::poll` was called on the context of a world")
                }
            }
        }
    }
}
