//! Drives a fault schedule for nodes outside the simulator: real processes, or the tasks of another
//! simulator. The caller supplies the time and carries out the faults.

use super::context::{Context, Event};
use super::system::FaultPhase;
use crate::fault::{Fault, FaultId};
use crate::time::Instant;

/// A due event or fault change, which the caller of [`Context::poll`] must carry out.
#[derive(Debug)]
#[non_exhaustive]
pub enum Due<E> {
    /// An event from [`Context::schedule`].
    Event(E),
    /// A fault has started, recurred or ended. [`Context::faults`] already reflects the change.
    Fault(FaultId, FaultPhase),
    /// All faults have ended.
    Healed,
}

impl<E, R> Context<E, R> {
    /// Advances the clock to `now`, but never backwards. Use this only if no `World` owns the context.
    pub fn advance_to(&mut self, now: Instant) {
        self.queue.now = self.queue.now.max(now);
    }

    /// The time at which [`Context::poll`] next has work.
    pub fn next_at(&self) -> Option<Instant> {
        self.queue.next_at()
    }

    /// Returns the next due event or fault change. Call this until it returns `None`. `resolve` adjusts a
    /// fault that is about to start. Faults that wait for an injection point never start.
    ///
    /// # Panics
    /// If the context belongs to a [`World`](super::World).
    pub fn poll(&mut self, resolve: impl FnOnce(FaultId, Fault) -> Fault) -> Option<Due<E>> {
        loop {
            if self.healing && !self.healed {
                let Some(&id) = self.faults().ids().first() else {
                    self.record_heal();
                    return Some(Due::Healed);
                };
                self.end_fault(id);
                return Some(Due::Fault(id, FaultPhase::Ended));
            }
            match self.queue.take_due()? {
                Event::System(event) => return Some(Due::Event(event)),
                Event::FaultStart(index) if !self.healing => {
                    let id = self.schedule[index].id;
                    let fault = resolve(id, self.schedule[index].fault.clone());
                    self.start_fault(id, fault.name(), &fault);
                    return Some(Due::Fault(id, FaultPhase::Started));
                }
                Event::FaultStart(_) => {}
                Event::FaultEnd(id) => {
                    if self.end_fault(id).is_some() {
                        return Some(Due::Fault(id, FaultPhase::Ended));
                    }
                }
                Event::FaultStep(id) => {
                    if self.step_fault(id) == Some(true) {
                        return Some(Due::Fault(id, FaultPhase::Recurred));
                    }
                }
                Event::Heal => self.healing = true,
                Event::Process(..)
                | Event::Start(_)
                | Event::Exit(_)
                | Event::ShutdownCheck(_)
                | Event::Link(_)
                | Event::Datagram(_)
                | Event::Stream(_) => panic!("`Context::poll` was called on the context of a world"),
            }
        }
    }
}
