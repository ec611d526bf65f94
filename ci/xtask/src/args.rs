//! Helpers for parsing the arguments of a task.

use crate::error::{Error, Result};
use std::str::FromStr;

/// The command-line arguments that a task has not consumed yet. Consume the options first, and then call
/// [`Args::rest`].
pub(crate) struct Args(pub(crate) Vec<String>);

impl Args {
    pub(crate) fn flag(&mut self, name: &str) -> bool {
        self.0.extract_if(.., |arg| arg == name).count() > 0
    }

    /// Takes the value that follows `option`. If the option is repeated, the last value counts.
    pub(crate) fn value(&mut self, option: &str) -> Result<Option<String>> {
        let mut value = None;
        while let Some(at) = self.0.iter().position(|arg| arg == option) {
            if at + 1 == self.0.len() {
                return Err(Error::Usage(format!("{option} needs a value; see --help")));
            }
            value = self.0.drain(at..at + 2).next_back();
        }
        Ok(value)
    }

    pub(crate) fn number<T: FromStr>(&mut self, option: &str) -> Result<Option<T>> {
        self.value(option)?.map(|text| number(option, &text)).transpose()
    }

    /// The positional arguments. Fails if an unknown option remains.
    pub(crate) fn rest(self) -> Result<Vec<String>> {
        match self.0.iter().find(|arg| arg.starts_with('-')) {
            Some(option) => Err(unexpected(option)),
            None => Ok(self.0),
        }
    }
}

/// Accepts up to `N` positional arguments and no options.
pub(crate) fn positional<const N: usize>(args: &[String]) -> Result<[Option<&str>; N]> {
    match args.iter().find(|arg| arg.starts_with('-')).or(args.get(N)) {
        Some(arg) => Err(unexpected(arg)),
        None => Ok(std::array::from_fn(|index| args.get(index).map(String::as_str))),
    }
}

pub(crate) fn number<T: FromStr>(name: &str, text: &str) -> Result<T> {
    text.parse().map_err(|_| Error::Usage(format!("'{text}' is not a valid number for {name}; see --help")))
}

/// Whether `name` contains one of the substrings in `parts`. An empty list matches every name.
pub(crate) fn selects(parts: &[String], name: &str) -> bool {
    parts.is_empty() || parts.iter().any(|part| name.contains(part))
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
