//! Parses monitoring requests to a single node. HTTP requests and requests from other members use
//! the same path syntax.

use broker_core::TopicFilter;
use broker_core::view::{ClientOrder, ListQuery, TraceFilter};
use bytestring::ByteString;

/// Default number of rows in a response.
const LIMIT: usize = 100;
/// Maximum number of rows in a response.
const LIMIT_MAX: usize = 1_000;
/// Maximum length of a search string, in bytes. The search scans every name and blocks the event
/// loop meanwhile.
pub(crate) const SEARCH_BYTES_MAX: usize = 256;

/// A monitoring request to a single node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApiRequest {
    /// The overall status of the node.
    Node,
    /// The health of the cluster as the node observes it.
    Health,
    /// Connected clients.
    Clients(ListQuery, ClientOrder),
    /// Sessions and their queues.
    Sessions(ListQuery),
    /// Retained messages and subscriptions.
    Topics(ListQuery),
    /// The recent log events after this sequence number.
    Events(u64),
    /// The traced packets of a client or topic filter, after this sequence number.
    Trace(TraceFilter, u64),
}

/// The reason why a node cannot answer an [`ApiRequest`].
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error("unknown path {0:?}; use /node, /health, /clients, /sessions, /topics, /events or /trace")]
    UnknownPath(String),
    #[error("`{name}` must be a number, not {value:?}")]
    NotANumber { name: String, value: String },
    #[error("`search` is too long; use at most {SEARCH_BYTES_MAX} bytes")]
    SearchTooLong,
    #[error("clients cannot be sorted by {0:?}; use `client` or the name of a numeric field")]
    UnknownSortField(String),
    #[error("{filter:?} is not a valid topic filter: {cause}")]
    InvalidFilter { filter: String, cause: String },
    #[error("specify either a `client` or a `topic` to trace")]
    NoTraceTarget,
    #[error("the limit of {0} concurrent traces is reached; stop another trace first")]
    TooManyTraces(usize),
    #[error("this node's broker core provides no monitoring data")]
    NoView,
}

impl ApiRequest {
    /// Parses a path like `/clients?search=lab`.
    ///
    /// # Errors
    /// If the path is unknown or a parameter is invalid.
    pub fn parse(text: &str) -> Result<Self, RequestError> {
        let (path, query) = text.split_once('?').unwrap_or((text, ""));
        let query = QueryParams::parse(query);
        match path {
            "/node" => Ok(ApiRequest::Node),
            "/health" => Ok(ApiRequest::Health),
            "/clients" => Ok(ApiRequest::Clients(query.list_query()?, query.order()?)),
            "/sessions" => Ok(ApiRequest::Sessions(query.list_query()?)),
            "/topics" => Ok(ApiRequest::Topics(query.list_query()?)),
            "/events" => Ok(ApiRequest::Events(query.number("after")?.unwrap_or(0))),
            "/trace" => Ok(ApiRequest::Trace(query.trace_filter()?, query.number("after")?.unwrap_or(0))),
            _ => Err(RequestError::UnknownPath(path.to_owned())),
        }
    }
}

/// The decoded name-value pairs of a URL's query string.
pub struct QueryParams(Vec<(String, String)>);

impl QueryParams {
    pub fn parse(text: &str) -> Self {
        QueryParams(form_urlencoded::parse(text.as_bytes()).into_owned().collect())
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| &**value)
    }

    pub(crate) fn number(&self, name: &str) -> Result<Option<u64>, RequestError> {
        let parse = |text: &str| {
            text.parse()
                .map_err(|_| RequestError::NotANumber { name: name.to_owned(), value: text.to_owned() })
        };
        self.get(name).filter(|text| !text.is_empty()).map(parse).transpose()
    }

    pub fn list_query(&self) -> Result<ListQuery, RequestError> {
        let limit = self.number("limit")?.map_or(LIMIT, |limit| usize::try_from(limit).unwrap_or(LIMIT_MAX));
        let search = self.get("search").unwrap_or_default();
        if search.len() > SEARCH_BYTES_MAX {
            return Err(RequestError::SearchTooLong);
        }
        Ok(ListQuery { search: search.to_owned(), limit: limit.clamp(1, LIMIT_MAX) })
    }

    fn order(&self) -> Result<ClientOrder, RequestError> {
        match self.get("sort").unwrap_or_default() {
            "" | "client" => Ok(ClientOrder::Name),
            "connected_s" => Ok(ClientOrder::Connected),
            "subscriptions" => Ok(ClientOrder::Subscriptions),
            "messages_received" => Ok(ClientOrder::MessagesReceived),
            "messages_sent" => Ok(ClientOrder::MessagesSent),
            "bytes_received" => Ok(ClientOrder::BytesReceived),
            "bytes_sent" => Ok(ClientOrder::BytesSent),
            "bytes_waiting" => Ok(ClientOrder::BytesWaiting),
            other => Err(RequestError::UnknownSortField(other.to_owned())),
        }
    }

    fn trace_filter(&self) -> Result<TraceFilter, RequestError> {
        match (self.get("client"), self.get("topic")) {
            (Some(client), None) => Ok(TraceFilter::Client(ByteString::from(client))),
            (None, Some(topic)) => {
                TopicFilter::parse(&ByteString::from(topic)).map(TraceFilter::Topic).map_err(|why| {
                    RequestError::InvalidFilter { filter: topic.to_owned(), cause: why.to_string() }
                })
            }
            _ => Err(RequestError::NoTraceTarget),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ApiRequest, ClientOrder, TraceFilter};

    #[test]
    fn requests_are_parsed_or_rejected_with_a_hint() {
        let Ok(ApiRequest::Clients(list_query, order)) =
            ApiRequest::parse("/clients?search=a%20b&sort=bytes_sent&limit=9999")
        else {
            panic!("the request is valid")
        };
        assert_eq!((&*list_query.search, list_query.limit, order), ("a b", 1_000, ClientOrder::BytesSent));
        let filter = ApiRequest::parse("/trace?topic=lab%2F%23&after=7").expect("valid");
        assert!(
            matches!(filter, ApiRequest::Trace(TraceFilter::Topic(filter), 7) if filter.as_str() == "lab/#")
        );
        let long = format!("/sessions?search={}", "a".repeat(257));
        for (text, expected) in [
            (&*long, "too long"),
            ("/nothing", "/clients"),
            ("/clients?limit=x", "`limit`"),
            ("/clients?sort=x", "sorted"),
            ("/trace", "either"),
            ("/trace?topic=%23/x", "topic filter"),
        ] {
            assert!(ApiRequest::parse(text).expect_err(text).to_string().contains(expected), "{text}");
        }
    }
}
