//! Generates the checks that a new variant can break: `as` casts, and matches without a wildcard.

use super::rustdoc::{Api, Item, list, text};
use super::syntax::{Generics, Imports, Printer};

/// The file that exempts enums from a check. Its header describes the format.
pub(super) const EXEMPTIONS: &str = "tests/released-api/enums.txt";

/// Generates one line for each check that is neither exempt nor in `earlier`, the source of earlier releases.
pub(super) fn generate(api: &Api, commit: &str, exemptions: &str, earlier: &str) -> String {
    let is_exempt = |check: &str, path: &str| {
        exemptions
            .lines()
            .any(|line| line.split(' ').eq([check, path]) || line.split(' ').eq([check, path, commit]))
    };
    let imports = Imports::default();
    let mut lines = Vec::new();
    for export in &api.exports {
        let path = export.path.as_str();
        let Some(item) = export.item.filter(|item| item.inner().0 == "enum") else { continue };
        if item.definition().and_then(|it| api.public_path(&it)).as_deref() != Some(path) {
            continue;
        }
        let ids = &item.inner().1["variants"];
        let variants: Vec<Item> = item.children(ids).collect();
        // A program cannot rely on the set of variants if some are hidden.
        if variants.is_empty() || variants.len() != list(ids).len() {
            continue;
        }
        if !is_exempt("cast", path) {
            lines.extend(cast(path, &variants));
        }
        if !is_exempt("match", path) && !item.is_non_exhaustive() && !is_error(item) {
            let printer = Printer { api, imports: &imports, scope: item, self_type: "Self", elided: None };
            let generics =
                printer.generics(&item.inner().1["generics"]).expect("a public enum has public bounds");
            lines.push(exhaustive_match(path, &generics, &variants));
        }
    }
    lines.retain(|line| !earlier.contains(line));
    imports.into_source() + &lines.concat()
}

/// Asserts the number of each variant. `None` if a variant has data, so that the enum cannot be cast.
fn cast(path: &str, variants: &[Item]) -> Option<String> {
    let mut assertions = String::new();
    let mut number: i128 = 0;
    for variant in variants {
        let inner = variant.inner().1;
        if inner["kind"] != "plain" || variant.is_non_exhaustive() {
            return None;
        }
        if let Some(explicit) = inner["discriminant"]["value"].as_str() {
            number = explicit.parse().expect("rustdoc writes a discriminant in decimal");
        }
        assertions += &format!(" assert!(E::{} as i128 == {number});", variant.name());
        number += 1;
    }
    Some(format!("const _: () = {{ use {path} as E;{assertions} }};\n"))
}

fn exhaustive_match(path: &str, generics: &Generics, variants: &[Item]) -> String {
    let patterns: Vec<String> = variants.iter().map(|it| format!("E::{} {{ .. }}", it.name())).collect();
    format!(
        "const _: () = {{ use {path} as E; fn f{}(x: E{}){} {{ match x {{ {} => {{}} }} }} }};\n",
        generics.declaration(),
        generics.arguments(),
        generics.where_clause(),
        patterns.join(" | ")
    )
}

fn is_error(item: Item) -> bool {
    item.children(&item.inner().1["impls"]).any(|block| text(&block.inner().1["trait"]["path"]) == "Error")
}
