//! The files that are written next to each node's `quorate.toml`.

use toml_edit::{Item, value};

/// File names with their texts.
#[derive(Default)]
pub(super) struct OutputFiles(pub(super) Vec<(String, String)>);

impl OutputFiles {
    /// Adds a file, and returns the option value that refers to it.
    pub(super) fn add(&mut self, name: String, text: String) -> Item {
        let path = value(format!("./{name}"));
        self.0.push((name, text));
        path
    }
}
