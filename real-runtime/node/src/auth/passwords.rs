//! The password file, with one `USER:HASH` line per user. HASH is an Argon2id PHC string, a
//! SCRAM-SHA-256 verifier, or a hash written by `mosquitto_passwd`. A user's last line applies.
//!
//! Edits preserve empty lines and comment lines, which begin with `#`. The file is replaced
//! atomically, so neither a crash nor a concurrent reader can observe a partial file.

use super::generated::is_generated;
use super::hashes::{SHA512_PREFIX, StoredHash, new_argon2, new_sha512};
use super::password_line;
use super::scram::{Exchange, METHOD, ScramError, ScramVerifier};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_core::internal::base::shared_map::SyncMap;
use bytes::Bytes;
use quorate_common::{mosquitto_conf, text_file};
use std::error::Error;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Maximum file size. A larger file is most likely the wrong file, and is not read into memory.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// A new password file is readable by its owner only.
const MODE: u32 = 0o600;

/// The users of a password file and the hashes of their passwords.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Passwords {
    /// Clones share the map, so a copy with one changed user is cheap.
    hashes: SyncMap<Arc<str>, Arc<str>>,
    /// The entries of `hashes` that are SCRAM verifiers.
    verifiers: SyncMap<Arc<str>, Arc<str>>,
    /// A dummy hash to verify against if the file has no users. Its random salt also serves as the
    /// secret that selects which real user's hash an unknown user's password is checked against.
    dummy_hash: String,
}

/// Why a password file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PasswordFileError {
    /// An I/O operation failed.
    #[error("cannot {doing} the password file {path}: {error}; correct the path or its permissions")]
    Io {
        /// The operation: "read" or "write".
        doing: &'static str,
        /// The path of the password file.
        path: PathBuf,
        /// The underlying error.
        error: io::Error,
    },
    /// A line is not `USER:HASH`.
    #[error(
        "{path}:{line}: the line is not USER:HASH: {why}; remove the line, and set the password with \
         `quorate passwd`"
    )]
    BadLine {
        /// The path of the password file.
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
        /// A description of the defect.
        why: &'static str,
    },
    /// The file exceeds the size limit.
    #[error(
        "{0} exceeds the limit of {limit_mib} MiB for a password file; correct the path",
        limit_mib = FILE_BYTES_MAX >> 20
    )]
    TooLarge(PathBuf),
    /// The user is not in the file.
    #[error("{0} has no user `{1}`; nothing was changed")]
    NoSuchUser(PathBuf, String),
    /// The user name is not valid in a password file.
    #[error("{0}")]
    BadName(NameError),
    /// The password could not be hashed.
    #[error("cannot hash the password: {0}; choose a shorter password")]
    Hash(String),
    /// The file is a `mosquitto.conf`.
    #[error("{0}: {advice}", advice = mosquitto_conf::ADVICE)]
    MosquittoConf(PathBuf),
}

/// The reason why a user name is not valid in a password file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The name is empty.
    #[error("the user name is empty; choose a name of at least one character")]
    Empty,
    /// The name begins with `#`, or contains `:` or a control character.
    #[error("a user name cannot begin with '#' or contain ':' or control characters; choose another name")]
    Character,
}

impl Passwords {
    /// Reads the file at `path`.
    ///
    /// # Errors
    /// If it cannot be read, or a line of it is not `USER:HASH`.
    pub fn read(path: &Path) -> Result<Self, PasswordFileError> {
        Self::parse(path, &read_bounded(path)?)
    }

    /// The number of users.
    pub fn users(&self) -> usize {
        self.hashes.len()
    }

    /// Whether `user` is in the file.
    pub fn contains_user(&self, user: &str) -> bool {
        self.hash_of(user).is_some()
    }

    /// The stored hash of the password of `user`.
    pub(crate) fn hash_of(&self, user: &str) -> Option<&str> {
        self.hashes.find(|name| (**name).cmp(user)).map(|hash| &**hash)
    }

    /// The user names and their hashes, sorted by name.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&str, &str)> {
        self.hashes.iter().map(|(user, hash)| (&**user, &**hash))
    }

    /// The sorted user names after `name`.
    pub(crate) fn names_after<'p>(&'p self, name: &'p str) -> impl Iterator<Item = &'p str> {
        let from = self.hashes.iter_from(|other| (**other).cmp(name));
        from.map(|(user, _)| &**user).filter(move |user| *user != name)
    }

    /// A copy in which each user of `changes` has the given hash, or is removed if there is none.
    pub(crate) fn overlaid<'a>(&self, changes: impl IntoIterator<Item = (&'a str, Option<String>)>) -> Self {
        let mut passwords = self.clone();
        changes.into_iter().for_each(|(user, hash)| passwords.store(user, hash.as_deref()));
        passwords
    }

    fn store(&mut self, user: &str, hash: Option<&str>) {
        let (user, hash) = (Arc::<str>::from(user), hash.map(Arc::<str>::from));
        let verifier = hash.clone().filter(|hash| hash.starts_with(METHOD));
        for (map, value) in [(&mut self.hashes, hash), (&mut self.verifiers, verifier)] {
            match value {
                Some(value) => map.insert(user.clone(), value),
                None => map.remove(&user),
            };
        }
    }

    /// The dummy hash or, without a password file, a user's hash, which is equally unpredictable.
    fn dummy_hash(&self) -> &str {
        let first = self.hashes.first().filter(|_| self.dummy_hash.is_empty());
        first.map_or(&self.dummy_hash, |(_, hash)| hash)
    }

    /// The secret from which fake SCRAM salts for unknown users are derived. Like real salts, the
    /// fake ones must be stable across restarts, so the secret is the stored verifier of a real
    /// SCRAM user if there is one.
    fn scram_secret(&self) -> &str {
        self.verifiers.first().map_or_else(|| self.dummy_hash(), |(_, verifier)| verifier)
    }

    /// Hashes `password` with Argon2id or, if `for_scram` is set, into a SCRAM-SHA-256 verifier.
    /// Takes tens of milliseconds. A generated password gets SHA-512 or a cheaper verifier instead.
    pub fn hash(password: &[u8], for_scram: bool) -> Result<String, PasswordFileError> {
        let hashed: Result<String, Box<dyn Error>> = if for_scram {
            ScramVerifier::new(password).map(|verifier| verifier.to_string()).map_err(Box::from)
        } else if is_generated(password) {
            new_sha512(password).map_err(Box::from)
        } else {
            new_argon2(password).map(|hash| hash.to_string())
        };
        hashed.map_err(|error| PasswordFileError::Hash(error.to_string()))
    }

    /// Whether `password` is the password of `user`. Can take tens of milliseconds, whether or not the
    /// user exists.
    pub(crate) fn verify(&self, user: &str, password: &[u8]) -> bool {
        let hash = self.hash_of(user);
        let text = hash.unwrap_or_else(|| self.substitute(user));
        let verified = StoredHash::parse(text).is_ok_and(|stored| stored.matches(password));
        hash.is_some() && verified
    }

    /// Whether `user` has a hash that is as cheap as a cache lookup, and `password` matches it.
    pub(super) fn matches_fast_hash(&self, user: &str, password: &[u8]) -> bool {
        self.hash_of(user).is_some_and(|hash| hash.starts_with(SHA512_PREFIX)) && self.verify(user, password)
    }

    /// Starts a SCRAM-SHA-256 exchange from the client's first message. Returns the exchange and
    /// the server's challenge.
    ///
    /// # Errors
    /// If the message is invalid or no random nonce can be generated.
    pub(crate) fn start_scram(&self, message: &[u8]) -> Result<(Exchange, Bytes), ScramError> {
        let mut nonce = [0; 18];
        getrandom::fill(&mut nonce).map_err(|error| ScramError::Random(error.to_string()))?;
        let verifier = |hash: &str| match StoredHash::parse(hash) {
            Ok(StoredHash::Scram(verifier)) => Some(verifier),
            _ => None,
        };
        let find = |user: &str| self.hash_of(user).and_then(verifier);
        let neighbour = |user: &str| {
            let next = self.verifiers.iter_from(|other| (**other).cmp(user)).next();
            next.or_else(|| self.verifiers.first()).and_then(|(_, hash)| ScramVerifier::parse(hash))
        };
        Exchange::begin(message, &STANDARD.encode(nonce), self.scram_secret().as_bytes(), neighbour, find)
    }

    /// The hash to verify against for an unknown user: that of a real user, chosen
    /// deterministically from the name. Hashes can differ in cost, so this keeps the response time
    /// from revealing that the user does not exist.
    fn substitute(&self, user: &str) -> &str {
        let mut hasher = DefaultHasher::new();
        (self.dummy_hash(), user).hash(&mut hasher);
        self.hashes.sample(hasher.finish()).map_or(&self.dummy_hash, |(_, hash)| hash)
    }

    /// Sets the password of `user` in the file at `path`, creating the file if necessary. With `for_scram`,
    /// the user can also log in without sending the password.
    ///
    /// # Errors
    /// If the name is invalid, or the file cannot be read or replaced. The file is then unchanged.
    pub fn set(path: &Path, user: &str, password: &[u8], for_scram: bool) -> Result<(), PasswordFileError> {
        check_name(user).map_err(PasswordFileError::BadName)?;
        let hash = Self::hash(password, for_scram)?;
        let old = match read_bounded(path) {
            Err(PasswordFileError::Io { error, .. }) if error.kind() == io::ErrorKind::NotFound => {
                String::new()
            }
            other => other?,
        };
        Self::parse(path, &old)?;
        let entry = format!("{user}:{hash}");
        let mut found = false;
        let mut lines = Vec::new();
        for line in text_file::lines(&old) {
            if is_entry_of(line, user) {
                found = true;
                lines.push(entry.as_str());
            } else {
                lines.push(line);
            }
        }
        if !found {
            lines.push(&entry);
        }
        replace(path, &lines)
    }

    /// Removes `user` from the file at `path`.
    ///
    /// # Errors
    /// If the user does not exist, or the file cannot be read or replaced. The file is then
    /// unchanged.
    pub fn delete(path: &Path, user: &str) -> Result<(), PasswordFileError> {
        let old = read_bounded(path)?;
        if !Self::parse(path, &old)?.contains_user(user) {
            return Err(PasswordFileError::NoSuchUser(path.to_owned(), user.to_owned()));
        }
        let lines: Vec<_> = text_file::lines(&old).filter(|line| !is_entry_of(line, user)).collect();
        replace(path, &lines)
    }

    fn parse(path: &Path, text: &str) -> Result<Self, PasswordFileError> {
        let mut passwords = Passwords::default();
        for (index, line) in text_file::lines(text).enumerate() {
            let bad = |why| match mosquitto_conf::is_recognized(text) {
                true => PasswordFileError::MosquittoConf(path.to_owned()),
                false => PasswordFileError::BadLine { path: path.to_owned(), line: index + 1, why },
            };
            if let Some((user, hash)) = password_line::parse(line).map_err(bad)? {
                passwords.store(user, Some(hash));
            }
        }
        Ok(Passwords { dummy_hash: Self::hash(b"", false)?, ..passwords })
    }
}

/// Checks that `name` is a valid user name for a password file.
pub fn check_name(name: &str) -> Result<(), NameError> {
    if name.is_empty() {
        return Err(NameError::Empty);
    }
    if name.trim_ascii_start().starts_with('#') || name.contains(|c: char| c == ':' || c.is_control()) {
        return Err(NameError::Character);
    }
    Ok(())
}

fn is_entry_of(line: &str, user: &str) -> bool {
    matches!(password_line::parse(line), Ok(Some((name, _))) if name == user)
}

fn read_bounded(path: &Path) -> Result<String, PasswordFileError> {
    let failed = |error| PasswordFileError::Io { doing: "read", path: path.to_owned(), error };
    text_file::read_ignoring_comments(path, FILE_BYTES_MAX).map_err(|error| match error.kind() {
        io::ErrorKind::FileTooLarge => PasswordFileError::TooLarge(path.to_owned()),
        _ => failed(error),
    })
}

fn replace(path: &Path, lines: &[&str]) -> Result<(), PasswordFileError> {
    let text: String = lines.iter().flat_map(|line| [line, "\n"]).collect();
    text_file::replace(path, &text, MODE).map_err(|error| PasswordFileError::Io {
        doing: "write",
        path: path.to_owned(),
        error,
    })
}

#[cfg(test)]
mod tests {
    use super::{NameError, PasswordFileError, Passwords};
    use argon2::password_hash::CustomizedPasswordHasher as _;
    use argon2::password_hash::phc::PasswordHash;
    use argon2::{Argon2, Params};
    use std::fs;
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
    use std::path::PathBuf;

    #[test]
    fn a_user_is_added_changed_and_removed() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let file = folder.path().join("passwords");
        Passwords::set(&file, "alice", b"one", false).expect("a new file");
        assert_eq!(fs::metadata(&file).expect("the file exists").permissions().mode() & 0o777, 0o600);
        Passwords::set(&file, "bob", b"two", false).expect("a second user");
        Passwords::set(&file, "alice", b"three", false).expect("a new password");
        let passwords = Passwords::read(&file).expect("the file is valid");
        assert!(passwords.verify("alice", b"three") && passwords.verify("bob", b"two"));
        assert!(
            !passwords.verify("alice", b"one")
                && !passwords.verify("carol", b"")
                && !passwords.verify("", b"")
        );
        Passwords::delete(&file, "alice").expect("the user exists");
        assert!(!Passwords::read(&file).expect("the file is still valid").verify("alice", b"three"));
        assert!(matches!(Passwords::delete(&file, "alice"), Err(PasswordFileError::NoSuchUser(..))));
        assert_eq!(
            fs::read_dir(folder.path()).expect("the input is valid").count(),
            1,
            "no temporary file remains"
        );
    }

    #[test]
    fn a_file_keeps_its_owner_and_its_mode() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let file = folder.path().join("passwords");
        Passwords::set(&file, "alice", b"one", false).expect("a new file");
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).expect("this process owns the file");
        // Only root can change the owner of a file.
        let (uid, gid) = if rustix::process::getuid().is_root() {
            chown(&file, Some(12_345), Some(12_346)).expect("root can change the owner");
            (12_345, 12_346)
        } else {
            let own = fs::metadata(&file).expect("the file exists");
            (own.uid(), own.gid())
        };
        Passwords::set(&file, "bob", b"two", false).expect("a second user");
        Passwords::delete(&file, "alice").expect("the user exists");
        let kept = fs::metadata(&file).expect("the file exists");
        assert_eq!((kept.uid(), kept.gid(), kept.mode() & 0o777), (uid, gid, 0o640));
    }

    #[test]
    fn scram_iterations_depend_on_the_password_and_do_not_reveal_a_user() {
        let generated = crate::auth::new_password().expect("random numbers");
        for (password, iterations) in [(generated.as_str(), ",i=4096"), ("chosen", ",i=15000")] {
            let hash = Passwords::hash(password.as_bytes(), true).expect("a hash");
            let passwords = Passwords::default().overlaid([("bob", Some(hash))]);
            assert!(passwords.verify("bob", password.as_bytes()));
            for user in ["alice", "bob", "carol"] {
                let (_, challenge) = passwords
                    .start_scram(format!("n,,n={user},r=nonce").as_bytes())
                    .expect("a valid message");
                assert!(challenge.ends_with(iterations.as_bytes()), "{user}");
            }
        }
    }

    /// A low-cost hash of `password` with the given Argon2 version.
    fn hash_of(password: &[u8], version: u32) -> String {
        let params = Params::new(64, 1, 1, None).expect("within the bounds");
        let hashed: PasswordHash = Argon2::default()
            .hash_password_customized(password, b"some salt", Some("argon2id"), Some(version), params)
            .expect("the password can be hashed");
        hashed.to_string()
    }

    #[test]
    fn hashes_of_every_version_are_checked_and_unknown_ones_refused() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let file = folder.path().join("passwords");
        let unnamed = hash_of(b"one", 0x10).replace("$v=16", "");
        let text =
            format!("old:{unnamed}\nfirst:{}\nnew:{}\n", hash_of(b"two", 0x10), hash_of(b"three", 0x13));
        assert_eq!(text.matches("$v=").count(), 2, "{text}");
        fs::write(&file, &text).expect("writable");
        let passwords = Passwords::read(&file).expect("all Argon2 versions are known");
        for (user, password) in [("old", "one"), ("first", "two"), ("new", "three")] {
            assert!(passwords.verify(user, password.as_bytes()), "{user}");
            assert!(!passwords.verify(user, b"wrong") && !passwords.verify("nobody", password.as_bytes()));
        }
        assert!(
            passwords.substitute("nobody").contains("$m=64,"),
            "the substitute hash costs as much as a real one"
        );
        assert_eq!(passwords.substitute("nobody"), passwords.substitute("nobody"));

        fs::write(&file, text.replace("$v=19", "$v=20")).expect("writable");
        let refused = Passwords::read(&file).expect_err("the Argon2 version is unknown").to_string();
        assert!(refused.contains(":3: ") && refused.contains("Argon2 version"), "{refused}");
    }

    #[test]
    fn comments_survive_and_bad_lines_are_named() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let file = folder.path().join("passwords");
        fs::write(&file, "# people\n\n").expect("writable");
        Passwords::set(&file, "alice", b"one", false).expect("comments are fine");
        assert!(fs::read_to_string(&file).expect("readable").starts_with("# people\n\nalice:$argon2id$"));
        for bad in ["alice", "alice:secret", ":x", "a:$argon2id$v=19$m=16,t=2,p=1$c2FsdHNhbHQ"] {
            fs::write(&file, format!("# c\n{bad}\n")).expect("writable");
            assert!(
                matches!(Passwords::read(&file), Err(PasswordFileError::BadLine { line: 2, .. })),
                "{bad}"
            );
            assert!(
                Passwords::set(&file, "bob", b"x", false).is_err(),
                "a damaged file is not rewritten: {bad}"
            );
        }
    }

    #[test]
    fn the_last_line_of_a_user_applies_with_any_line_ending() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let file = folder.path().join("passwords");
        let (old, new) = (hash_of(b"old", 0x13), hash_of(b"new", 0x13));
        for end in ["\n", "\r\n", "\r"] {
            fs::write(&file, format!("  # users{end}a:{old}{end}b:{old}{end}a:{new}{end}"))
                .expect("writable");
            let passwords = Passwords::read(&file).expect("a valid file");
            assert!(passwords.verify("a", b"new") && !passwords.verify("a", b"old"), "{end:?}");
            Passwords::delete(&file, "a").expect("the user exists");
            assert_eq!(fs::read_to_string(&file).expect("readable"), format!("  # users\nb:{old}\n"));
        }
    }

    #[test]
    fn names_that_would_break_the_file_are_refused() {
        let nowhere = PathBuf::from("/nonexistent/passwords");
        for (name, error) in
            [("", NameError::Empty), ("a:b", NameError::Character), ("a\nb", NameError::Character)]
        {
            let result = Passwords::set(&nowhere, name, b"x", false);
            assert!(matches!(result, Err(PasswordFileError::BadName(found)) if found == error), "{name:?}");
        }
        assert!(matches!(Passwords::set(&nowhere, "a", b"x", false), Err(PasswordFileError::Io { .. })));
    }
}
