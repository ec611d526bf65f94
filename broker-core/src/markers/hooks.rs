//! Connects the markers and buggify points of a thread to a simulator.

use super::names::{BuggifyPoint, Marker};
use std::any::Any;
use std::cell::RefCell;
use std::rc::Rc;

/// The simulator's side of markers and buggify points. The methods must not change the core.
pub trait SimulationHooks {
    /// The core has reached `marker`.
    fn reach(&self, marker: Marker);

    /// The core handles a value of the variant with this index in `CoveredVariant::ALL`.
    fn reach_variant(&self, index: usize) {
        let _ = index;
    }

    /// Whether the core takes the rare path at `point` this time.
    fn buggify(&self, point: BuggifyPoint) -> bool;

    /// An internal consistency check has failed. `problem` completes a sentence that starts with the node's
    /// name.
    fn fail_audit(&self, problem: String) {
        drop(problem);
    }

    /// Whether the core should report its probes (diagnostic trace events) to [`SimulationHooks::record`].
    fn is_recording(&self) -> bool {
        false
    }

    /// Records a diagnostic trace event. `probe` is a `Probe`, passed as `Any` because that type is defined
    /// in a higher layer.
    fn record(&self, probe: Box<dyn Any>) {
        drop(probe);
    }

    /// Lets the simulator inspect the current state of a shard. `state` is a `ShardState`.
    fn record_state(&self, state: &dyn Any) {
        let _ = state;
    }

    /// Records a step of messages on disk. `probe` is a `BacklogProbe`.
    fn record_backlog(&self, probe: Box<dyn Any>) {
        drop(probe);
    }
}

thread_local! {
    static HOOKS: RefCell<Option<Rc<dyn SimulationHooks>>> = const { RefCell::new(None) };
}

/// Restores the thread's previous hooks when it is dropped.
#[must_use = "the hooks are removed when this is dropped"]
pub struct HooksGuard(Option<Rc<dyn SimulationHooks>>);

/// Installs `hooks` for all cores on this thread.
pub fn install(hooks: Rc<dyn SimulationHooks>) -> HooksGuard {
    HooksGuard(HOOKS.replace(Some(hooks)))
}

impl Drop for HooksGuard {
    fn drop(&mut self) {
        HOOKS.set(self.0.take());
    }
}

pub(crate) fn reach(marker: Marker) {
    HOOKS.with_borrow(|hooks| hooks.iter().for_each(|hooks| hooks.reach(marker)));
}

/// An enum whose variants the campaigns must reach. The module `variants` has all implementations.
pub(crate) trait CoveredEnum {
    /// Reports the variant of `self` to the hooks.
    fn count(&self);
}

pub(crate) fn reach_variant(index: usize) {
    HOOKS.with_borrow(|hooks| hooks.iter().for_each(|hooks| hooks.reach_variant(index)));
}

pub(crate) fn is_buggified(point: BuggifyPoint) -> bool {
    HOOKS.with_borrow(|hooks| hooks.as_ref().is_some_and(|hooks| hooks.buggify(point)))
}

pub(crate) fn probe<P: Any>(step: impl FnOnce() -> Option<P>) {
    HOOKS.with_borrow(|hooks| {
        if let Some(hooks) = hooks.as_ref().filter(|hooks| hooks.is_recording())
            && let Some(probe) = step()
        {
            hooks.record(Box::new(probe));
        }
    });
}

pub(crate) fn probe_state(state: &dyn Any) {
    HOOKS.with_borrow(|hooks| hooks.iter().for_each(|hooks| hooks.record_state(state)));
}

pub(crate) fn probe_backlog<P: Any>(step: impl FnOnce() -> P) {
    HOOKS.with_borrow(|hooks| {
        if let Some(hooks) = hooks {
            hooks.record_backlog(Box::new(step()));
        }
    });
}

pub(crate) fn audit(check: impl FnOnce() -> Result<(), String>) {
    HOOKS.with_borrow(|hooks| {
        if let Some(hooks) = hooks
            && let Err(problem) = check()
        {
            hooks.fail_audit(problem);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::{BuggifyPoint, Marker, Rc, RefCell, SimulationHooks, install};

    #[derive(Default)]
    struct MarkerRecorder(RefCell<Vec<Marker>>, RefCell<Vec<String>>);

    impl SimulationHooks for MarkerRecorder {
        fn reach(&self, marker: Marker) {
            self.0.borrow_mut().push(marker);
        }

        fn buggify(&self, point: BuggifyPoint) -> bool {
            point == BuggifyPoint::EarlySnapshot
        }

        fn fail_audit(&self, problem: String) {
            self.1.borrow_mut().push(problem);
        }
    }

    #[test]
    fn audits_report_their_errors_only_while_hooks_are_installed() {
        let recorder = Rc::new(MarkerRecorder::default());
        let installed = install(recorder.clone());
        audit!(Ok(()));
        audit!(Err("first".to_owned()));
        drop(installed);
        audit!(Err("second".to_owned()));
        assert_eq!(*recorder.1.borrow(), ["first"]);
    }

    #[test]
    fn hooks_apply_only_while_installed() {
        let recorder = Rc::new(MarkerRecorder::default());
        let installed = install(recorder.clone());
        marker!(WillSent);
        marker!(SessionEnded, if buggify!(EarlyCompaction));
        marker!(SnapshotStarted, if buggify!(EarlySnapshot));
        drop(installed);
        marker!(WillSent);
        assert!(!buggify!(EarlySnapshot));
        assert_eq!(*recorder.0.borrow(), [Marker::WillSent, Marker::SnapshotStarted]);
    }
}
