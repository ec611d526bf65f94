//! The errors of parsing and verifying certificates, and of loading the TLS configuration.

use quorate_common::error::Failure;
use rustls::{CertificateError, OtherError};
use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};
use x509_parser::certificate::X509Certificate;

/// The message for an X.509 version 1 certificate, which openssl creates when given no extensions.
const VERSION_1: &str = "X.509 version 1 is not supported between members; issue a version 3 \
                         certificate with the names as subjectAltName, as `quorate certs` does";

/// The reason why a certificate cannot be parsed, or yields no user name.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidCertificate {
    /// The certificate is not valid DER. Holds the parser's message.
    #[error("cannot parse the certificate: {0}")]
    Malformed(String),
    /// The certificate is X.509 version 1.
    #[error("{VERSION_1}")]
    Version1,
    /// The certificate's subject has several different common names. Holds the subject.
    #[error(
        "the client certificate has several common names (CN) in the subject {0:?}, so the user name is \
         ambiguous; issue a certificate with one common name"
    )]
    AmbiguousCommonName(String),
    /// The subject has no common name.
    #[error("the client certificate has no common name (CN) to use as the user name; issue one that has")]
    MissingCommonName,
    /// The certificate's common name is not a valid user name. Holds the common name.
    #[error(
        "the common name {0:?} of the client certificate is not a valid user name, which cannot be empty \
         or contain control characters"
    )]
    InvalidCommonName(String),
}

/// The reason why a peer's certification path is invalid.
#[derive(thiserror::Error)]
pub(super) enum PathError {
    #[error("it {0}")]
    EndEntity(CertDefect),
    /// Holds the subject of the CA.
    #[error("the CA {0:?} in its chain {1}")]
    Ca(String, CertDefect),
}

/// What is wrong with one certificate of a path. Each text continues a sentence about that certificate.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum CertDefect {
    #[error("has expired or is not valid yet; renew it, or correct the clock")]
    NotCurrent,
    #[error("has a weak key; use RSA with at least 2048 bits, P-256, P-384 or Ed25519")]
    WeakKey,
    #[error("is signed with SHA-1; issue it again with SHA-256")]
    WeakSignature,
    #[error("has an unsupported extension that cannot be ignored; issue it again without that extension")]
    UnsupportedExtension,
    #[error("has a malformed or duplicate extension; issue it again")]
    InvalidExtension,
    #[error("is not for TLS clients; issue it again with the extended key usage clientAuth")]
    NotForClients,
    #[error("is not for TLS servers; issue it again with the extended key usage serverAuth")]
    NotForServers,
    #[error("lacks the key usage digitalSignature; issue it again with that usage")]
    NoDigitalSignature,
    #[error("lacks the key usage keyCertSign; issue it again with that usage")]
    NoCertSign,
    #[error("is not a CA certificate; use a certificate that a CA has issued")]
    NotCa,
    #[error("allows fewer intermediate CAs below it (pathlen); issue the certificate from a higher CA")]
    PathTooLong,
    #[error("has name constraints that a certificate below it violates; use a permitted name")]
    NameNotPermitted,
    #[error("has the same subject as its issuer; issue it again with another common name")]
    SubjectOfIssuer,
    #[error(
        "names another certificate of its CA in its authority key identifier; configure that certificate, or \
         issue this one again"
    )]
    OtherAuthority,
    #[error(
        "does not match its issuer in the CA file, or is signed with an unsupported algorithm; correct or \
         remove that issuer"
    )]
    Unverified,
    #[error(
        "is superseded by a certificate with the same subject in the CA file or earlier in the chain; remove \
         the obsolete one"
    )]
    Superseded,
    #[error("has a revocation list (CRL) but lacks the key usage cRLSign; issue it again with that usage")]
    NoCrlSign,
    #[error(
        "has not signed a revocation list (CRL) with its name; download the list from that CA again, or, if \
         another CA has the same name, use lists with an authority key identifier"
    )]
    CrlSignature,
    #[error("has a revocation list (CRL) with an unsupported critical extension; get a list without it")]
    CrlExtension,
    #[error("has a revocation list (CRL) that is not valid yet; correct the clock of this host or of the CA")]
    CrlNotYetValid,
    #[error(
        "has no revocation list (CRL) that covers the peer's certificate, but the listener has \
         `require_crl`; add the complete list to `client_ca`, and send SIGHUP"
    )]
    NoCrl,
    #[error(
        "has no current revocation list (CRL), but the listener has `require_crl`; put a new list into \
         `client_ca`, and send SIGHUP"
    )]
    CrlOutdated,
}

impl PathError {
    /// `depth` is the position of `certificate` in its path: 0 for the peer's own.
    pub(super) fn new(certificate: &X509Certificate<'_>, depth: usize, defect: CertDefect) -> Self {
        match depth {
            0 => PathError::EndEntity(defect),
            _ => PathError::Ca(certificate.subject().to_string(), defect),
        }
    }
}

impl fmt::Debug for PathError {
    /// rustls displays a foreign error in this format.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<PathError> for rustls::Error {
    fn from(error: PathError) -> Self {
        CertificateError::Other(OtherError(Arc::new(error))).into()
    }
}

/// The reason why certificates, keys or certificate revocation lists (CRLs) cannot be loaded. A
/// path in a variant names the file at fault.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsConfigError {
    /// The file cannot be read.
    #[error("cannot read {0}: {1}; check that the user of this process can read the file")]
    Unreadable(PathBuf, io::Error),
    /// The file is not text.
    #[error(
        "{0} is not in PEM format; convert it: openssl x509 -inform der -in {0} -out NEW for a certificate \
         in DER, or openssl pkcs12 -nodes -in {0} -out NEW for PKCS#12"
    )]
    NotPem(PathBuf),
    /// The file contains no certificate.
    #[error("{0} contains no certificate; use a PEM file with the line -----BEGIN CERTIFICATE-----")]
    NoCertificate(PathBuf),
    /// The PEM encoding of a certificate is invalid.
    #[error("the certificate in {0} is damaged; copy the file again")]
    DamagedCertificate(PathBuf),
    /// The certificate cannot be used.
    #[error("cannot use the certificate in {0}: {1}")]
    Certificate(PathBuf, InvalidCertificate),
    /// The file contains no private key.
    #[error("{0} contains no private key; use a PEM file with a line like -----BEGIN PRIVATE KEY-----")]
    NoKey(PathBuf),
    /// The private key is encrypted.
    #[error(
        "the key in {0} is protected by a passphrase, which is not supported; decrypt it: openssl pkey -in \
         {0} -out NEW"
    )]
    EncryptedKey(PathBuf),
    /// The key does not match the only certificate in the certificate file.
    #[error("the key in {key} does not belong to the certificate in {certificate}; use a matching pair")]
    KeyMismatch {
        /// The certificate file.
        certificate: PathBuf,
        /// The key file.
        key: PathBuf,
    },
    /// The key does not match the first certificate of the chain.
    #[error(
        "the key in {key} does not belong to the first certificate in {certificate}; put the node's own \
         certificate first, followed by the CA certificates"
    )]
    ChainMismatch {
        /// The certificate file.
        certificate: PathBuf,
        /// The key file.
        key: PathBuf,
    },
    /// rustls rejected the certificate or the key.
    #[error(
        "cannot use {certificate} with {key}: {error}; supported keys are RSA with at least 2048 bits, ECDSA \
         with P-256 or P-384, and Ed25519"
    )]
    UnsupportedKey {
        /// The certificate file.
        certificate: PathBuf,
        /// The key file.
        key: PathBuf,
        /// The error from rustls.
        error: BoxedError,
    },
    /// A certificate in a CA file lacks the CA flag.
    #[error("{0} contains a certificate that is not a CA certificate; use the certificate of the CA")]
    NotCa(PathBuf),
    /// A certificate in a CA file cannot serve as a trust anchor.
    #[error("{0} contains an unusable CA certificate: {1}; use the certificate of the CA")]
    UnusableCa(PathBuf, BoxedError),
    /// All certificates in a CA file are revoked.
    #[error("every CA in {0} is revoked; configure a valid CA")]
    AllCasRevoked(PathBuf),
    /// The CRL file next to a CA file cannot be read.
    #[error("cannot read the revocation list {0}: {1}; correct the file, or remove it")]
    UnreadableCrl(PathBuf, io::Error),
    /// The PEM encoding of a CRL is invalid.
    #[error(
        "a revocation list (CRL) in {0} is damaged; copy it again, with -----BEGIN X509 CRL----- on a line \
         of its own"
    )]
    DamagedCrlPem(PathBuf),
    /// The DER encoding of a CRL is invalid.
    #[error("a revocation list (CRL) in {0} is damaged; copy it again, in PEM or as a single list in DER")]
    DamagedCrlDer(PathBuf),
    /// The signature of a CRL does not match the configured CA with the given name.
    #[error(
        "the revocation list (CRL) in {0} is not signed by the configured CA {1:?}; download the list from \
         that CA again"
    )]
    CrlSignature(PathBuf, String),
    /// A CRL revokes certificates of other issuers.
    #[error("the revocation list (CRL) in {0} is indirect, which is not supported; use one list for each CA")]
    IndirectCrl(PathBuf),
    /// The operating system's trust store is empty.
    #[error("this host has no trusted root certificates; install the package `ca-certificates`")]
    NoSystemRoots,
    /// rustls could not build a configuration.
    #[error("cannot set up TLS: {0}")]
    Setup(BoxedError),
}

/// An error from a library, boxed to keep the library out of the public API.
type BoxedError = Box<dyn std::error::Error + Send + Sync>;

impl TlsConfigError {
    pub(super) fn setup(error: impl Into<BoxedError>) -> Self {
        TlsConfigError::Setup(error.into())
    }
}

impl From<TlsConfigError> for Failure {
    fn from(error: TlsConfigError) -> Self {
        Failure::run(error.to_string())
    }
}
