//! The blocking client of `/api/v1` that all admin commands share.

use crate::commands::admin::render::OutputFormat;
use crate::commands::blocking::with_runtime;
use crate::commands::node_selector::{self, ConnectionOptions};
use crate::commands::runtime;
use bytes::Bytes;
use clap::Args;
use hyper::{Method, StatusCode};
use quorate_admin::admin_api::client::{ClientError, HttpClient, HttpConnection, HttpResponse};
use quorate_admin::admin_api::failover::{CHOICE_TIMEOUT, FailoverClient};
use quorate_common::admin_types::to_json;
use quorate_common::admin_types::v1::{ErrorBody, List, Role};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::runtime::Runtime;

/// Timeout for one request. It is longer than the node's own timeouts, whose errors say more.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The largest page that the API serves.
const PAGE_ITEMS_MAX: usize = 1_000;

/// Appends the fields of the flat struct or list of pairs `query` to `path`, as a query string.
pub(crate) fn with_query(path: &str, query: &impl Serialize) -> String {
    let query = serde_urlencoded::to_string(query).expect("a query consists of names and scalar values");
    let separator = if path.contains('?') { "&" } else { "?" };
    if query.is_empty() { path.to_owned() } else { format!("{path}{separator}{query}") }
}

/// The options that most admin commands share.
#[derive(Args)]
pub(crate) struct AdminOptions {
    #[command(flatten)]
    pub(crate) connection: ConnectionOptions,
    #[command(flatten)]
    pub(crate) format: OutputFormat,
}

impl AdminOptions {
    pub(crate) fn connect(&self) -> Result<ApiClient, Failure> {
        ApiClient::connect(&self.connection)
    }
}

/// A client that keeps its connection open between requests. Paths are relative to `/api/v1`, as in
/// `/clients`. An error response becomes a [`Failure`] with the node's message.
pub(crate) struct ApiClient {
    client: HttpClient,
    connection: Option<HttpConnection>,
    runtime: Runtime,
}

impl ApiClient {
    /// Creates a client for a node that the `options` select. All requests go to that node, so
    /// that a backup never mixes the data of two federated nodes.
    pub(crate) fn connect(options: &ConnectionOptions) -> Result<Self, Failure> {
        Self::choose(&node_selector::find(options, Role::Admin)?)
    }

    /// Like [`Self::connect`], as an MQTT user, whom only the archive's routes accept.
    #[cfg(not(madsim))]
    pub(crate) fn log_in(options: &ConnectionOptions, user: &str, password: &str) -> Result<Self, Failure> {
        let api = Self::choose(&node_selector::find(&options.without_token()?, Role::Monitor)?)?;
        Ok(ApiClient { client: api.client.with_login(user, password), ..api })
    }

    fn choose(nodes: &FailoverClient) -> Result<Self, Failure> {
        let client = with_runtime(|probing| {
            probing.block_on(nodes.choose(CHOICE_TIMEOUT)).map_err(|error| no_response(&error))
        })?;
        Ok(ApiClient { client, connection: None, runtime: runtime::current_thread()? })
    }

    /// Creates another client for the same node, with a connection of its own.
    pub(crate) fn try_clone(&self) -> Result<Self, Failure> {
        Ok(ApiClient { client: self.client.clone(), connection: None, runtime: runtime::current_thread()? })
    }

    /// The node's data directory, if the requests go to its admin socket.
    pub(crate) fn local_data_dir(&self) -> Option<&std::path::Path> {
        self.client.socket_dir()
    }

    /// The address to which the requests go.
    #[cfg(not(madsim))]
    pub(crate) fn address(&self) -> String {
        self.client.address()
    }

    pub(crate) fn get<R: DeserializeOwned>(&mut self, path: &str) -> Result<R, Failure> {
        self.json(Method::GET, path, None)
    }

    pub(crate) fn delete<R: DeserializeOwned>(&mut self, path: &str) -> Result<R, Failure> {
        self.json(Method::DELETE, path, None)
    }

    /// Like [`Self::delete`], but returns `None` if the selection matches nothing.
    pub(crate) fn delete_if_found<R: DeserializeOwned>(&mut self, path: &str) -> Result<Option<R>, Failure> {
        let response = self.send(Method::DELETE, path, None)?;
        (response.status != StatusCode::NOT_FOUND).then(|| self.decode(response)).transpose()
    }

    /// Sends `body` as JSON. Pass `&()` to a route without a request body.
    pub(crate) fn post<R: DeserializeOwned>(
        &mut self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<R, Failure> {
        self.json(Method::POST, path, Some(to_json(body).to_string()))
    }

    pub(crate) fn put<R: DeserializeOwned>(
        &mut self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<R, Failure> {
        self.json(Method::PUT, path, Some(to_json(body).to_string()))
    }

    /// Fetches the pages of the list at `path`, until it ends or has `limit` items.
    pub(crate) fn list<T: DeserializeOwned>(
        &mut self,
        path: &str,
        limit: Option<usize>,
    ) -> Result<List<T>, Failure> {
        let mut list = List { items: Vec::new(), total: 0, next_cursor: None, is_complete: true };
        let limit = limit.unwrap_or(usize::MAX);
        loop {
            let page_items = (limit - list.items.len()).min(PAGE_ITEMS_MAX).to_string();
            let query = [("limit", Some(page_items)), ("cursor", list.next_cursor.take())];
            let page: List<T> = self.get(&with_query(path, &query))?;
            list.items.extend(page.items);
            (list.total, list.next_cursor) = (page.total, page.next_cursor);
            list.is_complete &= page.is_complete;
            if list.next_cursor.is_none() || list.items.len() >= limit {
                return Ok(list);
            }
        }
    }

    /// Sends a request with an optional body and its media type. Returns the response regardless of
    /// its status, for a caller that retries on some errors.
    pub(crate) fn send(
        &mut self,
        method: Method,
        path: &str,
        body: Option<(&'static str, Bytes)>,
    ) -> Result<HttpResponse, Failure> {
        let path = format!("/api/v1{path}");
        let request = self.client.send(&mut self.connection, method, &path, body, REQUEST_TIMEOUT);
        self.runtime.block_on(request).map_err(|error| no_response(&error))
    }

    /// Passes each line of the stream at `path` to `on_line`, until the stream ends or `on_line` returns
    /// false or an error.
    pub(crate) fn stream_lines(
        &self,
        path: &str,
        on_line: &mut dyn FnMut(&[u8]) -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        let (path, mut outcome) = (format!("/api/v1{path}"), Ok(true));
        let response = self.runtime.block_on(self.client.stream_lines(&path, REQUEST_TIMEOUT, &mut |line| {
            outcome = on_line(line);
            outcome == Ok(true)
        }));
        self.success_body(response.map_err(|error| no_response(&error))?).and(outcome).map(drop)
    }

    /// Passes the frames of the download at `path` to `on_frame`, until it returns false. Only an error response is
    /// returned with its body.
    #[cfg(not(madsim))]
    pub(crate) fn download(
        &self,
        path: &str,
        timeout: Duration,
        on_frame: &mut dyn FnMut(hyper::body::Frame<Bytes>) -> bool,
    ) -> Result<HttpResponse, Failure> {
        let path = format!("/api/v1{path}");
        let request = self.client.stream(&path, (timeout, Some(timeout)), on_frame);
        self.runtime.block_on(request).map_err(|error| {
            Failure::run(format!(
                "{error}; if the node is running, it has aborted the download, and its log has the cause"
            ))
        })
    }

    /// The body of a successful response, or else the node's error.
    pub(crate) fn success_body(&self, HttpResponse { status, body }: HttpResponse) -> Result<Bytes, Failure> {
        if status.is_success() {
            return Ok(body);
        }
        let Ok(ErrorBody { error }) = serde_json::from_slice(&body) else {
            return Err(Failure::run(format!(
                "{} returned {status} without an error of API version 1; check the address, or upgrade the node",
                self.client.address()
            )));
        };
        let error = plain(&error);
        Err(match status {
            StatusCode::BAD_REQUEST => Failure::usage(error),
            StatusCode::UNAUTHORIZED => {
                Failure::run(format!("{error} (for this command: --token-file FILE)"))
            }
            _ => Failure::run(error),
        })
    }

    fn json<R: DeserializeOwned>(
        &mut self,
        method: Method,
        path: &str,
        body: Option<String>,
    ) -> Result<R, Failure> {
        let response = self.send(method, path, body.map(|body| ("application/json", body.into())))?;
        self.decode(response)
    }

    /// The JSON of a successful response, or else the node's error.
    pub(crate) fn decode<R: DeserializeOwned>(&self, response: HttpResponse) -> Result<R, Failure> {
        serde_json::from_slice(&self.success_body(response)?).map_err(|error| {
            Failure::run(format!(
                "cannot decode the response of {}: {}; use the `quorate` binary of the node's version",
                self.client.address(),
                plain(&error.to_string())
            ))
        })
    }
}

fn no_response(error: &ClientError) -> Failure {
    Failure::run(format!(
        "{error}; check that the node is running, or select it with --connection, --config or --url"
    ))
}
