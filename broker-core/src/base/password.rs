//! A password type that is redacted in all formatted output.

use bytes::Bytes;
use std::fmt;

/// A client's password, as arbitrary bytes. It never appears in logs, traces or assertion messages,
/// because `Debug` prints `<hidden>` and there is no `Display`. Call `reveal` to get the bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(Bytes);

impl Password {
    /// Wraps `bytes` as a password.
    pub fn new(bytes: impl Into<Bytes>) -> Self {
        Password(bytes.into())
    }

    /// The plaintext password.
    pub fn reveal(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<hidden>")
    }
}

#[cfg(test)]
mod tests {
    use super::Password;

    #[test]
    fn password_is_redacted_in_debug_output() {
        let password = Password::new("hunter2");
        assert_eq!(format!("{password:?}"), "<hidden>");
        assert_eq!(format!("{:#?}", Some(&password)), "Some(\n    <hidden>,\n)");
        assert_eq!(password.reveal(), b"hunter2");
    }
}
