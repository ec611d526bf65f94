//! `quorate install`: makes a node directory the configuration of the packaged systemd service.
//!
//! A directory from `quorate prepare` or `quorate join` keeps its data beside its configuration. The service
//! reads `/etc/quorate` and can write only `/var/lib/quorate`, so this command copies the input files and
//! redirects the output paths. All checks precede the first write, and an interrupted run can be repeated.

use crate::commands::output::print_line;
use clap::Args;
use quorate_common::config::{Config, ConfigSource};
use quorate_common::error::Failure;
use quorate_common::text_file;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Component, Path, PathBuf};
use tempfile::NamedTempFile;
use toml_edit::DocumentMut;

const CONFIG_FILE: &str = "quorate.toml";
/// The only directory that `deploy/debian/quorate.service` can write.
const STATE_DIR: &str = "/var/lib/quorate";
const FILE_BYTES_MAX: u64 = 64 << 20;

/// The names and contents of the files to install.
type InstalledFiles = Vec<(PathBuf, Vec<u8>)>;

const AFTER_HELP: &str = "Example:\n  sudo quorate install node-1 && sudo systemctl restart quorate";

/// Configure this host's systemd service from a node's directory
#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct InstallOptions {
    /// A directory from `quorate prepare` or `quorate join`
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// The service's configuration directory, whose owner gets the files
    #[arg(long, value_name = "DIR", default_value = "/etc/quorate")]
    into: PathBuf,
    /// Replace installed files that differ, and keep each as NAME.replaced
    #[arg(long)]
    update: bool,
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(options: &InstallOptions) -> Result<(), Failure> {
    let (folder, target) = (options.folder.clone(), options.into.clone());
    let path = folder.join(CONFIG_FILE);
    let text = text_file::read(&path, FILE_BYTES_MAX).map_err(|error| {
        let remedy = match error.kind() {
            ErrorKind::PermissionDenied => "run this command as root",
            _ => "name a node's directory from `quorate prepare` or `quorate join`, such as lab/node-1",
        };
        Failure::usage(format!("cannot read {}: {error}; {remedy}", path.display()))
    })?;
    let owner = fs::metadata(&target).map_err(|error| {
        Failure::run(format!(
            "cannot use {}: {error}; install the package first, or set up the service by hand \
             (docs/reference/by-hand.md)",
            target.display()
        ))
    })?;
    let mut config = ConfigSource::read(&path)?.without_resolving_paths().checked()?;
    let mut files = input_files(&folder, &mut config)?;
    // The configuration comes last, so that it never names a missing file.
    files.push((CONFIG_FILE.into(), redirect_outputs(&folder, &text, &mut config)?.into_bytes()));
    let is_first = check_installed(&target.join(CONFIG_FILE), &config)?;
    if !is_first {
        check_cluster(&folder, &target, &config)?;
    }

    let (mut changed, mut conflicts) = (InstalledFiles::new(), Vec::new());
    for (name, bytes) in files {
        let path = target.join(&name);
        match text_file::read_bytes(&path, FILE_BYTES_MAX) {
            Ok(installed) if installed == bytes => continue,
            Ok(_) if is_first && name == Path::new(CONFIG_FILE) => {}
            Ok(_) => conflicts.push(name.display().to_string()),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(cannot("read", &path, &error)),
        }
        changed.push((path, bytes));
    }
    if !conflicts.is_empty() && !options.update {
        return Err(Failure::run(format!(
            "{} has other versions of these files: {}; add --update to replace them",
            target.display(),
            conflicts.join(", ")
        )));
    }
    for name in &conflicts {
        let (path, kept) = (target.join(name), target.join(format!("{name}.replaced")));
        keep(&path, &kept).map_err(|error| cannot("write", &kept, &error))?;
        print_line(&format!("kept the previous {name} as {}", kept.display()))?;
    }
    for (path, bytes) in &changed {
        write(&target, path, bytes, &owner).map_err(|error| cannot("write", path, &error))?;
        print_line(&format!("wrote {}", path.display()))?;
    }
    for path in
        [&config.data].into_iter().chain(&config.audit_file).filter(|path| !path.starts_with(STATE_DIR))
    {
        print_line(&format!(
            "warning: the service can write {} only if you add it to `ReadWritePaths` with `systemctl edit quorate`",
            path.display()
        ))?;
    }
    let next = match is_first {
        true => "start the node with `systemctl restart quorate`",
        false if changed.is_empty() => "no file has changed",
        false => "apply the changes with `systemctl reload quorate`",
    };
    print_line(&format!("the data directory is {}; {next}", config.data.display()))
}

/// Reads the files that the configuration names by relative paths, and their adjacent revocation lists.
fn input_files(folder: &Path, config: &mut Config) -> Result<InstalledFiles, Failure> {
    let mut files = InstalledFiles::new();
    let inputs = config.input_files().into_iter();
    for (option, path) in inputs.filter(|(_, path)| path.is_relative()) {
        let name = file_name(option, path)?;
        let crl = Some(name.with_extension("crl")).filter(|crl| folder.join(crl).exists());
        for name in [name].into_iter().chain(crl) {
            if files.iter().all(|(known, _)| *known != name) {
                let path = folder.join(&name);
                let bytes = text_file::read_bytes(&path, FILE_BYTES_MAX);
                files.push((name, bytes.map_err(|error| cannot("read", &path, &error))?));
            }
        }
    }
    Ok(files)
}

/// The name in the relative `path`, which must have no directory.
fn file_name(option: &str, path: &Path) -> Result<PathBuf, Failure> {
    let mut parts = path.components().filter(|part| *part != Component::CurDir);
    match (parts.next(), parts.next()) {
        (Some(Component::Normal(name)), None) => Ok(name.into()),
        _ => Err(Failure::usage(format!(
            "`{option}` names {}, which is in another directory; put the file beside {CONFIG_FILE}, or use \
             an absolute path",
            path.display()
        ))),
    }
}

/// Moves the relative output paths of `config` into [`STATE_DIR`], and returns its edited `text`.
fn redirect_outputs(folder: &Path, text: &str, config: &mut Config) -> Result<String, Failure> {
    let mut document: DocumentMut =
        text.parse().map_err(|error| Failure::usage(format!("cannot edit the configuration: {error}")))?;
    if config.data.is_relative() {
        let old = folder.join(&config.data);
        // Use a subdirectory, because the package's standalone node has already written to `STATE_DIR`.
        let name = node_id(config).map_or_else(|| "data".to_owned(), |node| format!("node-{node}"));
        config.data = Path::new(STATE_DIR).join(name);
        // A member that restarted without its data would be fenced, and a standalone node would be empty.
        if fs::read_dir(&old).map_or_else(|_| old.exists(), |mut entries| entries.next().is_some()) {
            let (old, new) = (old.display(), config.data.display());
            return Err(Failure::run(format!(
                "this node already has data; stop the node, run `mv -T {old} {new} && chown -R quorate: {new}` \
                 as root, and repeat this command"
            )));
        }
        document["data"] = toml_edit::value(config.data.display().to_string());
    }
    if let Some(path) = config.audit_file.as_mut().filter(|path| path.is_relative()) {
        *path = Path::new(STATE_DIR).join(file_name("audit_file", path)?);
        document["audit_file"] = toml_edit::value(path.display().to_string());
    }
    Ok(document.to_string())
}

/// Refuses to replace the configuration of another node. Returns whether the service has no configuration at
/// `path`, or only the package's default.
fn check_installed(path: &Path, new: &Config) -> Result<bool, Failure> {
    let text = match text_file::read(path, FILE_BYTES_MAX) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(true),
        text => text.map_err(|error| cannot("read", path, &error))?,
    };
    if is_package_default(&text) {
        return Ok(true);
    }
    let old = ConfigSource::from_text(path, text).without_resolving_paths().for_admin_command().parse()?;
    if (node_id(&old), &old.data) == (node_id(new), &new.data) {
        return Ok(false);
    }
    let describe = |config: &Config| {
        let node =
            node_id(config).map_or_else(|| "a standalone node".to_owned(), |node| format!("node {node}"));
        format!("{node} with data in {}", config.data.display())
    };
    Err(Failure::run(format!(
        "{} configures {}, not {}; if the installed node is retired, remove that file and add --update",
        path.display(),
        describe(&old),
        describe(new)
    )))
}

/// Whether `text` is the configuration that the package installs.
pub(super) fn is_package_default(text: &str) -> bool {
    text.parse().is_ok_and(|mut file: DocumentMut| {
        // The packages of earlier releases lack this section.
        file.remove("validation");
        file.len() == 1 && file.get("data").and_then(|data| data.as_str()) == Some(STATE_DIR)
    })
}

/// Whether two PEM files have a certificate in common. Each revocation changes the rest of a CA's file.
pub(super) fn share_a_certificate(one: &[u8], other: &[u8]) -> bool {
    let certificates = |pem: &[u8]| CertificateDer::pem_slice_iter(pem).flatten().collect::<Vec<_>>();
    let other = certificates(other);
    certificates(one).iter().any(|certificate| other.contains(certificate))
}

/// Refuses a node of another cluster. All prepared clusters have the same name and node IDs, so only the CA
/// and the secret tell clusters apart. An update may change one of the two.
fn check_cluster(folder: &Path, target: &Path, config: &Config) -> Result<(), Failure> {
    let Some(cluster) = &config.cluster else { return Ok(()) };
    // The comparison of all files reports an unreadable file.
    let versions = |name: &Option<PathBuf>| {
        let read = |dir: &Path| text_file::read_bytes(&dir.join(name.as_ref()?), FILE_BYTES_MAX).ok();
        read(folder).zip(read(target))
    };
    let has_other_ca = versions(&cluster.ca).is_some_and(|(new, old)| !share_a_certificate(&new, &old));
    if has_other_ca && versions(&cluster.secret_file).is_some_and(|(new, old)| new != old) {
        return Err(Failure::run(format!(
            "{} belongs to another cluster than the installed node, whose CA and secret both differ; if the \
             installed node is retired, stop the service, move {} and {} away, and add --update",
            folder.display(),
            target.join(CONFIG_FILE).display(),
            config.data.display()
        )));
    }
    Ok(())
}

fn node_id(config: &Config) -> Option<u32> {
    config.cluster.as_ref().map(|cluster| cluster.node)
}

/// Keeps the file at `path`, which may have the only copy of passwords. A hard link, unlike a copy, does not
/// reveal the target of a symbolic link.
fn keep(path: &Path, kept: &Path) -> io::Result<()> {
    match fs::remove_file(kept) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => fs::hard_link(path, kept),
    }
}

/// Atomically replaces `path` in `directory`, with mode 0600. Unlike [`text_file::replace`], it follows no
/// symbolic link, because root writes into a directory of the service's user.
fn write(directory: &Path, path: &Path, bytes: &[u8], owner: &Metadata) -> io::Result<()> {
    let mut file = NamedTempFile::new_in(directory)?;
    file.write_all(bytes)?;
    fchown(file.as_file(), Some(owner.uid()), Some(owner.gid()))?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    File::open(directory)?.sync_all()
}

fn cannot(action: &str, path: &Path, error: &io::Error) -> Failure {
    let remedy = match error.kind() {
        ErrorKind::PermissionDenied => "run this command as root",
        _ => "fix the cause, and repeat this command",
    };
    Failure::run(format!("cannot {action} {}: {error}; {remedy}", path.display()))
}
