//! The recorder's login, from the command line and from the login file.
//!
//! The file is separate from the database, so that sharing the data does not share the password.

use super::args::Options;
use crate::commands::bench::{PASSWORD_VARIABLE, read_password};
use crate::commands::output::print_line;
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::text_file;
use quorate_recorder::Login;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const BYTES_MAX: u64 = 4 << 20;
const MODE: u32 = 0o600;

pub(super) struct LoginFile(PathBuf);

impl LoginFile {
    pub(super) fn beside(database: &Path) -> Self {
        LoginFile(database.with_added_extension("login"))
    }

    pub(super) fn read(&self) -> Result<Option<Login>, Failure> {
        let unusable = |cause: &str| {
            Failure::usage(format!(
                "cannot use {}: {}; correct it, or delete it and repeat the setup",
                self.0.display(),
                plain(cause)
            ))
        };
        match text_file::read(&self.0, BYTES_MAX) {
            // The parser's full message would quote the line, which may hold the password.
            Ok(text) => toml::from_str(&text).map(Some).map_err(|error| unusable(error.message())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(unusable(&error.to_string())),
        }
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
        if self.read()?.as_ref() == Some(login) {
            return Ok(());
        }
        let table = toml::to_string(login).expect("a login consists of strings");
        text_file::replace(
            &self.0,
            &format!("# The login of `quorate recorder`. Keep it private.\n{table}"),
            MODE,
        )
        .map_err(|error| Failure::run(format!("cannot write {}: {error}", self.0.display())))?;
        let brokers: Vec<String> = login.brokers.iter().map(ToString::to_string).collect();
        print_line(&format!("saved the login for {} in {}", brokers.join(", "), self.0.display()))
    }
}

/// The user of `login`, if a setup has generated its name.
pub(super) fn generated_user(login: &Login) -> Option<&str> {
    let user = login.user.as_deref()?;
    let digits = user.strip_prefix("recorder-")?;
    (digits.len() == 12 && digits.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(user)
}

/// The parts of the login that the command line gives.
pub(super) fn from_options(options: &Options) -> Result<Login, Failure> {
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
