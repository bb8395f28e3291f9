//! Checks that the tests which the documents name exist, and that the sources follow the project's rules.
//!
//! `docs/book/check` checks the links, and the documents' examples are doctests.

use std::fs;
use std::path::{Path, PathBuf};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// Returns the files below `dir` that have this extension, but for what builds leave.
fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let (path, name) = (entry.path(), entry.file_name().into_string().unwrap_or_default());
        if name.starts_with('.') || name == "target" || path.join("CACHEDIR.TAG").exists() {
            continue;
        }
        if entry.file_type().unwrap().is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|one| one == extension) {
            found.push(path);
        }
    }
    found
}

/// Returns all Rust below these directories.
fn sources(dirs: &[&str]) -> String {
    let paths = dirs.iter().flat_map(|dir| files(&Path::new(ROOT).join(dir), "rs"));
    paths.map(|path| fs::read_to_string(path).unwrap()).collect()
}

/// Returns the code spans of a page that name a test, or a file of tests, which does not exist.
fn missing<'a>(page: &'a str, sources: &str, paths: &[PathBuf]) -> Vec<&'a str> {
    let prose = page.split("```").step_by(2);
    let spans = prose.flat_map(|prose| prose.split('`').skip(1).step_by(2));
    let consists_of = |span: &str, marks: &str| {
        span.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || marks.contains(c))
    };
    let is_missing = |span: &&str| {
        let name = span.rsplit("::").next().unwrap();
        // Tests are named by sentences. Shorter names are also those of options and system calls.
        if consists_of(span, "_:") && name.matches('_').count() >= 3 {
            let is_metric = name.starts_with("nodeseal_");
            let declared = if is_metric { format!("\"{name}\"") } else { format!("fn {name}(") };
            return !sources.contains(&declared);
        }
        let is_file = consists_of(span, "_-./") && span.contains("tests") && span.ends_with(".rs");
        is_file && !paths.iter().any(|path| path.ends_with(span))
    };
    spans.filter(is_missing).collect()
}

#[test]
fn every_test_that_a_page_names_exists() {
    let (sources, paths) = (sources(&["."]), files(Path::new(ROOT), "rs"));
    let sample = "`every_test_that_a_page_names_exists`, `no_test_has_this_name`, `tests/none.rs`";
    assert_eq!(missing(sample, &sources, &paths), ["no_test_has_this_name", "tests/none.rs"]);
    let mut found = Vec::new();
    for path in files(Path::new(ROOT), "md") {
        // It names what earlier releases had.
        if !path.ends_with("CHANGELOG.md") {
            let page = fs::read_to_string(&path).unwrap();
            let missing = missing(&page, &sources, &paths).into_iter();
            found.extend(missing.map(|name| format!("{}: {name}", path.display())));
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

/// The predicates of every `cfg` in `source`: the text in its parentheses, of `cfg_attr` the first part.
fn predicates(source: &str) -> Vec<&str> {
    let starts = ["cfg(", "cfg!(", "cfg_attr("];
    let found = starts.iter().flat_map(|start| source.match_indices(start));
    let predicate = |(at, start): (usize, &str)| {
        let rest = &source[at + start.len()..];
        let mut depth = 0;
        let end = rest.find(|c| match c {
            '(' => {
                depth += 1;
                false
            }
            ')' if depth > 0 => {
                depth -= 1;
                false
            }
            ')' => true,
            ',' => depth == 0 && start == "cfg_attr(",
            _ => false,
        });
        &rest[..end.unwrap()]
    };
    found.map(predicate).collect()
}

/// The names in a predicate that are set from outside, but for those of the compiler and of cargo.
fn plain_names(predicate: &str) -> Vec<&str> {
    const KNOWN: [&str; 14] = [
        "all",
        "any",
        "debug_assertions",
        "docsrs",
        "doctest",
        "feature",
        "miri",
        "not",
        "target_arch",
        "target_endian",
        "target_os",
        "test",
        "unix",
        "windows",
    ];
    // Every other part is a text in quotes.
    let outside = predicate.split('"').step_by(2);
    let words = outside.flat_map(|part| part.split(|c: char| !c.is_alphanumeric() && c != '_'));
    let named = |word: &&str| !word.is_empty() && !KNOWN.contains(word);
    words.filter(named).filter(|word| !word.starts_with("nodeseal_")).collect()
}

/// `RUSTFLAGS` reach every crate of a build: a name that others may use as well must change nothing here.
#[test]
fn every_cfg_of_the_sources_is_the_compilers_or_bears_the_crates_name() {
    assert_eq!(plain_names(r#"all(unsealed, not(feature = "x"))"#), ["unsealed"]);
    assert_eq!(predicates("#[cfg_attr(a, path = \"(\")] cfg!(all(b, c))"), ["all(b, c)", "a"]);
    let all = sources(&["src", "crates/nodeseal-cli/src"]);
    let found = predicates(&all);
    assert!(found.contains(&"test"), "the search finds what is there");
    let plain: Vec<&str> = found.into_iter().flat_map(plain_names).collect();
    assert!(plain.is_empty(), "{plain:?}");
}

/// `.ci/full` selects ignored tests by their reasons, so a test with another kind of reason would run nowhere.
#[test]
fn every_ignored_test_says_where_it_runs() {
    let all = sources(&["."]);
    let attributes = all.lines().filter_map(|line| line.trim().strip_prefix("#[ignore"));
    for reason in attributes {
        let kinds = ["needs ", "slow: ", "nemesis: ", "by hand: ", "writes target/golden"];
        assert!(kinds.iter().any(|kind| reason.starts_with(&format!(" = \"{kind}"))), "{reason}");
    }
}
