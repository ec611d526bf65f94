//! Generates one line of Rust for each property of a public item. The line type-checks only while
//! the property holds.
//!
//! | item | check |
//! |---|---|
//! | any | an import at each of its paths |
//! | type | all its paths name one type; its trait implementations, `Send` and `Sync` |
//! | function, method | coercion to a function pointer, or a call from a wrapper with the same generics |
//! | constant, field | a read at its type |
//! | struct with only public fields, variant | construction from all fields |
//! | trait | one implementation with the required items, and one with all items |

use super::rustdoc::{Api, Item, list, tagged, text};
use super::syntax::{Generics, Imports, Printer, each, enclose};
use serde_json::Value;

/// The named lifetime that generated API checks use where the original signature elides a lifetime.
const ELIDED: &str = "'e";

/// Traits that are unstable, or whose implementations are not part of the compatibility promise.
const IGNORED_TRAITS: [&str; 8] = [
    "Drop",
    "Freeze",
    "RefUnwindSafe",
    "StructuralPartialEq",
    "TrivialClone",
    "Unpin",
    "UnsafeUnpin",
    "UnwindSafe",
];

/// The generated API compatibility checks for one crate.
#[derive(Default)]
pub(crate) struct Program {
    pub(crate) source: String,
    pub(crate) paths: usize,
    pub(crate) checks: usize,
    /// Items whose signature cannot be checked, because it mentions a type without a public path. For fields
    /// and functions, except generic methods, a check that the name exists is still generated.
    pub(crate) unchecked: Vec<String>,
    /// The source of the checks that earlier releases generated for the current item, used to skip
    /// duplicates. Serial numbers are stripped from its generated names.
    earlier: String,
}

/// Generates the checks for all public paths that start with `crate_name`. Omits the checks
/// that `earlier`, the generated source of earlier releases, has for the same path.
pub(crate) fn generate(api: &Api, crate_name: &str, earlier: &str) -> Program {
    let imports = Imports::default();
    let mut program = Program::default();
    let earlier = without_serial_numbers(earlier);
    let paragraphs: Vec<&str> = earlier.split_inclusive("\n\n").collect();
    for export in api.exports.iter().filter(|export| export.path.split("::").next() == Some(crate_name)) {
        program.paths += 1;
        let import = format!("use {} as _;\n", export.path);
        program.earlier =
            paragraphs.iter().copied().filter(|paragraph| paragraph.starts_with(&import)).collect();
        let (length, checks) = (program.source.len(), program.checks);
        program.source.push_str(&format!("\n{import}"));
        if let Some(item) = export.item {
            let printer = Printer { api, imports: &imports, scope: item, self_type: "Self", elided: None };
            if program.item(printer, &export.path, item).is_none() {
                program.unchecked.push(export.path.clone());
            }
        }
        if program.checks == checks && !program.earlier.is_empty() {
            program.source.truncate(length);
        }
    }
    program.source.insert_str(0, &imports.into_source());
    program
}

/// Removes the numbers from the generated names `f12` and `Stub12`.
fn without_serial_numbers(source: &str) -> String {
    let mut result = String::new();
    for character in source.chars() {
        if !(character.is_ascii_digit() && (result.ends_with("fn f") || result.ends_with(" Stub"))) {
            result.push(character);
        }
    }
    result
}

impl Program {
    fn push(&mut self, line: &str) {
        if self.earlier.contains(&format!("\n{}\n", without_serial_numbers(line))) {
            return;
        }
        self.checks += 1;
        self.source.push_str(line);
        self.source.push('\n');
    }

    /// Appends a function to the generated source. `qualifiers` precede `fn`, and `signature` starts with the
    /// parameter list.
    fn push_function(&mut self, qualifiers: &str, generics: &Generics, signature: &str, body: &str) {
        let mut generics = generics.clone();
        if signature.split(|c: char| c != '\'' && !c.is_alphanumeric()).any(|word| word == ELIDED) {
            generics.lifetimes.push(ELIDED.to_owned());
        }
        let (declaration, where_clause) = (generics.declaration(), generics.where_clause());
        self.push(&format!(
            "{qualifiers}fn f{}{declaration}{signature}{where_clause} {{ {body} }}",
            self.checks
        ));
    }

    fn item(&mut self, printer: Printer, path: &str, item: Item) -> Option<()> {
        let (kind, inner) = item.inner();
        match kind {
            "module" => {}
            "function" => self.function(printer, &Generics::default(), path, inner)?,
            "constant" | "static" => {
                self.push(&format!("const _: {} = {path};", printer.ty(&inner["type"])?))
            }
            "type_alias" => {
                let generics = printer.generics(&inner["generics"])?;
                let target = printer.ty(&inner["type"])?;
                let signature = format!("(x: Box<{path}{}>) -> Box<{target}>", generics.arguments());
                self.push_function("", &generics, &signature, "x");
            }
            "struct" | "enum" => self.data_type(printer, path, item)?,
            "trait" => self.trait_definition(printer, path, item)?,
            _ => return None,
        }
        Some(())
    }

    fn function(&mut self, printer: Printer, outer: &Generics, path: &str, function: &Value) -> Option<()> {
        let own = printer.generics(&function["generics"])?;
        let (inputs, output) = (&function["sig"]["inputs"], &function["sig"]["output"]);
        let mut types = each(inputs, |input| printer.ty(&input[1]))?;
        let mut result = printer.output(output)?;

        // The generated check is a free function, so lifetime elision cannot tie its result to `&self`. Name
        // the lifetime explicitly.
        let explicit = Printer { elided: Some(ELIDED), ..printer };
        let borrows_self = inputs[0][0] == "self" && types[0].starts_with('&') && !types[0].starts_with("&'");
        if borrows_self && explicit.output(output)? != result {
            types[0] = explicit.ty(&inputs[0][1])?;
            result = explicit.output(output)?;
        }

        let is = |qualifier: &str| function["header"][qualifier] == true;
        let qualifiers = if is("is_async") {
            "async "
        } else if is("is_const") {
            "const "
        } else {
            ""
        };
        let generics = outer.clone().and(&own);
        let pointer = format!("fn({}){result}", types.join(", "));
        if qualifiers.is_empty() && generics.is_empty() && !pointer.contains("impl ") {
            let binder = if pointer.contains(ELIDED) { format!("for<{ELIDED}> ") } else { String::new() };
            self.push(&format!("const _: {binder}{pointer} = {path};"));
        } else {
            let (parameters, arguments) = parameters(&types);
            let suffix = if is("is_async") { ".await" } else { "" };
            let call = format!("{path}{}({}){suffix}", enclose("::<", &own.names, ">"), arguments.join(", "));
            self.push_function(qualifiers, &generics, &format!("({parameters}){result}"), &call);
        }
        Some(())
    }

    fn data_type(&mut self, printer: Printer, path: &str, item: Item) -> Option<()> {
        let (kind, inner) = item.inner();
        let generics = printer.generics(&inner["generics"])?;
        let primary = printer.api.public_path(&item.definition()?)?;
        let name = printer.imports.shorten(primary.clone());
        let ty = format!("{name}{}", generics.arguments());
        let printer = Printer { self_type: &ty, ..printer };
        if kind == "enum" {
            // Variants cannot be imported through a type alias.
            self.push(&format!("const _: () = {{ use {path}::*; }};"));
        }
        if path != primary {
            self.push_function("", &generics, &format!("(x: {path}{}) -> {ty}", generics.arguments()), "x");
        }
        if kind == "struct" {
            // A type alias does not provide the constructor of a tuple struct, so every path is checked.
            if path == primary || tagged(&inner["kind"]).0 != "plain" {
                self.fields(printer, &generics, if path == primary { &name } else { path }, item);
            }
        }
        if path == primary {
            for variant in item.children(&inner["variants"]) {
                self.fields(printer, &generics, &format!("{name}::{}", variant.name()), variant);
            }
            self.implementations(printer, item);
        }
        Some(())
    }

    /// Checks the fields of the struct or variant at `path`.
    fn fields(&mut self, printer: Printer, generics: &Generics, path: &str, item: Item) {
        let ty = printer.self_type;
        let (shape, content) = tagged(&item.inner().1["kind"]);
        let ids = if shape == "tuple" { content } else { &content["fields"] };
        let fields: Vec<Item> = item.children(ids).collect();
        let types: Vec<Option<String>> = fields.iter().map(|field| printer.ty(field.inner().1)).collect();
        let is_constructible = !item.is_non_exhaustive()
            && content["has_stripped_fields"] != true
            && fields.len() == list(ids).len();
        if is_constructible && let Some(types) = types.iter().cloned().collect::<Option<Vec<String>>>() {
            let (parameters, arguments) = parameters(&types);
            let value = match shape {
                "tuple" => format!("{path}({})", arguments.join(", ")),
                _ if content.is_null() => path.to_owned(),
                _ => {
                    let pairs =
                        fields.iter().zip(&arguments).map(|(field, x)| format!("{}: {x}", field.name()));
                    format!("{path} {{ {} }}", pairs.collect::<Vec<_>>().join(", "))
                }
            };
            return self.push_function("", generics, &format!("({parameters}) -> {ty}"), &value);
        }
        for (field, field_type) in fields.iter().zip(types) {
            if field_type.is_none() {
                self.unchecked.push(format!("{path}.{}", field.name()));
            }
            let (name, field_type) = (field.name(), field_type.as_deref().unwrap_or("_"));
            let body = format!("if let {path} {{ {name}: y, .. }} = x {{ let _: *const {field_type} = y; }}");
            self.push_function("", generics, &format!("(x: &{ty})"), &body);
        }
    }

    fn implementations(&mut self, printer: Printer, item: Item) {
        let mut traits = Vec::new();
        for block in item.children(&item.inner().1["impls"]) {
            if self.implementation(printer, block, &mut traits).is_none() {
                let name = text(&block.inner().1["trait"]["path"]);
                self.unchecked.push(format!("impl {name} for {}", printer.self_type));
            }
        }
        if !traits.is_empty() {
            let signature = format!("(x: {}) -> impl {}", printer.self_type, traits.join(" + "));
            self.push_function("", &Generics::default(), &signature, "x");
        }
    }

    /// Generates the checks for an `impl` block. A trait implemented without generics is appended to `traits`
    /// instead, so that the caller can check all such traits in one line.
    fn implementation(&mut self, printer: Printer, block: Item, traits: &mut Vec<String>) -> Option<()> {
        let inner = block.inner().1;
        let trait_name = text(&inner["trait"]["path"]);
        let is_conditional_auto_trait =
            inner["is_synthetic"] == true && !list(&inner["generics"]["params"]).is_empty();
        if !inner["blanket_impl"].is_null()
            || inner["is_negative"] == true
            || is_conditional_auto_trait
            || IGNORED_TRAITS.contains(&trait_name)
        {
            return Some(());
        }
        let explicit = Printer { elided: Some(ELIDED), ..printer };
        if inner["trait"].is_null() {
            let ty = Printer { elided: Some("'s"), ..printer }.ty(&inner["for"])?;
            let printer = Printer { self_type: &ty, ..printer };
            let mut generics = printer.generics(&inner["generics"])?;
            if printer.ty(&inner["for"])? != ty {
                generics.lifetimes.push("'s".to_owned());
            }
            for member in block.children(&inner["items"]).filter(|member| member.is_public()) {
                self.member(printer, &generics, member);
            }
            return Some(());
        }
        let ty = explicit.ty(&inner["for"])?;
        let generics = Printer { self_type: &ty, ..printer }.generics(&inner["generics"])?;
        let mut bound = Printer { self_type: &ty, ..explicit }.path(&inner["trait"])?;
        for member in block.children(&inner["items"]).filter(|member| member.inner().0 == "assoc_type") {
            if let Some(value) = explicit.ty(&member.inner().1["type"]) {
                let open = bound.strip_suffix('>').map_or(format!("{bound}<"), |open| format!("{open}, "));
                bound = format!("{open}{} = {value}>", member.name());
            }
        }
        if generics.is_empty() && ty == printer.self_type {
            traits.push(bound);
        } else {
            self.push_function("", &generics, &format!("(x: {ty}) -> impl {bound}"), "x");
        }
        Some(())
    }

    /// Checks an inherent method or constant.
    fn member(&mut self, printer: Printer, generics: &Generics, member: Item) {
        let path = format!("<{}>::{}", printer.self_type, member.name());
        let checked = match member.inner() {
            ("function", function) => self.function(printer, generics, &path, function),
            (_, constant) => Printer { elided: Some("'static"), ..printer }
                .output(&constant["type"])
                .map(|result| self.push_function("", generics, &format!("(){result}"), &path)),
        };
        if checked.is_none() {
            // Without a call, the compiler cannot infer a method's own type parameters.
            let own = list(&member.inner().1["generics"]["params"]);
            if own.iter().all(|parameter| tagged(&parameter["kind"]).0 == "lifetime") {
                self.push_function("", generics, "()", &format!("let _ = {path};"));
            }
            self.unchecked.push(path);
        }
    }

    fn trait_definition(&mut self, printer: Printer, path: &str, item: Item) -> Option<()> {
        let inner = item.inner().1;
        let mut generics = printer.generics(&inner["generics"])?;
        let bound = format!("{path}{}", generics.arguments());
        let members: Vec<Item> = item.children(&inner["items"]).collect();
        if inner["is_dyn_compatible"] == true && members.iter().all(|member| member.inner().0 == "function") {
            self.push_function("", &generics, &format!("(_: &dyn {bound})"), "");
        }

        // Skip trait implementations for this crate's own types: each type's checks already cover them.
        for block in item.children(&inner["implementations"]) {
            let is_ours = item.get(&block.inner().1["for"]["resolved_path"]["id"]).is_some();
            if !is_ours {
                self.implementation(printer, block, &mut Vec::new())?;
            }
        }

        if members.is_empty() {
            // Generate no stub implementation of a marker trait: it would overlap with the blanket
            // implementation.
            return Some(());
        }

        let (mut required, mut provided) = (String::new(), String::new());
        for member in members {
            let name = member.name();
            match member.inner() {
                // Each associated type becomes a parameter of the implementing type.
                ("assoc_type", inner) => {
                    let parameter = format!("Any{name}");
                    let bounds = printer.bounds(&inner["bounds"])?.replace("Self::", "Any");
                    generics.predicates.push(format!("{parameter}: {bounds}"));
                    required.push_str(&format!("    type {name} = {parameter};\n"));
                    generics.parameters.push(parameter.clone());
                    generics.names.push(parameter);
                }
                ("assoc_const", inner) => {
                    let target = if inner["value"].is_null() { &mut required } else { &mut provided };
                    target.push_str(&format!(
                        "    const {name}: {} = panic!();\n",
                        printer.ty(&inner["type"])?
                    ));
                }
                (_, function) => {
                    let target = if function["has_body"] == true { &mut provided } else { &mut required };
                    target.push_str(&method_stub(printer, name, function)?);
                }
            }
        }
        // The generated stub type does not implement the supertraits. An extra type parameter, `Any`, makes
        // the compiler defer checking them.
        generics.parameters.push("Any".to_owned());
        generics.names.push("Any".to_owned());
        generics.predicates.push(format!("Self: {}", printer.bounds(&inner["bounds"])?));
        let (declaration, where_clause) = (generics.declaration(), generics.where_clause());
        let names = generics.names.join(", ");
        let bodies =
            if provided.is_empty() { vec![required] } else { vec![required.clone(), required + &provided] };
        for body in bodies {
            let stub = format!("Stub{}<{names}>", self.checks);
            self.push(&format!(
                "struct {stub}({names});\nimpl{declaration} {bound} for {stub}{where_clause} {{\n{body}}}"
            ));
        }
        Some(())
    }
}

/// Declares one parameter for each type. Returns the parameter list and the names.
fn parameters(types: &[String]) -> (String, Vec<String>) {
    let names: Vec<String> = (0..types.len()).map(|index| format!("x{index}")).collect();
    let declared: Vec<String> = names.iter().zip(types).map(|(name, ty)| format!("{name}: {ty}")).collect();
    (declared.join(", "), names)
}

/// An implementation of a trait method that has the right signature and never returns.
fn method_stub(printer: Printer, name: &str, function: &Value) -> Option<String> {
    let generics = printer.generics(&function["generics"])?;
    let inputs = each(&function["sig"]["inputs"], |input| {
        Some(format!("{}: {}", if input[0] == "self" { "self" } else { "_" }, printer.ty(&input[1])?))
    })?;
    let result = printer.output(&function["sig"]["output"])?;
    let qualifier = if function["header"]["is_async"] == true { "async " } else { "" };
    // An opaque return type needs a concrete type that implements its trait.
    let body = if result.starts_with(" -> impl Future") {
        "std::future::pending()"
    } else if result.starts_with(" -> impl Iterator") {
        "std::iter::empty()"
    } else {
        "loop {}"
    };
    let (declaration, where_clause) = (generics.declaration(), generics.where_clause());
    Some(format!(
        "    {qualifier}fn {name}{declaration}({}){result}{where_clause} {{ {body} }}\n",
        inputs.join(", ")
    ))
}
