//! A simulated operator, who applies a scenario's membership changes in order with `quorate members`.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::path::PathBuf;
use std::process::Stdio;
use std::task::{Poll, Waker};
use std::time::Duration;
use tokio::process::Command;
use tokio::time::sleep;

/// How often the operator tries a change, each time through another member. A member may refuse the
/// change or not answer.
const ATTEMPTS: usize = 6;
/// How long the operator waits between two tries.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The operator and the changes that it has yet to make.
pub(super) struct MembershipOperator {
    program: PathBuf,
    /// The configuration files of the members that the cluster began with.
    configurations: Vec<PathBuf>,
    pending: RefCell<VecDeque<String>>,
    waker: RefCell<Waker>,
}

impl MembershipOperator {
    pub(super) fn new(program: PathBuf, configurations: Vec<PathBuf>) -> Self {
        MembershipOperator {
            program,
            configurations,
            pending: RefCell::default(),
            waker: RefCell::new(Waker::noop().clone()),
        }
    }

    /// Requests a change, written as the arguments of `quorate members`.
    pub(super) fn request(&self, change: String) {
        self.pending.borrow_mut().push_back(change);
        self.waker.borrow().wake_by_ref();
    }

    /// Applies the requested changes; never returns.
    pub(super) async fn run(&self) {
        loop {
            let next = poll_fn(|context| {
                self.waker.borrow_mut().clone_from(context.waker());
                self.pending.borrow_mut().pop_front().map_or(Poll::Pending, Poll::Ready)
            });
            let change = next.await;
            for configuration in self.configurations.iter().cycle().take(ATTEMPTS) {
                let mut command = Command::new(&self.program);
                command.args(["members", "--config"]).arg(configuration).args(change.split(' '));
                command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
                if command.status().await.is_ok_and(|status| status.success()) {
                    break;
                }
                sleep(RETRY_DELAY).await;
            }
        }
    }
}
