//! The `[environment]` section, and the expansion of `${NAME}` that it enables.
//!
//! Strings are expanded after the file has been parsed, and only once. A variable can therefore neither
//! add options nor refer to other variables.

use super::schema::section;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::env::VarError;
use std::ops::Range;
use std::path::Path;
use toml::de::{DeTable, DeValue};
use toml::{Spanned, Value};

section! {
    name = "environment";

    /// Options from environment variables. Independently of this section, an option that names an input
    /// file accepts `/dev/env/NAME`, which reads the file's content from the variable `NAME`.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct EnvironmentOptions {
        /// Whether `${NAME}`, `${NAME:-DEFAULT}` and `$$` are expanded in this file's strings. Such a
        /// string can also give a number, a boolean or a comma-separated list.
        pub expand: bool = false,
    }
}

/// Returns the value of an environment variable.
pub(super) type VariableLookup = fn(&str) -> Result<String, VarError>;

/// Returns the default or the example of an option, given its section and its name.
pub(super) type ExampleLookup<'a> = &'a dyn Fn(&str, &str) -> Option<Value>;

/// A string that cannot be expanded.
#[derive(Debug)]
pub(super) struct ExpansionError {
    /// The byte offset of the string in the file.
    pub(super) offset: usize,
    /// The error message. It quotes no text of the string, which may be a secret URL.
    pub(super) reason: String,
}

/// The expanded strings of a file, by their byte offset.
#[derive(Default)]
pub(super) struct VariableExpansions(BTreeMap<usize, VariableExpansion>);

struct VariableExpansion {
    span: Range<usize>,
    /// The string as it is written in the file.
    template: String,
    value: String,
    /// An example value of the option, which shows the type to convert to. `None` if that is unknown.
    example: Option<Value>,
}

/// Whether `file` sets `environment.expand = true`.
pub(super) fn is_enabled(file: &DeTable<'_>) -> bool {
    let option = file.get("environment").and_then(|section| section.get_ref().get("expand"));
    option.is_some_and(|option| option.get_ref().as_bool() == Some(true))
}

/// A variable that is not set, although a string in `value` refers to it.
pub(super) fn unset_variable(value: &DeValue<'_>, variables: VariableLookup) -> Option<String> {
    match value {
        DeValue::Table(table) => table.iter().find_map(|(_, item)| unset_variable(item.get_ref(), variables)),
        DeValue::Array(items) => items.iter().find_map(|item| unset_variable(item.get_ref(), variables)),
        DeValue::String(template) => {
            let references = template.split("$$").flat_map(|part| part.split("${").skip(1));
            let mut names = references.filter_map(|reference| reference.split([':', '}']).next());
            names.find(|&name| variables(name).is_err()).map(str::to_owned)
        }
        _ => None,
    }
}

impl VariableExpansions {
    /// Expands the strings in `value`, which is the top-level option or section `name`.
    pub(super) fn add(
        &mut self,
        name: &str,
        value: &Spanned<DeValue<'_>>,
        variables: VariableLookup,
        examples: ExampleLookup<'_>,
    ) -> Result<(), ExpansionError> {
        let mut pending = vec![(Some(("", name)), value)];
        while let Some((option, value)) = pending.pop() {
            match value.get_ref() {
                // A key of a nested table, such as a member's `node`, has the type of the section's option
                // of the same name. Without such an option, it is a string.
                DeValue::Table(table) => {
                    pending.extend(
                        table.iter().map(|(key, value)| (Some((name, key.get_ref().as_ref())), value)),
                    );
                }
                DeValue::Array(items) => pending.extend(items.iter().map(|item| (None, item))),
                DeValue::String(template) if template.contains("${") || template.contains("$$") => {
                    let (span, offset) = (value.span(), value.span().start);
                    let value =
                        expand(template, variables).map_err(|reason| ExpansionError { offset, reason })?;
                    let example = option.and_then(|(section, name)| examples(section, name));
                    self.0.insert(
                        offset,
                        VariableExpansion { span, template: template.to_string(), value, example },
                    );
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Replaces the strings in `file` with their expansions.
    pub(super) fn apply<'i>(&'i self, file: &mut DeTable<'i>) {
        let mut pending: Vec<_> = file.iter_mut().map(|(_, value)| value).collect();
        while let Some(value) = pending.pop() {
            let expansion = self.0.get(&value.span().start);
            match (value.get_mut(), expansion) {
                (DeValue::Table(table), _) => pending.extend(table.iter_mut().map(|(_, value)| value)),
                (DeValue::Array(items), _) => pending.extend(items.iter_mut()),
                (string @ DeValue::String(_), Some(expansion)) => *string = expansion.typed(),
                _ => {}
            }
        }
    }

    /// Replaces the quoted value in an error `message` about the string at `offset` with the string as it is
    /// written, because the variable may hold a secret that was meant for another option.
    pub(super) fn redact(&self, offset: usize, message: &str) -> String {
        let Some(VariableExpansion { template, value, .. }) = self.0.get(&offset) else {
            return message.to_owned();
        };
        let values = [value.as_str()].into_iter().chain(list_items(value));
        let quoted = values.flat_map(|value| [format!("{value:?}"), format!("`{value}`")]);
        quoted.fold(message.to_owned(), |message, quoted| message.replace(&quoted, &format!("{template:?}")))
    }

    /// The file offset of a string that consists of one `${NAME}` and expands to `path`.
    pub(super) fn reference_to(&self, path: &Path) -> Option<usize> {
        let is_reference = |text: &str| text.starts_with("${") && text.find('}') == Some(text.len() - 1);
        let mut all = self.0.values();
        all.find(|one| is_reference(&one.template) && path == Path::new(&one.value)).map(|one| one.span.start)
    }
}

impl VariableExpansion {
    /// Converts the expanded string to the option's type. If that fails, it stays a string, which
    /// deserialization rejects.
    fn typed(&self) -> DeValue<'_> {
        let string = |text| DeValue::String(Cow::Borrowed(text));
        match &self.example {
            Some(Value::Array(_)) => DeValue::Array(
                list_items(&self.value).map(|item| Spanned::new(self.span.clone(), string(item))).collect(),
            ),
            Some(Value::Integer(_) | Value::Float(_) | Value::Boolean(_)) => {
                DeValue::parse(self.value.trim())
                    .map(Spanned::into_inner)
                    .ok()
                    .filter(|value| value.is_integer() || value.is_float() || value.is_bool())
                    .unwrap_or_else(|| string(&self.value))
            }
            _ => string(&self.value),
        }
    }
}

fn list_items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Replaces `${NAME}`, `${NAME:-DEFAULT}` and `$$`. Any other `$` stays, as in `$SYS/#`.
fn expand(template: &str, variables: VariableLookup) -> Result<String, String> {
    let (mut out, mut rest) = (String::new(), template);
    while let Some((before, after)) = rest.split_once('$') {
        out += before;
        if let Some(reference) = after.strip_prefix('{') {
            let (reference, after) = reference.split_once('}').ok_or_else(malformed)?;
            out += &look_up(reference, variables)?;
            rest = after;
        } else {
            out.push('$');
            rest = after.strip_prefix('$').unwrap_or(after);
        }
    }
    Ok(out + rest)
}

/// The value of `reference`, the text between the braces. A default also replaces an empty value.
fn look_up(reference: &str, variables: VariableLookup) -> Result<String, String> {
    let (name, default) =
        reference.split_once(":-").map_or((reference, None), |(name, default)| (name, Some(default)));
    let is_name = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.chars().all(|char| char.is_ascii_alphanumeric() || char == '_');
    if !is_name || reference.contains("${") {
        return Err(malformed());
    }
    match (variables(name), default) {
        (Ok(value), Some(default)) if value.is_empty() => Ok(default.to_owned()),
        (Ok(value), _) => Ok(value),
        (Err(VarError::NotPresent), Some(default)) => Ok(default.to_owned()),
        (Err(VarError::NotPresent), None) => {
            Err(format!("the environment variable {name} is not set; set it, or write ${{{name}:-DEFAULT}}"))
        }
        (Err(VarError::NotUnicode(_)), _) => {
            Err(format!("the environment variable {name} is not UTF-8; correct it"))
        }
    }
}

fn malformed() -> String {
    "malformed reference to an environment variable; write ${NAME} or ${NAME:-DEFAULT}, or $$ for a literal $"
        .to_owned()
}
