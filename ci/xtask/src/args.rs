//! Helpers for parsing the arguments of a task.

use crate::error::{Error, Result};
use std::str::FromStr;

/// Accepts up to `N` positional arguments and no options.
pub(crate) fn positional<const N: usize>(args: &[String]) -> Result<[Option<&str>; N]> {
    match args.iter().find(|arg| arg.starts_with('-')).or(args.get(N)) {
        Some(arg) => Err(unexpected(arg)),
        None => Ok(std::array::from_fn(|index| args.get(index).map(String::as_str))),
    }
}

/// Takes the value that follows `option`.
pub(crate) fn value<'a>(option: &str, rest: &mut impl Iterator<Item = &'a String>) -> Result<&'a str> {
    rest.next().map(String::as_str).ok_or_else(|| Error::Usage(format!("{option} needs a value; see --help")))
}

pub(crate) fn number<T: FromStr>(name: &str, text: &str) -> Result<T> {
    text.parse().map_err(|_| Error::Usage(format!("'{text}' is not a valid number for {name}; see --help")))
}

pub(crate) fn unexpected(arg: &str) -> Error {
    Error::Usage(format!("unexpected argument '{arg}'; see --help"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_and_surplus_arguments_are_usage_errors() {
        let args = ["1".to_owned(), "2".to_owned()];
        assert_eq!(positional(&args).unwrap(), [Some("1"), Some("2"), None]);
        assert_eq!(positional::<1>(&args).unwrap_err().exit_code(), 2);
        assert_eq!(positional::<1>(&["--all".to_owned()]).unwrap_err().exit_code(), 2);
    }
}
