//! Lists the options of all sections, and generates the output of `quorate config` and
//! `docs/reference/configuration.md` from them.

use super::Config;
use super::schema::{DocumentedValue, HasSection as _, OptionDoc, SectionDoc, description};
use serde::Serialize;
use toml::Table;

/// All sections, in the order of the documentation.
fn sections() -> impl Iterator<Item = &'static SectionDoc> {
    [&Config::SECTION].into_iter().chain(Config::SECTIONS)
}

/// Every option, as the name of its section and its own name.
pub(super) fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    sections().flat_map(|section| section.options.iter().map(|option| (section.name, option.name)))
}

/// Whether `name` is an option such as `log.level`, or a list of tables such as `listener`.
pub fn is_option(name: &str) -> bool {
    match name.split_once('.') {
        Some(("", _)) => false,
        parts => {
            let (section, key) = parts.unwrap_or(("", name));
            is_repeated(name) || !is_repeated(section) && all().any(|option| option == (section, key))
        }
    }
}

/// Checks that `value` has the type of the option `name`.
///
/// # Errors
/// The reason, with an example of `OPTION=VALUE` for a shell.
pub fn check_type(name: &str, value: &toml::Value) -> Result<(), String> {
    let (section, key) = name.split_once('.').unwrap_or(("", name));
    let mut config = defaults();
    match config.get_mut(section).and_then(toml::Value::as_table_mut) {
        Some(section) => section.insert(key.to_owned(), value.clone()),
        None => config.insert(key.to_owned(), value.clone()),
    };
    let Err(error) = config.try_into::<Config>() else { return Ok(()) };
    let example = match examples()(section, key) {
        Some(toml::Value::Array(_)) if !value.is_array() => {
            format!("; write a list, as in '{name}=[{value}]'")
        }
        Some(toml::Value::Array(list)) if list.is_empty() => String::new(),
        example => example.map_or_else(String::new, |example| format!("; an example is '{name}={example}'")),
    };
    Err(Vec::from_iter(error.message().split_whitespace()).join(" ") + &example)
}

/// The valid keys in `section`. For the top level (`""`), this includes the section names.
pub(super) fn names(section: &str) -> Vec<&'static str> {
    let options = all().filter(|(other, _)| *other == section).map(|(_, name)| name);
    let sections = sections().map(|other| other.name).filter(|name| section.is_empty() && !name.is_empty());
    options.chain(sections).collect()
}

/// Returns a function from the section and the name of an option to its default or example.
pub(super) fn examples() -> impl Fn(&str, &str) -> Option<toml::Value> {
    let defaults = defaults();
    move |section, name| {
        let section = sections().find(|other| other.name == section)?;
        let option = section.options.iter().find(|option| option.name == name)?;
        Some(shown_value(&defaults, section, option).parse().expect("the examples are valid TOML"))
    }
}

/// The documented default configuration, as printed by `quorate config`.
pub fn template() -> String {
    let (present, defaults) = (to_table(&Config::default()), defaults());
    let mut out = String::from("# Quorate's configuration.\n");
    for section in sections() {
        out.push('\n');
        comment(&mut out, &description(section.doc));
        // Comment out sections that are absent by default, and options that have only an example
        // value.
        let is_present =
            section.name.is_empty() || present.get(section.name).is_some_and(toml::Value::is_table);
        if !section.name.is_empty() {
            out += &format!("{}{}\n", if is_present { "" } else { "# " }, header(section));
        }
        for option in section.options {
            out.push('\n');
            comment(&mut out, &description(option.doc));
            let is_set = is_present && !matches!(option.shown, DocumentedValue::Example(_));
            let value = shown_value(&defaults, section, option);
            out += &format!("{}{} = {value}\n", if is_set { "" } else { "# " }, option.name);
        }
    }
    out
}

/// The contents of `docs/reference/configuration.md`.
pub fn markdown() -> String {
    let defaults = defaults();
    let mut out = String::from(
        "# Configuration\n\n\
         `quorate serve --config FILE` reads a [TOML](https://toml.io) file. Every option has a default, so a file holds \
         only what\nis to differ, and no file is needed at all. `quorate config` prints this page as a file to start \
         from. An unknown option\nis refused, with the nearest known one. `--listen` and `--data` override the file.\n",
    );
    for section in sections() {
        let title = match section.name {
            "" => "Top of the file".to_owned(),
            _ => format!("`{}`", header(section)),
        };
        let intro = description(section.doc);
        out += &format!("\n## {title}\n\n{intro}\n\n| option | default | meaning |\n|---|---|---|\n");
        for option in section.options {
            let prefix =
                if matches!(option.shown, DocumentedValue::Example(_)) { "not set, e.g. " } else { "" };
            let value = shown_value(&defaults, section, option);
            out += &format!("| `{}` | {prefix}`{value}` | {} |\n", option.name, description(option.doc));
        }
    }
    out
}

/// Whether the section `name` is an array of tables.
pub(super) fn is_repeated(name: &str) -> bool {
    sections().any(|section| section.name == name && section.is_repeated)
}

/// The TOML header of a named section.
fn header(section: &SectionDoc) -> String {
    match section.name {
        name if section.is_repeated => format!("[[{name}]]"),
        name => format!("[{name}]"),
    }
}

/// A configuration with every section. Options that a section requires have their example values, and all
/// other options have their defaults.
fn defaults() -> Table {
    let mut text = String::new();
    for section in sections() {
        if !section.name.is_empty() {
            text += &format!("{}\n", header(section));
        }
        for option in section.options {
            if let DocumentedValue::Example(example) = option.shown {
                text += &format!("{} = {example}\n", option.name);
            }
        }
    }
    let config: Config = toml::from_str(&text).expect("the examples are a valid configuration");
    to_table(&config).into_iter().chain(to_table(&AllSections(&config))).collect()
}

/// Serializes to a table of all named sections.
#[derive(Serialize)]
#[serde(transparent)]
struct AllSections<'a>(#[serde(serialize_with = "Config::serialize_sections")] &'a Config);

fn to_table(config: &impl Serialize) -> Table {
    Table::try_from(config).expect("a configuration serializes to TOML")
}

/// The option's default or example, in TOML.
fn shown_value(defaults: &Table, section: &SectionDoc, option: &OptionDoc) -> String {
    match (option.shown, section.name) {
        (DocumentedValue::Example(text) | DocumentedValue::Shorthand(text), _) => text.to_owned(),
        (DocumentedValue::Default, "") => defaults[option.name].to_string(),
        (DocumentedValue::Default, section) => {
            let value = &defaults[section];
            value.get(0).unwrap_or(value)[option.name].to_string()
        }
    }
}

/// Writes `text` as comment lines of at most 100 characters. Text in backticks stays on one line,
/// so that readers can copy it.
fn comment(out: &mut String, text: &str) {
    let mut line = String::from("#");
    let mut in_code = false;
    let words = text.split(|char| {
        in_code ^= char == '`';
        char == ' ' && !in_code
    });
    for word in words {
        if line.len() + 1 + word.len() > 100 {
            out.push_str(&line);
            out.push('\n');
            line = String::from("#");
        }
        line.push(' ');
        line.push_str(word);
    }
    out.push_str(&line);
    out.push('\n');
}

#[cfg(test)]
mod tests;
