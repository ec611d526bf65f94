//! Reads the certificates, keys and CRLs of a listener or bridge, and prepares their copies.

use super::directive::{ConfSection, MosquittoOptionLine};
use super::locator::{self, FileLocator};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_common::error::Failure;
use quorate_node::transport::tls::unsupported;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use std::path::Path;
use x509_parser::time::ASN1Time;

/// Maximum length of a completed chain. It ends the search if CAs have signed each other.
const CHAIN_MAX: usize = 8;

#[derive(Clone)]
struct Certificate {
    der: Vec<u8>,
    subject: Vec<u8>,
    issuer: Vec<u8>,
}

impl Certificate {
    fn has_issued(&self, other: &Certificate) -> bool {
        self.subject == other.issuer
    }

    fn is_root(&self) -> bool {
        self.has_issued(self)
    }
}

/// The trusted certificate authorities (CAs).
#[derive(Default)]
pub(super) struct TrustedCas {
    certificates: Vec<Certificate>,
    /// The contents of the files from which OpenSSL reads CRLs along with the CAs.
    crl_texts: String,
}

impl TrustedCas {
    /// Reads the CA file and the CA directory that the two options name.
    pub(super) fn read(
        section: &ConfSection,
        options: [&str; 2],
        locator: &FileLocator,
    ) -> Result<Self, Failure> {
        let (mut all, mut crl_texts) = (Vec::new(), String::new());
        if let Some(file) = section.single(options[0])? {
            crl_texts = locator.read(file)?.1;
            all = certificates(file, &crl_texts)?;
        }
        if let Some(directory) = section.single(options[1])? {
            for path in locator.list(directory)? {
                let read = || locator::read(&path).map_err(|why| directory.error(why));
                if is_hashed_name(&path, "") {
                    all.extend(certificates(directory, &read()?)?);
                } else if is_hashed_name(&path, "r") {
                    crl_texts += &format!("\n{}", read()?);
                }
            }
        }
        if let Some(directive) = section.single(options[0])?.or(section.single(options[1])?) {
            let cas: Vec<_> = all.iter().map(|ca| CertificateDer::from(&ca.der[..])).collect();
            unsupported::describe_cas(&cas).iter().for_each(|sentence| directive.note(sentence));
        }
        Ok(TrustedCas { certificates: all, crl_texts })
    }

    /// The CAs in PEM format. Fails at the line `needed_by` if there are none.
    pub(super) fn to_pem(&self, needed_by: &MosquittoOptionLine) -> Result<String, Failure> {
        if self.certificates.is_empty() {
            return Err(
                needed_by.error("no CA is trusted; name a CA file, or run `openssl rehash` in the CA path")
            );
        }
        Ok(certificates_to_pem(&self.certificates))
    }

    /// Whether there is an intermediate CA whose issuer is not trusted.
    pub(super) fn lacks_an_issuer(&self) -> bool {
        self.certificates.iter().any(|ca| !self.certificates.iter().any(|issuer| issuer.has_issued(ca)))
    }

    /// The CRLs of `crlfile` and those among the CAs, in PEM format.
    pub(super) fn crls(
        &self,
        crlfile: &MosquittoOptionLine,
        locator: &FileLocator,
    ) -> Result<String, Failure> {
        let mut lists: Vec<CertificateRevocationListDer> =
            objects(crlfile, &locator.read(crlfile)?.1, "CRL")?;
        for list in CertificateRevocationListDer::pem_slice_iter(self.crl_texts.as_bytes()) {
            let list =
                list.map_err(|_| crlfile.error("a CRL among the CAs is damaged; check those files"))?;
            if !lists.contains(&list) {
                lists.push(list);
            }
        }
        let mut issuers = Vec::new();
        for list in &lists {
            let (_, list) = x509_parser::parse_x509_crl(list).map_err(|_| invalid(crlfile, "CRL"))?;
            if list.next_update().is_none_or(|due| ASN1Time::now() < due) {
                issuers.push(list.issuer().as_raw().to_vec());
            }
        }
        crlfile.note(
            "as in mosquitto, a client is refused unless its issuer has a current CRL; the CRLs are copied, \
             so renew them in the file of `client_ca` before they expire, or remove `require_crl`",
        );
        if self.certificates.iter().any(|authority| !issuers.contains(&authority.subject)) {
            crlfile.note("a trusted CA has no current CRL, so the clients that it has signed stay refused");
        }
        Ok(lists.iter().map(|list| pem("X509 CRL", list)).collect())
    }
}

/// A certificate chain and its private key.
pub(super) struct TlsIdentity {
    chain: Vec<Certificate>,
    pub(super) key: String,
}

impl TlsIdentity {
    /// Reads the certificate and the key that the two options name, if they are set.
    pub(super) fn read(
        section: &ConfSection,
        options: [&str; 2],
        locator: &FileLocator,
    ) -> Result<Option<Self>, Failure> {
        let (certfile, keyfile) = match (section.single(options[0])?, section.single(options[1])?) {
            (Some(certfile), Some(keyfile)) => (certfile, keyfile),
            (None, None) => return Ok(None),
            (Some(only), None) | (None, Some(only)) => {
                return Err(only
                    .error(format!("TLS needs both `{}` and `{}`; add the other", options[0], options[1])));
            }
        };
        let chain = certificates(certfile, &locator.read(certfile)?.1)?;
        let (_, key) = locator.read(keyfile)?;
        if key.contains("ENCRYPTED") {
            return Err(keyfile.error("the key has a passphrase; remove that with `openssl pkey`"));
        }
        let der =
            PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| invalid(keyfile, "private key"))?;
        rustls::crypto::ring::sign::any_supported_type(&der).map_err(|_| {
            keyfile.error(format!(
                "the key is not RSA of 2048 to 4096 bits, P-256, P-384 or Ed25519 (the certificate's key is \
                 {}); issue a new certificate",
                unsupported::key_type(&chain[0].der[..].into())
            ))
        })?;
        certfile.note(
            "the certificate and key are copied, so renewals, such as those of Let's Encrypt, do not reach \
             them; point `certificate` and `key` in quorate.toml at the renewed files",
        );
        Ok(Some(TlsIdentity { chain, key }))
    }

    /// The chain in PEM format. Like OpenSSL, this completes a lone certificate with the intermediate
    /// CAs among `authorities`, which peers need to verify it.
    pub(super) fn chain_to_pem(&self, authorities: &TrustedCas) -> String {
        let [leaf] = &self.chain[..] else { return certificates_to_pem(&self.chain) };
        let issuer = |last: &&Certificate| {
            authorities.certificates.iter().find(|ca| ca.has_issued(last) && !ca.is_root())
        };
        certificates_to_pem(std::iter::successors(Some(leaf), issuer).take(CHAIN_MAX))
    }
}

/// Whether OpenSSL reads this file of a CA directory. It looks up only names like `1a2b3c4d.0`, and for CRLs
/// `1a2b3c4d.r0`, whose index has the `prefix` "r".
fn is_hashed_name(path: &Path, prefix: &str) -> bool {
    let parts = path.file_name().and_then(|name| name.to_str()?.split_once('.'));
    parts.is_some_and(|(hash, index)| {
        hash.len() == 8
            && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
            && index.strip_prefix(prefix).is_some_and(|index| index.parse::<u32>().is_ok())
    })
}

fn certificates(directive: &MosquittoOptionLine, text: &str) -> Result<Vec<Certificate>, Failure> {
    let parse = |der: &CertificateDer| {
        let (_, parsed) =
            x509_parser::parse_x509_certificate(der).map_err(|_| invalid(directive, "certificate"))?;
        let (subject, issuer) = (parsed.subject().as_raw().to_vec(), parsed.issuer().as_raw().to_vec());
        Ok(Certificate { der: der.to_vec(), subject, issuer })
    };
    objects(directive, text, "certificate")?.iter().map(parse).collect()
}

fn objects<T: PemObject>(directive: &MosquittoOptionLine, text: &str, kind: &str) -> Result<Vec<T>, Failure> {
    let objects = T::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<T>, _>>();
    objects.ok().filter(|objects| !objects.is_empty()).ok_or_else(|| invalid(directive, kind))
}

fn invalid(directive: &MosquittoOptionLine, kind: &str) -> Failure {
    directive.error(format!("{:?} has no valid {kind} in PEM format; check the file", directive.value))
}

fn certificates_to_pem<'a>(certificates: impl IntoIterator<Item = &'a Certificate>) -> String {
    certificates.into_iter().map(|certificate| pem("CERTIFICATE", &certificate.der)).collect()
}

fn pem(label: &str, der: &[u8]) -> String {
    let lines: Vec<String> = der.chunks(48).map(|line| STANDARD.encode(line)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}
