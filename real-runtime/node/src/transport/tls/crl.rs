//! Certificate revocation lists (CRLs, RFC 5280 section 5).
//!
//! A CRL is loaded if it is in one of the configured PEM files, or in a file with the extension
//! `.crl` next to the file of a certificate authority (CA). A CRL that cannot be applied is an
//! error.
//!
//! rustls has a CRL check of its own, which is not used: it rejects version 1, the default of
//! `openssl ca -gencrl`, and consults only the first CRL of each issuer.
//!
//! Every CRL applies to the certificates of clients, members and intermediate CAs, and an entry revokes even if a later
//! CRL omits it. A file may have 16 MiB.
//!
//! | CRL | effect |
//! |---|---|
//! | damaged, wrongly signed or indirect | The node does not start. A reload keeps all previous files. |
//! | not valid yet, with an unknown critical extension, from a CA without `cRLSign`, or fitting a CA by name and key identifier but not by signature | All certificates of that CA are refused. |
//! | outdated, or from an unknown issuer | It applies, with a warning. |

use super::crl_scope::CrlScope;
use super::error::{CertDefect, TlsConfigError};
use super::issuer::{self, CanonicalName};
use super::revocation_record::{CrlIssuer, RevocationRecord};
use super::{certificate, signatures};
use quorate_common::text_file;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use x509_parser::certificate::X509Certificate;
use x509_parser::error::X509Error;
use x509_parser::oid_registry::{self as oids, OID_X509_EXT_ISSUER, Oid};
use x509_parser::prelude::FromDer as _;
use x509_parser::revocation_list::CertificateRevocationList;
use x509_parser::time::ASN1Time;
use x509_parser::x509::{ReasonCode, SubjectPublicKeyInfo, X509Name};

/// The size limit of a file that may hold CRLs: about 300,000 entries.
pub(crate) const FILE_BYTES_MAX: u64 = 16 << 20;
/// The longest serial number that RFC 5280 allows.
const SERIAL_BYTES_MAX: usize = 20;
/// The number of CA keys for which the check of one CRL's signature is cached.
const CACHED_KEYS_MAX: usize = 64;
/// The CRL extensions that may be critical. They narrow a CRL's scope, but all its entries still apply.
const SCOPE_EXTENSIONS: &[Oid<'_>] = &[
    oids::OID_X509_EXT_ISSUER_DISTRIBUTION_POINT,
    oids::OID_X509_EXT_DELTA_CRL_INDICATOR,
    oids::OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER,
];

/// An encoded CRL and the file it was read from.
#[derive(Debug)]
pub(crate) struct Crl {
    der: CertificateRevocationListDer<'static>,
    path: PathBuf,
}

/// The union of all CRLs. Members compare its serialized form.
#[derive(Debug, Default, serde::Serialize)]
pub(crate) struct Revocations {
    /// Revoked serial numbers by the encoded name of their issuer.
    serials: BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>>,
    #[serde(skip)]
    lists: BTreeMap<CanonicalName, Vec<CrlSummary>>,
    /// The name of each configured root CA, by its `SubjectPublicKeyInfo`.
    #[serde(skip)]
    roots: BTreeMap<Vec<u8>, CanonicalName>,
    /// The entries of earlier CRLs that `lists` lack, and that still apply.
    #[serde(skip)]
    kept: Vec<KeptCrlEntries>,
}

#[derive(Debug)]
struct KeptCrlEntries {
    name: CanonicalName,
    issuer: CrlIssuer,
    serials: BTreeSet<Vec<u8>>,
    /// Whether another root CA with the same name has replaced the issuer. It may reuse the serial numbers, so
    /// the entries apply again only if the issuer returns.
    is_replaced: bool,
}

/// The properties of a CRL that are checked against a CA in a peer's certificate chain.
#[derive(Debug)]
struct CrlSummary {
    /// The issuer's encoded name, which is the key in [`Revocations::serials`].
    encoded_issuer: Vec<u8>,
    authority_key_id: Option<Vec<u8>>,
    /// The file that the CRL was read from.
    path: PathBuf,
    this_update: ASN1Time,
    next_update: Option<ASN1Time>,
    scope: CrlScope,
    has_unsupported_extension: bool,
    signer: CrlSigner,
}

#[derive(Debug)]
enum CrlSigner {
    /// The `SubjectPublicKeyInfo` of the configured CA that has signed the CRL.
    Configured(Vec<u8>),
    /// The signing CA is not configured, so a peer must send it. `is_forged` caches the check per CA key.
    Unknown { der: CertificateRevocationListDer<'static>, is_forged: Mutex<BTreeMap<Vec<u8>, bool>> },
}

impl Crl {
    /// The CRLs in `text`, which is the content of the PEM file at `path`.
    ///
    /// # Errors
    /// If a CRL is damaged.
    pub(crate) fn all_in(text: &str, path: &Path) -> Result<Vec<Self>, TlsConfigError> {
        // The PEM parser skips sections with other labels, and sections that do not start a line.
        let labels = text.split("-----BEGIN ").skip(1).filter_map(|rest| rest.split("-----").next());
        let expected = labels.filter(|label| label.ends_with("CRL")).count();
        if expected == 0 {
            return Ok(Vec::new());
        }
        let found: Result<Vec<_>, _> =
            CertificateRevocationListDer::pem_slice_iter(text.as_bytes()).collect();
        match found {
            Ok(found) if found.len() == expected => {
                Ok(found.into_iter().map(|der| Crl { der, path: path.to_owned() }).collect())
            }
            _ => Err(TlsConfigError::DamagedCrlPem(path.to_owned())),
        }
    }

    /// The CRLs beside the CA file at `path`, in PEM or DER: `ca.crl` for `ca.crt`.
    ///
    /// # Errors
    /// If that file exists and cannot be read.
    pub(crate) fn all_beside(path: &Path) -> Result<Vec<Self>, TlsConfigError> {
        let path = path.with_extension("crl");
        let bytes = match text_file::read_bytes(&path, FILE_BYTES_MAX) {
            Err(error) if error.kind() == ErrorKind::NotFound && !path.is_symlink() => return Ok(Vec::new()),
            read => read.map_err(|error| TlsConfigError::UnreadableCrl(path.clone(), error))?,
        };
        let text = String::from_utf8_lossy(&bytes);
        let lists = Crl::all_in(text.trim_start_matches('\u{feff}'), &path)?;
        Ok(if lists.is_empty() { vec![Crl { der: bytes.into(), path }] } else { lists })
    }

    /// Decodes the CRL.
    ///
    /// # Errors
    /// If it is damaged.
    pub(crate) fn parse(&self) -> Result<CertificateRevocationList<'_>, TlsConfigError> {
        match CertificateRevocationList::from_der(&self.der) {
            Ok(([], parsed)) => Ok(parsed),
            _ => Err(TlsConfigError::DamagedCrlDer(self.path.clone())),
        }
    }

    /// Verifies this CRL's signature with the CA in `cas` that it names as its issuer. An
    /// unverifiable or outdated CRL only causes a warning and still applies, because a CRL can only
    /// remove access.
    fn verify(
        &self,
        parsed: &CertificateRevocationList<'_>,
        cas: &[X509Certificate<'_>],
    ) -> Result<CrlSigner, TlsConfigError> {
        let (file, issuer) = (self.path.display(), parsed.issuer().to_string());
        let name = CanonicalName::of(parsed.issuer());
        let keys = cas.iter().filter(|ca| CanonicalName::of(ca.subject()) == name).map(|ca| ca.public_key());
        let results: Vec<_> = keys.map(|key| signatures::verify_crl(parsed, key).map(|()| key.raw)).collect();
        let signer = results.iter().flatten().next().map(|key| CrlSigner::Configured(key.to_vec()));
        if signer.is_none() {
            if results.contains(&Err(X509Error::SignatureVerificationError)) {
                return Err(TlsConfigError::CrlSignature(self.path.clone(), issuer));
            }
            tracing::warn!(
                name: "crl_not_verified", target: "tls",
                %file, issuer,
                "no configured CA verifies the signature of this revocation list (CRL); it applies to \
                 certificates of the named issuer only"
            );
        }
        if parsed.next_update().is_some_and(|due| due < ASN1Time::now()) {
            tracing::warn!(
                name: "crl_outdated", target: "tls",
                %file, issuer, "the revocation list (CRL) is past its next update and still applies; get a newer one"
            );
        }
        Ok(signer
            .unwrap_or_else(|| CrlSigner::Unknown { der: self.der.clone(), is_forged: Mutex::default() }))
    }
}

impl CrlSummary {
    fn new(parsed: &CertificateRevocationList<'_>, path: &Path, signer: CrlSigner) -> Self {
        let authority_key =
            issuer::authority_id(parsed.extensions()).and_then(|id| id.key_identifier.as_ref());
        let mut of_entries = parsed.iter_revoked_certificates().flat_map(|entry| entry.extensions());
        let mut of_list = parsed.extensions().iter().filter(|known| !SCOPE_EXTENSIONS.contains(&known.oid));
        CrlSummary {
            encoded_issuer: parsed.issuer().as_raw().to_vec(),
            authority_key_id: authority_key.map(|id| id.0.to_vec()),
            path: path.to_owned(),
            this_update: parsed.last_update(),
            next_update: parsed.next_update(),
            scope: CrlScope::of(parsed),
            has_unsupported_extension: of_list.any(|extension| extension.critical)
                || of_entries.any(|extension| extension.critical),
            signer,
        }
    }

    /// Whether this CRL, whose issuer name matches `ca`, belongs to `ca`. As in OpenSSL, only key identifiers
    /// distinguish the CRLs of two CAs with the same name.
    fn belongs_to(&self, ca: &X509Certificate<'_>) -> bool {
        matches!(&self.signer, CrlSigner::Configured(key) if key == ca.public_key().raw)
            || issuer::agree(self.authority_key_id.as_deref(), issuer::key_id(ca))
    }

    /// Whether the CRL is known not to be signed by `key`.
    fn is_forged(&self, key: &SubjectPublicKeyInfo<'_>) -> bool {
        let (der, is_forged) = match &self.signer {
            CrlSigner::Configured(signer) => return signer != key.raw,
            CrlSigner::Unknown { der, is_forged } => (der, is_forged),
        };
        let mut cache = is_forged.lock().unwrap_or_else(PoisonError::into_inner);
        if cache.len() > CACHED_KEYS_MAX {
            cache.clear();
        }
        *cache.entry(key.raw.to_vec()).or_insert_with(|| {
            let Ok((_, list)) = CertificateRevocationList::from_der(der) else { return true };
            !issuer::fits(key, &list.signature_algorithm)
                || signatures::verify_crl(&list, key) == Err(X509Error::SignatureVerificationError)
        })
    }
}

impl Revocations {
    /// Merges `lists`, after checking their signatures against `cas`.
    ///
    /// # Errors
    /// If a CRL is damaged, wrongly signed or indirect.
    pub(crate) fn of(lists: &[Crl], cas: &[CertificateDer<'_>]) -> Result<Self, TlsConfigError> {
        // Skip CA certificates that cannot be parsed, since they cannot verify a CRL's signature.
        let cas: Vec<_> = cas.iter().filter_map(|ca| certificate::parse(ca).ok()).collect();
        let mut revocations = Revocations::default();
        let roots = cas.iter().filter(|ca| ca.subject() == ca.issuer());
        revocations
            .roots
            .extend(roots.map(|ca| (ca.public_key().raw.to_vec(), CanonicalName::of(ca.subject()))));
        for list in lists {
            let (parsed, file) = (list.parse()?, list.path.display());
            let summary = CrlSummary::new(&parsed, &list.path, list.verify(&parsed, &cas)?);
            revocations.lists.entry(CanonicalName::of(parsed.issuer())).or_default().push(summary);
            let serials = revocations.serials.entry(parsed.issuer().as_raw().to_vec()).or_default();
            for entry in parsed.iter_revoked_certificates() {
                if entry.find_extension(&OID_X509_EXT_ISSUER).is_some() {
                    return Err(TlsConfigError::IndirectCrl(list.path.clone()));
                }
                if entry.reason_code().is_none_or(|(_, reason)| reason != ReasonCode::RemoveFromCRL) {
                    serials.insert(entry.serial().to_bytes_be());
                }
            }
            tracing::info!(
                name: "crl_read", target: "tls",
                %file, issuer = parsed.issuer().to_string(), entries = parsed.iter_revoked_certificates().count(),
                "read a revocation list (CRL)"
            );
        }
        Ok(revocations)
    }

    /// Keeps the `earlier` revocations that no CRL has.
    pub(super) fn keep(&mut self, earlier: RevocationRecord) {
        for (issuer, mut serials) in earlier.0 {
            let Ok((_, parsed)) = X509Name::from_der(&issuer.name) else { continue };
            let name = CanonicalName::of(&parsed);
            let is_replaced = !issuer.root_key.is_empty()
                && !self.roots.contains_key(&issuer.root_key)
                && self.roots.values().any(|root| *root == name);
            if let Some(listed) = self.serials.get(&issuer.name).filter(|_| !is_replaced) {
                serials.retain(|serial| !listed.contains(serial));
            }
            if serials.is_empty() {
                continue;
            }
            if !is_replaced {
                tracing::warn!(
                    name: "revocations_kept", target: "tls",
                    issuer = parsed.to_string(), entries = serials.len(),
                    "the revocation lists (CRLs) lack earlier entries, which still apply; restore a missing \
                     list, or drop the entries with `quorate config reload`"
                );
            }
            self.kept.push(KeptCrlEntries { name, issuer, serials, is_replaced });
        }
    }

    /// The number of kept entries whose root CA is still trusted, but has no CRL at all.
    pub(super) fn count_without_list(&self) -> usize {
        let is_trusted = |key: &Vec<u8>| key.is_empty() || self.roots.contains_key(key);
        let kept = self.kept.iter().filter(|kept| is_trusted(&kept.issuer.root_key));
        kept.filter(|kept| !self.lists.contains_key(&kept.name)).map(|kept| kept.serials.len()).sum()
    }

    /// The number of entries in effect that `new` lacks.
    pub(super) fn count_dropped_by(&self, new: &Revocations) -> usize {
        let kept = self.kept.iter().filter(|kept| !kept.is_replaced);
        let all = self.serials.iter().chain(kept.map(|kept| (&kept.issuer.name, &kept.serials)));
        all.map(|(issuer, serials)| {
            new.serials.get(issuer).map_or(serials.len(), |listed| serials.difference(listed).count())
        })
        .sum()
    }

    /// All revocations in effect.
    pub(super) fn record(&self) -> RevocationRecord {
        let listed = self.lists.values().flatten().map(|list| {
            let root_key = match &list.signer {
                CrlSigner::Configured(key) if self.roots.contains_key(key) => key.clone(),
                CrlSigner::Configured(_) | CrlSigner::Unknown { .. } => Vec::new(),
            };
            (CrlIssuer { name: list.encoded_issuer.clone(), root_key }, &self.serials[&list.encoded_issuer])
        });
        let kept = self.kept.iter().map(|kept| (kept.issuer.clone(), &kept.serials));
        let mut record = RevocationRecord::default();
        for (issuer, serials) in listed.chain(kept).filter(|(_, serials)| !serials.is_empty()) {
            record.0.entry(issuer).or_default().extend(serials.iter().cloned());
        }
        record
    }

    /// The file of a CRL whose revocations `new` has lost, because that CRL is missing or was replaced by an
    /// older one. That is an accident, whereas a newer CRL may omit entries, as a CA does for expired
    /// certificates, and the CRL of a root CA may go with that CA. [`Self::keep`] covers those cases.
    pub(super) fn lost_in(&self, new: &Revocations) -> Option<&Path> {
        for (issuer, lists) in &self.lists {
            let successors = new.lists.get(issuer).map_or(&[][..], Vec::as_slice);
            for list in lists {
                let has_all_entries = (new.serials.get(&list.encoded_issuer))
                    .is_some_and(|serials| serials.is_superset(&self.serials[&list.encoded_issuer]));
                let has_successor =
                    successors.iter().any(|it| it.path == list.path && it.this_update >= list.this_update);
                let is_distrusted = matches!(&list.signer, CrlSigner::Configured(key)
                    if self.roots.contains_key(key) && !new.roots.contains_key(key));
                // One file can hold several CRLs of an issuer, such as a base and a delta.
                let in_file = |all: &[CrlSummary]| all.iter().filter(|it| it.path == list.path).count();
                let is_renewed = has_successor && in_file(successors) >= in_file(lists);
                if !(has_all_entries || is_renewed || is_distrusted) {
                    return Some(&list.path);
                }
            }
        }
        None
    }

    /// Whether a certificate of `chain` is revoked. A certificate that cannot be parsed counts as
    /// revoked, unless there is no CRL.
    pub(crate) fn has_any(&self, chain: &[CertificateDer<'_>]) -> bool {
        !(self.serials.is_empty() && self.kept.is_empty())
            && chain.iter().any(|link| certificate::parse(link).map_or(true, |parsed| self.has(&parsed)))
    }

    /// Whether the issuer of `certificate` has revoked its serial number or its key.
    pub(crate) fn has(&self, certificate: &X509Certificate<'_>) -> bool {
        let serials = [certificate.serial.to_bytes_be(), key_serial(certificate.public_key().raw)];
        let is_in = |revoked: &BTreeSet<Vec<u8>>| serials.iter().any(|serial| revoked.contains(serial));
        let is_kept = |kept: &KeptCrlEntries| {
            is_in(&kept.serials) && kept.name == CanonicalName::of(certificate.issuer())
        };
        self.lists_named(certificate.issuer()).iter().any(|list| is_in(&self.serials[&list.encoded_issuer]))
            || self.kept.iter().filter(|kept| !kept.is_replaced).any(is_kept)
    }

    /// Whether `issuer` has revoked the key with this `SubjectPublicKeyInfo`.
    pub(crate) fn has_key(&self, issuer: &[u8], public_key: &[u8]) -> bool {
        self.serials.get(issuer).is_some_and(|serials| serials.contains(&key_serial(public_key)))
    }

    /// Fails if `ca` has CRLs that cannot be relied on, so that the status of its certificates is unknown.
    /// Their dates are compared with the present, even when a reload verifies an earlier handshake.
    pub(super) fn check_lists_of(&self, ca: &X509Certificate<'_>) -> Result<(), CertDefect> {
        let lists = || self.lists_named(ca.subject()).iter().filter(|list| list.belongs_to(ca));
        if lists().next().is_none() {
            Ok(())
        } else if !ca.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.crl_sign())) {
            Err(CertDefect::NoCrlSign)
        } else if lists().any(|list| list.is_forged(ca.public_key())) {
            Err(CertDefect::CrlSignature)
        } else if lists().any(|list| list.has_unsupported_extension) {
            Err(CertDefect::CrlExtension)
        } else if lists().all(|list| list.this_update > ASN1Time::now()) {
            Err(CertDefect::CrlNotYetValid)
        } else {
            Ok(())
        }
    }

    /// Fails unless `ca` has a current CRL that covers `certificate`, in or beside `ca_file`. The CRLs of
    /// other listeners do not count: they can revoke, but must not admit anybody.
    pub(super) fn check_coverage(
        &self,
        certificate: &X509Certificate<'_>,
        ca: &X509Certificate<'_>,
        ca_file: &Path,
    ) -> Result<(), CertDefect> {
        let (beside, now) = (ca_file.with_extension("crl"), ASN1Time::now());
        let lists = || {
            let own = self
                .lists_named(ca.subject())
                .iter()
                .filter(|list| list.path == ca_file || list.path == beside);
            own.filter(|list| list.belongs_to(ca) && list.scope.covers(certificate))
        };
        if lists().next().is_none() {
            Err(CertDefect::NoCrl)
        } else if lists().any(|list| list.this_update <= now && list.next_update.is_none_or(|due| now < due))
        {
            Ok(())
        } else {
            Err(CertDefect::CrlOutdated)
        }
    }

    fn lists_named(&self, issuer: &X509Name<'_>) -> &[CrlSummary] {
        if self.lists.is_empty() {
            return &[];
        }
        self.lists.get(&CanonicalName::of(issuer)).map_or(&[], Vec::as_slice)
    }
}

/// The serial number under which a CRL lists the key with this `SubjectPublicKeyInfo`.
///
/// A renewal keeps the key and changes the serial number, and `quorate certs` does not record
/// earlier serial numbers. An entry for the key revokes all of these certificates. The derivation
/// is a stored format and must not change.
pub(crate) fn key_serial(public_key: &[u8]) -> Vec<u8> {
    let mut serial = Sha256::digest(public_key)[..SERIAL_BYTES_MAX].to_vec();
    // Positive and without a leading zero, so that DER encodes exactly these bytes.
    serial[0] = serial[0] & 0x7F | 0x40;
    serial
}

#[cfg(test)]
mod tests {
    use super::{ASN1Time, BTreeSet, CertificateDer, Crl, Path, Revocations, key_serial};
    use rustls::pki_types::pem::PemObject as _;

    /// A CA, a certificate with the serial number 200, and the output of `openssl ca -gencrl` that
    /// revokes it: a CRL of version 1.
    const OPENSSL: &str = "\
-----BEGIN CERTIFICATE-----
MIIBMjCB5aADAgECAhRvOh732s9ZtjSp0pXDdo7Z5cTMzjAFBgMrZXAwDjEMMAoG
A1UEAwwDbGFiMCAXDTI2MTIyNjAxMTgzOVoYDzIwNTEwODE3MDExODM5WjAOMQww
CgYDVQQDDANsYWIwKjAFBgMrZXADIQCHgTBWaNLjE9WKeoP9zoEXvqNZPleprfqE
Gnffmev+CaNTMFEwHQYDVR0OBBYEFKQkF1FnFuuo4o61vZYT1SI1JWc6MB8GA1Ud
IwQYMBaAFKQkF1FnFuuo4o61vZYT1SI1JWc6MA8GA1UdEwEB/wQFMAMBAf8wBQYD
K2VwA0EAFkvAiYLPYn+s9nP7DVQGcWdBW0tDMysC1REkvV4+7M2+2eNjOjnmNJm1
Tvot085AOf0Ee3zKFtDREa2rnBonDA==
-----END CERTIFICATE-----
-----BEGIN CERTIFICATE-----
MIHDMHcCAgDIMAUGAytlcDAOMQwwCgYDVQQDDANsYWIwIBcNMjYxMjI2MDExODM5
WhgPMjA1MTA4MTcwMTE4MzlaMAwxCjAIBgNVBAMMAWQwKjAFBgMrZXADIQDhcshK
6G3tcKTDBADU4O2sfiA+tl7WvRp2PCUtFapWPjAFBgMrZXADQQBX9Yc4fTM0vbrG
Sf5+6lVgNVRgFkVyxjuMnour2K8rz+ctpreAbaHISMdylswIFtw3zDq8rAOwfl8r
C7NtuK4C
-----END CERTIFICATE-----
-----BEGIN X509 CRL-----
MIGYMEwwBQYDK2VwMA4xDDAKBgNVBAMMA2xhYhcNMjYxMjI2MDExODM5WhcNMjYx
MjI3MDExODM5WjAVMBMCAgDIFw0yNjEyMjYwMTE4MzlaMAUGAytlcANBAJSguvex
oI/bZHg2+aqXNJSWxyuv7EYBIZsTxMScn/1T8G04ZogYPpnIeh2RPOG5oMz5C6Ms
JXLz0dvZZgAPHAs=
-----END X509 CRL-----
";

    #[test]
    fn a_list_of_version_1_applies_with_or_without_its_authority() {
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(OPENSSL.as_bytes()).collect();
        let chain = chain.expect("two certificates");
        let (ca, revoked) = chain.split_at(1);
        let lists = Crl::all_in(OPENSSL, Path::new("ca.crt")).expect("one list");
        for cas in [ca, &[]] {
            let revocations = Revocations::of(&lists, cas).expect("a valid list");
            assert!(revocations.has_any(revoked) && !revocations.has_any(ca));
        }
    }

    #[test]
    fn revocations_are_lost_unless_they_move_or_their_authority_withdraws_them() {
        let ca = [CertificateDer::from_pem_slice(OPENSSL.as_bytes()).expect("a certificate")];
        let load = |text, file, cas| {
            Revocations::of(&Crl::all_in(text, Path::new(file)).expect("PEM"), cas).expect("valid lists")
        };
        let emptied = |later_s: i64| {
            let mut revocations = load(OPENSSL, "ca.crl", &ca[..]);
            revocations.serials.values_mut().for_each(BTreeSet::clear);
            for list in revocations.lists.values_mut().flatten() {
                list.this_update =
                    ASN1Time::from_timestamp(list.this_update.timestamp() + later_s).expect("a time");
            }
            revocations
        };
        let old = load(OPENSSL, "ca.crl", &ca);
        for (change, new, is_lost) in [
            ("unchanged", load(OPENSSL, "ca.crl", &ca), false),
            ("moved", load(OPENSSL, "ca.crt", &ca), false),
            ("deleted", load("", "ca.crl", &ca), true),
            ("deleted with its CA", load("", "ca.crl", &[]), false),
            ("older", emptied(-1), true),
            ("newer", emptied(1), false),
        ] {
            assert_eq!(old.lost_in(&new), is_lost.then_some(Path::new("ca.crl")), "{change}");
        }
    }

    #[test]
    fn earlier_revocations_apply_unless_their_root_was_replaced() {
        let all: Vec<_> = CertificateDer::pem_slice_iter(OPENSSL.as_bytes()).flatten().collect();
        let (ca, revoked) = all.split_at(1);
        let lists = Crl::all_in(OPENSSL, Path::new("ca.crt")).expect("one list");
        let record = Revocations::of(&lists, ca).expect("a valid list").record();
        for (cas, has_new_key) in [(ca, false), (&[][..], false), (ca, true)] {
            let mut revocations = Revocations::of(&[], cas).expect("no list");
            if has_new_key {
                let (_, name) = revocations.roots.pop_first().expect("the CA is a root");
                revocations.roots.insert(vec![1], name);
            }
            revocations.keep(record.clone());
            assert_eq!(revocations.has_any(revoked), !has_new_key);
            assert!(revocations.record() == record, "the entries must apply again if their root returns");
        }
    }

    #[test]
    fn a_list_that_the_pem_parser_would_skip_is_an_error() {
        for text in [
            OPENSSL.replace("\n-----BEGIN X509 CRL", "-----BEGIN X509 CRL"),
            OPENSSL.replace("X509 CRL", "CRL"),
            OPENSSL.replace("-----END X509 CRL-----", ""),
        ] {
            let why = Crl::all_in(&text, Path::new("ca.crt")).expect_err(&text).to_string();
            assert!(why.contains("in ca.crt is damaged"), "{why}");
        }
    }

    #[test]
    fn the_serial_number_of_a_key_is_stable() {
        let hex: String = key_serial(b"abc").iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "7a7816bf8f01cfea414140de5dae2223b00361a3");
    }
}
