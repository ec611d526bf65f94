//! Reads input files up to a size limit, detecting common encoding problems, and replaces text files
//! atomically.
//!
//! Every reader takes the path `/dev/env/NAME` as the value of the environment variable `NAME`, unless
//! such a file exists. A secret from the environment therefore never becomes part of the configuration.

use crate::sliced_writer::PeriodicSyncWriter;
use encoding_rs::{Encoding, UTF_16BE, UTF_16LE};
use std::env;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io::{self, Cursor, ErrorKind, Read, Write as _};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::Path;

/// The byte-order mark that some editors put at the start of a file.
const BYTE_ORDER_MARK: &str = "\u{feff}";

const TEMPORARY_SUFFIX: &str = ".tmp";

/// The directory whose files are the environment variables.
pub(crate) const ENVIRONMENT_DIRECTORY: &str = "/dev/env";

/// Reads the file at `path` as UTF-8 and strips a leading byte-order mark.
///
/// # Errors
/// If the file cannot be read, is larger than `bytes_max` bytes (`FileTooLarge`), or is not UTF-8.
/// Encoding errors include advice for the user.
pub fn read(path: &Path, bytes_max: u64) -> io::Result<String> {
    decode(read_bytes(path, bytes_max)?)
}

/// Like [`read`], but `#` comment lines may have any 8-bit encoding, as in mosquitto's files.
pub fn read_ignoring_comments(path: &Path, bytes_max: u64) -> io::Result<String> {
    let mut bytes = read_bytes(path, bytes_max)?;
    for line in bytes.split_mut(|byte| matches!(byte, b'\n' | b'\r')) {
        if line.trim_ascii_start().starts_with(b"#") && str::from_utf8(line).is_err() {
            line.iter_mut().filter(|byte| !byte.is_ascii()).for_each(|byte| *byte = b'?');
        }
    }
    decode(bytes)
}

/// Like [`read`], for a file that need not be text.
pub fn read_bytes(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    if fs::metadata(path).is_ok_and(|file| file.is_file() && file.len() > bytes_max) {
        return Err(too_large(bytes_max));
    }
    // Pipes and devices have no length, and a file may grow.
    read_stream(open(path)?, bytes_max)
}

/// Like [`read_bytes`], for a stream such as standard input.
pub fn read_stream(input: impl Read, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max { Err(too_large(bytes_max)) } else { Ok(bytes) }
}

/// Reads the first `count` bytes of the file at `path`, or all of a shorter file.
pub fn read_prefix(path: &Path, count: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    open(path)?.take(count).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn open(path: &Path) -> io::Result<Box<dyn Read>> {
    match (File::open(path), variable_name(path)) {
        (Err(error), Some(name)) if error.kind() == ErrorKind::NotFound => match env::var_os(name) {
            Some(value) => Ok(Box::new(Cursor::new(value.into_vec()))),
            None => Err(io::Error::new(error.kind(), format!("the environment variable {name} is not set"))),
        },
        (file, _) => Ok(Box::new(file?)),
    }
}

/// The `NAME` in the path `/dev/env/NAME`.
pub(crate) fn variable_name(path: &Path) -> Option<&str> {
    path.file_name()?.to_str().filter(|_| path.parent() == Some(Path::new(ENVIRONMENT_DIRECTORY)))
}

fn too_large(bytes_max: u64) -> io::Error {
    let limit = match bytes_max.trailing_zeros() {
        20..64 => format!("{} MiB", bytes_max >> 20),
        10..20 => format!("{} KiB", bytes_max >> 10),
        _ => format!("{bytes_max} bytes"),
    };
    io::Error::new(ErrorKind::FileTooLarge, format!("its size exceeds the limit of {limit}"))
}

/// Splits `text` at LF or CRLF, or at CR if no LF separates its lines. Otherwise a stray CR could
/// turn the rest of a comment into a line.
pub fn lines(text: &str) -> impl Iterator<Item = &str> {
    let separator = if has_cr_endings(text) { '\r' } else { '\n' };
    text.split_terminator(separator).map(|line| line.trim_end_matches(['\r', '\n']))
}

/// Whether `text` has several lines, and only CR separates them.
pub fn has_cr_endings(text: &str) -> bool {
    let body = text.trim_end_matches(['\r', '\n']);
    body.contains('\r') && !body.contains('\n')
}

/// Atomically replaces the file at `path` with `text`: writes a temporary file in the same
/// directory, fsyncs it, and renames it over the old one. Neither a crash nor a concurrent reader
/// can observe a partial file.
///
/// The new file keeps the owner and the mode of the old one, because the broker may run as another
/// user. If there is no old file, the new one gets `mode`.
///
/// # Errors
/// If the file cannot be written. The old file is then unchanged, unless only the final fsync of
/// the directory failed.
pub fn replace(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    // If `path` is a symbolic link, keep the link and replace its target.
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let dir = match path.parent() {
        Some(dir) if !dir.as_os_str().is_empty() => dir,
        _ => Path::new("."),
    };
    let create = |path: &Path| OpenOptions::new().write(true).create_new(true).mode(mode).open(path);
    let temporary = tempfile::Builder::new()
        .prefix(&format!(".{name}."))
        .suffix(TEMPORARY_SUFFIX)
        .make_in(dir, create)?;
    fill(temporary.as_file(), text, fs::metadata(&path).ok().as_ref())?;
    temporary.persist(&path)?;
    File::open(dir).and_then(|dir| dir.sync_all())
}

/// Removes the temporary files that an interrupted [`replace`] of the file `name` has left in `dir`.
///
/// # Errors
/// If the directory cannot be read or changed.
pub fn remove_temporaries(dir: &Path, name: &str) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if is_temporary(&entry.file_name(), name) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Whether `file_name` is that of a temporary file with which [`replace`] writes the file `name`.
pub fn is_temporary(file_name: &OsStr, name: &str) -> bool {
    let suffix = file_name.to_str().and_then(|it| it.strip_prefix(&format!(".{name}.")));
    // A directory can still have the temporary files of earlier releases, which end with a process ID.
    suffix.is_some_and(|suffix| suffix.ends_with(TEMPORARY_SUFFIX) || suffix.parse::<u32>().is_ok())
}

/// Gives `file` the owner and the mode of `old`, and writes and fsyncs `text`.
fn fill(file: &File, text: &str, old: Option<&Metadata>) -> io::Result<()> {
    if let Some(old) = old {
        let new = file.metadata()?;
        if (new.uid(), new.gid()) != (old.uid(), old.gid()) {
            fchown(file, Some(old.uid()), Some(old.gid()))?;
        }
        file.set_permissions(Permissions::from_mode(old.mode() & 0o777))?;
    }
    PeriodicSyncWriter::new(file, || file.sync_data()).write_all(text.as_bytes())?;
    file.sync_all()
}

fn decode(bytes: Vec<u8>) -> io::Result<String> {
    if utf16_encoding(&bytes).is_some() {
        return Err(invalid_data("the file is UTF-16; save it as UTF-8".to_owned()));
    }
    let text = String::from_utf8(bytes).map_err(|error| {
        let line = error.as_bytes()[..error.utf8_error().valid_up_to()].split(|byte| *byte == b'\n').count();
        invalid_data(format!("line {line} is not valid UTF-8; save the file as UTF-8"))
    })?;
    Ok(text.strip_prefix(BYTE_ORDER_MARK).map(str::to_owned).unwrap_or(text))
}

/// The byte order of `bytes`, if they look like UTF-16: they begin with its byte-order mark, or with an
/// ASCII byte next to a NUL byte.
pub fn utf16_encoding(bytes: &[u8]) -> Option<&'static Encoding> {
    match bytes {
        [0xFF, 0xFE, ..] | [1..=0x7F, 0, ..] => Some(UTF_16LE),
        [0xFE, 0xFF, ..] | [0, 1..=0x7F, ..] => Some(UTF_16BE),
        _ => None,
    }
}

fn invalid_data(why: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

#[cfg(test)]
mod tests {
    use super::{ErrorKind, File, Path, decode, fs, read_bytes, remove_temporaries, replace};

    #[test]
    fn no_temporary_file_outlasts_a_failure_or_a_cleanup() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        fs::create_dir(folder.path().join("users")).expect("writable");
        replace(&folder.path().join("users"), "text", 0o600).expect_err("a directory is in the way");
        assert_eq!(fs::read_dir(folder.path()).expect("readable").count(), 1);
        let paths = [".users.x7Qk2p.tmp", ".users.4711", ".users.swp"].map(|name| folder.path().join(name));
        paths.iter().for_each(|path| fs::write(path, "").expect("writable"));
        remove_temporaries(folder.path(), "users").expect("writable");
        assert_eq!(paths.map(|path| path.exists()), [false, false, true]);
    }

    #[test]
    fn size_limit_is_inclusive_and_named() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("sparse");
        for (bytes_max, limit) in [(100, "100 bytes"), (4 << 10, "4 KiB"), (1 << 20, "1 MiB")] {
            let file = File::create(&path).expect("writable");
            file.set_len(bytes_max).expect("writable");
            assert_eq!(read_bytes(&path, bytes_max).expect("at the limit").len() as u64, bytes_max);
            file.set_len(bytes_max + 1).expect("writable");
            for path in [&path, Path::new("/dev/zero")] {
                let error = read_bytes(path, bytes_max).expect_err("above the limit");
                assert_eq!(error.kind(), ErrorKind::FileTooLarge);
                assert_eq!(error.to_string(), format!("its size exceeds the limit of {limit}"));
            }
        }
    }

    #[test]
    fn strips_the_bom_and_rejects_other_encodings() {
        let read = |bytes: &[u8]| decode(bytes.to_vec()).map_err(|error| error.to_string());
        assert_eq!(read(b"a = 1\n"), Ok("a = 1\n".to_owned()));
        assert_eq!(read("\u{feff}é".as_bytes()), Ok("é".to_owned()));
        assert_eq!(read(b""), Ok(String::new()));
        for utf16 in [b"\xff\xfea\0".as_slice(), b"\xfe\xff\0a", b"a\0=\0", b"\0a\0="] {
            assert_eq!(read(utf16), Err("the file is UTF-16; save it as UTF-8".to_owned()));
        }
        let latin = "line 2 is not valid UTF-8; save the file as UTF-8";
        assert_eq!(read(b"a\nM\xfcller"), Err(latin.to_owned()));
    }
}
