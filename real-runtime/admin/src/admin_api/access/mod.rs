//! The parts of access administration that involve other members: RPCs to all members, deleting removed
//! users' sessions, comparing configuration files, polling bridge states, and sharing password caches.

pub(super) mod bridge_polls;
pub(crate) mod calls;
pub(super) mod drift;
pub(super) mod file_tables;
pub(super) mod password_tags;
mod sealed;
pub(super) mod session_cleanup;

use super::state::ApiServer;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::sleep;

/// The interval between two steps of the review of disconnected sessions.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// Registers the handlers of RPCs from other members, and spawns the background tasks.
pub(super) fn start(server: &Rc<ApiServer>) {
    calls::register(server);
    file_tables::register(server);
    bridge_polls::register(server);
    spawn_local(review_absent_sessions(server.clone()));
    spawn_local(session_cleanup::release_client_ids(server.clone()));
    spawn_local(session_cleanup::resume_purges(server.clone()));
    if server.config.cluster.is_some() {
        spawn_local(drift::watch(server.clone()));
        spawn_local(file_tables::watch(server.clone()));
        spawn_local(bridge_polls::run(server.clone()));
    }
}

/// Keeps the read rules of disconnected sessions current, also after a restart or a change of leader.
async fn review_absent_sessions(server: Rc<ApiServer>) {
    loop {
        sleep(REVIEW_INTERVAL).await;
        server.cluster.node().borrow_mut().review_absent_sessions();
    }
}
