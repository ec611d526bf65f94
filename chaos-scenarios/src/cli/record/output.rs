//! The output file. It is checked before the recording, and written after it.

use quorate_common::text_file;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

pub(super) struct OutputFile<'a> {
    path: &'a Path,
    may_replace: bool,
}

impl<'a> OutputFile<'a> {
    /// Verifies that the file can be written, and leaves no file behind.
    pub(super) fn check(path: &'a Path, may_replace: bool) -> Result<Self, String> {
        let (output, shown) = (OutputFile { path, may_replace }, path.display());
        let probe = match fs::symlink_metadata(path) {
            Err(_) => File::create_new(path).and_then(|_| fs::remove_file(path)),
            Ok(_) if !path.is_file() => {
                return Err(format!("{shown} is not a regular file; name a file with --out"));
            }
            Ok(_) if !may_replace => {
                return Err(format!("{shown} exists; name another file with --out, or add --force"));
            }
            // The replacement is first written next to the file.
            Ok(_) => fs::canonicalize(path)
                .and_then(|file| tempfile::tempfile_in(file.parent().unwrap_or(&file)))
                .map(drop),
        };
        probe.map_err(|error| output.describe(&error))?;
        Ok(output)
    }

    pub(super) fn write(&self, text: &str) -> Result<(), String> {
        let written = match self.may_replace {
            true => text_file::replace(self.path, text, 0o666),
            false => File::create_new(self.path).and_then(|mut file| file.write_all(text.as_bytes())),
        };
        written.map_err(|error| self.describe(&error))
    }

    fn describe(&self, error: &io::Error) -> String {
        format!("cannot write {}: {error}", self.path.display())
    }
}
