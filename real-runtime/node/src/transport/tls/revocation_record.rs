//! The revocations that a node has applied since the operator's last reload.
//!
//! A CRL can vanish, be truncated, or be reissued from an outdated database. So its entries outlast an automatic
//! reload and, through the file `revocations` in the data directory, a restart.
//!
//! A node with a new data directory knows only the present CRLs. If a root CA is replaced by one with the same name and
//! another key, its entries are suspended, and apply again if it returns.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_common::text_file;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::Path;

const FILE_NAME: &str = "revocations";
/// Room for the entries of many CRLs of the maximum size.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// Revoked serial numbers by issuer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RevocationRecord(pub(super) BTreeMap<CrlIssuer, BTreeSet<Vec<u8>>>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CrlIssuer {
    /// The encoded name.
    pub(super) name: Vec<u8>,
    /// The `SubjectPublicKeyInfo` if the issuer is a configured root CA, and otherwise empty.
    pub(super) root_key: Vec<u8>,
}

impl RevocationRecord {
    /// Reads the record in the directory `data`. An unusable file is logged, and counts as empty, because the
    /// CRLs normally have all its entries.
    pub fn load(data: &Path) -> Self {
        let path = data.join(FILE_NAME);
        Self::read(&path).unwrap_or_else(|error| {
            tracing::warn!(
                name: "revocations_unreadable", target: "tls",
                %error, file = %path.display(),
                "cannot read the earlier revocations, so only the present revocation lists (CRLs) apply; check \
                 that they are complete"
            );
            Self::default()
        })
    }

    /// Stores the record in the directory `data`, unless it is there already. Logs a failure.
    pub fn save(&self, data: &Path) {
        let path = data.join(FILE_NAME);
        if Self::read(&path).is_ok_and(|saved| saved == *self) {
            return;
        }
        let written = text_file::remove_temporaries(data, FILE_NAME)
            .and_then(|()| text_file::replace(&path, &self.encode(), 0o600));
        if let Err(error) = written {
            tracing::error!(
                name: "revocations_not_saved", target: "tls",
                %error, file = %path.display(),
                "cannot store the revocations for the next start; check the disk, and reload again"
            );
        }
    }

    fn read(path: &Path) -> io::Result<Self> {
        match text_file::read(path, FILE_BYTES_MAX) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            text => Self::decode(&text?).ok_or_else(|| io::Error::other("the file is damaged")),
        }
    }

    /// A line for each issuer, with its name, its key and the serial numbers in Base64. This is a stored format.
    fn encode(&self) -> String {
        let line = |(issuer, serials): (&CrlIssuer, &BTreeSet<Vec<u8>>)| {
            let fields = [&issuer.name, &issuer.root_key].into_iter().chain(serials);
            fields.map(|field| STANDARD.encode(field)).collect::<Vec<_>>().join(" ") + "\n"
        };
        self.0.iter().map(line).collect()
    }

    fn decode(text: &str) -> Option<Self> {
        let entry = |line: &str| {
            let mut fields = line.strip_suffix('\n')?.split(' ').map(|field| STANDARD.decode(field).ok());
            let issuer = CrlIssuer { name: fields.next()??, root_key: fields.next()?? };
            Some((issuer, fields.collect::<Option<BTreeSet<_>>>()?))
        };
        text.split_inclusive('\n').map(entry).collect::<Option<_>>().map(RevocationRecord)
    }
}

#[cfg(test)]
mod tests {
    use super::{CrlIssuer, RevocationRecord};

    #[test]
    fn the_format_is_stable_and_a_cut_line_is_noticed() {
        let issuer = |name, root_key: &[u8]| CrlIssuer { name: vec![name], root_key: root_key.to_vec() };
        let entries = [(issuer(1, &[]), [vec![3], vec![4]].into()), (issuer(2, &[9]), [vec![5]].into())];
        let record = RevocationRecord(entries.into());
        let text = "AQ==  Aw== BA==\nAg== CQ== BQ==\n";
        assert_eq!(record.encode(), text);
        assert_eq!(RevocationRecord::decode(text), Some(record));
        assert_eq!(RevocationRecord::decode("AQ==  Aw=="), None);
    }
}
