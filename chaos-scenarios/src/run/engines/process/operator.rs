//! A simulated operator, who applies a scenario's membership changes in order with `quorate members`.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::spawn_local;
use tokio::time::sleep;

/// How often the operator tries a change, each time through another member. A member may refuse the
/// change or not answer.
const ATTEMPTS: usize = 6;
/// How long the operator waits between two tries.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The queue of the changes that the operator has yet to make.
pub(super) struct MembershipOperator(UnboundedSender<String>);

impl MembershipOperator {
    /// Starts the operator's task. `configurations` are the files of the members that the cluster began with.
    pub(super) fn spawn(program: PathBuf, configurations: Vec<PathBuf>) -> Self {
        let (sender, mut changes) = unbounded_channel::<String>();
        spawn_local(async move {
            while let Some(change) = changes.recv().await {
                for configuration in configurations.iter().cycle().take(ATTEMPTS) {
                    let mut command = Command::new(&program);
                    command.args(["members", "--config"]).arg(configuration).args(change.split(' '));
                    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
                    if command.kill_on_drop(true).status().await.is_ok_and(|status| status.success()) {
                        break;
                    }
                    sleep(RETRY_DELAY).await;
                }
            }
        });
        MembershipOperator(sender)
    }

    /// Requests a change, written as the arguments of `quorate members`.
    pub(super) fn request(&self, change: String) {
        self.0.send(change).expect("the operator's task lasts as long as the run");
    }
}
