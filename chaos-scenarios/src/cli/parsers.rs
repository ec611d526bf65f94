//! Parsers for the values of arguments.

use crate::run::engines::Engine;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::parser::ValueSource;
use clap::{Arg, Command, Error};
use std::ffi::OsStr;

/// Parses the name of one of `values`. A derived `ValueEnum` would make clap a part of the libraries' API.
pub(crate) fn one_of<T: Copy + Send + Sync + 'static>(
    values: impl IntoIterator<Item = T>,
    name: fn(T) -> &'static str,
) -> impl TypedValueParser<Value = T> {
    let values = Vec::from_iter(values);
    PossibleValuesParser::new(values.iter().copied().map(name)).map(move |given| {
        *values.iter().find(|value| name(**value) == given).expect("clap accepts only these names")
    })
}

pub(crate) fn engine() -> impl TypedValueParser<Value = Engine> {
    one_of(Engine::ALL, Engine::name)
}

/// Parses a part number such as `2/8`.
pub(crate) fn parse_shard(text: &str) -> Result<(usize, usize), String> {
    let numbers =
        text.split_once('/').and_then(|(index, count)| Some((index.parse().ok()?, count.parse().ok()?)));
    let numbers = numbers.filter(|(index, count)| (1..=*count).contains(index));
    numbers.ok_or_else(|| "write 1/8 to 8/8 for the eight parts of a campaign".to_owned())
}

/// The value of an option whose default applies only in some cases.
#[derive(Clone, Copy)]
pub(crate) struct MaybeDefault<T> {
    pub(crate) value: T,
    pub(crate) is_explicit: bool,
}

/// Wraps the values of another parser in [`MaybeDefault`].
#[derive(Clone)]
pub(crate) struct MaybeDefaultParser<P>(pub(crate) P);

impl<P: TypedValueParser> TypedValueParser for MaybeDefaultParser<P> {
    type Value = MaybeDefault<P::Value>;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, text: &OsStr) -> Result<Self::Value, Error> {
        self.parse_ref_(command, arg, text, ValueSource::CommandLine)
    }

    fn parse_ref_(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        text: &OsStr,
        source: ValueSource,
    ) -> Result<Self::Value, Error> {
        let value = self.0.parse_ref(command, arg, text)?;
        Ok(MaybeDefault { value, is_explicit: source == ValueSource::CommandLine })
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        self.0.possible_values()
    }
}
