//! Reads the result files, recipes and deployments that commands take as input.

use quorate_common::text_file;
use std::io;
use std::path::Path;

/// Maximum size of an input file.
pub(crate) const BYTES_MAX: u64 = 256 << 20;

/// Reads the text file at `path`, unless it exceeds [`BYTES_MAX`].
pub(crate) fn read(path: &Path) -> io::Result<String> {
    text_file::read(path, BYTES_MAX)
}
