//! Sends one alert by HTTP, and classifies the outcome. No error shows the URL.

use super::format::Request;
use super::proxy::InvalidProxy;
use crate::alerts::notification::SendError;
use http::header::{AUTHORIZATION, LOCATION, RETRY_AFTER};
use http::{Response, StatusCode};
use quorate_common::config::webhook_url::{UrlError, WebhookUrl};
use quorate_node::simulation;
use quorate_node::transport::tls::{TlsConfigError, provider, trust};
use std::time::{Duration, Instant};
use ureq::tls::{Certificate, TlsConfig};
use ureq::{Agent, Body, Proxy};

/// How long an attempt may take, including its redirects.
const ATTEMPT_MAX: Duration = Duration::from_secs(10);
const REDIRECTS_MAX: usize = 5;

/// Why the webhook has not accepted an alert.
pub(super) type PostError = SendError<AttemptError>;

/// The cause of a failed attempt to post an alert.
#[derive(Debug, thiserror::Error)]
pub(super) enum AttemptError {
    #[error(transparent)]
    Proxy(InvalidProxy),
    #[error(transparent)]
    NoRootCertificates(TlsConfigError),
    #[error("the URL is invalid")]
    InvalidUrl,
    #[error("the request to {host}{} failed: {cause}", if *.is_proxied { " through the proxy" } else { "" })]
    Request { host: String, is_proxied: bool, cause: Box<ureq::Error> },
    #[error("the server returned {0}")]
    Unavailable(StatusCode),
    #[error("the server returned {0}; check the URL")]
    Rejected(StatusCode),
    #[error("the server returned {0}, and the redirect is not followed: {1}")]
    InvalidRedirect(StatusCode, UrlError),
    #[error("the server redirected more than {REDIRECTS_MAX} times; check the URL")]
    TooManyRedirects,
}

/// Posts `content`, through the proxy that `proxy_for` selects. Blocks the thread.
///
/// Redirects are followed here, because ureq repeats a redirected POST as a GET without the body.
/// The server would then answer 200 without having received the alert.
pub(super) fn post(
    mut url: WebhookUrl,
    content: &Request,
    proxy_for: impl Fn(&WebhookUrl) -> Result<Option<Proxy>, InvalidProxy>,
) -> Result<(), PostError> {
    let deadline = Instant::now() + ATTEMPT_MAX;
    for _ in 0..=REDIRECTS_MAX {
        let response = proxy_for(&url)
            .map_err(AttemptError::Proxy)
            .and_then(|proxy| send(&url, content, proxy, deadline.saturating_duration_since(Instant::now())))
            .map_err(|cause| PostError::Temporary { cause, retry_after: Duration::ZERO })?;
        let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
        let status = response.status();
        match (status.as_u16(), header(LOCATION)) {
            (200..=299, _) => return Ok(()),
            (301 | 302 | 307 | 308, Some(location)) => {
                url = url
                    .redirected(location)
                    .map_err(|defect| PostError::Permanent(AttemptError::InvalidRedirect(status, defect)))?;
            }
            _ if is_temporary(status) => {
                let seconds = header(RETRY_AFTER).and_then(|seconds| seconds.parse().ok());
                return Err(PostError::Temporary {
                    cause: AttemptError::Unavailable(status),
                    retry_after: Duration::from_secs(seconds.unwrap_or(0)),
                });
            }
            _ => return Err(PostError::Permanent(AttemptError::Rejected(status))),
        }
    }
    Err(PostError::Permanent(AttemptError::TooManyRedirects))
}

fn is_temporary(status: StatusCode) -> bool {
    match status {
        StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_EARLY | StatusCode::TOO_MANY_REQUESTS => true,
        StatusCode::NOT_IMPLEMENTED | StatusCode::HTTP_VERSION_NOT_SUPPORTED => false,
        _ => status.is_server_error(),
    }
}

/// Sends one request on a new connection, and reads the head of the response.
fn send(
    url: &WebhookUrl,
    content: &Request,
    proxy: Option<Proxy>,
    timeout: Duration,
) -> Result<Response<Body>, AttemptError> {
    if let Some(host) = simulation::host() {
        let (status, retry_after_s) = host.post(&url.uri().to_string(), &content.body);
        let response = Response::builder().status(status).header(RETRY_AFTER, retry_after_s);
        return Ok(response.body(Body::builder().data("")).expect("the simulated status is valid"));
    }
    let needs_tls =
        url.is_encrypted() || proxy.as_ref().is_some_and(|proxy| proxy.uri().scheme_str() == Some("https"));
    let roots =
        if needs_tls { trust::system_roots().map_err(AttemptError::NoRootCertificates)? } else { Vec::new() };
    let roots = roots.iter().map(|root| Certificate::from_der(root).to_owned());
    let tls = TlsConfig::builder().root_certs(roots.into()).unversioned_rustls_crypto_provider(provider());
    let is_proxied = proxy.is_some();
    let config = Agent::config_builder()
        .tls_config(tls.build())
        .proxy(proxy)
        .max_redirects(0)
        .http_status_as_error(false)
        .timeout_global(Some(timeout))
        .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")));
    let mut request = config.build().new_agent().post(url.uri());
    for (name, value) in &content.headers {
        request = request.header(*name, value);
    }
    if let Some(authorization) = url.authorization() {
        request = request.header(AUTHORIZATION, authorization);
    }
    request.send(content.body.as_str()).map_err(|error| match error {
        // Discard this error's text, because it contains the webhook URL, which is a secret.
        ureq::Error::BadUri(_) => AttemptError::InvalidUrl,
        error => AttemptError::Request { host: url.host().to_owned(), is_proxied, cause: Box::new(error) },
    })
}
