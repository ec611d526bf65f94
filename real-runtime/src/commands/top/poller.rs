//! Polls the node's API on a thread separate from the UI thread.

use super::report::{Clients, Cluster, Sessions};
use super::state::{Answer, List, Question, View};
use crate::admin_api::client::Client;
use hyper::StatusCode;
use serde::de::DeserializeOwned;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// The polling interval.
pub(super) const EVERY: Duration = Duration::from_secs(1);
/// The request timeout. It is generous because the node itself waits for unresponsive members.
const PATIENCE: Duration = Duration::from_secs(10);
/// Maximum number of clients or sessions to list.
const ROWS_MAX: usize = 1_000;

/// Polls the node with the latest query from `questions` and passes each result to `answered`,
/// until `answered` returns false or the channel is closed.
pub(super) fn poll_node(
    runtime: &Runtime,
    client: &Client,
    mut question: Question,
    questions: &Receiver<Question>,
    answered: impl Fn(Answer) -> bool,
) {
    let begun = Instant::now();
    loop {
        let asked_at = Instant::now();
        let said = runtime.block_on(ask(client, &question));
        let at_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
        if !answered(Answer { at_ms, said }) {
            return;
        }
        match questions.recv_timeout(EVERY.saturating_sub(asked_at.elapsed())) {
            // If several queries are pending, only the latest matters.
            Ok(next) => question = questions.try_iter().last().unwrap_or(next),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// Fetches the cluster status and the requested list once.
pub(super) async fn ask(client: &Client, question: &Question) -> Result<(Cluster, List), String> {
    let cluster = get(client, "/api/cluster").await?;
    let search = escaped(&question.search);
    let list = match question.view {
        View::Clients => {
            let sort = question.field.map(|field| format!("&sort={field}")).unwrap_or_default();
            let path = format!("/api/clients?limit={ROWS_MAX}&search={search}{sort}");
            List::Clients(get::<Clients>(client, &path).await?)
        }
        View::Sessions => {
            let path = format!("/api/sessions?limit={ROWS_MAX}&search={search}");
            List::Sessions(get::<Sessions>(client, &path).await?)
        }
    };
    Ok((cluster, list))
}

async fn get<T: DeserializeOwned>(client: &Client, path: &str) -> Result<T, String> {
    let answer = client.get(path, PATIENCE).await?;
    let address = client.address();
    match answer.status {
        StatusCode::OK => serde_json::from_slice(&answer.body)
            .map_err(|error| format!("{address} does not answer as a node does ({error}); correct --url")),
        StatusCode::UNAUTHORIZED => Err(format!(
            "{address} wants the token of its `monitoring.token_file`; give it with --token-file"
        )),
        status => {
            let path = path.split('?').next().unwrap_or(path);
            Err(format!("{address} answers {} to {path}", status.as_u16()))
        }
    }
}

/// Percent-encodes `text` for a query string.
fn escaped(text: &str) -> String {
    text.bytes().fold(String::new(), |url, byte| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' => {
            url + char::from(byte).encode_utf8(&mut [0])
        }
        _ => format!("{url}%{byte:02X}"),
    })
}

#[cfg(test)]
mod tests {
    use super::escaped;

    #[test]
    fn search_string_cannot_inject_query_parameters() {
        assert_eq!(escaped("a-1&sort=x #é"), "a-1%26sort%3Dx%20%23%C3%A9");
    }
}
