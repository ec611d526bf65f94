//! Reports the service state to systemd (`Type=notify`). Does nothing if systemd has not requested
//! notifications.

use quorate_common::output::{EXIT_TIMEOUT, LineQueue};
use sd_notify::{NotifyState, notify, watchdog_enabled};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Number of reloads in progress.
static RELOADS: AtomicUsize = AtomicUsize::new(0);

/// Pending notifications: a send blocks while systemd does not read its socket. `None` without systemd,
/// or if the thread cannot be started.
static QUEUE: LazyLock<Option<LineQueue>> = LazyLock::new(|| {
    std::env::var_os("NOTIFY_SOCKET")?;
    LineQueue::start("systemd", Box::new(send_blocking), |_| {}).ok()
});

/// Reports that the node is ready to accept clients.
pub fn ready(status: &str) {
    send_state(&[NotifyState::Ready, NotifyState::Status(status)]);
}

/// Sets the status line shown by `systemctl status`.
pub fn status(status: &str) {
    send_state(&[NotifyState::Status(status)]);
}

/// Reports that a requested shutdown has begun.
pub(crate) fn stopping() {
    send_state(&[NotifyState::Stopping, NotifyState::Status("disconnecting clients")]);
}

/// Waits a limited time for pending notifications, before the process exits.
pub fn flush() {
    if let Some(queue) = &*QUEUE {
        queue.flush(EXIT_TIMEOUT);
    }
}

/// Sends periodic watchdog pings to show that this task's thread is responsive. Returns immediately
/// if the watchdog (`WatchdogSec=`) is not enabled.
pub async fn run_watchdog() {
    let Some(timeout) = watchdog_enabled().filter(|timeout| *timeout > Duration::ZERO) else { return };
    loop {
        send_state(&[NotifyState::Watchdog]);
        tokio::time::sleep(timeout / 2).await;
    }
}

/// Guard for a reload in progress. Dropping the last guard reports to systemd that reloading is
/// complete.
#[derive(Debug)]
pub struct ReloadGuard(());

impl ReloadGuard {
    /// Starts a reload, and notifies systemd unless another reload is already in progress.
    pub(crate) fn begin() -> Self {
        if RELOADS.fetch_add(1, Ordering::Relaxed) == 0 {
            match NotifyState::monotonic_usec_now() {
                // With `Type=notify-reload`, systemd compares this timestamp with the time of its
                // signal.
                Ok(now) => send_state(&[NotifyState::Reloading, now]),
                Err(error) => tracing::warn!(
                    name: "systemd_not_told", target: "node",
                    %error, "cannot notify systemd of the reload, because the monotonic clock cannot be read"
                ),
            }
        }
        ReloadGuard(())
    }
}

impl Drop for ReloadGuard {
    fn drop(&mut self) {
        if RELOADS.fetch_sub(1, Ordering::Relaxed) == 1 {
            send_state(&[NotifyState::Ready]);
        }
    }
}

fn send_state(states: &[NotifyState<'_>]) {
    let message = states.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
    match &*QUEUE {
        Some(queue) => queue.push(&message),
        None => send_blocking(&message),
    }
}

fn send_blocking(message: &str) {
    if let Err(error) = notify(&[NotifyState::Custom(message)]) {
        tracing::warn!(
            name: "systemd_not_told", target: "node",
            %error, "cannot notify systemd of the service state; check `NotifyAccess` in the unit"
        );
    }
}
