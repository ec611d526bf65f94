//! Parses one line of a password file.

use super::hashes::StoredHash;

/// Returns the user name and the hash, or `None` for an empty line or a comment. The error
/// describes the defect without quoting the line, which may hold a password.
pub fn parse(line: &str) -> Result<Option<(&str, &str)>, &'static str> {
    if line.trim().is_empty() || line.trim_ascii_start().starts_with('#') {
        return Ok(None);
    }
    let (mut user, mut hash) = line.split_once(':').ok_or("the separator ':' is missing")?;
    hash = hash.trim();
    // Mosquitto trims the name and ignores further fields. In the entries of `quorate passwd`, spaces
    // belong to the name, and a SCRAM verifier contains colons.
    if hash.starts_with("$6$") || hash.starts_with("$7$") {
        user = user.trim_ascii();
        hash = hash.split_once(':').map_or(hash, |(hash, _)| hash.trim_end());
    }
    if user.is_empty() || user.contains(char::is_control) {
        return Err("the user name is empty or contains control characters");
    }
    StoredHash::parse(hash)?;
    Ok(Some((user, hash)))
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn only_the_entries_of_mosquitto_are_trimmed() {
        let hash = format!("$6$AAAA${}==", "A".repeat(86));
        for line in ["a b:HASH", " \ta b : HASH ", "a b:HASH:room 4"] {
            assert_eq!(parse(&line.replace("HASH", &hash)), Ok(Some(("a b", &*hash))), "{line}");
        }
        assert_eq!(parse(&format!("\t#a:{hash}")), Ok(None));
        let argon2 = "$argon2id$v=19$m=64,t=1,p=1$c29tZSBzYWx0$AAAAAAAAAAAAAAAA";
        assert_eq!(parse(&format!("a :{argon2}")), Ok(Some(("a ", argon2))));
    }
}
