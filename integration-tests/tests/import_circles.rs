//! No source files of a crate import each other in a circle, nor do the folders of a cluster's node.
//!
//! An import is a `use` declaration, or a path in the code that begins with `crate` or `super`.
//! Re-exports are followed to the file that defines the name. Imports between a module and its own
//! ancestors or descendants do not count, and neither do items under `#[cfg(test)]`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// A path such as `group::raft`, by its segments. The root module has none.
type Segments = Vec<String>;

/// The names that one file imports from another, by importing and defining file.
type Imports = BTreeMap<(PathBuf, PathBuf), BTreeSet<String>>;

#[derive(Default)]
struct Module {
    file: PathBuf,
    /// Every imported path, with the name that it binds.
    paths: Vec<(Segments, Option<String>)>,
}

/// The modules of one crate, without its test modules.
#[derive(Default)]
struct Crate(BTreeMap<Segments, Module>);

impl Crate {
    fn read(root: &Path, read: &dyn Fn(&Path) -> Option<String>) -> Self {
        let mut this = Self::default();
        let mut pending = vec![(Segments::new(), root.to_owned())];
        while let Some((module, file)) = pending.pop() {
            let source = read(&file).unwrap_or_else(|| panic!("cannot read {}", file.display()));
            for child in this.parse(&module, &file, &mut &tokenize(&source)[..]) {
                let stem = root.with_file_name(child.join("/"));
                let flat = stem.with_extension("rs");
                let file = read(&flat).map_or(stem.join("mod.rs"), |_| flat);
                pending.push((child, file));
            }
        }
        this
    }

    /// Records the imports of `module`. Returns its submodules that have a file of their own.
    fn parse(&mut self, module: &[String], file: &Path, tokens: &mut &[&str]) -> Vec<Segments> {
        let (mut paths, mut children) = (Vec::new(), Vec::new());
        let child = |name: &str| [module, &[name.to_owned()]].concat();
        loop {
            match *tokens {
                [] => break,
                // The file of a module with a `path` belongs to another crate.
                ["#", "[", "cfg", "(", "test", ..]
                | ["#", "[", "cfg", "(", "all", "(", "test", ..]
                | ["#", "[", "path", ..] => drop(take_item(tokens)),
                ["mod", name, "{", ..] => {
                    children.extend(self.parse(&child(name), file, &mut &take_item(tokens)[3..]));
                }
                ["mod", name, ";", rest @ ..] => {
                    children.push(child(name));
                    *tokens = rest;
                }
                ["use", rest @ ..] => {
                    *tokens = rest;
                    paths.extend(take_paths(Segments::new(), tokens));
                }
                ["crate" | "super", "::", ..] => {
                    let taken = take_paths(Segments::new(), tokens);
                    paths.extend(taken.into_iter().map(|(path, _)| (path, None)));
                }
                [_, rest @ ..] => *tokens = rest,
            }
        }
        let file = file.to_owned();
        self.0.insert(module.to_vec(), Module { file, paths });
        children
    }

    /// Returns the full path of the definition that `path` names inside `module`. A name of another
    /// crate counts as a definition of the module that imports it.
    fn resolve(&self, module: &[String], path: &[String]) -> Segments {
        let mut resolved = module.to_vec();
        for segment in path {
            let Some(current) = self.0.get(&resolved) else {
                break;
            };
            let child = [&resolved[..], std::slice::from_ref(segment)].concat();
            let mut paths = current.paths.iter();
            let import =
                paths.find(|(path, name)| name.as_ref() == Some(segment) && path[0] != *segment);
            resolved = match (segment.as_str(), import) {
                ("crate", _) => Segments::new(),
                ("self", _) => resolved,
                ("super", _) => resolved[..resolved.len() - 1].to_vec(),
                (_, Some((path, _))) if !self.0.contains_key(&child) => {
                    self.resolve(&resolved, path)
                }
                _ => child,
            };
        }
        resolved
    }

    fn imports(&self) -> Imports {
        let mut imports = Imports::new();
        for (importer, Module { file, paths }) in &self.0 {
            for (path, _) in paths {
                let mut definer = self.resolve(importer, path);
                if !self.0.contains_key(&definer) {
                    definer.pop();
                }
                let files = (file.clone(), self.0[&definer].file.clone());
                let is_related = importer.starts_with(&definer) || definer.starts_with(importer);
                if !is_related && files.0 != files.1 {
                    let names = imports.entry(files).or_default();
                    names.extend(path.last().cloned());
                }
            }
        }
        imports
    }
}

/// Splits Rust source into words, `::` and single characters. Drops line comments and literals.
fn tokenize(source: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = source.trim_start();
    while let Some(first) = rest.chars().next() {
        let end_of = |end: &str, from| rest[from..].find(end).map(|at| from + at + end.len());
        let word = rest.find(|c| !is_word(c)).unwrap_or(rest.len());
        let quote = rest.len() - rest[word..].trim_start_matches('#').len();
        let dropped = if rest.starts_with("//") {
            end_of("\n", 0).or(Some(rest.len()))
        } else if matches!(&rest[..word], "r" | "br") && rest[quote..].starts_with('"') {
            end_of(&format!("\"{}", &rest[word..quote]), quote + 1)
        } else if first == '"' || rest.starts_with("'\\") {
            let mut escaped = true;
            let end = rest.find(|c| {
                let is_end = c == first && !escaped;
                escaped = c == '\\' && !escaped;
                is_end
            });
            end.map(|end| end + 1)
        } else if first == '\'' && rest.chars().nth(2) == Some('\'') {
            end_of("'", 1)
        } else {
            None
        };
        let symbol = first.len_utf8() + usize::from(rest.starts_with("::"));
        let (token, after) = rest.split_at(dropped.unwrap_or(word.max(symbol)));
        tokens.extend(dropped.is_none().then_some(token));
        rest = after.trim_start();
    }
    tokens
}

fn is_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// Takes one item, field or statement with its attributes.
fn take_item<'a, 'b>(tokens: &mut &'a [&'b str]) -> &'a [&'b str] {
    let mut depth = 0;
    let last = tokens.iter().position(|&token| {
        depth += i32::from(matches!(token, "{" | "(" | "["));
        depth -= i32::from(matches!(token, "}" | ")" | "]"));
        depth <= 0 && matches!(token, "}" | ";" | ",")
    });
    let item;
    (item, *tokens) = tokens.split_at(last.map_or(tokens.len(), |last| last + 1));
    item
}

/// Takes a path or a tree of paths, such as `a::{b, c::d as e}`. Returns each with the name it binds.
fn take_paths(mut path: Segments, tokens: &mut &[&str]) -> Vec<(Segments, Option<String>)> {
    let mut paths = Vec::new();
    if take(tokens, "{") {
        while !take(tokens, "}") {
            paths.extend(take_paths(path.clone(), tokens));
            take(tokens, ",");
        }
    } else if let Some(&segment) = tokens.split_off_first() {
        path.extend((segment != "self" || path.is_empty()).then(|| segment.to_owned()));
        if take(tokens, "::") {
            return take_paths(path, tokens);
        }
        let alias = take(tokens, "as").then(|| tokens.split_off_first());
        let name = alias.flatten().map(|&alias| alias.to_owned());
        paths.push((path.clone(), name.or(path.pop())));
    }
    paths
}

fn take(tokens: &mut &[&str], expected: &str) -> bool {
    tokens.first() == Some(&expected) && tokens.split_off_first().is_some()
}

/// Describes each circle, with one line for each import that ties it.
fn find_circles(imports: &Imports) -> Vec<String> {
    let mut reachable = BTreeMap::<&PathBuf, BTreeSet<&PathBuf>>::new();
    for (from, to) in imports.keys() {
        let mut gained = reachable.entry(to).or_default().clone();
        gained.insert(to);
        reachable.entry(from).or_default();
        for (&file, reached) in &mut reachable {
            if file == from || reached.contains(from) {
                reached.extend(&gained);
            }
        }
    }
    // The files of one circle all reach the same files.
    let mut circles = BTreeMap::<_, Vec<String>>::new();
    for ((from, to), names) in imports {
        if reachable[to].contains(from) {
            let line = format!("{} -> {}: {names:?}", from.display(), to.display());
            circles.entry(&reachable[to]).or_default().push(line);
        }
    }
    circles.values().map(|lines| lines.join("\n")).collect()
}

/// Returns the root files of the libraries and binaries of all members of the workspace.
fn find_crate_roots(workspace: &Path) -> Vec<PathBuf> {
    let manifest = fs::read_to_string(workspace.join("Cargo.toml")).expect("the manifest");
    let (_, members) = manifest.split_once("\nmembers = [").expect("the members");
    let (members, _) = members.split_once(']').expect("the end of the members");
    let mut roots = Vec::new();
    for member in members.split('"').skip(1).step_by(2) {
        let src = Path::new(member).join("src");
        roots.extend([src.join("lib.rs"), src.join("main.rs")]);
        let binaries = fs::read_dir(workspace.join(&src).join("bin"));
        for binary in binaries.into_iter().flatten().flatten() {
            let path = src.join("bin").join(binary.file_name());
            roots.extend([path.join("main.rs"), path]);
        }
    }
    roots.retain(|root| workspace.join(root).is_file());
    roots
}

#[test]
fn no_source_files_import_each_other_in_a_circle() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let read = |file: &Path| fs::read_to_string(workspace.join(file)).ok();
    let roots = find_crate_roots(&workspace);
    let crates = roots.iter().map(|root| Crate::read(root, &read));
    let imports: Imports = crates.flat_map(|krate| krate.imports()).collect();
    assert!(imports.len() > 1000, "only {} imports", imports.len());
    let circles = find_circles(&imports);
    assert!(circles.is_empty(), "circles:\n\n{}", circles.join("\n\n"));
}

#[test]
fn folders_of_a_node_form_layers() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let read = |file: &Path| fs::read_to_string(workspace.join(file)).ok();
    let folder = |file: &Path| {
        let first = file
            .strip_prefix("server/cluster/src/node")
            .ok()?
            .iter()
            .next()?;
        (first != "mod.rs").then(|| PathBuf::from(first))
    };
    let mut imports = Imports::new();
    for ((from, to), names) in Crate::read(Path::new("server/cluster/src/lib.rs"), &read).imports()
    {
        if let Some(pair) = folder(&from)
            .zip(folder(&to))
            .filter(|(from, to)| from != to)
        {
            imports.entry(pair).or_default().extend(names);
        }
    }
    assert!(imports.len() > 50, "only {} imports", imports.len());
    let circles = find_circles(&imports);
    assert!(circles.is_empty(), "circles:\n\n{}", circles.join("\n\n"));
}

#[test]
fn finds_a_circle_through_a_re_export_and_ignores_tests_and_relatives() {
    let files = BTreeMap::from([
        ("lib.rs", "mod a; mod b; mod c; pub use b::Inner as Public;"),
        ("a.rs", "use crate::{c::{self, C}, Public}; use std::fs;"),
        ("b/mod.rs", "mod inner; pub use self::inner::Inner;"),
        ("b/inner.rs", "use super::B; fn f() { crate::a::run('\"') }"),
        ("c.rs", "#[cfg(test)] mod t { use crate::a; } // crate::a"),
    ]);
    let read = |file: &Path| files.get(file.to_str()?).map(|&source| source.to_owned());
    let imports = Crate::read(Path::new("lib.rs"), &read).imports();
    let circle = "a.rs -> b/inner.rs: {\"Public\"}\nb/inner.rs -> a.rs: {\"run\"}";
    assert_eq!(find_circles(&imports), [circle]);
}
