//! Connects the core's backup and restore to a node's HTTP API.

use super::progress::ProgressLine;
use crate::commands::admin::api::ApiClient;
use crate::commands::runtime;
use broker_core::internal::admin::AdminError;
use broker_core::internal::backup::{
    BackupCluster, BackupProgress, BackupRequest, BackupResponse, CallError, SettingsEntries,
};
use broker_core::time::WallTime;
use bytes::Bytes;
use hyper::{Method, StatusCode};
use quorate_common::admin_types::v1::access::SettingsChanged;
use quorate_common::error::Failure;
use quorate_node::util::clock;
use std::thread;
use std::time::{Duration, Instant};

/// The time for which a failing step is retried. It covers a failover or the restart of a node.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for a scheduled backup. After a power cut it can start while the other hosts are still booting.
pub(super) const SCHEDULED_RETRY_TIMEOUT: Duration = Duration::from_secs(600);
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Implements the core's [`BackupCluster`] trait for backups with blocking HTTP requests to one node.
pub(super) struct BackupConnection {
    pub(super) api: ApiClient,
    /// The warnings that the restored cluster returned about the imported users and rules.
    pub(super) notes: Vec<String>,
    pub(super) retry_timeout: Duration,
    has_responded: bool,
    /// Whether the node has answered the last request with 410: its object no longer exists.
    pub(super) is_gone: bool,
    failing_since: Instant,
    pub(super) progress: ProgressLine,
}

impl BackupConnection {
    pub(super) fn new(api: ApiClient) -> Self {
        BackupConnection {
            api,
            notes: Vec::new(),
            retry_timeout: RETRY_TIMEOUT,
            has_responded: false,
            is_gone: false,
            failing_since: Instant::now(),
            progress: ProgressLine::new(),
        }
    }

    /// Posts to an idempotent route until it succeeds, or until a failure has lasted too long.
    pub(super) fn post(&mut self, path: &str, body: Option<&[u8]>) -> Result<Bytes, Failure> {
        let mut failures = 0;
        loop {
            failures += 1;
            match self.send(Method::POST, path, body.map(<[u8]>::to_vec)) {
                Err(error @ CallError::Connection(_))
                    if runtime::complete(self.back_off(&error, failures)) => {}
                result => return result.map_err(|error| Failure::run(error.to_string())),
            }
        }
    }

    /// Sends a request, and returns the body of a successful response.
    fn send(&mut self, method: Method, path: &str, body: Option<Vec<u8>>) -> Result<Bytes, CallError> {
        let response =
            self.api.send(method, path, body.map(|body| ("application/octet-stream", body.into())));
        self.is_gone = response.as_ref().is_ok_and(|response| response.status == StatusCode::GONE);
        let response = response.map_err(|error| CallError::Connection(error.to_string()))?;
        self.has_responded = true;
        let is_transient = matches!(response.status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::CONFLICT);
        self.api.success_body(response).map_err(|error| match is_transient {
            true => CallError::Connection(error.to_string()),
            false => CallError::Fatal(error.to_string()),
        })
    }
}

pub(super) fn undecodable() -> CallError {
    CallError::Fatal("cannot decode the response; use the `quorate` binary of the node's version".to_owned())
}

impl BackupCluster for BackupConnection {
    async fn call(&mut self, request: BackupRequest) -> Result<BackupResponse, CallError> {
        let path = if matches!(request, BackupRequest::Restore(..)) { "/restore" } else { "/backup" };
        let body = postcard::to_allocvec(&request).expect("encoding into memory does not fail");
        let body = self.send(Method::POST, path, Some(body))?;
        let result: Result<BackupResponse, AdminError> =
            postcard::from_bytes(&body).map_err(|_| undecodable())?;
        result.map_err(CallError::Node)
    }

    async fn export_settings(&mut self) -> Result<SettingsEntries, CallError> {
        postcard::from_bytes(&self.send(Method::GET, "/backup/settings", None)?).map_err(|_| undecodable())
    }

    async fn import_settings(&mut self, entries: SettingsEntries) -> Result<(), CallError> {
        if entries.is_empty() {
            return Ok(());
        }
        let body = postcard::to_allocvec(&entries).expect("encoding into memory does not fail");
        let body = self.send(Method::POST, "/restore/settings", Some(body))?;
        self.notes = serde_json::from_slice::<SettingsChanged>(&body).map_err(|_| undecodable())?.warnings;
        Ok(())
    }

    async fn back_off(&mut self, _: &CallError, failures: u32) -> bool {
        if failures == 1 {
            self.failing_since = Instant::now();
        }
        // Do not retry if the node has never responded: it is probably down, or the address is wrong.
        let retries = self.has_responded && self.failing_since.elapsed() < self.retry_timeout;
        if retries {
            self.progress.show("waiting for the cluster", 0, None);
            thread::sleep(RETRY_DELAY);
        }
        retries
    }

    fn wall(&self) -> WallTime {
        clock::wall()
    }

    fn on_progress(&mut self, BackupProgress { step, bytes, percent }: BackupProgress) {
        self.progress.show(step, bytes, Some(percent));
    }
}
