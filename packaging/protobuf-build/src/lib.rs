//! The calls that raft-proto's build script makes to `protobuf-build`, answered by a parser written in Rust.
//!
//! The published crate runs `protoc`. It brings none for Apple Silicon or 32-bit ARM, and refuses versions after 3.x.
//!
//! It also edits the generated parsers to reject unknown enum values, which this crate does not. Sinew encodes Raft's
//! messages and entries itself, so those parsers get no input.

use std::path::PathBuf;
use std::{env, fs, io};

use protobuf_codegen_pure::{Codegen, Customize};

/// Collects schemas, and turns each into a module that `$OUT_DIR/protos/mod.rs` declares.
#[derive(Debug, Default)]
pub struct Builder {
    schema_directory: PathBuf,
    import_directories: Vec<String>,
}

impl Builder {
    /// Starts without schemas.
    pub fn new() -> Self {
        Self::default()
    }

    /// Selects the `.proto` files of this directory.
    pub fn search_dir_for_protos(&mut self, directory: &str) -> &mut Self {
        self.schema_directory = directory.into();
        self
    }

    /// Sets where `import` statements look.
    pub fn includes(&mut self, directories: &[String]) -> &mut Self {
        self.import_directories = directories.to_vec();
        self
    }

    /// Changes nothing, because the parser has the standard schemas built in.
    pub fn include_google_protos(&mut self) -> &mut Self {
        self
    }

    /// Writes the modules.
    ///
    /// # Panics
    ///
    /// If a schema is invalid or a file cannot be read or written. That is how a build script fails.
    pub fn generate(&self) {
        if let Err(error) = self.write_modules() {
            panic!("cannot generate code from {}: {error}", self.schema_directory.display());
        }
    }

    fn write_modules(&self) -> io::Result<()> {
        let build_output = env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("OUT_DIR is not set"))?;
        let modules = PathBuf::from(build_output).join("protos");
        fs::create_dir_all(&modules)?;

        let mut generator = Codegen::new();
        for entry in fs::read_dir(&self.schema_directory)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "proto") {
                generator.input(path);
            }
        }

        generator
            .includes(&self.import_directories)
            .customize(Customize { gen_mod_rs: Some(true), ..Customize::default() })
            .out_dir(modules)
            .run()
    }
}
