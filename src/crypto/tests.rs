//! The set of kernels.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::kernel::Kernel;

/// Think twice before adding one: each needs a review, cases in the self-test and hardware to run on.
const FROZEN: [&str; 6] =
    ["avx2", "avx2-integers", "avx512", "avx512-integers", "avx512f", "portable"];
const SOURCE: &str = include_str!("kernel.rs");

/// Returns the parts of `text` that stand between two `marks`.
fn quoted(text: &str, mark: char) -> impl Iterator<Item = &str> {
    text.split(mark).skip(1).step_by(2)
}

/// Returns the names in one column of the table of kernels.
fn column(index: usize) -> BTreeSet<&'static str> {
    let cells = SOURCE.lines().filter_map(|line| line.strip_prefix("//! |")?.split('|').nth(index));
    cells.flat_map(|cell| quoted(cell, '`')).collect()
}

#[test]
fn the_set_of_kernels_is_frozen() {
    let (name, _) = SOURCE.split_once("fn name(").unwrap().1.split_once("\n    }").unwrap();
    let names = name.lines().filter(|line| line.contains("=>")).flat_map(|arm| quoted(arm, '"'));
    assert_eq!(names.collect::<BTreeSet<_>>(), FROZEN.into());
    assert_eq!(column(0), FROZEN.into());
}

#[test]
fn the_table_of_kernels_names_every_file() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/crypto/kernel");
    let (mut dirs, mut files) = (vec![root.clone()], BTreeSet::new());
    while let Some(dir) = dirs.pop() {
        for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
            let name = path.strip_prefix(&root).unwrap().with_extension("").display().to_string();
            match (&*name, path.is_dir()) {
                ("tests", _) => {}
                (_, true) => dirs.push(path),
                (_, false) => _ = files.insert(name),
            }
        }
    }
    assert_eq!(column(4), files.iter().map(String::as_str).collect());
}

/// Tests of wiping and of known answers loop over these, and would pass if there were none.
#[test]
fn the_available_kernels_are_those_of_the_build() {
    let names: Vec<_> = Kernel::available().map(Kernel::name).collect();
    if cfg!(nodeseal_kernel = "rustcrypto") {
        assert_eq!(names, ["rustcrypto"]);
    } else {
        assert!(names.ends_with(&["portable"]) && names.iter().all(|name| FROZEN.contains(name)));
    }
    assert!(names.contains(&crate::hazmat::kernel()));
    assert_eq!(crate::hazmat::failed_kernel(), None);
}
