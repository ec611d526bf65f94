//! Finds the files that `mosquitto.conf` names, also in a copy from another machine or a container.

use super::directive::MosquittoOptionLine;
use quorate_common::error::Failure;
use quorate_common::text_file;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};

/// Maximum size of a text file, in bytes. A node has the same limit for its own files.
pub(super) const FILE_BYTES_MAX: u64 = 16 << 20;
const PATH_BYTES_MAX: usize = 4_096;
/// The places of the configuration and the data of a packaged mosquitto.
const PACKAGE_DIRECTORIES: [&str; 2] = ["/etc/mosquitto", "/var/lib/mosquitto"];

pub(super) struct FileLocator {
    /// The directory of `mosquitto.conf`.
    base: PathBuf,
    /// The prefixes of `--map`, each with its replacement.
    maps: Vec<(PathBuf, PathBuf)>,
    /// The paths that were found, each with the path that the configuration gives.
    found: RefCell<BTreeMap<PathBuf, PathBuf>>,
}

impl FileLocator {
    pub(super) fn new(conf: &Path, maps: Vec<(PathBuf, PathBuf)>) -> Self {
        let base = canonical(&conf.with_file_name("."));
        FileLocator { base, maps, found: RefCell::default() }
    }

    /// Finds the path `written`. Fails if it is ambiguous, because the wrong file could grant access.
    pub(super) fn try_find(
        &self,
        directive: &MosquittoOptionLine,
        written: &str,
    ) -> Result<Option<PathBuf>, Failure> {
        if written.len() > PATH_BYTES_MAX {
            return Err(
                directive.error(format!("the path is longer than {PATH_BYTES_MAX} bytes; correct it"))
            );
        }
        let path = PathBuf::from(written.replace('\\', "/"));
        let maps = self.maps.iter().filter_map(|(from, to)| Some((to, path.strip_prefix(from).ok()?)));
        let found = match maps.min_by_key(|(_, rest)| rest.components().count()) {
            Some((to, rest)) => Some(to.iter().chain(rest).collect::<PathBuf>()).filter(|path| exists(path)),
            None => self
                .search(&path)
                .map_err(|doubt| directive.error(format!("{doubt}; choose with --map FROM=TO")))?,
        };
        self.found.borrow_mut().extend(found.clone().map(|found| (found, path)));
        Ok(found)
    }

    fn search(&self, path: &Path) -> Result<Option<PathBuf>, String> {
        let copy = if path.starts_with(&self.base) { None } else { self.find_copy(path) };
        // Ignore the files of a mosquitto that is installed on this machine if the imported configuration is
        // a copy from elsewhere.
        let is_foreign = PACKAGE_DIRECTORIES.iter().any(|directory| path.starts_with(directory))
            && !self.base.starts_with(canonical(Path::new(PACKAGE_DIRECTORIES[0])))
            && (copy.is_some() || self.base.ends_with("etc/mosquitto"));
        let literal = (!is_foreign && exists(path)).then(|| path.to_owned());
        match (literal, copy) {
            (Some(literal), Some(copy)) if canonical(&literal) != canonical(&copy) => {
                Err(format!("both {} and {} exist", literal.display(), copy.display()))
            }
            (None, Some(copy)) => {
                match self.found.borrow().get(&copy).filter(|other| names(other) != names(path)) {
                    Some(other) => {
                        Err(format!("{} could be {} or {}", copy.display(), path.display(), other.display()))
                    }
                    None => Ok(Some(copy)),
                }
            }
            (literal, _) => Ok(literal),
        }
    }

    /// Looks for the longest suffix of `path` in the configuration's directory and its two ancestors. A match
    /// in the parent needs at least two path components, and one in the grandparent three.
    fn find_copy(&self, path: &Path) -> Option<PathBuf> {
        let names = names(path);
        let mut candidates = (0..names.len()).flat_map(|start| {
            let tail: PathBuf = names[start..].iter().collect();
            self.base.ancestors().take((names.len() - start).min(3)).map(move |root| root.join(&tail))
        });
        candidates.find(|candidate| candidate != path && candidate.exists())
    }

    /// Finds the path that is the value of `directive`.
    pub(super) fn find(&self, directive: &MosquittoOptionLine) -> Result<PathBuf, Failure> {
        self.try_find(directive, &directive.value)?.ok_or_else(|| {
            directive.error(format!(
                "cannot find {:?}; copy it next to the configuration, or give its path with --map FROM=TO",
                directive.value
            ))
        })
    }

    /// The path and the text of the file that `directive` names.
    pub(super) fn read(&self, directive: &MosquittoOptionLine) -> Result<(PathBuf, String), Failure> {
        let path = self.find(directive)?;
        read(&path).map(|text| (path, text)).map_err(|why| directive.error(why))
    }

    /// The entries of the directory that `directive` names, in the order in which mosquitto reads them.
    pub(super) fn list(&self, directive: &MosquittoOptionLine) -> Result<Vec<PathBuf>, Failure> {
        let directory = self.find(directive)?;
        let paths =
            fs::read_dir(&directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        let mut paths: Vec<PathBuf> =
            paths.map_err(|error| directive.error(unreadable(&directory, &error)))?;
        paths.sort_by_cached_key(|path| {
            let bytes = path.as_os_str().as_encoded_bytes().iter();
            bytes.map(|byte| (byte.to_ascii_uppercase(), *byte)).collect::<Vec<_>>()
        });
        Ok(paths)
    }

    /// One line for each path that was found.
    pub(super) fn report(&self) -> Vec<String> {
        let line = |(found, written): (&PathBuf, &PathBuf)| match found == written {
            true => format!("read {}", found.display()),
            false => format!("read {} for {}", found.display(), written.display()),
        };
        self.found.borrow().iter().map(line).collect()
    }
}

/// Reads a text file. The error is a sentence for the user.
pub(super) fn read(path: &Path) -> Result<String, String> {
    text_file::read_ignoring_comments(path, FILE_BYTES_MAX).map_err(|error| unreadable(path, &error))
}

pub(super) fn unreadable(path: &Path, error: &io::Error) -> String {
    let remedy = match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::FileTooLarge => String::new(),
        _ => "; check the path and its permissions".to_owned(),
    };
    format!("cannot read {}: {error}{remedy}", path.display())
}

/// A path in an unreadable directory counts as existing, so that reading it reports the real cause.
fn exists(path: &Path) -> bool {
    path.try_exists().unwrap_or(true)
}

fn canonical(path: &Path) -> PathBuf {
    fs::canonicalize(path).unwrap_or_else(|_| path.to_owned())
}

fn names(path: &Path) -> Vec<Component<'_>> {
    path.components().filter(|part| matches!(part, Component::Normal(_) | Component::ParentDir)).collect()
}
