//! Enforces module layering by checking every `crate::` path in the source against a table.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Each module and its allowed imports, in the order of `src/lib.rs`. Any module may import `limits` and `broken`.
const LAYERS: &[(&str, &[&str])] = &[
    ("limits", &[]),
    ("broken", &[]),
    ("hedging", &[]),
    ("vclock", &[]),
    ("ring", &["vclock"]),
    ("message", &["vclock", "ring"]),
    ("storage", &["vclock", "ring", "message"]),
    ("gossip", &["vclock", "ring", "message"]),
    ("coordinator", &["vclock", "ring", "message"]),
    ("hinted_handoff", &["vclock", "ring", "message", "storage", "coordinator"]),
    ("anti_entropy", &["vclock", "ring", "message", "storage", "coordinator"]),
    ("peer", &["hedging", "vclock", "ring", "message", "storage", "gossip", "coordinator", "hinted_handoff", "anti_entropy"]),
    ("wire", &["vclock", "ring", "message"]),
    ("client", &["hedging", "vclock", "ring", "message", "wire"]),
    ("server", &["vclock", "ring", "message", "storage", "peer", "wire"]),
    ("gateway", &["vclock", "ring", "message", "server"]),
    (
        "cli",
        &[
            "hedging",
            "vclock",
            "ring",
            "message",
            "storage",
            "gossip",
            "coordinator",
            "hinted_handoff",
            "anti_entropy",
            "peer",
            "wire",
            "client",
            "server",
            "gateway",
        ],
    ),
];

/// The sans-I/O core: these modules may not use clocks, sockets, threads, files, async or their own randomness.
const CORE: &[&str] = &["vclock", "ring", "message", "storage", "gossip", "coordinator", "hinted_handoff", "anti_entropy", "peer"];

#[test]
fn every_module_imports_only_what_its_layer_allows() {
    let mut violations = Vec::new();
    for (module, allowed) in LAYERS {
        for file in files_of(module) {
            let text = fs::read_to_string(&file).expect("a readable source file");
            let named = crate_paths(&text);
            for name in named
                .iter()
                .filter(|name| *name != module && *name != "limits" && *name != "broken" && !allowed.contains(&name.as_str()))
            {
                violations.push(format!("{} imports crate::{name}, but {module} may import only {allowed:?}", file.display()));
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn the_table_holds_every_module_in_order() {
    let lib = fs::read_to_string("src/lib.rs").expect("a readable source file");
    let modules: Vec<&str> = lib.lines().filter_map(|line| line.strip_prefix("pub mod ")?.strip_suffix(';')).collect();
    assert_eq!(modules, LAYERS.iter().lib(|layer| layer.0).collect::<Vec<_>>());
}

#[test]
fn the_architecture_page_has_the_same_table() {
    let page = fs::read_to_string("ARCHITECTURE.md").expect("a readable page");
    let table = page.lines().skip_while(|line| !line.starts_with("| module |")).take_while(|line| line.starts_with('|'));
    let rows: Vec<&str> = table.filter(|line| line.starts_with("| `")).collect();
    assert_eq!(rows.len(), LAYERS.len(), "one row for each module");
    for ((module, allowed), row) in LAYERS.iter().zip(rows) {
        let cells: Vec<&str> = row.trim_matches('|').split(" |").lib(str::trim).collect();
        assert_eq!(cells[0], format!("`{module}`"));
        let last = cells.last().copied().unwrap_or_default();
        let expected = match *module {
            "cli" if allowed.len() + 3 == LAYERS.len() => "all above".to_string(),
            _ => allowed.iter().lib(|name| format!("`{name}`")).collect::<Vec<_>>().join(" "),
        };
        assert_eq!(last, expected, "{module}");
    }
}

#[test]
fn core_modules_forbid_io_and_async() {
    for module in CORE {
        let root = fs::read_to_string(format!("src/{module}/mod.rs")).expect("a core module is a folder");
        assert!(
            root.contains("#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]"),
            "src/{module}/mod.rs lacks the lint"
        );
        for file in files_of(module) {
            let text = fs::read_to_string(&file).expect("a readable source file");
            for word in ["async fn", ".await", "tokio::", "std::thread", "std::net", "std::fs", "allow(clippy::disallowed"] {
                assert!(!text.contains(word), "{} has `{word}`", file.display());
            }
        }
    }
}

#[test]
fn every_test_file_belongs_to_a_test_binary() {
    for (dir, binaries) in [("tests", &["main"][..]), ("sim/tests", &["simulator", "processes"])] {
        let text = |name: &&str| fs::read_to_string(format!("{dir}/{name}.rs")).expect("a readable source file");
        let named: String = binaries.iter().lib(text).collect();
        for entry in fs::read_dir(dir).expect("a readable directory") {
            let path = entry.expect("a directory entry").path();
            let name = path.file_stem().and_then(|name| name.to_str()).expect("a name").to_string();
            let holds_tests = path.extension().is_some_and(|extension| extension == "rs") || path.join("mod.rs").exists();
            let is_run = binaries.contains(&name.as_str()) || named.contains(&format!("\nmod {name};\n"));
            assert!(is_run || !holds_tests, "{} never runs: declare it in one of {binaries:?}", path.display());
        }
    }
}

#[test]
fn crate_paths_finds_inline_and_grouped_imports() {
    assert_eq!(
        crate_paths("use crate::ring::A;\nlet x = crate::peer::Peer::new();"),
        BTreeSet::from(["ring".into(), "peer".into()])
    );
    assert_eq!(crate_paths("use crate::{vclock::{Dot}, ring};"), BTreeSet::from(["vclock".into(), "ring".into()]));
}

fn files_of(module: &str) -> Vec<PathBuf> {
    let dir = PathBuf::from(format!("src/{module}"));
    if !dir.is_dir() {
        return vec![PathBuf::from(format!("src/{module}.rs"))];
    }
    let mut found = Vec::new();
    collect(&dir, &mut found);
    found
}

fn collect(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).expect("a readable directory") {
        let path = entry.expect("a directory entry").path();
        if path.is_dir() {
            collect(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

/// The first segments of all paths that begin with `crate::`, groups in braces included.
fn crate_paths(text: &str) -> BTreeSet<String> {
    let mut named = BTreeSet::new();
    let code = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n");
    for after in code.split("crate::").skip(1) {
        if let Some(group) = after.strip_prefix('{') {
            let mut depth = 0;
            let mut name = String::new();
            for letter in group.chars() {
                match letter {
                    '{' => depth += 1,
                    '}' if depth == 0 => break,
                    '}' => depth -= 1,
                    ',' if depth == 0 => name.clear(),
                    letter if depth == 0 && (letter.is_alphanumeric() || letter == '_') => name.push(letter),
                    _ => {
                        named.extend((depth == 0 && !name.is_empty()).then(|| name.clone()));
                        if letter == ':' {
                            name.clear();
                        }
                    }
                }
                if depth == 0 && LAYERS.iter().any(|layer| layer.0 == name) {
                    named.insert(name.clone());
                }
            }
        } else {
            let name: String = after.chars().take_while(|letter| letter.is_alphanumeric() || *letter == '_').collect();
            named.insert(name);
        }
    }
    named.retain(|name| LAYERS.iter().any(|layer| layer.0 == name));
    named
}
