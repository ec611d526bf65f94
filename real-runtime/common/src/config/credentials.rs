//! Passwords, certificates and keys for a bridge or SMTP server that is defined without files on the node.

use crate::text_file;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::{fmt, io};

/// The options that name a file, in the order of the fields of [`Credentials`].
pub(super) const FILE_OPTIONS: [&str; 4] = ["password_file", "ca", "certificate", "key"];

/// The contents of the files that the options `password_file`, `ca`, `certificate` and `key` would name.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Credentials {
    /// The password. Only its first line is used.
    password: Option<String>,
    /// The certificate authorities, in PEM.
    ca: Option<String>,
    /// A bridge's client certificate, in PEM.
    certificate: Option<String>,
    /// The private key of `certificate`, in PEM.
    key: Option<String>,
}

impl Credentials {
    /// The contents of each file, with the option that would name it.
    pub fn files(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let contents = [&self.password, &self.ca, &self.certificate, &self.key];
        FILE_OPTIONS.into_iter().zip(contents).filter_map(|(option, text)| Some((option, text.as_deref()?)))
    }

    /// Whether there is a password or a private key.
    pub fn has_secret(&self) -> bool {
        self.password.is_some() || self.key.is_some()
    }

    /// The contents of the file with the placeholder `path`. Empty for any other path.
    pub fn file(&self, path: &Path) -> &str {
        let found = self.files().find(|(option, _)| Path::new(&Self::placeholder(option)) == path);
        found.map_or("", |(_, text)| text)
    }

    /// Reads the credential file `path`: from `stored` if that is given, and otherwise from disk.
    ///
    /// # Errors
    /// If the file on disk is unreadable or too large.
    pub fn read(stored: Option<&Self>, path: &Path, bytes_max: u64) -> io::Result<String> {
        stored.map_or_else(|| text_file::read(path, bytes_max), |stored| Ok(stored.file(path).to_owned()))
    }

    /// The placeholder path for the stored contents of `option`. It also appears in error messages.
    pub(super) fn placeholder(option: &str) -> String {
        format!("<stored {option}>")
    }

    pub(super) fn contents_mut(&mut self) -> [&mut Option<String>; 4] {
        [&mut self.password, &mut self.ca, &mut self.certificate, &mut self.key]
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.files().map(|(option, _)| option)).finish()
    }
}
