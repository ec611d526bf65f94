//! Resolves the relative paths of a configuration file.
//!
//! The *base* is the directory that contains the files named in the configuration: the working
//! directory if it has all of them, and otherwise usually the directory of the configuration file.
//! An individual file that exists only in the other directory is taken from there.
//!
//! The data directory is treated differently, because a wrong choice would not fail: the node would
//! silently start empty. Existing data is therefore used wherever it is found, and a new directory
//! is created in the base only if there is none.

use super::{BridgeOptions, Config, ListenerOptions};
use crate::text_file;
use std::cmp::Reverse;
use std::fs;
use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};

impl Config {
    /// The keys and paths of all configured input files.
    pub fn input_files(&mut self) -> Vec<(&'static str, &mut PathBuf)> {
        let mut files = vec![("password_file", self.password_file.as_mut())];
        if let Some(tls) = &mut self.tls {
            files.push(("tls.certificate", Some(&mut tls.certificate)));
            files.push(("tls.key", Some(&mut tls.key)));
            files.push(("tls.client_ca", tls.client_ca.as_mut()));
        }
        if let Some(monitoring) = &mut self.monitoring {
            files.push(("monitoring.token_file", monitoring.token_file.as_mut()));
        }
        if let Some(cluster) = &mut self.cluster {
            files.push(("cluster.secret_file", cluster.secret_file.as_mut()));
            files.push(("cluster.ca", cluster.ca.as_mut()));
        }
        files.push(("admin.token_file", self.admin.token_file.as_mut()));
        files.extend(self.listener.iter_mut().flat_map(ListenerOptions::input_files));
        files.extend(self.bridge.iter_mut().flat_map(BridgeOptions::input_files));
        if let Some(email) = &mut self.email {
            files.push(("email.ca", email.ca.as_mut()));
            files.push(("email.password_file", email.password_file.as_mut()));
        }
        files.into_iter().filter_map(|(key, path)| Some((key, path?))).collect()
    }
}

/// Rewrites the relative paths of `config`, which was read from `file`. Paths that resolve to the
/// working directory stay as they are written.
pub(super) fn resolve(config: &mut Config, file: &Path) {
    resolve_in(config, directories(file));
}

/// Whether `path` may exist in a directory that [`resolve`] searches for the configuration `file`.
pub(super) fn may_exist(path: &Path, file: &Path) -> bool {
    let may_exist = |path: PathBuf| match fs::metadata(path) {
        Ok(_) => true,
        Err(error) => error.kind() == ErrorKind::PermissionDenied,
    };
    text_file::variable_name(path).is_some()
        || directories(file).iter().any(|base| may_exist(base.join(path)))
}

/// The working directory, followed by the directories of the configuration `file`.
fn directories(file: &Path) -> Vec<PathBuf> {
    let mut directories = vec![PathBuf::new()];
    // If the file is a symbolic link, the files it names may be next to the link or next to its
    // target.
    let target = fs::canonicalize(file).ok();
    for directory in [Some(file), target.as_deref()].into_iter().flatten().filter_map(Path::parent) {
        let real = |directory: &Path| fs::canonicalize(directory.join(".")).ok();
        if directories.iter().all(|known| real(known) != real(directory)) {
            directories.push(directory.to_owned());
        }
    }
    directories
}

/// Resolves the paths against the candidate `directories`, of which the first is the working
/// directory.
fn resolve_in(config: &mut Config, mut directories: Vec<PathBuf>) {
    let beside_config = directories[1..].to_vec();
    let mut inputs = config.input_files();
    inputs.retain(|(_, path)| path.is_relative());
    let found = |directory: &Path| inputs.iter().filter(|(_, path)| directory.join(path).exists()).count();
    if found(&directories[0]) < inputs.len() {
        // Prefer the directory that holds the most input files. The working directory is first
        // moved to the end, so that it loses ties in the stable sort.
        directories.rotate_left(1);
        directories.sort_by_key(|directory| Reverse(found(directory)));
    }
    let mut base = &directories[0];
    for (_, path) in inputs {
        *path = join(first_with(&directories, path, Path::exists).unwrap_or(base), path);
    }
    if config.data.is_relative() {
        let data = &config.data;
        let prepared =
            first_with(&beside_config, data, is_empty_directory).filter(|_| !base.join(data).exists());
        base = first_with(&directories, data, has_log).or(prepared).unwrap_or(base);
        config.data = join(base, data);
    }
    if let Some(path) = &mut config.audit_file {
        let candidates: Vec<PathBuf> = [base].into_iter().chain(&beside_config).cloned().collect();
        let has_parent = |path: &Path| path.parent().is_none_or(|parent| parent.join(".").is_dir());
        let found =
            first_with(&candidates, path, Path::exists).or_else(|| first_with(&candidates, path, has_parent));
        *path = join(found.unwrap_or(base), path);
    }
}

fn first_with<'a>(
    directories: &'a [PathBuf],
    path: &Path,
    test: impl Fn(&Path) -> bool,
) -> Option<&'a PathBuf> {
    directories.iter().find(|directory| test(&directory.join(path)))
}

/// Joins `directory` and `path`, dropping `.` components from `path`.
fn join(directory: &Path, path: &Path) -> PathBuf {
    if directory.as_os_str().is_empty() {
        return path.to_owned();
    }
    directory.join(path.components().filter(|part| *part != Component::CurDir).collect::<PathBuf>())
}

/// Whether `directory` holds a node's data. An unreadable directory also counts, so that startup
/// fails with a clear error instead of creating a new WAL elsewhere.
fn has_log(directory: &Path) -> bool {
    let is_data_file =
        |name: &str| name == "member.toml" || name.starts_with("wal-") || name.starts_with("snapshot-");
    match fs::read_dir(directory) {
        Ok(entries) => entries.flatten().any(|entry| entry.file_name().to_str().is_some_and(is_data_file)),
        Err(_) => directory.is_dir(),
    }
}

/// Whether `directory` is empty, like a mount point that was prepared for the data.
fn is_empty_directory(directory: &Path) -> bool {
    fs::read_dir(directory)
        .is_ok_and(|entries| entries.flatten().all(|entry| entry.file_name() == "lost+found"))
}

#[cfg(test)]
mod tests {
    use super::{Config, Path, fs, resolve_in};
    use crate::config::template;

    /// Creates `files` under `cwd/` and `etc/`, and returns the directory to which each of the
    /// password file, token file, data directory and audit file resolves.
    fn resolved(text: &str, files: &[&str]) -> String {
        let root = tempfile::tempdir().expect("a temporary directory");
        let directories = ["cwd", "etc"].map(|name| root.path().join(name));
        for file in ["cwd/", "etc/"].iter().chain(files) {
            let (directory, name) = file.rsplit_once('/').expect("a directory and a name");
            fs::create_dir_all(root.path().join(directory)).expect("writable");
            if !name.is_empty() {
                fs::write(root.path().join(file), "").expect("writable");
            }
        }
        let mut config: Config = toml::from_str(text).expect("well-formed");
        resolve_in(&mut config, directories.to_vec());
        let token = config.monitoring.and_then(|monitoring| monitoring.token_file);
        let paths = [config.password_file, token, Some(config.data), config.audit_file];
        let top_directory =
            |path: &Path| path.strip_prefix(root.path()).ok()?.iter().next()?.to_str().map(str::to_owned);
        paths
            .iter()
            .flatten()
            .map(|path| top_directory(path).unwrap_or_else(|| "absolute".to_owned()))
            .collect::<Vec<_>>()
            .join(" ")
    }

    #[test]
    fn files_and_data_are_found_in_the_working_directory_or_beside_the_configuration() {
        let text = "password_file = 'p'\ndata = './data'\naudit_file = 'audit'\nmonitoring.token_file = 't'";
        for (files, expected) in [
            (&["cwd/p", "cwd/t"][..], "cwd cwd cwd cwd"),
            (&["cwd/p", "cwd/t", "etc/p", "etc/t"], "cwd cwd cwd cwd"),
            (&["etc/p", "etc/t"], "etc etc etc etc"),
            (&["etc/p", "etc/t", "cwd/p", "cwd/audit", "cwd/data/"], "etc etc etc etc"),
            (&["etc/p", "etc/t", "cwd/data/photo"], "etc etc etc etc"),
            (&["cwd/p", "etc/t"], "cwd etc etc etc"),
            (&["etc/p", "etc/t", "cwd/data/wal-1"], "etc etc cwd cwd"),
            (&["cwd/p", "cwd/t", "etc/data/member.toml", "cwd/data/"], "cwd cwd etc etc"),
            (&["cwd/p", "cwd/t", "etc/data/wal-1", "cwd/data/wal-1"], "cwd cwd cwd cwd"),
            (&["etc/p", "etc/t", "etc/data/wal-1", "cwd/data/wal-1"], "etc etc etc etc"),
        ] {
            assert_eq!(resolved(text, files), expected, "{files:?}");
        }
    }

    #[test]
    fn without_input_files_the_working_directory_is_the_default() {
        for (text, files, expected) in [
            ("", &[][..], "cwd"),
            ("", &["etc/quorate-data/wal-1"], "etc"),
            ("", &["etc/quorate-data/lost+found/"], "etc"),
            ("password_file = '/nowhere'", &[], "absolute cwd"),
            ("data = '/nowhere'\naudit_file = 'audit'", &["etc/audit"], "absolute etc"),
            ("audit_file = 'logs/audit'", &["etc/logs/"], "cwd etc"),
        ] {
            assert_eq!(resolved(text, files), expected, "{text} with {files:?}");
        }
    }

    /// Fails if a new path option is added but not resolved.
    #[test]
    fn every_documented_path_is_resolved() {
        let is_option = |line: &&str| line.starts_with('[') || line.split(' ').nth(1) == Some("=");
        let template = template();
        let lines = template.lines().map(|line| line.strip_prefix("# ").unwrap_or(line)).filter(is_option);
        let mut config: Config =
            toml::from_str(&lines.collect::<Vec<_>>().join("\n")).expect("valid examples");
        assert!(config.input_files().len() >= 7, "the examples are set");
        resolve_in(&mut config, vec!["/nowhere".into()]);
        let text = toml::to_string(&config).expect("TOML");
        let relative: Vec<&str> = text.lines().filter(|line| line.contains("\"./")).collect();
        assert!(relative.is_empty(), "add these to Config::input_files: {relative:?}");
    }
}
