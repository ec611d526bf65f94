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
const SEARCH_BYTES_MAX: usize = 256;

/// A monitoring request to a single node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ApiRequest {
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
    /// The events after this sequence number.
    Events(u64),
    /// The traced packets of a client or topic filter, after this sequence number.
    Trace(TraceFilter, u64),
}

impl ApiRequest {
    /// Parses a path like `/clients?search=lab`.
    ///
    /// # Errors
    /// If the path is unknown or a parameter is invalid.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (path, query) = text.split_once('?').unwrap_or((text, ""));
        let query = Query::parse(query);
        match path {
            "/node" => Ok(ApiRequest::Node),
            "/health" => Ok(ApiRequest::Health),
            "/clients" => Ok(ApiRequest::Clients(query.wanted()?, query.order()?)),
            "/sessions" => Ok(ApiRequest::Sessions(query.wanted()?)),
            "/topics" => Ok(ApiRequest::Topics(query.wanted()?)),
            "/events" => Ok(ApiRequest::Events(query.number("after")?.unwrap_or(0))),
            "/trace" => Ok(ApiRequest::Trace(query.trace_of()?, query.number("after")?.unwrap_or(0))),
            _ => Err(format!(
                "there is no {path:?}; there are /node, /health, /clients, /sessions, /topics, /events and /trace"
            )),
        }
    }
}

/// The decoded name-value pairs of a URL's query string.
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    pub(crate) fn parse(text: &str) -> Self {
        Query(form_urlencoded::parse(text.as_bytes()).into_owned().collect())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| &**value)
    }

    pub(crate) fn number(&self, name: &str) -> Result<Option<u64>, String> {
        let parse =
            |text: &str| text.parse().map_err(|_| format!("`{name}` is to be a number, not {text:?}"));
        self.get(name).filter(|text| !text.is_empty()).map(parse).transpose()
    }

    pub(crate) fn wanted(&self) -> Result<ListQuery, String> {
        let limit = self.number("limit")?.map_or(LIMIT, |limit| usize::try_from(limit).unwrap_or(LIMIT_MAX));
        let search = self.get("search").unwrap_or_default();
        if search.len() > SEARCH_BYTES_MAX {
            return Err(format!("`search` is too long; search for {SEARCH_BYTES_MAX} bytes at most"));
        }
        Ok(ListQuery { search: search.to_owned(), limit: limit.clamp(1, LIMIT_MAX) })
    }

    fn order(&self) -> Result<ClientOrder, String> {
        match self.get("sort").unwrap_or_default() {
            "" | "client" => Ok(ClientOrder::Name),
            "connected_s" => Ok(ClientOrder::Connected),
            "subscriptions" => Ok(ClientOrder::Subscriptions),
            "messages_received" => Ok(ClientOrder::MessagesReceived),
            "messages_sent" => Ok(ClientOrder::MessagesSent),
            "bytes_received" => Ok(ClientOrder::BytesReceived),
            "bytes_sent" => Ok(ClientOrder::BytesSent),
            "bytes_waiting" => Ok(ClientOrder::BytesWaiting),
            other => {
                Err(format!("clients cannot be sorted by {other:?}; use the name of a field with a number"))
            }
        }
    }

    fn trace_of(&self) -> Result<TraceFilter, String> {
        match (self.get("client"), self.get("topic")) {
            (Some(client), None) => Ok(TraceFilter::Client(ByteString::from(client))),
            (None, Some(topic)) => TopicFilter::parse(&ByteString::from(topic))
                .map(TraceFilter::Topic)
                .map_err(|why| format!("{topic:?} is no topic filter: {why}")),
            _ => Err("name either a `client` or a `topic` to trace".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ApiRequest, ClientOrder, TraceFilter};

    #[test]
    fn requests_are_parsed_or_rejected_with_a_hint() {
        let Ok(ApiRequest::Clients(wanted, order)) =
            ApiRequest::parse("/clients?search=a%20b&sort=bytes_sent&limit=9999")
        else {
            panic!("it is valid")
        };
        assert_eq!((&*wanted.search, wanted.limit, order), ("a b", 1_000, ClientOrder::BytesSent));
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
            assert!(ApiRequest::parse(text).expect_err(text).contains(expected), "{text}");
        }
    }
}
