//! Checks that the links, anchors and paths in the Markdown pages resolve, and that the pages which the code names exist.
//! Also checks that no numbered list has been wrapped into a paragraph.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
/// Inline code that begins with one of these is a path from the root.
const SOURCE_DIRS: [&str; 8] = ["src/", "tests/", "docs/", "spec/", "sim/", "benches/", "examples/", ".ci/"];

/// The files in the root, and all below [`SOURCE_DIRS`].
static FILES: LazyLock<Vec<PathBuf>> = LazyLock::new(|| {
    let in_root = entries(Path::new(ROOT)).filter(|path| path.is_file());
    in_root.chain(SOURCE_DIRS.iter().flat_map(|dir| files_below(Path::new(ROOT).join(dir)))).collect()
});

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path())
}

fn files_below(path: PathBuf) -> Vec<PathBuf> {
    if !path.is_dir() {
        return vec![path];
    }
    entries(&path).filter(|path| !path.ends_with("target")).flat_map(files_below).collect()
}

fn is_page(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "md")
}

/// Expands braces as a shell does.
fn expand(pattern: &str) -> Vec<String> {
    let parts = pattern.split_once('{').and_then(|(before, rest)| Some((before, rest.split_once('}')?)));
    let Some((before, (choices, after))) = parts else { return vec![pattern.to_string()] };
    choices.split(',').flat_map(|choice| expand(&format!("{before}{choice}{after}"))).collect()
}

/// True if inline code names a file or directory of the repository that does not exist. A path of a module may leave out its start.
fn is_missing_path(code: &str) -> bool {
    if code.contains([' ', '*']) {
        return false;
    }
    if SOURCE_DIRS.iter().any(|dir| code.starts_with(dir)) {
        return !Path::new(ROOT).join(code).exists();
    }

    let is_in_module =
        code.split_once('/').is_some_and(|(first, _)| !first.is_empty() && Path::new(ROOT).join("src").join(first).is_dir());
    let is_source = code.ends_with(".rs") || (is_in_module && code.ends_with('/'));
    is_source && !FILES.iter().flat_map(|file| file.ancestors()).any(|path| path.ends_with(code))
}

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

    let mut broken = Vec::new();
    for line in prose(page) {
        let text: String = line.split('`').step_by(2).collect();
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        broken.extend(links.filter(|link| !link.contains(':') && !resolves(link)).map(String::from));
        broken.extend(line.split('`').skip(1).step_by(2).flat_map(expand).filter(|code| is_missing_path(code)));
    }
    broken
}

/// The pages that a message or a comment names, and that do not exist.
fn missing_pages(text: &str) -> Vec<&str> {
    let words = text.split(|c: char| !c.is_alphanumeric() && !"/._-".contains(c)).map(|word| word.trim_end_matches('.'));
    words.filter(|word| word.ends_with(".md") && is_missing_path(word)).collect()
}

/// The lines in which a list's number follows other text, as happens when a numbered list is wrapped like a paragraph.
fn collapsed_lists(page: &str) -> Vec<&str> {
    let has_inner_number = |line: &&str| {
        let words = line.split_whitespace();
        words.clone().zip(words.skip(1)).any(|(previous, word)| begins_list_item(previous, word))
    };
    prose(page).filter(has_inner_number).collect()
}

/// True if `word` is a number such as `2.` that begins a sentence. The number in "exits with 2." ends one instead.
fn begins_list_item(previous: &str, word: &str) -> bool {
    let Some(digits) = word.strip_suffix('.') else { return false };
    let Ok(number) = digits.trim_end_matches('\\').parse::<u32>() else { return false };

    let follows_sentence = previous.trim_end_matches(['*', ')']).ends_with('.');
    let follows_introduction = number == 1 && previous.ends_with(':');
    follows_sentence || follows_introduction
}

#[test]
fn every_reference_resolves() {
    let pages = Vec::from_iter(FILES.iter().filter(|file| is_page(file)));
    assert!(pages.len() > 35, "found only {} pages", pages.len());
    let mut broken = Vec::new();
    for file in pages {
        let references = broken_references(file, &std::fs::read_to_string(file).unwrap());
        broken.extend(references.iter().map(|reference| format!("{}: {reference}", file.display())));
    }
    assert!(broken.is_empty(), "these do not exist:\n{}", broken.join("\n"));
}

#[test]
fn every_page_that_the_code_names_exists() {
    // This file has examples of missing ones.
    for file in FILES.iter().filter(|file| !is_page(file) && !file.ends_with(file!())) {
        let text = String::from_utf8_lossy(&std::fs::read(file).unwrap()).into_owned();
        assert_eq!(missing_pages(&text), [""; 0], "in {}", file.display());
    }
    assert_eq!(missing_pages("see docs/README.md, `spec/none.md` and docs/none.md."), ["spec/none.md", "docs/none.md"]);
}

#[test]
fn shortened_paths_of_modules_are_checked() {
    let page = "`peer/{mod,none}.rs` `peer/lock/` `peer/none/` `lock/mod.rs` `none.rs` `quarantine/`";
    assert_eq!(broken_references(&Path::new(ROOT).join("page.md"), page), ["peer/none.rs", "peer/none/", "none.rs"]);
}

#[test]
fn broken_references_are_found() {
    let page = "## 1. A `b`, c\n[a](#1-a-b-c) [b](#d) [c](README.md#tour) [d](README.md#none) [e](none.md) [f](https://example.org)\n\
                `src/lib.rs` `src/none.rs` `[g](code.md)`\n```sh\n# d\n[h](block.md)\n```\n";
    assert_eq!(broken_references(&Path::new(ROOT).join("page.md"), page), ["#d", "README.md#none", "none.md", "src/none.rs"]);
}

#[test]
fn no_paragraph_has_a_list_number_inside() {
    for file in FILES.iter().filter(|file| is_page(file)) {
        let page = std::fs::read_to_string(file).unwrap();
        assert_eq!(collapsed_lists(&page), [""; 0], "in {}", file.display());
    }
}

#[test]
fn collapsed_lists_are_found() {
    for line in ["1. **Parse.** Read it (`a`). 2. **Lock.**", "Do this: 1. Stop.", "**Stop.** 2\\. Start.", "Stop it. 3."] {
        assert_eq!(collapsed_lists(line), [line]);
    }

    let page = "## 1. Steps\n1. Stop.\n2. It exits with 4. 0.5.0 does not.\n```text\nStop. 2. Start.\n```\n";
    assert_eq!(collapsed_lists(page), [""; 0]);
}
