//! Prints the types, bounds and generics of rustdoc's JSON as Rust source.
//!
//! Every method returns `None` if its input mentions a type that a program cannot name.

use super::rustdoc::{Api, Item, list, tagged, text};
use serde_json::Value;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The `use` declarations of one generated file. They keep the checks short.
#[derive(Default)]
pub(crate) struct Imports(RefCell<BTreeMap<String, String>>);

impl Imports {
    /// Imports `path` and returns its last segment. Returns the full path if another import already has that
    /// name.
    pub(crate) fn shorten(&self, path: String) -> String {
        let name = path.rsplit("::").next().unwrap_or(&path).to_owned();
        let mut imports = self.0.borrow_mut();
        if *imports.entry(name.clone()).or_insert_with(|| path.clone()) == path { name } else { path }
    }

    pub(crate) fn into_source(self) -> String {
        let mut modules: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (name, path) in self.0.into_inner() {
            let module = path.rsplit_once("::").map_or("", |(module, _)| module);
            modules.entry(module.to_owned()).or_default().push(name);
        }
        modules.iter().map(|(module, names)| format!("use {module}::{{{}}};\n", names.join(", "))).collect()
    }
}

/// Generic parameters and their `where` predicates.
#[derive(Clone, Default)]
pub(crate) struct Generics {
    pub(crate) lifetimes: Vec<String>,
    /// Type and const parameters, as declared.
    pub(crate) parameters: Vec<String>,
    /// The names of `parameters`.
    pub(crate) names: Vec<String>,
    pub(crate) predicates: Vec<String>,
}

impl Generics {
    pub(crate) fn is_empty(&self) -> bool {
        self.lifetimes.is_empty() && self.parameters.is_empty() && self.predicates.is_empty()
    }

    pub(crate) fn and(mut self, other: &Generics) -> Generics {
        self.lifetimes.extend_from_slice(&other.lifetimes);
        self.parameters.extend_from_slice(&other.parameters);
        self.names.extend_from_slice(&other.names);
        self.predicates.extend_from_slice(&other.predicates);
        self
    }

    pub(crate) fn declaration(&self) -> String {
        enclose("<", &[&self.lifetimes[..], &self.parameters].concat(), ">")
    }

    pub(crate) fn arguments(&self) -> String {
        enclose("<", &[&self.lifetimes[..], &self.names].concat(), ">")
    }

    pub(crate) fn where_clause(&self) -> String {
        enclose(" where ", &self.predicates, "")
    }
}

/// Joins `parts` with commas between `open` and `close`; empty if there are no parts.
pub(crate) fn enclose(open: &str, parts: &[String], close: &str) -> String {
    if parts.is_empty() { String::new() } else { format!("{open}{}{close}", parts.join(", ")) }
}

/// Prints the types, bounds and generics of one rustdoc item as Rust source.
#[derive(Clone, Copy)]
pub(crate) struct Printer<'a> {
    pub(crate) api: &'a Api<'a>,
    pub(crate) imports: &'a Imports,
    /// An item of the crate being printed, through which rustdoc ids are resolved.
    pub(crate) scope: Item<'a>,
    /// The replacement for `Self`.
    pub(crate) self_type: &'a str,
    /// The replacement for elided lifetimes, if they must be explicit.
    pub(crate) elided: Option<&'a str>,
}

impl Printer<'_> {
    pub(crate) fn ty(self, ty: &Value) -> Option<String> {
        let (kind, inner) = tagged(ty);
        Some(match kind {
            "resolved_path" => self.path(inner)?,
            "generic" if inner == "Self" => self.self_type.to_owned(),
            "primitive" if inner == "never" => "!".to_owned(),
            "generic" | "primitive" => text(inner).to_owned(),
            "tuple" => match &self.types(inner)?[..] {
                [only] => format!("({only},)"),
                types => format!("({})", types.join(", ")),
            },
            "slice" => format!("[{}]", self.ty(inner)?),
            "array" => format!("[{}; {}]", self.ty(&inner["type"])?, text(&inner["len"])),
            "impl_trait" => format!("impl {}", self.bounds(inner)?),
            "borrowed_ref" => {
                let lifetime = inner["lifetime"].as_str().map(|name| self.lifetime(name)).or(self.elided);
                let lifetime = lifetime.map(|name| format!("{name} ")).unwrap_or_default();
                let mutable = if inner["is_mutable"] == true { "mut " } else { "" };
                let target = self.ty(&inner["type"])?;
                let is_sum =
                    matches!(tagged(&inner["type"]).0, "dyn_trait" | "impl_trait") && target.contains('+');
                format!("&{lifetime}{mutable}{}", if is_sum { format!("({target})") } else { target })
            }
            "dyn_trait" => {
                let mut bounds = each(&inner["traits"], |bound| self.trait_bound(bound))?;
                bounds.extend(inner["lifetime"].as_str().map(|name| self.lifetime(name).to_owned()));
                format!("dyn {}", bounds.join(" + "))
            }
            "function_pointer" => {
                let nested = Printer { elided: None, ..self };
                let inputs = each(&inner["sig"]["inputs"], |input| nested.ty(&input[1]))?;
                let binder = self.binder(&inner["generic_params"]);
                format!("{binder}fn({}){}", inputs.join(", "), nested.output(&inner["sig"]["output"])?)
            }
            "qualified_path" => {
                let (owner, name) = (self.ty(&inner["self_type"])?, text(&inner["name"]));
                let arguments = self.arguments(&inner["args"])?;
                // For `T::Name`, rustdoc leaves the path of the trait empty and omits its arguments.
                if text(&inner["trait"]["path"]).is_empty() && !owner.contains('<') {
                    format!("{owner}::{name}{arguments}")
                } else {
                    format!("<{owner} as {}>::{name}{arguments}", self.path(&inner["trait"])?)
                }
            }
            _ => return None,
        })
    }

    fn types(self, types: &Value) -> Option<Vec<String>> {
        each(types, |ty| self.ty(ty))
    }

    /// Prints ` -> T`, or nothing for a function without a return type.
    pub(crate) fn output(self, ty: &Value) -> Option<String> {
        if ty.is_null() { Some(String::new()) } else { Some(format!(" -> {}", self.ty(ty)?)) }
    }

    pub(crate) fn path(self, path: &Value) -> Option<String> {
        let public = self.api.public_path(&self.scope.definition_of(&path["id"])?)?;
        Some(format!("{}{}", self.imports.shorten(public), self.arguments(&path["args"])?))
    }

    fn lifetime<'s>(&'s self, name: &'s str) -> &'s str {
        self.elided.filter(|_| name == "'_").unwrap_or(name)
    }

    fn arguments(self, arguments: &Value) -> Option<String> {
        match tagged(arguments) {
            ("angle_bracketed", inner) => {
                let mut parts = each(&inner["args"], |argument| match tagged(argument) {
                    ("lifetime", name) => Some(self.lifetime(text(name)).to_owned()),
                    ("type", ty) => self.ty(ty),
                    ("const", constant) => Some(text(&constant["expr"]).to_owned()),
                    _ => None,
                })?;
                parts.extend(each(&inner["constraints"], |constraint| {
                    let name = text(&constraint["name"]);
                    match tagged(&constraint["binding"]) {
                        ("equality", term) => Some(format!("{name} = {}", self.ty(&term["type"])?)),
                        (_, bounds) => Some(format!("{name}: {}", self.bounds(bounds)?)),
                    }
                })?);
                Some(enclose("<", &parts, ">"))
            }
            ("parenthesized", inner) => {
                // `Fn(&T) -> &U` has its own elision scope.
                let nested = Printer { elided: None, ..self };
                let inputs = nested.types(&inner["inputs"])?.join(", ");
                Some(format!("({inputs}){}", nested.output(&inner["output"])?))
            }
            _ => arguments.is_null().then(String::new),
        }
    }

    pub(crate) fn bounds(self, bounds: &Value) -> Option<String> {
        let bounds = each(bounds, |bound| match tagged(bound) {
            ("trait_bound", inner) => self.trait_bound(inner),
            ("outlives", name) => Some(self.lifetime(text(name)).to_owned()),
            ("use", captures) => {
                let names =
                    each(captures, |capture| Some(self.lifetime(text(tagged(capture).1)).to_owned()))?;
                Some(format!("use<{}>", names.join(", ")))
            }
            _ => None,
        })?;
        Some(bounds.join(" + "))
    }

    fn trait_bound(self, bound: &Value) -> Option<String> {
        let maybe = if bound["modifier"] == "maybe" { "?" } else { "" };
        Some(format!("{}{maybe}{}", self.binder(&bound["generic_params"]), self.path(&bound["trait"])?))
    }

    fn binder(self, parameters: &Value) -> String {
        let names: Vec<String> = list(parameters).iter().map(|it| text(&it["name"]).to_owned()).collect();
        enclose("for<", &names, "> ")
    }

    /// Moves all bounds to the `where` clause and omits the parameters that stand for `impl Trait`.
    pub(crate) fn generics(self, generics: &Value) -> Option<Generics> {
        let mut printed = Generics::default();
        for parameter in list(&generics["params"]) {
            let name = text(&parameter["name"]).to_owned();
            match tagged(&parameter["kind"]) {
                ("lifetime", inner) => {
                    let outlived = list(&inner["outlives"]).iter().map(text);
                    printed.predicates.extend(outlived.map(|other| format!("{name}: {other}")));
                    printed.lifetimes.push(name);
                }
                ("type", inner) if inner["is_synthetic"] == true => {}
                ("type", inner) => {
                    if !list(&inner["bounds"]).is_empty() {
                        printed.predicates.push(format!("{name}: {}", self.bounds(&inner["bounds"])?));
                    }
                    printed.parameters.push(name.clone());
                    printed.names.push(name);
                }
                (_, inner) => {
                    printed.parameters.push(format!("const {name}: {}", self.ty(&inner["type"])?));
                    printed.names.push(name);
                }
            }
        }
        for predicate in list(&generics["where_predicates"]) {
            let (kind, inner) = tagged(predicate);
            if kind == "lifetime_predicate" {
                let (name, outlived) = (text(&inner["lifetime"]), list(&inner["outlives"]).iter().map(text));
                printed.predicates.extend(outlived.map(|other| format!("{name}: {other}")));
                continue;
            }
            let (binder, ty) = (self.binder(&inner["generic_params"]), self.ty(&inner["type"])?);
            printed.predicates.push(format!("{binder}{ty}: {}", self.bounds(&inner["bounds"])?));
        }
        Some(printed)
    }
}

/// Prints every element of a JSON array.
pub(crate) fn each(array: &Value, print: impl FnMut(&Value) -> Option<String>) -> Option<Vec<String>> {
    list(array).iter().map(print).collect()
}
