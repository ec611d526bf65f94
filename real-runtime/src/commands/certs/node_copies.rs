//! Keeps the certificates in the node directories of `quorate prepare` current. Deploying a directory with
//! stale copies would undo a renewal or a revocation.

use quorate_common::error::Failure;
use quorate_common::text_file;
use quorate_node::certs::CertsArgs;
use std::fs;
use std::path::{Path, PathBuf};

const FILE_BYTES_MAX: u64 = 16 << 20;

/// Files in the certificate directory, each with the path of a copy.
pub(super) struct NodeCertificateCopies(Vec<(PathBuf, PathBuf)>);

impl NodeCertificateCopies {
    /// Finds the copies in the `node-*` directories beside the certificate directory. Call it before the
    /// originals change: copies are recognised by their contents, so that an operator's own files stay.
    pub(super) fn find(args: &CertsArgs) -> Self {
        let is_copy = |(original, copy): &(PathBuf, PathBuf)| {
            read(original).is_ok_and(|text| read(copy).is_ok_and(|copied| copied == text))
        };
        let mut copies = Vec::new();
        for node in node_directories(&args.folder) {
            let pair = |original: &str, copy: &str| (args.folder.join(original), node.join(copy));
            for name in args.names.iter().filter_map(|names| names.split(',').next()).map(str::trim) {
                let key = pair(&format!("{name}.key"), "node.key");
                if is_copy(&key) {
                    copies.extend([key, pair(&format!("{name}.crt"), "node.crt")]);
                }
            }
            copies.extend(Some(pair("ca.crt", "ca.crt")).filter(is_copy));
        }
        NodeCertificateCopies(copies)
    }

    /// Rewrites the copies that differ from their originals.
    pub(super) fn update(&self, report: fn(&str) -> Result<(), Failure>) -> Result<(), Failure> {
        for (original, copy) in &self.0 {
            let text = read(original)?;
            if read(copy).is_ok_and(|copied| copied == text) {
                continue;
            }
            let shown = copy.display();
            text_file::replace(copy, &text, 0o600).map_err(|error| {
                Failure::run(format!("cannot update {shown}: {error}; copy {} there", original.display()))
            })?;
            report(&format!("{shown}: updated; copy it to the node's host, and reload the node"))?;
        }
        Ok(())
    }
}

/// Empty if `certs` is not part of a prepared cluster.
fn node_directories(certs: &Path) -> Vec<PathBuf> {
    let parent = certs.file_name().and(certs.parent()).map_or_else(|| certs.join(".."), Path::to_owned);
    let names = fs::read_dir(parent.join(".")).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let mut nodes: Vec<PathBuf> = names
        .filter(|name| name.as_encoded_bytes().starts_with(b"node-"))
        .map(|name| parent.join(name))
        .filter(|node| node.join("quorate.toml").is_file())
        .collect();
    nodes.sort();
    nodes
}

fn read(path: &Path) -> Result<String, Failure> {
    text_file::read(path, FILE_BYTES_MAX)
        .map_err(|error| Failure::run(format!("cannot read {}: {error}", path.display())))
}
