//! No import circle between the files of a crate, and no runtime in the pure folders.
//!
//! A file imports the file that defines each name it uses, and every file that re-exports the name on the way. `mod`
//! declarations, `pub use` lines and `#[cfg(test)]` items are not imports, so a file of only these is in no circle.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};

use syn::visit::{self, Visit};
use syn::{Attribute, Item, UseTree, Visibility};

/// A path such as `crate::route::Route`, by segments.
type Name = Vec<String>;

/// Folders that are as pure as the pure crates, inside a crate that is not.
const PURE: &[&str] = &["crates/messaging/services/src/leases", "crates/messaging/services/src/choice"];

/// What one file declares and uses.
#[derive(Debug, Default)]
struct Module {
    file: PathBuf,
    children: Vec<String>,
    /// The files that replace a child in some builds, by the child's name.
    replacements: BTreeMap<String, String>,
    /// The path behind each name that a `use` brings into scope.
    scope: BTreeMap<String, Name>,
    uses: Vec<Name>,
}

fn is_test_only(attributes: &[Attribute]) -> bool {
    attributes.iter().filter_map(|attribute| attribute.meta.require_list().ok()).any(|list| {
        let condition = list.tokens.to_string().replace(' ', "");
        list.path.is_ident("cfg") && (condition == "test" || condition.starts_with("all(test,"))
    })
}

/// The path in an attribute such as `#[cfg_attr(CONDITION, path = "other.rs")]`.
fn replacement(attribute: &Attribute) -> Option<String> {
    let arguments = attribute.meta.require_list().ok()?.tokens.to_string();
    Some(arguments.split_once("path = \"")?.1.split_once('"')?.0.to_owned())
}

impl Module {
    fn add_use(&mut self, mut path: Name, tree: &UseTree, is_import: bool) {
        let (name, alias) = match tree {
            UseTree::Path(step) => {
                path.push(step.ident.to_string());
                return self.add_use(path, &step.tree, is_import);
            }
            UseTree::Group(group) => {
                return group.items.iter().for_each(|tree| self.add_use(path.clone(), tree, is_import));
            }
            UseTree::Glob(_) => ("*".to_owned(), None),
            UseTree::Name(name) => (name.ident.to_string(), None),
            UseTree::Rename(name) => (name.ident.to_string(), Some(name.rename.to_string())),
        };
        if name != "self" {
            path.push(name);
        }
        self.scope.insert(alias.unwrap_or_else(|| path[path.len() - 1].clone()), path.clone());
        if is_import {
            self.uses.push(path);
        }
    }
}

impl Visit<'_> for Module {
    fn visit_item(&mut self, item: &Item) {
        match item {
            Item::Mod(syn::ItemMod { attrs, .. }) | Item::Use(syn::ItemUse { attrs, .. }) if is_test_only(attrs) => {}
            Item::Mod(child) if child.content.is_none() => {
                self.children.push(child.ident.to_string());
                self.replacements
                    .extend(child.attrs.iter().find_map(replacement).map(|file| (child.ident.to_string(), file)));
            }
            Item::Use(item) => self.add_use(Name::new(), &item.tree, matches!(item.vis, Visibility::Inherited)),
            _ => visit::visit_item(self, item),
        }
    }

    fn visit_path(&mut self, path: &syn::Path) {
        let name: Name = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        // A single word in lower case may be a variable that has the name of a module.
        if name.len() > 1 || name[0].starts_with(char::is_uppercase) {
            self.uses.push(name);
        }
        visit::visit_path(self, path);
    }

    /// Finds the calls of a function that this file re-exports.
    fn visit_expr_call(&mut self, call: &syn::ExprCall) {
        if let syn::Expr::Path(function) = &*call.func {
            let name = function.path.get_ident().map(ToString::to_string);
            self.uses.extend(name.filter(|name| self.scope.contains_key(name)).map(|name| vec![name]));
        }
        visit::visit_expr_call(self, call);
    }

    /// The arguments of a macro are only tokens, so this takes all words that `::` joins for paths.
    fn visit_macro(&mut self, call: &syn::Macro) {
        let text = call.tokens.to_string().replace(" :: ", "::");

        // Strings are left out, because a documentation comment is one, and its links are no imports.
        let text = [r"\\", r#"\""#, "'\"'"].iter().fold(text, |text, escape| text.replace(escape, ""));
        let code = text.split('"').step_by(2);
        let words = code.flat_map(|code| code.split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':'));
        let paths = words.map(|word| word.trim_matches(':').split("::").map(str::to_owned).collect::<Name>());
        self.uses.extend(paths.filter(|path| path.len() > 1));
        visit::visit_macro(self, call);
    }

    fn visit_visibility(&mut self, _: &Visibility) {}
}

/// The files of a crate, by module path.
#[derive(Debug, Default)]
struct Crate(BTreeMap<Name, Module>);

impl Crate {
    fn read(src: &Path) -> Self {
        let (mut modules, mut unread) = (BTreeMap::new(), vec![(Name::new(), None)]);
        while let Some((name, replacement)) = unread.pop() {
            let base = src.join(name.join("/"));
            let files = [base.with_extension("rs"), base.join("mod.rs"), base.join("lib.rs"), base.join("main.rs")];
            let file = files.into_iter().find(|file| file.exists()).unwrap_or_else(|| panic!("no file for {base:?}"));
            let mut module = Module { file: file.clone(), ..Module::default() };
            for file in [file].into_iter().chain(replacement) {
                module.visit_file(&syn::parse_file(&std::fs::read_to_string(file).unwrap()).expect("valid Rust"));
            }

            for child in &module.children {
                let replacement = module.replacements.get(child).map(|file| module.file.with_file_name(file));
                unread.push(([name.clone(), vec![child.clone()]].concat(), replacement));
            }
            modules.insert(name, module);
        }
        Self(modules)
    }

    /// The modules that pass on `path` as seen from the module `at`, and last the one that defines it. For a name of
    /// another crate, that is the module which names the crate.
    fn resolve(&self, mut at: Name, path: &[String]) -> Vec<Name> {
        let Some((first, rest)) = path.split_first() else { return vec![at] };
        let module = &self.0[&at];
        match first.as_str() {
            "crate" => at.clear(),
            "super" => drop(at.pop()),
            "self" => {}
            _ if module.children.contains(first) => at.push(first.clone()),
            _ => {
                return match module.scope.get(first).filter(|full| full[0] != *first) {
                    Some(full) => [vec![at.clone()], self.resolve(at, &[full, rest].concat())].concat(),
                    None => vec![at],
                };
            }
        }
        self.resolve(at, rest)
    }

    /// The shortest circle through each file that is part of one, as `file (imported name) -> ...`.
    fn circles(&self) -> Vec<String> {
        let imports = |(name, module): (&Name, &Module)| {
            let targets =
                module.uses.iter().rev().flat_map(|path| {
                    self.resolve(name.clone(), path).into_iter().map(|target| (target, path.join("::")))
                });
            (name.clone(), targets.filter(|(target, _)| target != name).collect())
        };
        let graph: BTreeMap<Name, BTreeMap<Name, String>> = self.0.iter().map(imports).collect();
        let through = |start: &Name| {
            let (mut seen, mut open) = (BTreeSet::new(), VecDeque::from([(start, String::new())]));
            while let Some((at, way)) = open.pop_front() {
                for (next, import) in graph[at].iter().filter(|(next, _)| seen.insert(*next)) {
                    let way = format!("{way}{} ({import}) -> ", self.0[at].file.display());
                    if next == start {
                        return Some(way + "back");
                    }
                    open.push_back((next, way));
                }
            }
            None
        };
        graph.keys().filter_map(through).collect()
    }
}

fn crates_in(folder: PathBuf) -> Vec<PathBuf> {
    if folder.join("Cargo.toml").exists() {
        return vec![folder];
    }

    let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    entries.filter(|path| path.is_dir()).flat_map(crates_in).collect()
}

/// Relative to this package, in which cargo runs its tests.
fn product() -> impl Iterator<Item = Crate> {
    let crates = crates_in(PathBuf::from("../crates"));
    let sources = crates.into_iter().chain([PathBuf::from("../node")]).map(|root| root.join("src"));
    sources.chain([PathBuf::from("../crates/ledger/src/program")]).map(|src| Crate::read(&src))
}

#[test]
fn no_file_is_part_of_an_import_circle() {
    let circles: Vec<String> = product().flat_map(|package| package.circles()).collect();
    assert!(circles.is_empty(), "\n{}\n", circles.join("\n"));
}

#[test]
fn pure_folders_use_no_runtime_clock_or_randomness() {
    const IMPURE: &[&str] = &["tokio", "futures", "rand", "moka", "sinew_connection", "sinew_overlay", "sinew_observe"];
    let services = Crate::read(Path::new("../crates/messaging/services/src"));
    let is_pure = |module: &Module| PURE.iter().any(|folder| module.file.starts_with(Path::new("..").join(folder)));
    let pure: Vec<_> = services.0.iter().filter(|(_, module)| is_pure(module)).collect();
    assert!(pure.len() > PURE.len(), "the folders have moved");
    for (name, module) in pure {
        for path in &module.uses {
            let source = &services.0[services.resolve(name.clone(), path).last().unwrap()];
            let impure = IMPURE.contains(&&*path[0]) || path[path.len() - 1] == "now" || !is_pure(source);
            assert!(!impure, "{} uses {}", module.file.display(), path.join("::"));
        }
    }
}

#[test]
fn a_circle_is_found_through_re_exports_and_not_through_tests() {
    for (second, files_in_circles) in [
        ("use crate::A; pub struct B(A);", 2),
        ("pub struct B(super::a::A);", 2),
        ("use crate::{a::{self as first}}; pub struct B(first::A);", 2),
        ("pub struct B; fn f() { println!(\"{}\", crate::a::A::NAME); }", 2),
        ("pub struct B; flags! { /** See [it](crate::a::A). */ C = 1 }", 0),
        ("pub struct B; #[cfg(test)] mod tests { use crate::A; }", 0),
    ] {
        let src = tempfile::tempdir().unwrap();
        let root = "mod a; mod b; pub use a::A; pub use b::B;";
        for (file, text) in [("lib.rs", root), ("a.rs", "use crate::B; pub struct A(Box<B>);"), ("b.rs", second)] {
            std::fs::write(src.path().join(file), text).unwrap();
        }
        assert_eq!(Crate::read(src.path()).circles().len(), files_in_circles, "{second}");
    }
}

#[test]
fn a_file_with_code_of_its_own_is_imported_with_each_name_that_it_passes_on() {
    let replaced = "#[cfg_attr(windows, path = \"other.rs\")] mod a; mod b; pub use b::B; fn f() { a::g() }";
    for (root, first, files_in_circles) in [
        ("mod a; mod b; pub use b::B; pub struct All(a::A);", "use crate::B;", 2),
        ("mod a; mod b; pub use b::B; pub use a::g; fn f() { g() }", "use crate::B;", 2),
        (replaced, "", 2),
        ("mod a; mod b; pub use b::B; pub struct All(a::A);", "use crate::b::B;", 0),
        ("mod a; mod b; pub use b::B; pub use a::A;", "use crate::B;", 0),
    ] {
        let src = tempfile::tempdir().unwrap();
        for (file, text) in
            [("lib.rs", root), ("a.rs", first), ("other.rs", "use crate::B;"), ("b.rs", "pub struct B;")]
        {
            std::fs::write(src.path().join(file), text).unwrap();
        }
        assert_eq!(Crate::read(src.path()).circles().len(), files_in_circles, "{root} {first}");
    }
}
