//! `quorate backup`: takes a backup from a running cluster or from data directories, or verifies one.

mod access_files;
mod archive_copy;
pub(super) mod archive_import;
mod archive_salvage;
mod connection;
mod disk_reserve;
mod partial_file;
mod progress;
mod report;
pub(super) mod restore;
mod rotation;
mod shared_space;
mod stream;

use super::admin::api::ApiClient;
use super::admin::render::OutputFormat;
use super::node_selector::ConnectionOptions;
use super::output::print_line;
use super::runtime;
use broker_core::internal::backup::{
    self, BackupCluster as _, BackupError, SalvagedData, SettingsEntries, Summary,
};
use clap::{Args, value_parser};
use connection::{BackupConnection, SCHEDULED_RETRY_TIMEOUT};
use disk_reserve::SpaceCheckedFile;
use progress::ProgressLine;
use quorate_common::calendar::utc_string;
use quorate_common::error::Failure;
use quorate_common::sliced_writer::PeriodicSyncWriter;
use quorate_common::{mosquitto_conf, text_file};
use quorate_node::access::{FileUsersAndRules, archive, transfer};
use quorate_node::storage::file_disk::{FileDisk, sync_ancestors};
use quorate_node::util::clock;
use rustix::fs::{OFlags, fcntl_getfl, fstat, stat};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, IsTerminal as _, Seek, Write};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use stream::RewindableWriter;

/// The file name that stands for standard output or standard input.
const STANDARD_STREAM: &str = "-";

/// The target of a backup, which discards a part by seeking back.
trait BackupOutput: Write + Seek {}

impl<T: Write + Seek> BackupOutput for T {}

/// Back up a running node or cluster, or the data directories of stopped nodes
///
/// The readings of the archive go to a second file, archive-ID.db, which all backups in a directory share. If only
/// that file fails, the backup is kept, and the exit status is 3.
#[derive(Args)]
pub(crate) struct BackupOptions {
    #[command(flatten)]
    connection: ConnectionOptions,
    /// The backup file, DIR/ for a new file that is named after the time, or - for a pipe
    file: PathBuf,
    /// With DIR/: verify the new backup, and then delete all but the latest N of the same data set
    #[arg(
        long,
        value_name = "N",
        value_parser = value_parser!(u16).range(1..),
        conflicts_with_all = ["data", "verify"]
    )]
    keep: Option<u16>,
    /// Leave out the readings of the archive, which a pipe cannot carry
    #[arg(long)]
    no_archive: bool,
    /// Include the readings of the archive, which is the default
    #[arg(long, conflicts_with = "no_archive")]
    archive: bool,
    /// Salvage this stopped node's data directory, without changing it; can be repeated
    #[arg(long, value_name = "DIR", conflicts_with_all = ["url", "connection", "verify"])]
    data: Vec<PathBuf>,
    /// Check FILE and print its contents, instead of writing it
    #[arg(long)]
    verify: bool,
    /// Also write the backup's password file and access rules to this new directory
    #[arg(long, value_name = "DIR", requires = "verify")]
    extract: Option<PathBuf>,
    #[command(flatten)]
    format: OutputFormat,
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(options: &BackupOptions) -> Result<(), Failure> {
    let path = &options.file;
    if options.archive && is_standard_stream(path) {
        return Err(Failure::usage(
            "--archive needs a file or a directory, because the archive is a second file",
        ));
    }
    if options.verify {
        check(options, path)
    } else if !is_standard_stream(path) && rotation::is_directory(path) {
        let new = rotation::next_path(path, clock::wall()).map_err(|error| failure(path, &error.into()))?;
        let result = save(options, &new);
        rotation::mark_outcome(path, result.is_err());
        result
    } else if options.keep.is_some() {
        Err(Failure::usage("--keep needs a directory; end the path with a slash, as in backups/"))
    } else {
        save(options, path)
    }
}

/// Verifies the backup at `path`, and the copy of the archive beside it.
fn check(options: &BackupOptions, path: &Path) -> Result<(), Failure> {
    let (summary, mut notes) = (verify(path)?, Vec::new());
    if let Some(dir) = options.extract.as_ref() {
        access_files::extract(&summary.settings, dir)?;
    }
    if let Some(policy) = archive::policy_in(&summary.settings) {
        notes.push(if options.no_archive || is_standard_stream(path) {
            "The readings of the archive are in a second file, which was not verified.".to_owned()
        } else {
            verify_archive(path, &archive_copy::path_beside(path, &policy))?
        });
    }
    print_line(&report::render(options.format, &format!("verified {}", path.display()), &summary, notes))
}

fn verify_archive(backup: &Path, copy: &Path) -> Result<String, Failure> {
    archive_copy::verify(copy).map_err(|error| {
        Failure::run(format!("{} is intact, but not its archive: {error}", backup.display()))
    })
}

/// Verifies the backup at `path`. If its cluster had an archive, also returns the path of the copy, which is verified
/// `with_archive`.
#[cfg(not(madsim))]
pub(super) fn verify_for_restore(
    path: &Path,
    with_archive: bool,
) -> Result<(Summary, Option<PathBuf>), Failure> {
    let summary = verify(path)?;
    let copy = archive::policy_in(&summary.settings).map(|policy| archive_copy::path_beside(path, &policy));
    copy.iter().filter(|_| with_archive).try_for_each(|copy| verify_archive(path, copy).map(drop))?;
    Ok((summary, copy))
}

/// Writes a backup to `path`, updates the copy of the archive, and deletes the backups beyond `--keep`.
fn save(options: &BackupOptions, path: &Path) -> Result<(), Failure> {
    let summary = take(options, path)?;
    let mut notes = Vec::new();
    let copied = copy_archive(options, path, &summary, &mut notes);
    let mut rotation_notes = Vec::new();
    if let Some(keep) = options.keep {
        // Older backups are deleted only once the new backup is durable and readable.
        verify(path)?;
        rotation_notes = rotation::rotate(path, &summary.settings, keep, !options.no_archive)?;
    }
    // The rotation deletes readings from the copy, so count them afterwards.
    let copied = copied.and_then(|copy| copy.map_or(Ok(Vec::new()), |copy| archive_copy::describe(&copy)));
    notes.extend(copied.iter().flatten().cloned().chain(rotation_notes));
    let lacks_files = !options.data.is_empty() && options.connection.config.is_none();
    let note = "Without --config, the backup lacks the node's password file and [[acl]] rules.";
    notes.extend(lacks_files.then(|| note.to_owned()));
    let report = report::render(options.format, &format!("wrote {}", path.display()), &summary, notes);
    if is_standard_stream(path) {
        // Standard output has the backup.
        return writeln!(io::stderr(), "{report}").map_err(|error| {
            Failure::run(format!("wrote the backup, but cannot print its summary: {error}"))
        });
    }
    print_line(&report)?;
    let partial = |error| Failure::partial(format!("wrote {}, but not the archive: {error}", path.display()));
    copied.map(drop).map_err(partial)
}

/// Updates the copy of the archive beside the new backup at `path`. Returns the path of the copy, if there is one.
fn copy_archive(
    options: &BackupOptions,
    path: &Path,
    summary: &Summary,
    notes: &mut Vec<String>,
) -> Result<Option<PathBuf>, Failure> {
    let Some(policy) = archive::policy_in(&summary.settings) else {
        notes.extend(options.archive.then(|| "The cluster has no archive.".to_owned()));
        return Ok(None);
    };
    // The archive can have begun since `check_pipe`.
    if options.no_archive || is_standard_stream(path) {
        notes.push("The backup lacks the readings of the archive.".to_owned());
        return Ok(None);
    }
    let copy = archive_copy::path_beside(path, &policy);
    notes.extend(if options.data.is_empty() {
        archive_copy::update(&mut connect(options)?.0, &copy, &policy)?
    } else {
        archive_salvage::copy(&options.data, options.connection.config.as_deref(), &copy, &policy)?
    });
    Ok(Some(copy))
}

/// Refuses a backup to a pipe that would omit an archive without the user's consent.
fn check_pipe(
    options: &BackupOptions,
    settings: impl FnOnce() -> Result<SettingsEntries, Failure>,
) -> Result<(), Failure> {
    if is_standard_stream(&options.file) && !options.no_archive && archive::policy_in(&settings()?).is_some()
    {
        return Err(Failure::usage(
            "a pipe cannot carry the readings of the archive; write the backup to a file, or add --no-archive and \
             save the readings with `quorate export -o archive.db`",
        ));
    }
    Ok(())
}

/// Connects to the cluster. Also returns the data directory of the node, if that runs on this host.
fn connect(options: &BackupOptions) -> Result<(BackupConnection, Option<PathBuf>), Failure> {
    let api = ApiClient::connect(&options.connection)?;
    let (data, mut connection) = (api.local_data_dir().map(Path::to_owned), BackupConnection::new(api));
    if options.keep.is_some() {
        connection.retry_timeout = SCHEDULED_RETRY_TIMEOUT;
    }
    Ok((connection, data))
}

fn is_standard_stream(path: &Path) -> bool {
    path.as_os_str() == STANDARD_STREAM
}

fn verify(path: &Path) -> Result<Summary, Failure> {
    let mut progress = ProgressLine::new();
    backup::verify(open(path)?, |bytes| progress.show("verifying", bytes, None))
        .map_err(|error| failure(path, &error))
}

fn take(options: &BackupOptions, path: &Path) -> Result<Summary, Failure> {
    let id =
        getrandom::u64().map_err(|error| Failure::run(format!("cannot get a random number: {error}")))?;
    if !options.data.is_empty() {
        let files = access_files::read(options.connection.config.as_deref())?;
        return salvage(options, path, id, &files);
    }
    let (mut connection, data) = connect(options)?;
    check_pipe(options, || {
        runtime::complete(connection.export_settings()).map_err(|error| Failure::run(error.to_string()))
    })?;
    write_to(path, data.as_deref(), |out| {
        runtime::complete(backup::take(&mut connection, out, id, "a running node or cluster".to_owned()))
    })
}

fn salvage(
    options: &BackupOptions,
    path: &Path,
    id: u64,
    files: &FileUsersAndRules,
) -> Result<Summary, Failure> {
    let dirs = &options.data;
    let (mut salvage, mut progress) = (SalvagedData::new(utc_string), ProgressLine::new());
    let target = parent(path).canonicalize().map_err(|error| failure(path, &error.into()))?;
    let mut disks = Vec::new();
    for dir in dirs {
        let name = dir.display().to_string();
        let absolute =
            dir.canonicalize().map_err(|error| Failure::run(format!("cannot open {name}: {error}")))?;
        if target.starts_with(absolute) && !is_standard_stream(path) {
            return Err(Failure::usage(format!("{name} must stay unchanged; write the backup elsewhere")));
        }
        progress.show("reading the log", 0, None);
        let mut disk = FileDisk::open_lazily(dir)
            .map_err(|error| Failure::run(format!("{error}; to back up a running node, omit --data")))?;
        salvage.add(&name, &mut disk).map_err(|error| failure(path, &error))?;
        disks.push(disk);
    }
    let names: Vec<String> = dirs.iter().map(|dir| dir.display().to_string()).collect();
    let origin = (id, clock::wall(), format!("the stopped node in {}", names.join(", ")));
    let settings = transfer::export(files, &salvage.settings());
    check_pipe(options, || Ok(settings.clone()))?;
    write_to(path, None, |out| {
        salvage.write(&mut disks, out, origin, settings, |bytes| progress.show("writing", bytes, None))
    })
}

/// Writes a backup to the file or pipe that `path` names. `data` is the directory of a running local node.
fn write_to(
    path: &Path,
    data: Option<&Path>,
    write: impl FnOnce(&mut dyn BackupOutput) -> Result<Summary, BackupError>,
) -> Result<Summary, Failure> {
    if !is_standard_stream(path) {
        return write_atomically(path, data, write);
    }
    if io::stdout().is_terminal() {
        return Err(Failure::usage("a backup is binary; redirect standard output to a file or a pipe"));
    }
    if is_stdout_closed() {
        return Err(Failure::usage(
            "standard output is closed or discarded, so the backup would be lost; redirect it to a file or a pipe",
        ));
    }
    let streaming = || -> Result<Summary, BackupError> {
        // `Stdout` would look for line ends in the backup.
        let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let mut stream = RewindableWriter::new(file_output(&stdout, data)?);
        let summary = write(&mut stream)?;
        stream.finish()?;
        Ok(summary)
    };
    streaming().map_err(|error| {
        Failure::run(format!(
            "the backup on standard output is incomplete: {error}; discard it, and repeat the command"
        ))
    })
}

/// Writes to `file` without taking a local node's disk reserve, or stalling its commits.
fn file_output<'a>(file: &'a File, data: Option<&'a Path>) -> io::Result<impl BackupOutput> {
    // A pipe cannot be synced.
    let is_regular = file.metadata()?.is_file();
    let sync = move || if is_regular { file.sync_data() } else { Ok(()) };
    Ok(PeriodicSyncWriter::new(SpaceCheckedFile::new(file, data)?, sync))
}

/// Whether the process was started without standard output. Rust's runtime then opens `/dev/null` for reading
/// and writing in its place, whereas a deliberate `> /dev/null` opens it only for writing.
fn is_stdout_closed() -> bool {
    let (Ok(out), Ok(null)) = (fstat(io::stdout()), stat("/dev/null")) else { return false };
    (out.st_dev, out.st_ino) == (null.st_dev, null.st_ino)
        && fcntl_getfl(io::stdout()).is_ok_and(|flags| flags.contains(OFlags::RDWR))
}

/// Writes a backup with mode 0600 under a temporary name, and renames it once it is durable.
fn write_atomically(
    path: &Path,
    data: Option<&Path>,
    write: impl FnOnce(&mut dyn BackupOutput) -> Result<Summary, BackupError>,
) -> Result<Summary, Failure> {
    // Replace only an earlier backup, so that a mistyped command cannot destroy another file.
    if let Ok(existing) = path.metadata() {
        let is_backup =
            || !matches!(File::open(path).map(backup::BackupReader::new), Ok(Err(BackupError::NotABackup)));
        if !existing.is_file() || (existing.len() > 0 && !is_backup()) {
            return Err(Failure::usage(format!(
                "{} exists and is not a backup; choose another name",
                path.display()
            )));
        }
    }
    let writing = || -> Result<Summary, BackupError> {
        let temporary = partial_file::create(parent(path))?;
        let mut out = BufWriter::new(file_output(temporary.as_file(), data)?);
        let summary = write(&mut out)?;
        out.into_inner().map_err(io::IntoInnerError::into_error)?;
        temporary.as_file().set_len(summary.bytes)?;
        temporary.as_file().sync_all()?;
        temporary.persist(path).map_err(io::Error::from)?;
        File::open(parent(path))?.sync_all()?;
        sync_ancestors(parent(path))?;
        Ok(summary)
    };
    writing().map_err(|error| failure(path, &error))
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn open(path: &Path) -> Result<BufReader<File>, Failure> {
    let file = match is_standard_stream(path) {
        true if io::stdin().is_terminal() => {
            return Err(Failure::usage(
                "- reads the backup from standard input; redirect that from a file or a pipe",
            ));
        }
        true => io::stdin().as_fd().try_clone_to_owned().map(File::from),
        false if path.is_dir() => {
            return Err(Failure::usage(format!(
                "{} is a directory; name one backup file, such as the latest *.backup in it",
                path.display()
            )));
        }
        false => File::open(path),
    };
    let unreadable = |error: io::Error| failure(path, &error.into());
    let mut input = BufReader::new(file.map_err(unreadable)?);
    if input.fill_buf().map_err(unreadable)?.is_empty() {
        return Err(Failure::run(match is_standard_stream(path) {
            true => "standard input is empty; check the command that supplies the backup, and pass -i to \
                     `kubectl exec` or `docker exec`"
                .to_owned(),
            false => {
                format!("{} is empty; check the command that wrote it, or use another backup", path.display())
            }
        }));
    }
    Ok(input)
}

/// Advice for a file that is not a backup, if it is one of mosquitto's.
fn mosquitto_advice(path: &Path) -> Option<&'static str> {
    // Read only a regular file, because opening a named pipe again could block.
    let start = path.is_file().then(|| text_file::read_prefix(path, 1 << 20))?.ok()?;
    if start.starts_with(backup::mosquitto::MAGIC) {
        return Some("this is a mosquitto database; convert it to a backup with `quorate import-mosquitto`");
    }
    mosquitto_conf::is_recognized(&String::from_utf8_lossy(&start)).then_some(mosquitto_conf::ADVICE)
}

fn failure(path: &Path, error: &BackupError) -> Failure {
    if matches!(error, BackupError::NotABackup)
        && let Some(advice) = mosquitto_advice(path)
    {
        return Failure::run(format!("{}: {advice}", path.display()));
    }
    Failure::run(match error {
        BackupError::Io(error) if error.kind() == io::ErrorKind::QuotaExceeded => {
            format!("{}: {error}", path.display())
        }
        BackupError::Io(error) => {
            format!("{}: {error}; check the path, its permissions and the free space", path.display())
        }
        BackupError::NotABackup
        | BackupError::NewerFormat(_)
        | BackupError::Truncated
        | BackupError::Damaged { .. } => {
            format!("{}: {error}", path.display())
        }
        _ => error.to_string(),
    })
}
