//! The state and the response body type that all HTTP handlers share.

use super::access_control::Guard;
use super::cluster::Cluster;
use crate::transport::Net;
use crate::transport::tls::Keys;
use bytes::Bytes;
use hyper::body::Body as HttpBody;
use std::convert::Infallible;
use std::path::PathBuf;
use std::pin::Pin;

/// A response body. It is not `Send`, because it stays on the node's thread.
pub(super) type Body = Pin<Box<dyn HttpBody<Data = Bytes, Error = Infallible>>>;

/// The state shared by all monitoring connections of a node.
pub(super) struct Server<N: Net> {
    pub(super) cluster: Cluster<N>,
    pub(super) guard: Guard,
    /// The TLS certificates in use. `certificate` is the path of the node's own certificate.
    pub(super) keys: Keys,
    pub(super) certificate: Option<PathBuf>,
}
