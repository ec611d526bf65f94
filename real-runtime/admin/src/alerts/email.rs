//! Sends alerts by SMTP.

use super::notification::{Origin, SendError};
use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, CertificateStore, Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::transport::smtp::{self, SmtpTransport};
use lettre::{Message, Transport as _};
use quorate_common::address::Host;
use quorate_common::admin_types::node::Alert;
use quorate_common::config::{self, EmailOptions, Encryption};
use quorate_common::escape::plain;
use quorate_node::transport::tls::{TlsConfigError, trust};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Timeout for connecting, and for each read and write. Some servers delay their greeting.
const IO_TIMEOUT: Duration = Duration::from_secs(20);
const FILE_BYTES_MAX: u64 = 1 << 20;

/// An SMTP server and the addresses of the notifications.
pub(super) struct Mailer {
    options: EmailOptions,
    from: Mailbox,
    to: Vec<Mailbox>,
}

/// The reason why an e-mail cannot be prepared. No variant contains the password.
#[derive(Debug, thiserror::Error)]
pub enum EmailError {
    #[error("`{key}`: {text:?} is not an e-mail address; write it like \"admin@lab.example\"")]
    Address { key: &'static str, text: String },
    #[error("cannot use `{key}` {}: {source}", .path.display())]
    File { key: &'static str, path: PathBuf, source: io::Error },
    #[error("cannot verify `email.server`: {0}; or set `email.ca`")]
    NoRootCertificates(TlsConfigError),
    #[error("cannot set up TLS for `email.server`: {0}")]
    Tls(smtp::Error),
    #[error("cannot compose the e-mail: {0}")]
    Compose(lettre::error::Error),
}

impl Mailer {
    /// Checks the addresses and files in `options`. Opens no connection.
    pub(super) fn new(options: &EmailOptions, origin: &Origin) -> Result<Self, EmailError> {
        let mailbox = |key, text: &String| {
            text.parse::<Mailbox>().map_err(|_| EmailError::Address { key, text: text.clone() })
        };
        let from = mailbox("email.from", &options.from)?;
        let to = options.to.iter().map(|text| mailbox("email.to", text)).collect::<Result<_, _>>()?;
        let mailer = Mailer { options: options.clone(), from, to };
        mailer.transport(origin)?;
        Ok(mailer)
    }

    /// Makes one attempt to send `alert`. Blocks the thread.
    pub(super) fn send(&self, alert: &Alert, origin: &Origin) -> Result<(), SendError<String>> {
        let temporary = |cause| SendError::Temporary { cause, retry_after: Duration::ZERO };
        let message = self.message(alert, origin).map_err(|error| SendError::Permanent(error.to_string()))?;
        // A file may be unreadable only while it is being replaced.
        let transport = self.transport(origin).map_err(|error| temporary(error.to_string()))?;
        transport.send(&message).map(drop).map_err(|error| {
            let cause = format!(
                "the SMTP session with {} failed: {}",
                self.options.server,
                plain(&error.to_string())
            );
            // A client error means that the server lacks STARTTLS or a usable authentication method.
            if error.is_permanent() || error.is_client() {
                SendError::Permanent(cause)
            } else {
                temporary(cause)
            }
        })
    }

    fn message(&self, alert: &Alert, origin: &Origin) -> Result<Message, EmailError> {
        // RFC 3834: asks recipients not to send vacation replies.
        let automatic =
            HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".to_owned());
        let host = origin.host.as_ref().map(|host| format!(" on {}", plain(host))).unwrap_or_default();
        let unique =
            getrandom::u64().ok().map(|random| format!("<{random:016x}@{}>", self.from.email.domain()));
        let builder =
            Message::builder().from(self.from.clone()).subject(origin.title(alert)).message_id(unique);
        let builder = self.to.iter().cloned().fold(builder, |builder, to| builder.to(to));
        builder
            .raw_header(automatic)
            .header(ContentType::TEXT_PLAIN)
            .body(format!("{}\n\nReported by {origin}{host}.\n", plain(&alert.text)))
            .map_err(EmailError::Compose)
    }

    /// Reads the files on each call, so that a new password or CA needs no restart.
    fn transport(&self, origin: &Origin) -> Result<SmtpTransport, EmailError> {
        let EmailOptions { server, encryption, user, password_file, .. } = &self.options;
        let host = server.host().to_string();
        let tls = match encryption {
            Encryption::StartTls => Tls::Required(self.tls_parameters(&host)?),
            Encryption::Tls => Tls::Wrapper(self.tls_parameters(&host)?),
            Encryption::None => Tls::None,
        };
        let mut builder =
            SmtpTransport::builder_dangerous(host).port(server.port()).tls(tls).timeout(Some(IO_TIMEOUT));
        // RFC 5321 requires a fully qualified name in EHLO. The default is an address literal.
        if let Some(name) =
            origin.host.as_ref().filter(|name| name.contains('.') && name.parse::<Host>().is_ok())
        {
            builder = builder.hello_name(ClientId::Domain(name.clone()));
        }
        if let Some((user, path)) = user.as_ref().zip(password_file.as_ref()) {
            let password = read(&self.options, "email.password_file", path, |text| {
                text.lines()
                    .next()
                    .filter(|line| !line.is_empty())
                    .map(str::to_owned)
                    .ok_or("its first line is empty")
            })?;
            builder = builder.credentials(Credentials::new(user.clone(), password));
        }
        Ok(builder.build())
    }

    fn tls_parameters(&self, host: &str) -> Result<TlsParameters, EmailError> {
        let mut builder = TlsParameters::builder(host.trim_end_matches('.').to_owned());
        let Some(path) = &self.options.ca else {
            trust::system_roots().map_err(EmailError::NoRootCertificates)?;
            return builder.build().map_err(EmailError::Tls);
        };
        let roots = read(&self.options, "email.ca", path, |text| {
            let roots = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
            roots.ok().filter(|roots| !roots.is_empty()).ok_or("it holds no valid PEM certificate")
        })?;
        for root in roots {
            builder =
                builder.add_root_certificate(Certificate::from_der(root.to_vec()).map_err(EmailError::Tls)?);
        }
        builder.certificate_store(CertificateStore::None).build().map_err(EmailError::Tls)
    }
}

/// Reads and parses the file that the option `key` names.
fn read<T>(
    options: &EmailOptions,
    key: &'static str,
    path: &Path,
    parse: impl Fn(&str) -> Result<T, &'static str>,
) -> Result<T, EmailError> {
    config::Credentials::read(options.stored.as_ref(), path, FILE_BYTES_MAX)
        .and_then(|text| parse(&text).map_err(io::Error::other))
        .map_err(|source| EmailError::File { key, path: path.to_owned(), source })
}
