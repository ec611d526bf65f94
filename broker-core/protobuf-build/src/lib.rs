//! A replacement for the `protobuf-build` crate that needs no `protoc`.
//!
//! The build script of `raft-proto` 0.7 generates its message types with `protobuf-build`, which runs a `protoc` 3.x
//! binary and bundles none for Apple Silicon or 32-bit ARM (<https://github.com/tikv/raft-rs/issues/535>). This crate
//! provides the methods that this build script calls. It uses the same code generator, behind a parser written in Rust.
//!
//! Errors are panics, because the build script expects no `Result`.

use std::path::{Path, PathBuf};
use std::{env, fs};

/// Generates `$OUT_DIR/protos/mod.rs`, with one public module for each `.proto` file.
#[derive(Debug, Default)]
pub struct Builder {
    files: Vec<PathBuf>,
    includes: Vec<PathBuf>,
}

impl Builder {
    /// Creates a builder without input files or include directories.
    pub fn new() -> Self {
        Self::default()
    }

    /// Uses the `.proto` files in `dir` as input.
    pub fn search_dir_for_protos(&mut self, dir: &str) -> &mut Self {
        self.files = fs::read_dir(dir)
            .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect())
            .unwrap_or_else(|error| panic!("cannot list {dir}: {error}"));
        self.files.retain(|path| path.extension().is_some_and(|extension| extension == "proto"));
        self.files.sort();
        self
    }

    /// Sets the directories in which imports are resolved.
    pub fn includes(&mut self, dirs: &[impl AsRef<Path>]) -> &mut Self {
        self.includes = dirs.iter().map(|dir| dir.as_ref().to_owned()).collect();
        self
    }

    /// Does nothing: the parser has `google/protobuf/*.proto` and `rustproto.proto` built in.
    pub fn include_google_protos(&mut self) -> &mut Self {
        self
    }

    /// Parses the input files and writes the Rust modules.
    pub fn generate(&self) {
        let out_dir =
            Path::new(&env::var_os("OUT_DIR").expect("cargo sets OUT_DIR for build scripts")).join("protos");
        fs::create_dir_all(&out_dir)
            .unwrap_or_else(|error| panic!("cannot create {}: {error}", out_dir.display()));
        protobuf_codegen_pure::Codegen::new()
            .out_dir(&out_dir)
            .includes(&self.includes)
            .inputs(&self.files)
            .run()
            .unwrap_or_else(|error| panic!("cannot generate code for {:?}: {error}", self.files));

        let mut modules = String::new();
        for name in self.files.iter().filter_map(|file| file.file_stem()) {
            let path = out_dir.join(name).with_extension("rs");
            let code = fs::read_to_string(&path)
                .unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()));
            write(&path, &code.lines().map(reject_unknown_enum_values).collect::<String>());
            modules += &format!("pub mod {};\n", name.display());
        }
        write(&out_dir.join("mod.rs"), &modules);
    }
}

/// Rewrites a generated line so that an unknown enum value is a decoding error, as the original crate does. The
/// generator's own code would keep the default variant. Returns the line with its line feed.
fn reject_unknown_enum_values(line: &str) -> String {
    let Some((indent, call)) =
        line.split_once("::protobuf::rt::read_proto3_enum_with_unknown_fields_into(wire_type, is, &mut ")
    else {
        return format!("{line}\n");
    };
    let (field, _) = call.split_once(',').expect("the field number follows the field");
    format!(
        "{indent}if wire_type == ::protobuf::wire_format::WireTypeVarint {{{field} = is.read_enum()?;}} else {{\
         return ::std::result::Result::Err(::protobuf::rt::unexpected_wire_type(wire_type));}}\n"
    )
}

fn write(path: &Path, text: &str) {
    fs::write(path, text).unwrap_or_else(|error| panic!("cannot write {}: {error}", path.display()));
}
