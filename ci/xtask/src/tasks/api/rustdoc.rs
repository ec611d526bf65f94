//! Reads rustdoc's JSON output and finds every public path of every item.

use serde_json::Value;
use std::collections::BTreeMap;

/// The version of rustdoc's unstable JSON format that this module understands.
const FORMAT_VERSION: u64 = 57;

/// An item, with the JSON document of the crate that defines it.
#[derive(Clone, Copy)]
pub(crate) struct Item<'a> {
    document: &'a Value,
    json: &'a Value,
}

impl<'a> Item<'a> {
    pub(crate) fn name(self) -> &'a str {
        text(&self.json["name"])
    }

    /// The kind of item (`struct`, `function`, ...) and the details of that kind.
    pub(crate) fn inner(self) -> (&'a str, &'a Value) {
        tagged(&self.json["inner"])
    }

    pub(crate) fn is_public(self) -> bool {
        self.json["visibility"] == "public"
    }

    pub(crate) fn is_non_exhaustive(self) -> bool {
        list(&self.json["attrs"]).iter().any(|attribute| attribute == "non_exhaustive")
    }

    fn is_hidden(self) -> bool {
        list(&self.json["attrs"]).iter().any(|attribute| attribute["other"] == "#[doc(hidden)]")
    }

    /// Looks up an item of the same crate. Private items are absent.
    pub(crate) fn get(self, id: &Value) -> Option<Item<'a>> {
        let json = self.document["index"].get(id.to_string())?;
        Some(Item { document: self.document, json })
    }

    /// The items with `ids`, except private and hidden ones.
    pub(crate) fn children(self, ids: &'a Value) -> impl Iterator<Item = Item<'a>> {
        list(ids).iter().filter_map(move |id| self.get(id)).filter(|item| !item.is_hidden())
    }

    /// Identifies the item with `id`, which may belong to another crate.
    pub(crate) fn definition_of(self, id: &Value) -> Option<Definition> {
        let summary = self.document["paths"].get(id.to_string())?;
        let segments: Vec<&str> = list(&summary["path"]).iter().map(text).collect();
        Some(Definition { path: segments.join("::"), kind: text(&summary["kind"]).to_owned() })
    }

    pub(crate) fn definition(self) -> Option<Definition> {
        self.definition_of(&self.json["id"])
    }
}

/// Identifies an item across crates. The path may lead through private modules.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Definition {
    pub(crate) path: String,
    kind: String,
}

/// One public path at which an item can be imported.
pub(crate) struct Export<'a> {
    pub(crate) path: String,
    /// `None` for a re-export from a third-party crate.
    pub(crate) item: Option<Item<'a>>,
}

/// The public API of a set of crates.
pub(crate) struct Api<'a> {
    crate_names: Vec<&'a str>,
    pub(crate) exports: Vec<Export<'a>>,
    /// The path by which the generated program refers to each item.
    primary_paths: BTreeMap<Definition, String>,
}

impl<'a> Api<'a> {
    /// Collects all public paths of the `promised` crates (those with a stable API), except paths in the
    /// `excluded` modules. `promised` lists each crate after its dependencies. `documents` holds the rustdoc
    /// JSON of these crates and of the internal crates whose items they re-export.
    pub(crate) fn new(documents: &'a [Value], promised: &[&str], excluded: &[&str]) -> Result<Self, String> {
        let (mut definitions, mut roots) = (BTreeMap::new(), BTreeMap::new());
        let mut api = Api { crate_names: Vec::new(), exports: Vec::new(), primary_paths: BTreeMap::new() };
        for document in documents {
            if document["format_version"] != FORMAT_VERSION {
                return Err(format!(
                    "rustdoc wrote JSON format {}, but this tool reads format {FORMAT_VERSION}; use Rust 1.95",
                    document["format_version"]
                ));
            }
            for json in document["index"].as_object().into_iter().flat_map(|index| index.values()) {
                let item = Item { document, json };
                definitions.extend(item.definition().map(|definition| (definition, item)));
            }
            let root = Item { document, json: &document["index"][document["root"].to_string()] };
            api.crate_names.push(root.name());
            roots.insert(root.name(), root);
        }
        for name in promised {
            let first = api.exports.len();
            api.walk(roots[name], name, &definitions, excluded)?;

            let mut exports: Vec<&Export> = api.exports[first..].iter().collect();
            exports.sort_by_key(|export| export.path.matches("::").count());
            for export in exports {
                if let Some(definition) = export.item.and_then(Item::definition) {
                    api.primary_paths.entry(definition).or_insert_with(|| export.path.clone());
                }
            }
        }
        api.exports.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(api)
    }

    fn walk(
        &mut self,
        module: Item<'a>,
        prefix: &str,
        definitions: &BTreeMap<Definition, Item<'a>>,
        excluded: &[&str],
    ) -> Result<(), String> {
        for child in module.children(&module.inner().1["items"]).filter(|child| child.is_public()) {
            let (name, item) = match child.inner() {
                ("use", import) if import["is_glob"] == true => {
                    return Err(format!("{prefix} has a glob re-export, which this tool cannot follow"));
                }
                ("use", import) => {
                    let (name, definition) = (text(&import["name"]), child.definition_of(&import["id"]));
                    let item =
                        child.get(&import["id"]).or_else(|| definitions.get(definition.as_ref()?).copied());
                    if item.is_none() && definition.is_none_or(|definition| self.is_ours(&definition)) {
                        return Err(format!(
                            "rustdoc's output lacks the item that {prefix}::{name} re-exports"
                        ));
                    }
                    (name, item)
                }
                _ => (child.name(), Some(child)),
            };
            let path = format!("{prefix}::{name}");
            if excluded.contains(&path.as_str()) {
                continue;
            }
            if let Some(module) = item.filter(|item| item.inner().0 == "module") {
                self.walk(module, &path, definitions, excluded)?;
            }
            self.exports.push(Export { path, item });
        }
        Ok(())
    }

    fn is_ours(&self, definition: &Definition) -> bool {
        definition.path.split("::").next().is_some_and(|name| self.crate_names.contains(&name))
    }

    /// The path by which a program can name an item; `None` if one of our items has no public path.
    pub(crate) fn public_path(&self, definition: &Definition) -> Option<String> {
        if self.is_ours(definition) {
            self.primary_paths.get(definition).cloned()
        } else {
            Some(third_party_path(&definition.path))
        }
    }
}

/// Maps a prefix of a third-party item's definition path to the public module that exports the item, because
/// such items are often defined in private modules. Items without an entry are assumed to be exported by the
/// crate root, or by a top-level module of `std`. If that is wrong, the generated code has an unresolved
/// import.
const THIRD_PARTY_MODULES: &[(&str, &str)] = &[
    ("alloc::collections::btree::map::Keys", "std::collections::btree_map"),
    ("proptest::strategy::", "proptest::strategy"),
    ("serde_core::de::", "serde::de"),
    ("serde_core::ser::", "serde::ser"),
    ("std::os::unix::fs::", "std::os::unix::fs"),
    ("tokio::io::", "tokio::io"),
    ("tokio::net::", "tokio::net"),
    ("tokio::process::", "tokio::process"),
    ("tokio::runtime::task::", "tokio::task"),
    ("tokio::time::", "tokio::time"),
    ("tokio_rustls::client::", "tokio_rustls::client"),
    ("tracing_core::", "tracing"),
];

fn third_party_path(definition: &str) -> String {
    let name = definition.rsplit("::").next().unwrap_or(definition);
    if let Some((_, module)) = THIRD_PARTY_MODULES.iter().find(|(prefix, _)| definition.starts_with(prefix)) {
        return format!("{module}::{name}");
    }
    match definition.split("::").collect::<Vec<_>>()[..] {
        ["core" | "alloc" | "std", module, _, ..] => format!("std::{module}::{name}"),
        [crate_name, ..] => format!("{crate_name}::{name}"),
        [] => definition.to_owned(),
    }
}

/// Splits an externally tagged enum value into its tag and its content.
pub(crate) fn tagged(value: &Value) -> (&str, &Value) {
    let entry = value.as_object().and_then(|object| object.iter().next());
    entry.map_or((text(value), &Value::Null), |(tag, content)| (tag, content))
}

/// The elements of an array; empty for `null`.
pub(crate) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The content of a string; empty for `null`.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
