//! The certificates for which a CRL is complete, so that a missing entry means "not revoked" (RFC 5280
//! section 6.3.3). Like OpenSSL by default, this does not combine partial CRLs.

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{DistributionPointName, ParsedExtension};
use x509_parser::oid_registry::{OID_X509_EXT_DELTA_CRL_INDICATOR, OID_X509_EXT_ISSUER_DISTRIBUTION_POINT};
use x509_parser::revocation_list::CertificateRevocationList;

/// The scope of a CRL among the certificates of its issuer.
#[derive(Debug)]
pub(super) struct CrlScope {
    covers_end_entities: bool,
    covers_cas: bool,
    /// If set, only certificates that name one of these distribution points are covered.
    distribution_points: Option<Vec<String>>,
}

impl CrlScope {
    pub(super) fn of(list: &CertificateRevocationList<'_>) -> Self {
        let nothing = CrlScope { covers_end_entities: false, covers_cas: false, distribution_points: None };
        let find = |oid| list.extensions().iter().find(|extension| extension.oid == oid);
        if find(OID_X509_EXT_DELTA_CRL_INDICATOR).is_some() {
            return nothing;
        }
        match find(OID_X509_EXT_ISSUER_DISTRIBUTION_POINT).map(|extension| extension.parsed_extension()) {
            None => CrlScope { covers_end_entities: true, covers_cas: true, distribution_points: None },
            Some(ParsedExtension::IssuingDistributionPoint(point))
                if point.only_some_reasons.is_none()
                    && !point.indirect_crl
                    && !point.only_contains_attribute_certs =>
            {
                CrlScope {
                    covers_end_entities: !point.only_contains_ca_certs,
                    covers_cas: !point.only_contains_user_certs,
                    distribution_points: point.distribution_point.as_ref().map(names),
                }
            }
            Some(_) => nothing,
        }
    }

    pub(super) fn covers(&self, certificate: &X509Certificate<'_>) -> bool {
        let is_named = |own: &Vec<String>| {
            let points =
                certificate.extensions().iter().flat_map(|extension| match extension.parsed_extension() {
                    ParsedExtension::CRLDistributionPoints(points) => points.points.as_slice(),
                    _ => &[],
                });
            let complete = points.filter(|point| point.reasons.is_none() && point.crl_issuer.is_none());
            let mut named = complete.filter_map(|point| point.distribution_point.as_ref()).flat_map(names);
            named.any(|name| own.contains(&name))
        };
        let covers_kind = if certificate.is_ca() { self.covers_cas } else { self.covers_end_entities };
        covers_kind && self.distribution_points.as_ref().is_none_or(is_named)
    }
}

/// The names of a distribution point, in a comparable form. A relative name matches nothing.
fn names(point: &DistributionPointName<'_>) -> Vec<String> {
    match point {
        DistributionPointName::FullName(names) => names.iter().map(ToString::to_string).collect(),
        DistributionPointName::NameRelativeToCRLIssuer(_) => Vec::new(),
    }
}
