//! Sends alerts by SMTP.
//!
//! Each recipient gets a session of its own. A server can refuse a recipient at RCPT or after DATA, and
//! only a separate transaction attributes either refusal to one address.

use super::encoded_words;
use super::notification::{AlertSender, SendError};
use lettre::address::Envelope;
use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, CertificateStore, Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::transport::smtp::{self, SmtpTransport};
use lettre::{Message, Transport as _};
use quorate_common::address::Host;
use quorate_common::admin_types::node::Alert;
use quorate_common::config::{self, EmailOptions, SmtpEncryption};
use quorate_common::escape::plain;
use quorate_node::transport::tls::{TlsConfigError, provider, trust, unsupported};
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
    pub(super) fn new(options: &EmailOptions, origin: &AlertSender) -> Result<Self, EmailError> {
        let mailbox = |key, text: &String| {
            text.parse::<Mailbox>().map_err(|_| EmailError::Address { key, text: text.clone() })
        };
        let from = mailbox("email.from", &options.from)?;
        let mut to: Vec<Mailbox> = Vec::new();
        for text in &options.to {
            let recipient = mailbox("email.to", text)?;
            if to.iter().all(|other| other.email != recipient.email) {
                to.push(recipient);
            }
        }
        let mailer = Mailer { options: options.clone(), from, to };
        mailer.transport(origin)?;
        Ok(mailer)
    }

    /// The recipients' addresses, without duplicates.
    pub(super) fn recipients(&self) -> impl Iterator<Item = String> {
        self.to.iter().map(|to| to.email.to_string())
    }

    /// Makes one attempt to send `alert` to the recipient `only`, or else to each recipient. Blocks the
    /// thread. A caller that retries must pass `only`, or the other recipients get duplicates.
    pub(super) fn send(
        &self,
        alert: &Alert,
        origin: &AlertSender,
        only: Option<&str>,
    ) -> Result<(), SendError<String>> {
        let temporary = |cause| SendError::Temporary { cause, retry_after: Duration::ZERO };
        let permanent = |error: EmailError| SendError::Permanent(error.to_string());
        let message = self.message(alert, origin).map_err(permanent)?.formatted();
        // Treat a failure as temporary: the password or CA file may be unreadable while it is being replaced.
        let transport = self.transport(origin).map_err(|error| temporary(error.to_string()))?;
        let (mut delivered, mut causes, mut is_permanent) = (0, Vec::new(), true);
        for to in
            self.to.iter().map(|to| &to.email).filter(|to| only.is_none_or(|only| only == to.to_string()))
        {
            let envelope = Envelope::new(Some(self.from.email.clone()), vec![to.clone()]);
            let envelope = envelope.map_err(EmailError::Compose).map_err(permanent)?;
            let Err(error) = transport.send_raw(&envelope, &message) else {
                delivered += 1;
                continue;
            };
            let (server, reason) = (&self.options.server, error.to_string());
            causes.push(format!("the SMTP session with {server} failed for {to}: {}", plain(&reason)));
            // `is_client` is permanent too: the server lacks STARTTLS, SMTPUTF8 or a usable login method.
            let is_refusal = error.is_permanent() || error.is_client();
            is_permanent &= is_refusal;
            if !is_refusal && !error.is_transient() {
                // The server does not respond. Do not wait for a timeout once for each recipient.
                break;
            }
        }
        if causes.is_empty() {
            return Ok(());
        }
        if only.is_none() && self.to.len() > 1 {
            causes.push(format!("delivered to {delivered} of {} recipients", self.to.len()));
        }
        let cause = causes.join("; ");
        Err(if is_permanent { SendError::Permanent(cause) } else { temporary(cause) })
    }

    fn message(&self, alert: &Alert, origin: &AlertSender) -> Result<Message, EmailError> {
        // RFC 3834: asks recipients not to send vacation replies.
        let automatic =
            HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".to_owned());
        let host = origin.host.as_ref().map(|host| format!(" on {}", plain(host))).unwrap_or_default();
        let link = alert.link.as_ref().map(|link| format!("{link}\n\n")).unwrap_or_default();
        let unique =
            getrandom::u64().ok().map(|random| format!("<{random:016x}@{}>", self.from.email.domain()));
        let builder = Message::builder()
            .from(self.from.clone())
            .raw_header(subject(origin.title(alert)))
            .message_id(unique);
        let builder = self.to.iter().cloned().fold(builder, |builder, to| builder.to(to));
        builder
            .raw_header(automatic)
            .header(ContentType::TEXT_PLAIN)
            .body(format!("{}\n\n{link}Reported by {origin}{host}.\n", plain(&alert.text)))
            .map_err(EmailError::Compose)
    }

    /// Reads the files on each call, so that a new password or CA needs no restart.
    fn transport(&self, origin: &AlertSender) -> Result<SmtpTransport, EmailError> {
        let EmailOptions { server, encryption, user, password_file, .. } = &self.options;
        let host = server.host().to_string();
        let tls = match encryption {
            SmtpEncryption::StartTls => Tls::Required(self.tls_parameters(&host)?),
            SmtpEncryption::Tls => Tls::Wrapper(self.tls_parameters(&host)?),
            SmtpEncryption::None => Tls::None,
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
        // lettre uses the process's default provider. The call fails only if one is already installed.
        let _ = provider().as_ref().clone().install_default();
        let mut builder = TlsParameters::builder(host.trim_end_matches('.').to_owned());
        let Some(path) = &self.options.ca else {
            trust::system_roots().map_err(EmailError::NoRootCertificates)?;
            return builder.build().map_err(EmailError::Tls);
        };
        let roots = read(&self.options, "email.ca", path, |text| {
            let roots = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
            roots.ok().filter(|roots| !roots.is_empty()).ok_or("it holds no valid PEM certificate")
        })?;
        unsupported::warn(&roots, path);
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

/// lettre encodes only non-ASCII words, so a mail program would decode a topic that looks like an encoded word.
fn subject(title: String) -> HeaderValue {
    let name = HeaderName::new_from_ascii_str("Subject");
    if !encoded_words::looks_encoded(&title) {
        return HeaderValue::new(name, title);
    }
    let folded = encoded_words::encode(&title).join("\r\n ");
    HeaderValue::dangerous_new_pre_encoded(name, title, folded)
}

#[cfg(test)]
mod tests {
    use lettre::message::header::Headers;

    #[test]
    fn an_encoded_word_in_a_subject_stays_text() {
        let mut headers = Headers::new();
        headers.insert_raw(super::subject("=?a?q?b?=".to_owned()));
        assert_eq!(headers.to_string(), "Subject: =?UTF-8?Q?=3D=3Fa=3Fq=3Fb=3F=3D?=\r\n");
    }
}
