//! The connection file: the URLs of a cluster's nodes, and the paths of its token and CA.

use quorate_common::address::Address;
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::text_file;
use serde::Deserialize;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use toml_edit::DocumentMut;

/// The file's name in the directory of `quorate prepare`.
pub(super) const FILE_NAME: &str = "connection.toml";
const BYTES_MAX: u64 = 64 << 10;
const MODE: u32 = 0o600;

/// The contents of a connection file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SavedConnection {
    /// Never empty.
    pub(super) urls: Vec<String>,
    pub(super) token_file: Option<PathBuf>,
    pub(super) ca_file: Option<PathBuf>,
}

impl SavedConnection {
    /// Reads the file at `path`, and resolves its relative paths.
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let text = text_file::read(path, BYTES_MAX).map_err(|error| unusable(path, &error))?;
        // The parser's full message quotes the line, which is secret if a token file was passed by mistake.
        let mut saved: Self = toml::from_str(&text).map_err(|error| {
            let offset = error.span().map_or(0, |span| span.start);
            let line = 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
            unusable(path, &format!("line {line}: {}", plain(error.message())))
        })?;
        if saved.urls.is_empty() {
            return Err(unusable(path, &"`urls` is empty"));
        }
        for file in saved.token_file.iter_mut().chain(&mut saved.ca_file) {
            *file = directory(path).join(&file);
        }
        Ok(saved)
    }
}

/// The directory that contains the file at `path`, after following symbolic links.
pub(super) fn directory(path: &Path) -> PathBuf {
    let mut directory = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    directory.pop();
    directory
}

/// Writes the connection file and its token to `folder`, for nodes with these monitoring `addresses`. The
/// token is a copy, because the nodes' directories may be moved to their hosts.
pub(super) fn create(folder: &Path, addresses: &[Address], admin_token: &str) -> Result<PathBuf, Failure> {
    let urls: toml_edit::Array = addresses.iter().map(url).collect();
    let text = format!(
        "# For `--connection FILE` or QUORATE_CONNECTION. Commands use a node that is ready.\n\
         # Paths are relative to this file.\n\
         urls = {urls}\ntoken_file = \"admin-token\"\nca_file = \"certs/ca.crt\"\n"
    );
    write(&folder.join("admin-token"), &format!("{admin_token}\n"))?;
    let path = folder.join(FILE_NAME);
    write(&path, &text).map(|()| path)
}

/// Adds a node's monitoring `address` to the connection file in `folder`, if that file exists.
pub(super) fn add_node(folder: &Path, address: &Address) -> Result<(), Failure> {
    let (path, url) = (folder.join(FILE_NAME), url(address));
    if !path.exists() || SavedConnection::read(&path)?.urls.contains(&url) {
        return Ok(());
    }
    edit_urls(folder, |urls| urls.push(url))
}

/// Removes the URLs of `host` from the connection file in `folder`, if that file exists.
#[cfg(not(madsim))]
pub(super) fn remove_host(folder: &Path, host: &quorate_common::address::Host) -> Result<(), Failure> {
    let is_at_host = |url: &str| {
        let address =
            url.parse::<hyper::Uri>().ok().and_then(|url| url.authority()?.as_str().parse::<Address>().ok());
        address.is_some_and(|address| address.host() == *host)
    };
    edit_urls(folder, |urls| urls.retain(|url| !url.as_str().is_some_and(is_at_host)))
}

/// Replaces the URLs of the connection file in `folder` with those of these monitoring `addresses`.
#[cfg(not(madsim))]
pub(super) fn set_nodes(folder: &Path, addresses: &[Address]) -> Result<(), Failure> {
    edit_urls(folder, |urls| *urls = addresses.iter().map(url).collect())
}

fn edit_urls(folder: &Path, edit: impl FnOnce(&mut toml_edit::Array)) -> Result<(), Failure> {
    let path = folder.join(FILE_NAME);
    if !path.exists() {
        return Ok(());
    }
    let text = text_file::read(&path, BYTES_MAX).map_err(|error| unusable(&path, &error))?;
    let mut document: DocumentMut = text.parse().map_err(|error| unusable(&path, &error))?;
    edit(document["urls"].as_array_mut().ok_or_else(|| unusable(&path, &"`urls` is not a list"))?);
    write(&path, &document.to_string())
}

/// A prepared node serves plain HTTP only on loopback.
fn url(address: &Address) -> String {
    format!("{}://{address}", if address.is_loopback() { "http" } else { "https" })
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    text_file::replace(path, text, MODE)
        .map_err(|error| Failure::run(format!("cannot write {}: {error}", path.display())))
}

fn unusable(path: &Path, cause: &dyn Display) -> Failure {
    Failure::usage(format!(
        "cannot use the connection file {}: {cause}; --connection and QUORATE_CONNECTION take a file like \
         the {FILE_NAME} of `quorate prepare`, and --config takes a node's configuration",
        path.display()
    ))
}
