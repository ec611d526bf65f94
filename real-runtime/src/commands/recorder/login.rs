//! The recorder's login, from the command line and from the login file.
//!
//! The file is separate from the database, so that sharing the data does not share the password.

use super::args::RecorderArgs;
use super::report::warn;
use crate::commands::bench::{PASSWORD_VARIABLE, read_password};
use crate::commands::output::print_line;
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::text_file;
use quorate_recorder::{Login, give_to_owner};
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

const BYTES_MAX: u64 = 4 << 20;
const MODE: u32 = 0o600;
/// Any prefix of a login file can be valid TOML, and one without `ca` would trust the system's CAs. So a file
/// with this first line must also have the last line. Both are comments, which older versions ignore.
const FIRST_LINE: &str = "# The login of `quorate recorder`. Keep it private, and keep its last line.";
const LAST_LINE: &str = "# End of the login.";

pub(super) struct LoginFile(PathBuf);

impl LoginFile {
    pub(super) fn beside(database: &Path) -> Self {
        LoginFile(database.with_added_extension("login"))
    }

    pub(super) fn read(&self) -> Result<Option<Login>, Failure> {
        Ok(self.read_checked()?.map(|(login, _)| login))
    }

    /// The login, and whether the file is known to be complete.
    fn read_checked(&self) -> Result<Option<(Login, bool)>, Failure> {
        let unusable = |cause: &str| {
            Failure::usage(format!(
                "cannot use {}: {}; correct it, or delete it and repeat the setup",
                self.0.display(),
                plain(cause)
            ))
        };
        let text = match text_file::read(&self.0, BYTES_MAX) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(unusable(&error.to_string())),
        };
        let is_complete = text_file::lines(&text).any(|line| line == LAST_LINE);
        if text.starts_with(FIRST_LINE) && !is_complete {
            return Err(unusable(&format!("it is cut off before its last line, `{LAST_LINE}`")));
        }
        // The parser's full message would quote the line, which may hold the password.
        toml::from_str(&text)
            .map(|login| Some((login, is_complete)))
            .map_err(|error| unusable(error.message()))
    }

    /// Warns if other users can read a secret, or if an older or hand-written file may have lost its CA.
    pub(super) fn warn_of_risks(&self) -> Result<(), Failure> {
        let Some((login, is_complete)) = self.read_checked()? else { return Ok(()) };
        let path = self.0.display();
        if (login.password.is_some() || login.key.is_some()) && self.mode().is_some_and(|it| it & 0o004 != 0)
        {
            warn(&format!("every user can read the password or key in {path}; give it the mode 600"));
        }
        if !is_complete && login.ca.is_none() && login.brokers.iter().any(|url| url.uses_tls) {
            warn(&format!(
                "{path} has no `ca`, so the system's CAs are trusted; if it was cut off, repeat the setup, \
                 and otherwise confirm it with --setup-only"
            ));
        }
        Ok(())
    }

    fn mode(&self) -> Option<u32> {
        fs::metadata(&self.0).ok().map(|metadata| metadata.permissions().mode())
    }

    /// Fails if the file is left from an earlier `database`, whose session a new one would orphan.
    pub(super) fn check_unused(&self, database: &Path) -> Result<(), Failure> {
        let Some(login) = self.read()? else { return Ok(()) };
        let id = plain(generated_user(&login).unwrap_or("ID"));
        let removal = if generated_user(&login).is_some() { "users remove" } else { "sessions delete" };
        Err(Failure::usage(format!(
            "{} is missing, but its login remains, and its session may still queue readings (see `quorate \
             sessions list`); to adopt that queue, add `--client-id {id}`; to discard it, run `quorate \
             {removal} {id}` and delete {}",
            database.display(),
            self.0.display()
        )))
    }

    /// Saves `login` and says so, unless the file has it already.
    pub(super) fn write(&self, login: &Login) -> Result<(), Failure> {
        login.check()?;
        let failure = |error: io::Error| Failure::run(format!("cannot write {}: {error}", self.0.display()));
        let is_saved =
            self.read_checked()?.is_some_and(|(saved, is_complete)| is_complete && saved == *login);
        // This comes first, because the new file gets the mode of the old one.
        if self.mode().is_some_and(|mode| mode & 0o077 != 0) {
            fs::set_permissions(&self.0, Permissions::from_mode(MODE)).map_err(failure)?;
            print_line(&format!("made {} readable only by its owner", self.0.display()))?;
        }
        if !is_saved {
            let table = toml::to_string(login).expect("a login consists of strings");
            text_file::replace(&self.0, &format!("{FIRST_LINE}\n{table}{LAST_LINE}\n"), MODE)
                .map_err(failure)?;
        }
        give_to_owner(&self.0.with_extension(""), &[".login"]).map_err(failure)?;
        if is_saved {
            return Ok(());
        }
        let brokers: Vec<String> = login.brokers.iter().map(ToString::to_string).collect();
        print_line(&format!("saved the login for {} in {}", brokers.join(", "), self.0.display()))
    }
}

/// The user of `login`, if a setup has generated its name.
pub(super) fn generated_user(login: &Login) -> Option<&str> {
    login.user.as_deref().filter(|user| is_generated(user))
}

/// Whether `name` has the form of a recorder's own user name and client identifier.
pub(super) fn is_generated(name: &str) -> bool {
    let digits = name.strip_prefix("recorder-").unwrap_or_default();
    digits.len() == 12 && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The parts of the login that the command line gives.
pub(super) fn from_options(options: &RecorderArgs) -> Result<Login, Failure> {
    if (options.cafile.is_some() || options.cert.is_some()) && options.brokers.iter().any(|url| !url.uses_tls)
    {
        return Err(Failure::usage("--cafile and --cert need TLS; write --broker mqtts://HOST:PORT"));
    }
    let password = match &options.password_file {
        Some(path) => Some(read_password(path)?),
        None => options.user.as_ref().and_then(|_| std::env::var(PASSWORD_VARIABLE).ok()),
    };
    Ok(Login {
        brokers: options.brokers.clone(),
        user: options.user.clone(),
        password,
        ca: read_pem(options.cafile.as_deref().or(options.connection.ca_file.as_deref()))?,
        certificate: read_pem(options.cert.as_deref())?,
        key: read_pem(options.key.as_deref())?,
    })
}

pub(super) fn read_pem(path: Option<&Path>) -> Result<Option<String>, Failure> {
    let Some(path) = path else { return Ok(None) };
    text_file::read(path, BYTES_MAX)
        .map(Some)
        .map_err(|error| Failure::usage(format!("cannot read {}: {error}; pass a PEM file", path.display())))
}

/// Completes `given` with the parts of `saved` that it lacks.
pub(super) fn merge(given: Login, saved: Login) -> Login {
    let is_same_user = given.user.is_none() || given.user == saved.user;
    Login {
        brokers: if given.brokers.is_empty() { saved.brokers } else { given.brokers },
        user: given.user.or(saved.user),
        password: given.password.or(saved.password.filter(|_| is_same_user)),
        ca: given.ca.or(saved.ca),
        certificate: given.certificate.or(saved.certificate),
        key: given.key.or(saved.key),
    }
}
