//! The errors of parsing certificates and of loading the TLS configuration.

use quorate_common::error::Failure;
use std::io;
use std::path::PathBuf;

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
        error: Cause,
    },
    /// A certificate in a CA file lacks the CA flag.
    #[error("{0} contains a certificate that is not a CA certificate; use the certificate of the CA")]
    NotCa(PathBuf),
    /// A certificate in a CA file cannot serve as a trust anchor.
    #[error("{0} contains an unusable CA certificate: {1}; use the certificate of the CA")]
    UnusableCa(PathBuf, Cause),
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
    Setup(Cause),
}

/// An error from a library, boxed to keep the library out of the public API.
type Cause = Box<dyn std::error::Error + Send + Sync>;

impl TlsConfigError {
    pub(super) fn setup(error: impl Into<Cause>) -> Self {
        TlsConfigError::Setup(error.into())
    }
}

impl From<TlsConfigError> for Failure {
    fn from(error: TlsConfigError) -> Self {
        Failure::run(error.to_string())
    }
}
