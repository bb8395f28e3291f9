//! Checks the sources against the structure that the documentation describes.
//!
//! The checks read the sources as text, and rely on rustfmt's layout.
#![cfg(test)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

type Names = BTreeSet<String>;

/// The one module that may be in a cycle. Its types prove that CPU features are present: their
/// methods call the kernels, and the kernels take them as proof for batches.
const INHERENT_CYCLE: &str = "crypto::kernel::vector";

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns the text of each file in a package's `src`, by module path.
fn sources(package: &Path) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    let mut dirs = vec![(package.join("src"), String::new())];
    while let Some((dir, prefix)) = dirs.pop() {
        for entry in fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            let module = format!("{prefix}{}", path.file_stem().unwrap().display());
            if path.is_dir() {
                dirs.push((path, module + "::"));
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                found.insert(module, fs::read_to_string(path).unwrap());
            }
        }
    }
    found
}

/// Returns the sources without tests, comments and the crate root.
fn code(package: &Path) -> BTreeMap<String, String> {
    let mut code = sources(package);
    code.retain(|module, _| !matches!(&**module, "lib" | "main") && !module.contains("::test"));
    for text in code.values_mut() {
        let lines = text.lines().take_while(|line| *line != "mod tests {");
        *text = lines.flat_map(|line| [line.split("//").next().unwrap(), "\n"]).collect();
    }
    code
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Returns the paths in `text` that start with `crate` or `super`, relative to the crate root.
fn paths<'a>(module: &'a str, text: &'a str) -> Vec<Vec<&'a str>> {
    let mut found = Vec::new();
    for (at, _) in text.match_indices("crate::").chain(text.match_indices("super::")) {
        if text[..at].ends_with(':') {
            continue;
        }
        let (mut path, mut groups) = (module.split("::").collect::<Vec<_>>(), Vec::new());
        for token in text[at..].split_inclusive(|c| !is_word(c)) {
            match token.trim_end_matches(|c| !is_word(c)) {
                "" => {}
                "crate" => path.clear(),
                "super" => path.truncate(path.len() - 1),
                name => path.push(name),
            }
            if token.ends_with('{') {
                groups.push(path.len());
            } else if !token.ends_with(':') {
                found.push(path.clone());
                groups.pop_if(|_| token.ends_with('}'));
                let Some(&len) = groups.last() else { break };
                path.truncate(len);
            }
        }
    }
    found
}

/// Returns, for each module, the siblings that it or its descendants import.
fn imports(package: &Path) -> BTreeMap<String, Names> {
    let code = code(package);
    let lib = sources(package).remove("lib").unwrap_or_default();
    // The library names each module that it uses, which keeps its table exact. The other crates use their re-exports.
    let exporter = |name: &str| {
        let mut exports = lib.split("\npub use ").skip(1).filter_map(|it| it.split(';').next());
        let found = exports.find(|it| it.split(|c| !is_word(c)).any(|word| word == name));
        found?.split("::").next().filter(|it| package != root() && code.contains_key(*it))
    };
    let mut graph: BTreeMap<_, _> = code.keys().map(|name| (name.clone(), Names::new())).collect();
    for (module, text) in &code {
        let own: Vec<_> = module.split("::").collect();
        for path in paths(module, text) {
            let Some(fork) = own.iter().zip(&path).position(|(a, b)| a != b) else { continue };
            let used = path[..=fork].join("::");
            if code.contains_key(&used) {
                graph.entry(own[..=fork].join("::")).or_default().insert(used);
            } else if let Some(from) = exporter(&used).filter(|from| *from != own[0]) {
                graph.entry(own[0].to_owned()).or_default().insert(from.to_owned());
            } else {
                let is_named = fork > 0 || package != root();
                assert!(is_named, "{module} imports {used} through the crate root");
            }
        }
    }
    graph
}

/// Returns the cells of the table that starts with `header`, row by row.
fn table<'a>(text: &'a str, header: &str) -> Vec<Vec<&'a str>> {
    let rows = text.split_once(header).unwrap().1.lines().skip(2);
    rows.take_while(|row| row.contains('|')).map(|row| row.split('|').skip(1).collect()).collect()
}

/// Returns the names in backticks, up to a remark in parentheses.
fn names(cell: &str) -> Names {
    cell.split('(').next().unwrap().split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

#[test]
fn the_module_table_matches_the_imports() {
    let design = fs::read_to_string(root().join("docs/design.md")).unwrap();
    let (imports, mut earlier) = (imports(root()), Names::new());
    for row in table(&design, "| module | purpose | uses |") {
        let (module, uses) = (names(row[0]).pop_first().unwrap(), names(row[2]));
        assert_eq!(imports.get(&module), Some(&uses), "the imports of {module}");
        assert!(uses.is_subset(&earlier), "{module} uses a module that is listed after it");
        earlier.insert(module);
    }
    assert_eq!(earlier, imports.into_keys().filter(|module| !module.contains("::")).collect());
}

#[test]
fn no_current_module_imports_the_readers_of_old_formats() {
    for (module, uses) in imports(root()) {
        assert!(module == "fuzzing" || !uses.contains("upgrade"), "{module} imports upgrade");
    }
}

#[test]
fn sibling_modules_form_no_cycles() {
    assert_no_cycles(root());
    let crates = fs::read_dir(root().join("crates")).unwrap();
    crates.for_each(|package| assert_no_cycles(&package.unwrap().path()));
}

fn assert_no_cycles(package: &Path) {
    let imports = imports(package);
    for start in imports.keys() {
        let (mut seen, mut routes) = (BTreeSet::new(), vec![(start, start.clone())]);
        while let Some((module, route)) = routes.pop() {
            for next in imports[module].iter().filter(|next| *next != INHERENT_CYCLE) {
                assert_ne!(next, start, "cycle in {package:?}: {route} -> {next}");
                if seen.insert(next) {
                    routes.push((next, format!("{route} -> {next}")));
                }
            }
        }
    }
}

#[test]
fn the_inventory_of_unsafe_code_is_exact() {
    let mut sources = sources(root());
    let rows = table(&sources["lib"], "| Module | Use | Reason |");
    let listed: Names = rows.iter().flat_map(|row| names(row[0])).collect();
    sources.retain(|_, text| text.contains("unsafe_code"));
    assert_eq!(listed, sources.into_keys().collect());
}

#[test]
fn public_type_names_are_unique() {
    let mut seen = BTreeMap::new();
    // That file takes the place of another, so no build has both.
    for (module, text) in code(root()).into_iter().filter(|(module, _)| module != "fs::unsupported")
    {
        for line in text.lines() {
            let words: Vec<_> = line.trim_start().split(|c| !is_word(c)).collect();
            // The name is empty where a macro supplies it.
            if let ["pub", "struct" | "enum" | "trait" | "type", name, ..] = words[..]
                && !name.is_empty()
                // A Swarm file's and a node's never meet in one signature.
                && (name, &*module) != ("Health", "swarm::doctor")
            {
                let other = seen.insert(name.to_owned(), module.clone());
                assert_eq!(other, None, "{name} is also declared in {module}");
            }
        }
    }
}
