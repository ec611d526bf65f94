//! Attributes compile errors to the mutants or seeded bugs that caused them, in sources that contain many.

use crate::change::{BuildStrategy, text};
use crate::render::change_at;
use serde_json::Value;
use std::error::Error;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Type-checks `tree`, and returns the numbers of the mutants or seeded bugs that do not compile, each with
/// its new [`BuildStrategy`]. `compiler` is a command line that prints cargo's JSON diagnostics.
pub(crate) fn refused(compiler: &[&str], tree: &Path) -> Result<Vec<(usize, BuildStrategy)>, Box<dyn Error>> {
    let (program, args) = compiler.split_first().ok_or("the command CHECK is missing")?;
    let check = Command::new(program).args(args).current_dir(tree).output()?;
    let mut refused = Vec::new();
    let mut others = String::new();
    for line in String::from_utf8(check.stdout)?.lines() {
        let message: Value = serde_json::from_str(line)?;
        if message.pointer("/message/level") != Some(&Value::from("error")) {
            continue;
        }
        let spans =
            message.pointer("/message/spans").and_then(Value::as_array).ok_or("a diagnostic has no spans")?;
        let mut number = None;
        for span in spans {
            let name = text(span, "/file_name")?;
            // Other spans point into dependencies or the standard library, whose sources may be absent.
            if !name.starts_with("broker-core/src") {
                continue;
            }
            let file = fs::read_to_string(tree.join(name))?;
            let start = span.pointer("/byte_start").and_then(Value::as_u64).ok_or("a span has no start")?;
            number = number.or(change_at(&file, usize::try_from(start)?));
        }
        match number {
            // E0015: the run-time check that enables a mutant or seeded bug is not allowed in a const
            // context.
            Some(number) if message.pointer("/message/code/code") == Some(&Value::from("E0015")) => {
                refused.push((number, BuildStrategy::Alone));
            }
            Some(number) => refused.push((number, BuildStrategy::Refused)),
            None => others += text(&message, "/message/rendered")?,
        }
    }
    // Report unattributed errors only if no mutant or seeded bug caused an error, because they may be
    // follow-on errors.
    if refused.is_empty() && !check.status.success() {
        let stderr = String::from_utf8_lossy(&check.stderr);
        return Err(format!(
            "the core does not compile, and no mutant or seeded bug is the cause:\n{others}{stderr}"
        )
        .into());
    }
    Ok(refused)
}
