//! Parses and validates the URL of a webhook.
//!
//! The user information, path and query of such a URL are secrets. No error and no formatting trait
//! here shows them.
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Uri;
use percent_encoding::{CONTROLS, percent_decode_str, utf8_percent_encode};

/// An `http` or `https` URL with a host.
#[derive(Clone)]
pub struct WebhookUrl {
    /// The URL without user information and fragment. The path starts with a slash.
    uri: Uri,
    /// The value of the `Authorization` header.
    authorization: Option<String>,
}

/// The reason why a URL cannot be used for a webhook.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    #[error("the URL is malformed")]
    Malformed,
    #[error("the URL does not start with http:// or https://")]
    UnsupportedScheme,
    #[error("the URL has no host")]
    MissingHost,
    #[error("the port is not a number from 1 to 65535")]
    InvalidPort,
    /// A redirect leads from HTTPS to HTTP.
    #[error("the redirect leads from HTTPS to HTTP")]
    Downgrade,
}

/// The error returned when the value of a webhook option is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{key}` is invalid: {defect}; write it like \"https://chat.example/hook\", with special \
     characters percent-encoded"
)]
pub struct InvalidWebhook {
    key: &'static str,
    defect: UrlError,
}

impl WebhookUrl {
    /// Parses the value of `alerts.webhook`.
    ///
    /// # Errors
    /// If the URL is invalid. The message names the option, the defect and the expected form.
    pub fn from_option(text: &str) -> Result<Self, InvalidWebhook> {
        Self::from_named_option("alerts.webhook", text)
    }

    /// Like [`WebhookUrl::from_option`], for the option `key`.
    pub fn from_named_option(key: &'static str, text: &str) -> Result<Self, InvalidWebhook> {
        Self::parse(text).map_err(|defect| InvalidWebhook { key, defect })
    }

    fn parse(text: &str) -> Result<Self, UrlError> {
        let uri: Uri = text.parse().map_err(|_| UrlError::Malformed)?;
        let scheme = uri.scheme_str().filter(|scheme| matches!(*scheme, "http" | "https"));
        let scheme = scheme.ok_or(UrlError::UnsupportedScheme)?;
        let authority = uri.authority().map_or("", |authority| authority.as_str());
        let (user_info, address) = authority.rsplit_once('@').unwrap_or(("", authority));
        let host = uri.host().filter(|host| !host.is_empty()).ok_or(UrlError::MissingHost)?;
        let address = match address.strip_prefix(host).ok_or(UrlError::Malformed)? {
            "" | ":" => host,
            _ if uri.port_u16().is_some_and(|port| port > 0) => address,
            _ => return Err(UrlError::InvalidPort),
        };
        let target =
            uri.query().map_or_else(|| uri.path().to_owned(), |query| format!("{}?{query}", uri.path()));
        let target = utf8_percent_encode(&target, CONTROLS);
        let authorization = (!user_info.is_empty()).then(|| {
            let separator = if user_info.contains(':') { "" } else { ":" };
            let decoded: Vec<u8> = percent_decode_str(user_info).chain(separator.bytes()).collect();
            format!("Basic {}", STANDARD.encode(decoded))
        });
        let uri = format!("{scheme}://{address}{target}").parse().map_err(|_| UrlError::Malformed)?;
        Ok(WebhookUrl { uri, authorization })
    }

    /// Resolves the redirect target `location` against this URL. Credentials are forwarded only to
    /// the same origin, or from HTTP to HTTPS on the default ports of the same host.
    ///
    /// # Errors
    /// If `location` is not a valid HTTP or HTTPS URL, or downgrades from HTTPS to HTTP.
    pub fn redirected(&self, location: &str) -> Result<Self, UrlError> {
        let (scheme, path) = (self.uri.scheme_str().unwrap_or_default(), self.uri.path());
        let origin =
            format!("{scheme}://{}", self.uri.authority().map_or("", |authority| authority.as_str()));
        let has_scheme = location.split(['/', '?', '#']).next().is_some_and(|first| first.contains(':'));
        let mut next = Self::parse(&match location {
            _ if has_scheme => location.to_owned(),
            _ if location.starts_with("//") => format!("{scheme}:{location}"),
            _ if location.starts_with('/') => format!("{origin}{location}"),
            _ if location.starts_with('?') => format!("{origin}{path}{location}"),
            _ => format!("{origin}{}/{location}", path.rsplit_once('/').map_or("", |(parent, _)| parent)),
        })?;
        if self.is_encrypted() && !next.is_encrypted() {
            return Err(UrlError::Downgrade);
        }
        let is_same_service = match (self.is_encrypted(), next.is_encrypted()) {
            (false, true) => (self.port(), next.port()) == (80, 443),
            _ => self.port() == next.port(),
        };
        if is_same_service && self.host().eq_ignore_ascii_case(next.host()) && next.authorization.is_none() {
            next.authorization.clone_from(&self.authorization);
        }
        Ok(next)
    }

    /// The URL to request. It must not be logged.
    pub fn uri(&self) -> &Uri {
        &self.uri
    }

    /// The value of the `Authorization` header, if the URL has credentials.
    pub fn authorization(&self) -> Option<&str> {
        self.authorization.as_deref()
    }

    /// Whether the scheme is `https`.
    pub fn is_encrypted(&self) -> bool {
        self.uri.scheme_str() == Some("https")
    }

    /// The host name or IP address, without the brackets around an IPv6 address.
    pub fn host(&self) -> &str {
        self.uri.host().unwrap_or_default().trim_matches(['[', ']'])
    }

    fn port(&self) -> u16 {
        self.uri.port_u16().unwrap_or(if self.is_encrypted() { 443 } else { 80 })
    }
}

#[cfg(test)]
mod tests {
    use super::WebhookUrl;

    fn parts(url: &WebhookUrl) -> (String, Option<&str>) {
        (url.uri().to_string(), url.authorization())
    }

    #[test]
    fn credentials_move_into_a_header_and_the_query_stays() {
        for (text, uri, authorization) in [
            ("http://h.example", "http://h.example/", None),
            ("http://h.example:?key=a%20b#part", "http://h.example/?key=a%20b", None),
            ("https://[::1]:8443/ü", "https://[::1]:8443/%C3%BC", None),
            ("http://bot:p%40ss@h.example:81/a?b", "http://h.example:81/a?b", Some("Basic Ym90OnBAc3M=")),
            ("http://token@h.example/", "http://h.example/", Some("Basic dG9rZW46")),
        ] {
            let url = WebhookUrl::from_option(text).expect(text);
            assert_eq!(parts(&url), (uri.to_owned(), authorization));
        }
    }

    #[test]
    fn an_invalid_url_is_refused_without_being_shown() {
        for text in [
            "h.example/SECRET",
            "ftp://bot:SECRET@h.example/",
            "http://",
            "http:///SECRET",
            "http://:80/SECRET",
            "http://bot:SECRET@/",
            "http://h.example:65536/SECRET",
            "http://h.example:0/SECRET",
            "http://bot:SECRET/x@h.example/",
            "http://h.example/SECRET b",
        ] {
            let why = WebhookUrl::from_option(text).err().expect(text).to_string();
            assert!(why.contains("`alerts.webhook`") && !why.contains("SECRET"), "{why}");
        }
    }

    #[test]
    fn a_redirect_keeps_credentials_for_the_same_origin_only() {
        let url = WebhookUrl::from_option("http://bot:pw@h.example/a/b?c").expect("valid");
        for (location, uri, keeps_credentials) in [
            ("/x?next=http://y", "http://h.example/x?next=http://y", true),
            ("x", "http://h.example/a/x", true),
            ("?d", "http://h.example/a/b?d", true),
            ("https://h.example/x", "https://h.example/x", true),
            ("http://h.example:81/x", "http://h.example:81/x", false),
            ("//other.example/x", "http://other.example/x", false),
        ] {
            let next = url.redirected(location).expect(location);
            assert_eq!(parts(&next), (uri.to_owned(), url.authorization().filter(|_| keeps_credentials)));
        }
        let encrypted = WebhookUrl::from_option("https://h.example/").expect("valid");
        assert!(encrypted.redirected("http://h.example/").is_err());
        assert!(encrypted.redirected("ftp://h.example/").is_err());
    }
}
