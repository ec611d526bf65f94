//! What the compiler says of a tree with switches.

use crate::change::{Fate, text};
use crate::render::change_at;
use serde_json::Value;
use std::error::Error;
use std::fs;
use std::path::Path;
use std::process::Command;

/// The changes that the compiler refuses, and what is to become of them.
pub(crate) fn refused(tree: &Path) -> Result<Vec<(usize, Fate)>, Box<dyn Error>> {
    let check = Command::new("cargo")
        .args(["check", "--quiet", "--locked", "--package=broker-core", "--lib", "--message-format=json"])
        .current_dir(tree)
        .output()?;
    let mut refused = Vec::new();
    let mut others = String::new();
    for line in String::from_utf8(check.stdout)?.lines() {
        let message: Value = serde_json::from_str(line)?;
        if message.pointer("/message/level") != Some(&Value::from("error")) {
            continue;
        }
        let spans =
            message.pointer("/message/spans").and_then(Value::as_array).ok_or("an error has spans")?;
        let mut number = None;
        for span in spans {
            let file = fs::read_to_string(tree.join(text(span, "/file_name")?))?;
            let start = span.pointer("/byte_start").and_then(Value::as_u64).ok_or("a span has a start")?;
            number = number.or(change_at(&file, usize::try_from(start)?));
        }
        match number {
            // "Not in a constant."
            Some(number) if message.pointer("/message/code/code") == Some(&Value::from("E0015")) => {
                refused.push((number, Fate::Alone));
            }
            Some(number) => refused.push((number, Fate::Refused)),
            None => others += text(&message, "/message/rendered")?,
        }
    }
    // An error elsewhere may follow from one in a change.
    if refused.is_empty() && !check.status.success() {
        let said = String::from_utf8_lossy(&check.stderr);
        return Err(format!("the core does not compile, and no change is the reason:\n{others}{said}").into());
    }
    Ok(refused)
}
