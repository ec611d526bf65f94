//! Downloads an export from the cluster's archive, or turns an archive's file into such a download.

use super::ExportOptions;
use crate::commands::admin::api::{ApiClient, with_query};
use crate::commands::bench::{PASSWORD_VARIABLE, read_password};
use hyper::StatusCode;
use percent_encoding::percent_decode;
use quorate_common::admin_types::archive::{
    ArchiveGaps, ArchiveGapsQuery, ExportQuery, LATEST_MS, WARNINGS_TRAILER,
};
use quorate_common::admin_types::to_json;
use quorate_common::admin_types::v1::ErrorBody;
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_recorder::export::{
    ExportRequest, check_output, copy_archive, describe_gap, describe_utc, portable_zone,
};
use serde_json::Value;
use std::env;
use std::fs::{File, Permissions};
use std::io::{self, ErrorKind, IsTerminal as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::{NamedTempFile, TempPath};

/// The longest wait for the next bytes. With `--all-fields` or for SQLite, a node first reads all selected rows.
const TIMEOUT: Duration = Duration::from_secs(3_600);

/// Writes the export to the file `output`, or else to standard output. Returns warnings for the user.
pub(super) fn run(
    options: &ExportOptions,
    request: &ExportRequest,
    mut query: ExportQuery,
    is_sqlite: bool,
    output: Option<&Path>,
) -> Result<Vec<String>, Failure> {
    check_output(output)?;
    let (name, unwritable) = (output_name(output), |error| unwritable(output, &error));
    let mut target = DownloadTarget::open(output).map_err(unwritable)?;
    query.selection.time_zone = options.time_zone.as_deref().map(portable_zone).transpose()?;
    query.terminal = target.file.is_terminal();
    let path =
        if is_sqlite { database_path(&query)? } else { with_query("/archive/readings", &parameters(&query)) };

    let (mut api, mut written, mut trailer, mut has_begun) = (connect(options)?, Ok(()), None, false);
    let response = api.download(&path, TIMEOUT, &mut |frame| {
        has_begun = true;
        match frame.into_data() {
            Ok(bytes) => written = target.file.write_all(&bytes),
            Err(frame) => trailer = frame.trailers_ref().and_then(|it| it.get(WARNINGS_TRAILER)).cloned(),
        }
        written.is_ok()
    });
    match written {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(Vec::new()),
        result => result.map_err(unwritable)?,
    }
    let response = response.map_err(|error| match (has_begun, &target.rename) {
        (false, _) => error,
        (true, None) => Failure::run(format!("the export is incomplete, so discard it: {error}")),
        (true, Some(_)) => {
            Failure::run(format!("the export was interrupted, and {name} is unchanged: {error}"))
        }
    })?;
    if response.status == StatusCode::UNAUTHORIZED
        && let Ok(ErrorBody { error }) = serde_json::from_slice(&response.body)
    {
        return Err(Failure::run(format!(
            "{} (for this command: --user NAME, or --token-file FILE)",
            plain(&error)
        )));
    }
    api.success_body(response)?;
    let warnings = trailer.and_then(|value| {
        serde_json::from_slice::<Vec<String>>(&Vec::from_iter(percent_decode(value.as_bytes()))).ok()
    });
    let warnings = match warnings.map_or_else(|| fetch_gaps(&mut api, request), Ok) {
        Ok(warnings) => warnings,
        Err(error) if options.partial => vec![format!("cannot check the export for gaps: {error}")],
        Err(error) => {
            return Err(Failure::run(format!(
                "cannot confirm that the export is complete: {error}; try again, or accept that with --partial"
            )));
        }
    };
    target.finish().map_err(unwritable)?;
    Ok(warnings.iter().map(|warning| plain(warning).into_owned()).collect())
}

/// Writes the selected readings of an archive's file as plain SQLite. Returns warnings for the user.
pub(super) fn convert(
    request: &ExportRequest,
    query: &ExportQuery,
    output: Option<&Path>,
) -> Result<Vec<String>, Failure> {
    check_output(output)?;
    let unwritable = |error| unwritable(output, &error);
    let mut target = DownloadTarget::open(output).map_err(unwritable)?;
    check_database_options(&ExportQuery { terminal: target.file.is_terminal(), ..query.clone() })?;
    let copy = |path: &Path| copy_archive(request, (false, &|_| true), path, (u64::MAX, &|| true));
    let warnings = if let Some((temporary, _)) = &target.rename {
        copy(temporary)?
    } else {
        // SQLite cannot write to a pipe.
        let mut scratch = NamedTempFile::new().map_err(unwritable)?;
        let warnings = copy(scratch.path())?;
        io::copy(&mut scratch, &mut target.file).map_err(unwritable)?;
        warnings
    };
    target.finish().map_err(unwritable)?;
    Ok(warnings)
}

fn output_name(output: Option<&Path>) -> String {
    output.map_or_else(|| "standard output".to_owned(), |path| path.display().to_string())
}

fn unwritable(output: Option<&Path>, error: &io::Error) -> Failure {
    Failure::run(format!("cannot write {}: {error}; check the path and the free space", output_name(output)))
}

/// The warnings for an export whose trailer a proxy has removed, as nginx does.
fn fetch_gaps(api: &mut ApiClient, request: &ExportRequest) -> Result<Vec<String>, Failure> {
    // An age would select a later period than it did for the export.
    let instant = |ms| (0..LATEST_MS).contains(&ms).then(|| describe_utc(ms));
    let query =
        ArchiveGapsQuery { since: instant(request.range.since_ms), until: instant(request.range.until_ms) };
    let ArchiveGaps { gaps } = api.get(&with_query("/archive/gaps", &query))?;
    let mut warnings = Vec::from_iter(gaps.iter().map(|gap| describe_gap(gap, &request.layout.zone)));
    warnings
        .push("a proxy has removed the export's warnings about filters and values, if it had any".to_owned());
    Ok(warnings)
}

fn connect(options: &ExportOptions) -> Result<ApiClient, Failure> {
    let Some(user) = &options.user else { return ApiClient::connect(&options.connection) };
    let password = match &options.password_file {
        Some(path) => read_password(path)?,
        None => env::var(PASSWORD_VARIABLE).map_err(|_| {
            Failure::usage(format!("--user needs --password-file FILE, or {PASSWORD_VARIABLE}"))
        })?,
    };
    ApiClient::log_in(&options.connection, user, &password)
}

fn database_path(query: &ExportQuery) -> Result<String, Failure> {
    check_database_options(query).map(|()| with_query("/archive/database", &parameters(&query.selection)))
}

fn check_database_options(query: &ExportQuery) -> Result<(), Failure> {
    if query.terminal {
        return Err(Failure::usage("an SQLite file is binary; write it to a file with -o"));
    }
    let selection = ExportQuery { selection: query.selection.clone(), ..ExportQuery::default() };
    match parameters(query) == parameters(&selection) {
        true => Ok(()),
        false => Err(Failure::usage(
            "an SQLite file has the exact payloads; omit the options for columns and layout",
        )),
    }
}

/// The fields of `query` that are set, with one pair for each element of a list.
fn parameters(query: &impl serde::Serialize) -> Vec<(String, String)> {
    let Value::Object(fields) = to_json(query) else { return Vec::new() };
    let values = |value| match value {
        Value::Array(elements) => elements,
        Value::Null | Value::Bool(false) => Vec::new(),
        value => vec![value],
    };
    let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let pairs =
        |(name, value): (String, Value)| values(value).into_iter().map(move |it| (name.clone(), text(it)));
    fields.into_iter().flat_map(pairs).collect()
}

/// The output. A regular file gets its name only when it is complete.
struct DownloadTarget {
    file: File,
    rename: Option<(TempPath, PathBuf)>,
}

impl DownloadTarget {
    fn open(path: Option<&Path>) -> io::Result<Self> {
        let Some(path) = path else {
            return Ok(DownloadTarget {
                file: io::stdout().as_fd().try_clone_to_owned()?.into(),
                rename: None,
            });
        };
        let existing = path.metadata().ok();
        if existing.as_ref().is_some_and(|it| !it.is_file()) {
            return Ok(DownloadTarget { file: File::create(path)?, rename: None });
        }
        let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
        let permissions = existing.map_or_else(|| Permissions::from_mode(0o666), |it| it.permissions());
        let mut builder = tempfile::Builder::new();
        let temporary = builder.prefix(".quorate-export-").permissions(permissions);
        let (file, temporary) = temporary.tempfile_in(path.parent().unwrap_or(&path))?.into_parts();
        Ok(DownloadTarget { file, rename: Some((temporary, path)) })
    }

    fn finish(self) -> io::Result<()> {
        let Some((temporary, path)) = self.rename else { return Ok(()) };
        self.file.sync_all()?;
        Ok(temporary.persist(path)?)
    }
}
