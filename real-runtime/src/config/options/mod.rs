//! Generates the output of `quorate config` and `docs/reference/configuration.md` from the option list.

mod list;

pub(super) use list::{OPTIONS, OptionDoc};

use super::Config;
use list::SECTIONS;
use std::fmt::Write as _;

/// The valid keys in `section`. For the top level (`""`), this includes the section names.
pub(super) fn names(section: &str) -> Vec<&'static str> {
    let options = OPTIONS.iter().filter(|option| option.section == section).map(|option| option.name);
    let sections =
        SECTIONS.iter().map(|(name, _)| *name).filter(|name| section.is_empty() && !name.is_empty());
    options.chain(sections).collect()
}

/// The documented default configuration, as printed by `quorate config`.
pub fn template() -> String {
    let mut out = String::from("# Quorate's configuration.\n");
    for (section, text) in SECTIONS {
        out.push('\n');
        comment(&mut out, text);
        match *section {
            "" => {}
            "acl" => out.push_str("# [[acl]]\n"),
            "cluster" | "monitoring" | "tls" => {
                writeln!(out, "# [{section}]").expect("a String takes everything");
            }
            section => writeln!(out, "[{section}]").expect("a String takes everything"),
        }
        for option in OPTIONS.iter().filter(|option| option.section == *section) {
            out.push('\n');
            comment(&mut out, option.text);
            let mark = if option.example.is_some() { "# " } else { "" };
            writeln!(out, "{mark}{} = {}", option.name, value(option)).expect("a String takes everything");
        }
    }
    out
}

/// The contents of `docs/reference/configuration.md`.
pub fn markdown() -> String {
    let mut out = String::from(
        "# Configuration\n\n\
         `quorate serve --config FILE` reads a [TOML](https://toml.io) file. Every option has a default, so a file holds \
         only what\nis to differ, and no file is needed at all. `quorate config` prints this page as a file to start \
         from. An unknown option\nis refused, with the nearest known one. `--listen` and `--data` override the file.\n",
    );
    for (section, text) in SECTIONS {
        let title = match *section {
            "" => "Top of the file".to_owned(),
            "acl" => "`[[acl]]`".to_owned(),
            section => format!("`[{section}]`"),
        };
        write!(out, "\n## {title}\n\n{text}\n\n| option | default | meaning |\n|---|---|---|\n")
            .expect("a String takes everything");
        for option in OPTIONS.iter().filter(|option| option.section == *section) {
            let value = match option.example {
                Some(example) if !option.is_default => format!("not set, e.g. `{example}`"),
                _ => format!("`{}`", value(option)),
            };
            writeln!(out, "| `{}` | {value} | {} |", option.name, option.text)
                .expect("a String takes everything");
        }
    }
    out
}

fn value(option: &OptionDoc) -> String {
    if let Some(example) = option.example {
        return example.to_owned();
    }
    let defaults = toml::Table::try_from(Config::default()).expect("the defaults can be written as TOML");
    let section = match option.section {
        "" => &defaults,
        section => defaults[section].as_table().expect("a section is a table"),
    };
    section[option.name].to_string()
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
