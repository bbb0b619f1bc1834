//! Checks that the relative links, anchors and source paths in the Markdown pages resolve.

use std::path::{Path, PathBuf};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
/// Inline code that begins with one of these is a path from the root.
const SOURCE_DIRS: [&str; 6] = ["src/", "tests/", "docs/", "sim/", "benches/", "examples/"];

/// The lines outside of code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    page.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// The anchor that GitHub gives to a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim_start_matches('#').trim().chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

/// The links and paths that do not resolve in `page`, which is the text of `file`.
fn broken_references(file: &Path, page: &str) -> Vec<String> {
    let resolves = |link: &str| {
        let (path, fragment) = link.split_once('#').unwrap_or((link, ""));
        let target = file.with_file_name(path);
        let has_anchor = |page: &str| prose(page).any(|line| line.starts_with('#') && anchor(line) == fragment);
        match (path, fragment) {
            ("", _) => has_anchor(page),
            (_, "") => target.exists(),
            _ => std::fs::read_to_string(target).is_ok_and(|page| has_anchor(&page)),
        }
    };
    let is_path = |code: &&str| SOURCE_DIRS.iter().any(|dir| code.starts_with(dir)) && !code.contains([' ', '{', '*']);
    let mut broken = Vec::new();
    for line in prose(page) {
        let text: String = line.split('`').step_by(2).collect();
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        broken.extend(links.filter(|link| !link.contains(':') && !resolves(link)).map(String::from));
        let paths = line.split('`').skip(1).step_by(2).filter(is_path);
        broken.extend(paths.filter(|path| !Path::new(ROOT).join(path).exists()).map(String::from));
    }
    broken
}

/// The Markdown files in `dir`, and in those of its subdirectories that belong to the manual.
fn pages_in(dir: &Path) -> Vec<PathBuf> {
    let manual = Path::new(ROOT).join("docs");
    let mut pages = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && path.starts_with(&manual) {
            pages.extend(pages_in(&path));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            pages.push(path);
        }
    }
    pages
}

#[test]
fn every_reference_resolves() {
    let pages = pages_in(Path::new(ROOT));
    assert!(pages.len() > 35, "found only {} pages", pages.len());
    let mut broken = Vec::new();
    for file in &pages {
        let references = broken_references(file, &std::fs::read_to_string(file).unwrap());
        broken.extend(references.iter().map(|reference| format!("{}: {reference}", file.display())));
    }
    assert!(broken.is_empty(), "these do not exist:\n{}", broken.join("\n"));
}

#[test]
fn broken_references_are_found() {
    let page = "## 1. A `b`, c\n[a](#1-a-b-c) [b](#d) [c](README.md#tour) [d](README.md#none) [e](none.md) [f](https://example.org)\n\
                `src/lib.rs` `src/none.rs` `[g](code.md)`\n```sh\n# d\n[h](block.md)\n```\n";
    assert_eq!(broken_references(&Path::new(ROOT).join("page.md"), page), ["#d", "README.md#none", "none.md", "src/none.rs"]);
}
