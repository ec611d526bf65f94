//! The times at which the loaded certificates and CRLs expire, and the services that then fail.

use super::certificate;
use super::crl::Crl;
use super::error::TlsConfigError;
use super::pem::{certificates, pem};
use rustls::pki_types::CertificateDer;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use x509_parser::time::ASN1Time;

/// A certificate or CRL that connections depend on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiry {
    pub kind: ExpiryKind,
    pub file: PathBuf,
    /// The subject of a certificate, the issuer of a CRL, or the name of a bridge.
    pub name: String,
    pub not_before: SystemTime,
    pub not_after: SystemTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ExpiryKind {
    /// A certificate of this node.
    Server,
    /// A CA of clients, members or remote brokers, or one in the chain of a certificate of this node.
    Ca,
    /// A CRL that a listener requires.
    Crl,
    /// A listener requires CRLs, and has none. This counts as expired.
    MissingCrl,
    /// The client certificate of a bridge.
    Bridge,
}

/// The certificates of a listener, or of the links between members.
#[derive(Clone, Debug)]
pub(super) struct ListenerExpiries {
    pub(super) server: Expiry,
    /// A peer needs a certificate from one of these CAs. Empty if it needs none.
    pub(super) cas: Vec<Expiry>,
    /// A peer needs one of these CRLs to be current. Empty if it needs none.
    pub(super) crls: Vec<Expiry>,
}

/// All expiry times of one load of the files.
#[derive(Clone, Debug, Default)]
pub struct CertificateExpiries {
    by_name: BTreeMap<(ExpiryKind, PathBuf, String), Expiry>,
    /// One element for each client listener; `None` for a listener without TLS.
    pub(super) listeners: Vec<Option<ListenerExpiries>>,
    pub(super) members: Option<ListenerExpiries>,
}

impl Expiry {
    pub(super) fn of(
        kind: ExpiryKind,
        file: &Path,
        der: &CertificateDer<'_>,
    ) -> Result<Self, TlsConfigError> {
        let parsed =
            certificate::parse(der).map_err(|error| TlsConfigError::Certificate(file.to_owned(), error))?;
        let [not_before, not_after] =
            [parsed.validity().not_before, parsed.validity().not_after].map(system_time);
        Ok(Expiry { kind, file: file.to_owned(), name: parsed.subject().to_string(), not_before, not_after })
    }

    fn has_expired(&self, now: SystemTime) -> bool {
        self.not_after < now
    }
}

impl CertificateExpiries {
    /// Every certificate and required CRL. Of those with the same name in one file, only the latest counts,
    /// because it has renewed the others.
    pub fn iter(&self) -> impl Iterator<Item = &Expiry> {
        self.by_name.values()
    }

    /// The expired certificate or CRL that keeps clients out, if no listener admits any client.
    pub fn blocking_clients(&self, now: SystemTime) -> Option<&Expiry> {
        let expired = self.listeners.iter().map(|listener| listener.as_ref()?.expired(now));
        expired.collect::<Option<Vec<_>>>()?.first().copied()
    }

    /// The expired certificate that prevents new links with the other members.
    pub fn blocking_members(&self, now: SystemTime) -> Option<&Expiry> {
        self.members.as_ref()?.expired(now)
    }

    /// Adds a server certificate with its intermediate CAs, and returns the server certificate's times.
    pub(super) fn add_chain(
        &mut self,
        file: &Path,
        chain: &[CertificateDer<'_>],
    ) -> Result<Expiry, TlsConfigError> {
        // Only peers parse the rest of the chain, so a certificate that this node cannot parse is no error.
        let intermediates = chain[1..].iter().filter_map(|der| Expiry::of(ExpiryKind::Ca, file, der).ok());
        intermediates.for_each(|expiry| self.add(expiry));
        Expiry::of(ExpiryKind::Server, file, &chain[0]).inspect(|expiry| self.add(expiry.clone()))
    }

    /// Adds the CAs in `file`, and returns them.
    pub(super) fn add_cas(&mut self, file: &Path) -> Result<Vec<Expiry>, TlsConfigError> {
        let cas = certificates(file)?
            .iter()
            .map(|der| Expiry::of(ExpiryKind::Ca, file, der))
            .collect::<Result<Vec<_>, _>>()?;
        cas.iter().for_each(|expiry| self.add(expiry.clone()));
        Ok(cas)
    }

    /// Adds the CRLs in and beside the CA file `file`. Returns them, or nothing if one of them never expires.
    pub(super) fn add_crls(&mut self, file: &Path) -> Result<Vec<Expiry>, TlsConfigError> {
        let expiry = |kind, name, [not_before, not_after]: [SystemTime; 2]| Expiry {
            kind,
            file: file.to_owned(),
            name,
            not_before,
            not_after,
        };
        let mut crls = Vec::new();
        for crl in Crl::all_in(&pem(file)?, file)?.into_iter().chain(Crl::all_beside(file)?) {
            let parsed = crl.parse()?;
            let times = parsed.next_update().map(|next| [parsed.last_update(), next].map(system_time));
            crls.push(times.map(|times| expiry(ExpiryKind::Crl, parsed.issuer().to_string(), times)));
        }
        if crls.is_empty() {
            crls.push(Some(expiry(ExpiryKind::MissingCrl, String::new(), [SystemTime::UNIX_EPOCH; 2])));
        }
        crls.iter().flatten().for_each(|crl| self.add(crl.clone()));
        Ok(crls.into_iter().collect::<Option<_>>().unwrap_or_default())
    }

    pub(super) fn add(&mut self, expiry: Expiry) {
        let key = (expiry.kind, expiry.file.clone(), expiry.name.clone());
        if self.by_name.get(&key).is_none_or(|known| known.not_after < expiry.not_after) {
            self.by_name.insert(key, expiry);
        }
    }
}

impl ListenerExpiries {
    /// A certificate that is not valid yet does not count: a host without a real-time clock boots in the past,
    /// and peers with a correct clock accept the certificate.
    fn expired(&self, now: SystemTime) -> Option<&Expiry> {
        let alternatives = [std::slice::from_ref(&self.server), &self.cas, &self.crls];
        alternatives
            .into_iter()
            .filter(|all| all.iter().all(|one| one.has_expired(now)))
            .find_map(<[_]>::first)
    }
}

fn system_time(time: ASN1Time) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(time.timestamp().try_into().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::{CertificateExpiries, Duration, Expiry, ExpiryKind, ListenerExpiries, SystemTime};

    fn day(number: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(number * 86_400)
    }

    fn expiry(file: &str, last_day: u64) -> Expiry {
        Expiry {
            kind: ExpiryKind::Ca,
            file: file.into(),
            name: "lab".to_owned(),
            not_before: day(5),
            not_after: day(last_day),
        }
    }

    #[test]
    fn clients_are_blocked_only_if_every_listener_is() {
        let cas = vec![expiry("ca.crt", 10), expiry("ca.crt", 20)];
        let mutual = ListenerExpiries { server: expiry("a.crt", 40), cas, crls: Vec::new() };
        let mut expiries =
            CertificateExpiries { listeners: vec![Some(mutual)], ..CertificateExpiries::default() };
        let blocked = |expiries: &CertificateExpiries| {
            [1, 15, 25, 35].map(|number| expiries.blocking_clients(day(number)).is_some())
        };
        assert_eq!(blocked(&expiries), [false, false, true, true]);
        assert_eq!(expiries.blocking_clients(day(25)), Some(&expiry("ca.crt", 10)));
        expiries.listeners.push(Some(ListenerExpiries {
            server: expiry("b.crt", 40),
            cas: Vec::new(),
            crls: vec![expiry("b.crl", 30)],
        }));
        assert_eq!(blocked(&expiries), [false, false, false, true]);
        expiries.listeners.push(None);
        assert_eq!(blocked(&expiries), [false; 4], "a listener without TLS still serves");
    }

    #[test]
    fn a_renewed_ca_hides_its_predecessor() {
        let mut expiries = CertificateExpiries::default();
        [20, 30, 10].into_iter().for_each(|last_day| expiries.add(expiry("ca.crt", last_day)));
        assert_eq!(Vec::from_iter(expiries.iter().map(|expiry| expiry.not_after)), [day(30)]);
    }
}
