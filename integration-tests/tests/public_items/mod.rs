//! The public items of the libraries, against those of the last release (`just public-items`).
//!
//! `released.txt` lists each item with its signature. An item may not go or change, and an exhaustive type may not gain
//! a variant or a field. A release records its items with `TRANDB_RECORD=1 just public-items`.
//!
//! The list does not show a new required method of a trait, or a new private field. It also confuses types of one
//! name in different modules, except in their own lines. `just semver` has none of these gaps.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    path::Path,
};

use trandb_processes::profile_dir;

/// The promised crates, and the promised part of the server. The script `rustdoc` beside this file names the same crates.
const PROMISED: &[&str] = &[
    "trandb_checker",
    "trandb_client",
    "trandb_common",
    "trandb_server::TestServer",
    "trandb_server::testing",
    "trandb_testcontainers",
    "trandb_verify",
];

/// Traits that the compiler implements, and that are no promise.
const INCIDENTAL: &[&str] = &[
    "Freeze",
    "RefUnwindSafe",
    "StructuralPartialEq",
    "UnsafeUnpin",
    "UnwindSafe",
];

/// Signatures. That of a variant or a field has the signature of its type beside it.
type Items = BTreeMap<String, Option<String>>;

#[test]
#[ignore = "needs the output of rustdoc: just public-items"]
fn released_items_remain() {
    let present: Items = PROMISED.iter().flat_map(|path| items_below(path)).collect();
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/public_items/released.txt");
    if env::var_os("TRANDB_RECORD").is_some() {
        let lines: Vec<&str> = present.keys().map(String::as_str).collect();
        fs::write(&file, lines.join("\n") + "\n").expect("a writable file");
    }
    let released = fs::read_to_string(file).expect("the list");
    let released: BTreeSet<&str> = released.lines().collect();
    assert!(released.len() > 1_000, "only {} items", released.len());
    let breaks = find_breaks(&released, &present);
    assert!(
        breaks.is_empty(),
        "\n  {}\n\nKeep the released items, and add new ones beside them. If a change breaks no program, and \
         `just semver` agrees, edit its line in released.txt.\n",
        breaks.join("\n  ")
    );
    println!("all {} released items remain", released.len());
}

fn find_breaks(released: &BTreeSet<&str>, present: &Items) -> Vec<String> {
    let gone = released.iter().filter(|item| !present.contains_key(**item));
    let is_closed = |owner: &str| released.contains(owner) && !owner.contains("#[non_exhaustive]");
    let added = present.iter().filter(|(item, owner)| {
        !released.contains(item.as_str()) && owner.as_deref().is_some_and(is_closed)
    });
    gone.map(|item| format!("gone or changed: {item}"))
        .chain(added.map(|(item, _)| format!("added to an exhaustive type: {item}")))
        .collect()
}

/// Reads the items of a crate, or those of its items whose path begins with `path`.
fn items_below(path: &str) -> Items {
    let name = path.split("::").next().expect("a crate");
    let json = profile_dir().join(format!("../public-items/doc/{name}.json"));
    let api = public_api::Builder::from_rustdoc_json(&json)
        .omit_blanket_impls(true)
        .include_function_parameter_names(false)
        .build()
        .unwrap_or_else(|error| {
            panic!(
                "{}: {error}; a newer Rust may need a newer `public-api`",
                json.display()
            )
        });
    // A re-exported item appears under each of its paths, always with the same id.
    let mut lines: BTreeMap<u32, Vec<String>> = BTreeMap::new();
    for item in api.items() {
        lines.entry(item.id().0).or_default().push(item.to_string());
    }
    let mut items = Items::new();
    for item in api.items() {
        let line = item.to_string();
        let parent = item.parent_id().and_then(|id| lines.get(&id.0)?.first());
        // The methods of a trait's implementation follow from the trait.
        let follows_from_trait = line.contains("pub fn ")
            && parent.is_some_and(|it| is_impl(it) && it.contains(" for "));
        let is_incidental = is_impl(&line)
            && INCIDENTAL
                .iter()
                .any(|name| line.contains(&format!("::{name} for ")));
        let is_promised = path == name || subject(&line).starts_with(path);
        if is_promised && !follows_from_trait && !is_incidental {
            let is_member = line.contains(&format!("pub {name}::"));
            let owner = parent.filter(|_| is_member).map(|it| signature(it));
            items.insert(signature(&line), owner);
        }
    }
    assert!(!items.is_empty(), "{path} has no items");
    items
}

/// Returns the rest of the line from the path of its item on. For an implementation, that is the path of its type.
fn subject(line: &str) -> &str {
    let line = line
        .rsplit_once(" for ")
        .map_or(line, |(_, subject)| subject);
    line.find("trandb_").map_or("", |start| &line[start..])
}

fn is_impl(line: &str) -> bool {
    line.starts_with("impl") || line.starts_with("unsafe impl")
}

/// Drops what may change without a break: a deprecation, and the modules in which other types are defined. Only the
/// item itself keeps its path.
fn signature(line: &str) -> String {
    let line = line.replace("#[deprecated] ", "");
    let is_in_path = |c: char| c.is_alphanumeric() || "_:".contains(c);
    let mut is_before_own_path = !is_impl(&line);
    let mut signature = String::new();
    for word in line.split_inclusive(|c| !is_in_path(c)) {
        let (first, last) = (word.split_once("::"), word.rsplit_once("::"));
        match first.zip(last) {
            Some(((name, _), (_, last))) if name.starts_with("trandb_") && !is_before_own_path => {
                signature.extend([name, "::", last]);
            }
            Some(((name, _), _)) if name.starts_with("trandb_") => {
                is_before_own_path = false;
                signature.push_str(word);
            }
            Some((_, (_, last))) if word.starts_with(char::is_lowercase) => {
                signature.push_str(last);
            }
            _ => signature.push_str(word),
        }
    }
    signature
}

#[test]
fn signatures_keep_only_their_own_path() {
    assert_eq!(
        signature(
            "pub fn trandb_client::a::B::f(core::option::Option<trandb_common::key::Key>) -> Self::Item"
        ),
        "pub fn trandb_client::a::B::f(Option<trandb_common::Key>) -> Self::Item"
    );
    assert_eq!(
        signature("impl core::marker::Send for trandb_client::a::B"),
        "impl Send for trandb_client::B"
    );
}

#[test]
fn only_additions_to_open_types_are_no_break() {
    let (closed, open) = ("pub enum a::Closed", "#[non_exhaustive] pub enum a::Open");
    let released = BTreeSet::from([closed, open, "pub a::Closed::Old", "pub fn a::f(u8)"]);
    let present = [
        (closed, None),
        (open, None),
        ("pub a::Closed::Old", Some(closed)),
        ("pub a::Closed::New", Some(closed)),
        ("pub a::Open::New", Some(open)),
        ("pub fn a::f(u16)", None),
        ("pub enum a::Unreleased", None),
        ("pub a::Unreleased::New", Some("pub enum a::Unreleased")),
    ];
    let present = present.map(|(item, owner)| (item.to_owned(), owner.map(str::to_owned)));
    assert_eq!(
        find_breaks(&released, &present.into()),
        [
            "gone or changed: pub fn a::f(u8)",
            "added to an exhaustive type: pub a::Closed::New"
        ]
    );
}
