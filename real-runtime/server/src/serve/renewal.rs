//! Notices that certificate files have changed, so that a renewal needs no signal.

use quorate_common::config::{Config, Listeners};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::Duration;

/// The interval between two looks at the files. A change counts once two consecutive looks agree, because a
/// renewal writes the certificate and its key one after the other.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(15);

/// The identity, length and status change time of each file, after following links. `None` for a missing file.
type FileVersions = Vec<Option<(u64, u64, i64, i64)>>;

/// The certificates, keys, CAs and CRLs of a node.
#[derive(Clone, Debug)]
pub(super) struct CertificateWatcher {
    paths: Vec<PathBuf>,
    /// The versions at the last attempt to load the files.
    loaded: FileVersions,
    /// The versions at the last look.
    seen: FileVersions,
}

impl CertificateWatcher {
    pub(super) fn new(config: &Config, listeners: &Listeners) -> Self {
        let mut paths = BTreeSet::new();
        let member_ca = config.cluster.as_ref().and_then(|cluster| cluster.ca.as_ref());
        for (_, tls) in listeners.with_tls() {
            paths.extend([tls.certificate.clone(), tls.key.clone()]);
            paths.extend(
                tls.client_ca.iter().chain(member_ca).flat_map(|ca| [ca.clone(), ca.with_extension("crl")]),
            );
        }
        CertificateWatcher::of(paths.into_iter().collect())
    }

    fn of(paths: Vec<PathBuf>) -> Self {
        let mut renewals = CertificateWatcher { paths, loaded: Vec::new(), seen: Vec::new() };
        renewals.before_load();
        renewals
    }

    /// Records the current files as loaded. A failed attempt is thus repeated only after another change.
    pub(super) fn before_load(&mut self) {
        self.has_changed();
        self.loaded.clone_from(&self.seen);
    }

    /// Whether the files differ from the loaded ones, and have not changed since the last call.
    pub(super) fn has_changed(&mut self) -> bool {
        let version = |path| {
            let file = fs::metadata(path).ok().filter(fs::Metadata::is_file)?;
            Some((file.ino(), file.len(), file.ctime(), file.ctime_nsec()))
        };
        let previous = std::mem::replace(&mut self.seen, self.paths.iter().map(version).collect());
        previous == self.seen && self.seen != self.loaded
    }
}

#[cfg(test)]
mod tests {
    use super::{CertificateWatcher, fs};
    use std::os::unix::fs::symlink;

    #[test]
    fn a_change_counts_once_the_files_are_at_rest() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let [old, new, link, crl] = ["old", "new", "live", "ca.crl"].map(|name| dir.path().join(name));
        [&old, &new].into_iter().for_each(|path| fs::write(path, "pem").expect("writable"));
        symlink(&old, &link).expect("writable");
        let mut renewals = CertificateWatcher::of(vec![link.clone(), crl.clone()]);
        assert!(!renewals.has_changed());
        fs::remove_file(&link).and_then(|()| symlink(&new, &link)).expect("writable");
        assert!(!renewals.has_changed());
        fs::write(crl, "crl").expect("writable");
        assert_eq!([renewals.has_changed(), renewals.has_changed()], [false, true]);
        renewals.before_load();
        assert!(!renewals.has_changed());
    }
}
