//! Every test in the workspace is part of a program that `cargo test` runs.
//!
//! A test never runs if its target has `test = false`, or if no `mod` declaration leads to its file. The compiler warns
//! of neither.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use cargo_metadata::MetadataCommand;
use syn::visit::{self, Visit};
use syn::{Attribute, Expr, ExprLit, Item, ItemMod, Lit};

/// Finds `#[test]` and `#[tokio::test]`, also inside a macro such as `proptest!`.
#[derive(Debug, Default)]
struct TestFinder {
    has_found: bool,
}

impl Visit<'_> for TestFinder {
    fn visit_attribute(&mut self, attribute: &Attribute) {
        self.has_found |= attribute.path().segments.last().is_some_and(|segment| segment.ident == "test");
    }

    fn visit_item_macro(&mut self, item: &syn::ItemMacro) {
        self.has_found |= item.mac.tokens.to_string().replace(' ', "").contains("#[test]");
        visit::visit_item_macro(self, item);
    }
}

fn parse(file: &Path) -> syn::File {
    let text = fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    syn::parse_file(&text).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

fn has_tests(file: &Path) -> bool {
    let mut finder = TestFinder::default();
    finder.visit_file(&parse(file));
    finder.has_found
}

/// The value of the module's `#[path]` attribute.
fn explicit_path(module: &ItemMod) -> Option<String> {
    let attribute = module.attrs.iter().find(|attribute| attribute.path().is_ident("path"))?;

    match &attribute.meta.require_name_value().ok()?.value {
        Expr::Lit(ExprLit { lit: Lit::Str(path), .. }) => Some(path.value()),
        _ => None,
    }
}

/// The files that the compiler reads for some targets.
#[derive(Debug, Default)]
struct Compiled(BTreeSet<PathBuf>);

impl Compiled {
    /// Adds a file whose modules are in its own directory: the root of a target, or a file that `#[path]` names.
    fn add_root(&mut self, file: &Path) {
        self.add_file(file, file.parent().expect("a file is in a directory"));
    }

    fn add_file(&mut self, file: &Path, children: &Path) {
        if self.0.insert(file.canonicalize().expect("the module's file exists")) {
            self.add_modules(&parse(file).items, file, children);
        }
    }

    fn add_modules(&mut self, items: &[Item], file: &Path, directory: &Path) {
        for item in items {
            let Item::Mod(module) = item else { continue };
            let children = directory.join(module.ident.to_string());

            if let Some((_, items)) = &module.content {
                self.add_modules(items, file, &children);
            } else if let Some(path) = explicit_path(module) {
                self.add_root(&file.with_file_name(path));
            } else if children.join("mod.rs").exists() {
                self.add_file(&children.join("mod.rs"), &children);
            } else {
                self.add_file(&children.with_extension("rs"), &children);
            }
        }
    }
}

/// The Rust files of the package in this directory, without those of other packages below it.
fn rust_files(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();

    for entry in fs::read_dir(directory).expect("the directory is readable") {
        let path = entry.expect("the directory is readable").path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let is_foreign = name.starts_with('.') || name == "node_modules" || path.join("Cargo.toml").exists();

        if path.is_dir() && !is_foreign {
            files.extend(rust_files(&path));
        } else if name.ends_with(".rs") {
            files.push(path.canonicalize().expect("the file exists"));
        }
    }
    files
}

/// The files of the workspace at `root` that have tests which `cargo test` never runs.
fn files_with_dead_tests(root: &Path) -> Vec<PathBuf> {
    let mut command = MetadataCommand::new();
    command.manifest_path(root.join("Cargo.toml")).no_deps().other_options(["--offline".to_owned()]);
    let packages = command.exec().expect("cargo metadata reads the workspace").packages;

    let mut tested = Compiled::default();
    for target in packages.iter().flat_map(|package| &package.targets).filter(|target| target.test) {
        tested.add_root(target.src_path.as_std_path());
    }

    let directories = packages.iter().filter_map(|package| package.manifest_path.parent());
    let files = directories.flat_map(|directory| rust_files(directory.as_std_path()));
    files.filter(|file| !tested.0.contains(file) && has_tests(file)).collect()
}

#[test]
fn every_test_can_run() {
    let dead = files_with_dead_tests(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."));
    assert!(
        dead.is_empty(),
        "The tests in {dead:#?} never run. Declare the file with `mod`, or move them out of a target with `test = false`."
    );
}

#[test]
fn tests_in_an_untested_library_and_in_an_undeclared_file_are_found() {
    let root = tempfile::tempdir().unwrap();
    let files = [
        ("Cargo.toml", "[package]\nname = 'planted'\nedition = '2024'\n[lib]\ntest = false\n[workspace]"),
        ("src/lib.rs", "mod inner;"),
        ("src/inner.rs", "#[cfg(test)] mod tests { #[test] fn in_the_library() {} }"),
        ("tests/all/main.rs", "mod declared;"),
        ("tests/all/declared.rs", "#[tokio::test] async fn runs() {}"),
        ("tests/all/forgotten.rs", "proptest! { #[test] fn is_not_declared(_ in 0..1) {} }"),
    ];
    for (name, text) in files {
        let file = root.path().join(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();
    }

    let dead = files_with_dead_tests(root.path());
    let names: BTreeSet<_> = dead.iter().map(|file| file.file_name().unwrap().to_str().unwrap()).collect();
    assert_eq!(names, BTreeSet::from(["forgotten.rs", "inner.rs"]));
}
