//! `quorate users import`: adds all users of a CSV file in one commit, or none.
//!
//! The command hashes the passwords itself, so that a large import does not delay the logins at a node.

mod csv;
mod formula_error;
mod headings;
mod layout;
mod password_list;
mod sheet;
#[cfg(test)]
mod tests;

use super::shared::{confirm_password_checks, notes};
use crate::commands::admin::api::{AdminOptions, ApiClient};
use crate::commands::admin::confirm::ConfirmFlag;
use crate::commands::admin::render::{print_result, table};
use broker_core::internal::base::collect::CollectBTree as _;
use clap::Args;
use layout::ColumnOptions;
use password_list::{Credential, TEXT_MARK, generate_password, stays_text};
use quorate_common::admin_types::v1::access::{HashedUser, SettingsChanged, User, UserImport};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::noun::counted;
use quorate_common::output::write_stderr;
use quorate_common::text_file;
use quorate_node::auth::Passwords;
use serde::Serialize;
use sheet::{SheetUser, UserSheet, first_few};
use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::thread;

const FILE_BYTES_MAX: u64 = 8 << 20;
/// Each hashing thread needs 19 MiB.
const THREADS_MAX: usize = 8;
const ROUTE: &str = "/users/import";

/// The result of an import or a dry run.
#[derive(Serialize)]
struct UserImportReport {
    is_dry_run: bool,
    added: Vec<String>,
    /// The number of existing users that were skipped.
    skipped: usize,
    /// The number of generated passwords.
    generated: usize,
    /// The path of the password list, if a password is generated.
    output: Option<String>,
    warnings: Vec<String>,
}

/// Add all users of a CSV file, or none, and generate missing passwords
///
/// The file can have up to 10,000 users, in UTF-8, UTF-16 or Windows-1252, separated by commas, semicolons, tabs or
/// vertical bars. The user column is headed user, user name, login, name or device. Other columns, empty rows and
/// titles are ignored. A row is refused if a spreadsheet has damaged it, or if it is a formula error or a second
/// header, which would be a login that anybody can guess.
///
/// If a password is generated, all new users are written to a new file with mode 0600. A value that a spreadsheet
/// could misread gets a leading apostrophe, which is not part of it. The file stays if the command then fails; import
/// it in that case. With flooding, routes or tree, also import it at each other node.
#[derive(Args)]
pub(super) struct UserImportOptions {
    /// A table with the column `user`, and optionally `password`; - for standard input
    file: PathBuf,
    /// The new file for generated passwords [default: ./NAME-passwords.csv for NAME.csv]
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// The column of the user names
    #[arg(long, value_name = "HEADING")]
    user_column: Option<String>,
    /// The column of the passwords
    #[arg(long, value_name = "HEADING")]
    password_column: Option<String>,
    /// Read each row as USER or USER,PASSWORD
    #[arg(long, conflicts_with_all = ["user_column", "password_column"])]
    no_header: bool,
    /// Leave existing users unchanged, instead of failing
    #[arg(long)]
    skip_existing: bool,
    /// Also allow login with SCRAM-SHA-256
    #[arg(long)]
    scram: bool,
    /// Check the file and list its new users, without adding them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: ConfirmFlag,
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(admin: &AdminOptions, options: &UserImportOptions) -> Result<(), Failure> {
    let mut sheet = read(options, &options.file)?;
    let mut api = admin.connect()?;
    let skipped = remove_existing(&mut api, &mut sheet.users, options.skip_existing)?;
    let generated = sheet.users.iter().filter(|user| user.password.is_none()).count();
    let output = (generated > 0).then(|| output_path(options, &options.file)).transpose()?;
    let mut report = UserImportReport {
        is_dry_run: options.dry_run,
        added: sheet.users.iter().map(|user| user.name.clone()).collect(),
        skipped,
        generated,
        output: output.as_ref().map(|path| path.display().to_string()),
        warnings: sheet.notes,
    };
    if !report.is_dry_run && !sheet.users.is_empty() {
        if sheet.is_encoding_guessed {
            options
                .confirmation
                .ask("read the file as Windows-1252, because it is not UTF-8 (--dry-run shows the names)")?;
        }
        confirm_password_checks(&mut api, options.confirmation)?;
        // An empty import checks the token, the node's version and the quorum before the slow hashing.
        api.post::<SettingsChanged>(ROUTE, &UserImport { users: Vec::new() })?;
        report.warnings.extend(add(options, &mut api, &sheet.users, output.as_deref())?);
    }
    print_result(admin.format, &report, |report| describe(report, &sheet.users))
}

fn read(options: &UserImportOptions, path: &Path) -> Result<UserSheet, Failure> {
    let bytes = match path == "-" {
        true => text_file::read_stream(io::stdin(), FILE_BYTES_MAX),
        false => text_file::read_bytes(path, FILE_BYTES_MAX),
    };
    let hints = ColumnOptions {
        user_column: options.user_column.as_deref(),
        password_column: options.password_column.as_deref(),
        has_no_header: options.no_header,
    };
    let parsed = bytes.map_err(|error| error.to_string()).and_then(|bytes| sheet::parse(&bytes, &hints));
    parsed
        .map_err(|cause| Failure::usage(plain(&format!("imported nothing from {}: {cause}", path.display()))))
}

/// Removes the `users` that the cluster already has, and returns their number.
fn remove_existing(
    api: &mut ApiClient,
    users: &mut Vec<SheetUser>,
    may_skip: bool,
) -> Result<usize, Failure> {
    let known = api.list::<User>("/users", None)?.items.into_iter().filter(|user| !user.is_removed);
    let known: BTreeSet<String> = known.map(|user| user.name).collect_btree();
    let existing = users.extract_if(.., |user| known.contains(&user.name));
    let existing: Vec<String> =
        existing.map(|user| format!("{:?} (line {})", user.name, user.line)).collect();
    if may_skip || existing.is_empty() {
        return Ok(existing.len());
    }
    Err(Failure::run(format!(
        "imported nothing, because these users already exist: {}; pass --skip-existing to add only \
         the others",
        first_few(&existing, ", ")
    )))
}

fn output_path(options: &UserImportOptions, input: &Path) -> Result<PathBuf, Failure> {
    let stem = input.file_stem().filter(|stem| *stem != "-").unwrap_or("users".as_ref());
    let default = || format!("{}-passwords.csv", stem.display()).into();
    let path: PathBuf = options.output.clone().unwrap_or_else(default);
    if path == Path::new("-") {
        return Err(Failure::usage(
            "passwords on standard output could be lost; name a new file with --output",
        ));
    }
    if path.symlink_metadata().is_ok() {
        return Err(Failure::usage(format!(
            "imported nothing, because {} exists and may hold the only copy of passwords; name a new \
             file with --output",
            path.display()
        )));
    }
    Ok(path)
}

/// Completes the passwords, writes them to `output`, and commits the users. Returns the warnings.
fn add(
    options: &UserImportOptions,
    api: &mut ApiClient,
    users: &[SheetUser],
    output: Option<&Path>,
) -> Result<Vec<String>, Failure> {
    let mut credentials = Vec::new();
    for user in users {
        let password = user.password.clone().map_or_else(generate_password, Ok).map_err(|error| {
            Failure::run(format!("cannot get random numbers from the operating system: {error}"))
        })?;
        credentials.push(Credential {
            name: user.name.clone(),
            password,
            is_generated: user.password.is_none(),
        });
    }
    let request = UserImport { users: hash_all(&credentials, options.scram)? };
    let Some(path) = output else { return Ok(api.post::<SettingsChanged>(ROUTE, &request)?.warnings) };
    // The list is durable before the request leaves, and stays after any error: a request that seems to have
    // failed may still be committed.
    let shown = path.display();
    password_list::write(path, &credentials).map_err(|error| {
        Failure::run(format!(
            "imported nothing, because {shown} cannot be written: {error}; choose another --output"
        ))
    })?;
    let SettingsChanged { mut warnings, .. } = api.post(ROUTE, &request).map_err(|error| {
        Failure::run(format!(
            "{error}. Either all users were added or none, so keep {shown}; if `quorate users list` lacks \
             them, import that file"
        ))
    })?;
    if !credentials.iter().all(|user| stays_text(&user.name) && stays_text(&user.password)) {
        warnings.push(format!(
            "in {shown}, a leading {TEXT_MARK} marks a cell as text, and is not part of the value"
        ));
    }
    Ok(warnings)
}

/// Hashes the passwords in parallel.
fn hash_all(credentials: &[Credential], for_scram: bool) -> Result<Vec<HashedUser>, Failure> {
    if io::stderr().is_terminal() {
        write_stderr("hashing the passwords...\n");
    }
    let hash = |user: &Credential| match Passwords::hash(user.password.as_bytes(), for_scram) {
        Ok(hash) => Ok(HashedUser { name: user.name.clone(), hash }),
        Err(error) => Err(Failure::run(format!("imported nothing: user {:?}: {error}", user.name))),
    };
    let threads = thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
    thread::scope(|scope| {
        let mut workers = Vec::new();
        for chunk in credentials.chunks(credentials.len().div_ceil(threads)) {
            let worker =
                thread::Builder::new().spawn_scoped(scope, || chunk.iter().map(hash).collect::<Vec<_>>());
            workers.push(worker.map_err(|error| {
                Failure::run(format!("cannot start a thread: {error}; check the resource limits (ulimit -a)"))
            })?);
        }
        workers.into_iter().flat_map(|worker| worker.join().expect("hashing does not panic")).collect()
    })
}

fn describe(report: &UserImportReport, users: &[SheetUser]) -> String {
    let count = |count: usize, noun| counted(count as u64, noun);
    let row = |user: &SheetUser| {
        [user.name.clone(), if user.password.is_some() { "given" } else { "generated" }.to_owned()]
    };
    let (mut text, add, write) = match report.is_dry_run {
        true => (table(["user", "password"], users.iter().map(row)), "would add", "would write"),
        false => (String::new(), "added", "wrote"),
    };
    text += &format!("{add} {}\n", count(users.len(), "user"));
    if report.skipped > 0 {
        text += &format!("skipped {}\n", count(report.skipped, "existing user"));
    }
    if let Some(path) = &report.output {
        text += &format!("{write} {} to {}\n", count(report.generated, "generated password"), plain(path));
    }
    text + &notes(&report.warnings)
}
