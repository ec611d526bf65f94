//! Polls the node's API on a thread separate from the UI thread.

use super::state::{ListData, ListKind, ListRequest, PollError, PollResult};
use crate::commands::admin::api::with_query;
use hyper::StatusCode;
use quorate_admin::admin_api::client::HttpClient;
use quorate_admin::admin_api::failover::{CHOICE_TIMEOUT, FailoverClient};
use quorate_common::admin_types::cluster::{Clients, Cluster, Sessions};
use quorate_common::admin_types::v1;
use serde::de::DeserializeOwned;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// The polling interval.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
/// The request timeout. It is generous because the node itself waits for unresponsive members.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of clients or sessions to list.
const ROWS_MAX: usize = 1_000;

/// Polls a node with the latest query from `requests` and passes each result to `on_result`,
/// until `on_result` returns false or the channel is closed. After a failure, it chooses a node again.
pub(super) fn poll_node(
    runtime: &Runtime,
    nodes: &FailoverClient,
    mut request: ListRequest,
    requests: &Receiver<ListRequest>,
    on_result: impl Fn(String, PollResult) -> bool,
) {
    let started = Instant::now();
    let (mut client, mut is_working) = (nodes.first().clone(), false);
    loop {
        let polled_at = Instant::now();
        let result = runtime.block_on(async {
            if !is_working {
                client = nodes.choose(CHOICE_TIMEOUT).await?;
            }
            fetch(&client, &request).await
        });
        is_working = result.is_ok();
        let at_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        if !on_result(client.address(), PollResult { at_ms, result }) {
            return;
        }
        match requests.recv_timeout(INTERVAL.saturating_sub(polled_at.elapsed())) {
            // If several queries are pending, only the latest matters.
            Ok(next) => request = requests.try_iter().last().unwrap_or(next),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// Fetches the cluster status and the requested list once.
pub(super) async fn fetch(
    client: &HttpClient,
    request: &ListRequest,
) -> Result<(Cluster, ListData), PollError> {
    let (cluster, path) = (get(client, "/api/v1/cluster").await?, list_path(request));
    let list = match request.view {
        ListKind::Clients => {
            let v1::List { items, total, .. } = get(client, &path).await?;
            ListData::Clients(Clients { total, clients: items })
        }
        ListKind::Sessions => {
            let v1::List { items, total, is_complete, .. } = get(client, &path).await?;
            ListData::Sessions(Sessions { total, sessions: items, is_complete: Some(is_complete) })
        }
    };
    Ok((cluster, list))
}

fn list_path(request: &ListRequest) -> String {
    let (route, sort) = match request.view {
        ListKind::Clients => ("clients", request.field),
        ListKind::Sessions => ("sessions", None),
    };
    let query = [("search", Some(request.search.as_str())), ("sort", sort)];
    with_query(&format!("/api/v1/{route}?limit={ROWS_MAX}"), &query)
}

async fn get<T: DeserializeOwned>(client: &HttpClient, path: &str) -> Result<T, PollError> {
    let response = client.get(path, REQUEST_TIMEOUT).await?;
    let address = client.address();
    match response.status {
        StatusCode::OK => serde_json::from_slice(&response.body)
            .map_err(|cause| PollError::InvalidResponse { address, cause }),
        StatusCode::UNAUTHORIZED => Err(PollError::Unauthorized { address }),
        status => {
            let route = path.split('?').next().unwrap_or(path).to_owned();
            Err(PollError::UnexpectedStatus { address, route, status: status.as_u16() })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ListKind, ListRequest, list_path};

    #[test]
    fn search_string_cannot_inject_query_parameters() {
        let request =
            ListRequest { view: ListKind::Clients, search: "a-1&sort=x #é".to_owned(), field: None };
        assert_eq!(list_path(&request), "/api/v1/clients?limit=1000&search=a-1%26sort%3Dx+%23%C3%A9");
    }
}
