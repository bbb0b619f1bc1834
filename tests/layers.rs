//! Enforces the structure of the source tree: module layers, acyclic subsystems, and the conventions for tests and mutation hooks.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// The modules that every later one may import.
const FOUNDATION: &[&str] = &["limits", "broken", "base"];
const ALL_ABOVE: &[&str] = &["all above"];

/// Each module and its further imports, in the order of `src/lib.rs`.
const LAYERS: &[(&str, &[&str])] = &[
    ("limits", &[]),
    ("broken", &[]),
    ("base", &[]),
    ("hedging", &[]),
    ("abandonment", &[]),
    ("vclock", &[]),
    ("ring", &["vclock"]),
    ("activity", &["ring"]),
    ("membership", &["vclock", "ring", "activity"]),
    ("message", &["vclock", "ring"]),
    ("filter", &["vclock", "message"]),
    ("serial", &["vclock"]),
    ("rdb", &["vclock", "serial"]),
    ("evaluate", &["vclock", "message", "filter", "serial"]),
    ("consensus", &["vclock", "ring", "membership", "message"]),
    ("peer_message", &["membership", "message", "consensus"]),
    ("storage", &["vclock", "ring", "membership", "message", "consensus"]),
    ("gossip", &["vclock", "ring", "message"]),
    ("coordinator", &["vclock", "ring", "message", "evaluate", "consensus", "peer_message"]),
    ("hinted_handoff", &["vclock", "ring", "message", "storage", "coordinator"]),
    ("anti_entropy", &["vclock", "ring", "message", "peer_message", "storage", "coordinator"]),
    (
        "peer",
        &[
            "hedging",
            "abandonment",
            "vclock",
            "ring",
            "membership",
            "message",
            "consensus",
            "peer_message",
            "storage",
            "gossip",
            "coordinator",
            "hinted_handoff",
            "anti_entropy",
        ],
    ),
    ("backend", &["abandonment", "vclock", "message"]),
    ("object", &["ring", "message", "backend"]),
    ("backup", &["vclock", "ring", "membership", "message", "serial", "consensus", "storage"]),
    ("auth", &["membership", "message"]),
    (
        "ops",
        &[
            "abandonment",
            "vclock",
            "ring",
            "activity",
            "message",
            "filter",
            "serial",
            "rdb",
            "evaluate",
            "coordinator",
            "backend",
            "object",
            "auth",
        ],
    ),
    ("system", &["ops"]),
    ("wire", &["vclock", "ring", "activity", "membership", "message", "consensus", "peer_message", "object", "auth"]),
    ("link", &["ring", "message", "consensus", "peer_message", "peer", "wire"]),
    ("transport", &["auth"]),
    (
        "client",
        &[
            "hedging",
            "vclock",
            "ring",
            "membership",
            "message",
            "consensus",
            "object",
            "auth",
            "ops",
            "system",
            "wire",
            "transport",
        ],
    ),
    (
        "server",
        &[
            "abandonment",
            "vclock",
            "ring",
            "activity",
            "membership",
            "message",
            "consensus",
            "storage",
            "peer",
            "object",
            "auth",
            "ops",
            "system",
            "wire",
            "link",
            "transport",
        ],
    ),
    (
        "gateway",
        &[
            "abandonment",
            "vclock",
            "ring",
            "activity",
            "membership",
            "message",
            "object",
            "auth",
            "ops",
            "system",
            "transport",
            "server",
        ],
    ),
    ("cli", ALL_ABOVE),
    ("unstable", ALL_ABOVE),
];

/// The sans-I/O core: these modules may not use clocks, sockets, threads, files, async or their own randomness.
const CORE: &[&str] = &[
    "limits",
    "broken",
    "base",
    "hedging",
    "abandonment",
    "vclock",
    "ring",
    "activity",
    "membership",
    "message",
    "filter",
    "serial",
    "evaluate",
    "consensus",
    "peer_message",
    "storage",
    "gossip",
    "coordinator",
    "hinted_handoff",
    "anti_entropy",
    "peer",
    "auth",
    "wire",
    "link",
];

/// The directories of `ops/redis`, each of which may import the earlier ones and the files beside them.
const REDIS_LAYERS: &[&str] = &["execution", "commands", "table", "script", "sequencer", "session"];

#[test]
fn every_module_imports_only_what_its_layer_allows() {
    let mut violations = Vec::new();
    let production = production_sources(Path::new("src"));
    for (module, _) in LAYERS {
        let allowed = allowed_imports(module);
        for file in files_of(module) {
            let mut named = crate_paths(&fs::read_to_string(&file).expect("a readable source file"));
            // A test may run an operation on the real clock.
            if *module == "ops" && !production.get(&file).is_some_and(|code| crate_paths(code).contains("system")) {
                named.remove("system");
            }
            for name in named.iter().filter(|name| name != module && !allowed.contains(&name.as_str())) {
                violations.push(format!("{} imports crate::{name}, but {module} may import only {allowed:?}", file.display()));
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn the_table_holds_every_module_in_order() {
    let lib = fs::read_to_string("src/lib.rs").expect("a readable source file");
    let declared = lib.lines().filter_map(|line| line.trim_start_matches("pub ").strip_prefix("mod ")?.strip_suffix(';'));
    // These exist only in test builds.
    let unlayered = ["long", "manual"];
    let modules: Vec<&str> = declared.filter(|name| !unlayered.contains(name)).collect();
    assert_eq!(modules, LAYERS.iter().map(|layer| layer.0).collect::<Vec<_>>());
}

#[test]
fn the_architecture_page_has_the_same_table() {
    let page = fs::read_to_string("ARCHITECTURE.md").expect("a readable page");
    let table = page.lines().skip_while(|line| !line.starts_with("| module |")).take_while(|line| line.starts_with('|'));
    let rows: Vec<&str> = table.filter(|line| line.starts_with("| `")).collect();
    assert_eq!(rows.len(), LAYERS.len(), "one row for each module");
    for ((module, allowed), row) in LAYERS.iter().zip(rows) {
        let cells: Vec<&str> = row.trim_matches('|').split(" |").map(str::trim).collect();
        assert_eq!(cells[0], format!("`{module}`"));
        let last = cells.last().copied().unwrap_or_default();
        let quoted = Vec::from_iter(allowed.iter().map(|name| format!("`{name}`")));
        let expected = if *allowed == ALL_ABOVE { ALL_ABOVE.concat() } else { quoted.join(" ") };
        assert_eq!(last, expected, "{module}");
    }
}

#[test]
fn core_modules_forbid_io_and_async() {
    for module in CORE {
        let root = fs::read_to_string(format!("src/{module}/mod.rs")).or_else(|_| fs::read_to_string(format!("src/{module}.rs")));
        assert!(
            root.expect("a readable source file").contains("#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]"),
            "the root of {module} lacks the lint"
        );
        for file in files_of(module) {
            let text = fs::read_to_string(&file).expect("a readable source file").replace(".awaited", "").replace(".awaits", "");
            for word in ["async fn", ".await", "tokio::", "std::thread", "std::net", "std::fs", "allow(clippy::disallowed"] {
                // It only polls its caller's futures, and its tests need a runtime.
                let is_exempt = file.ends_with("base/concurrent.rs") && ["async fn", ".await", "tokio::"].contains(&word);
                assert!(is_exempt || !text.contains(word), "{} has `{word}`", file.display());
            }
        }
    }
}

#[test]
fn the_core_imports_only_the_core() {
    for (module, _) in LAYERS.iter().filter(|(module, _)| CORE.contains(module)) {
        // A frame has the counts of a peer's large objects.
        let outside =
            allowed_imports(module).into_iter().find(|name| !CORE.contains(name) && (*module, *name) != ("wire", "object"));
        assert_eq!(outside, None, "{module} could reach a clock or a socket through it");
    }
}

#[test]
fn operations_are_deterministic() {
    for (file, code) in production_sources(Path::new("src/ops")) {
        let code = code.replace("Operand::", "");
        for word in ["tokio::", "rand::", "crate::system", "Instant", "SystemTime", "HashMap", "HashSet"] {
            assert!(!code.contains(word), "{} has `{word}`; use the backend's `Runtime`, or an ordered map", file.display());
        }
    }
}

#[test]
fn frontends_leave_requests_on_keys_to_the_operations() {
    let frontends = ["src/gateway", "src/cli", "src/client/db"].map(Path::new).into_iter().flat_map(production_sources);
    let streams = production_sources(Path::new("src/server")).into_iter().filter(|(file, _)| file.ends_with("streams.rs"));
    // The load generator reuses the encoded form of its two operations.
    for (file, code) in frontends.chain(streams).filter(|(file, _)| !file.starts_with("src/cli/bench")) {
        let requests =
            ["Put", "Get", "Remove", "Update", "Expire", "List", "Why", "Read", "Write"].map(|kind| format!("Request::{kind}("));
        let calls = ["put", "get", "remove", "update", "expire", "list"].map(|method| format!("client.{method}("));
        for word in requests.iter().chain(&calls).map(String::as_str).chain(["TTL_ABSOLUTE", "sample_path"]) {
            assert!(!code.contains(word), "{} has `{word}`; use `crate::ops`", file.display());
        }
    }
}

#[test]
fn redis_commands_do_not_ask_which_port_they_serve() {
    for (file, code) in production_sources(Path::new("src/ops/redis/commands")) {
        for word in ["workspace()", "is_serial", "Mode::Serial", "db.mode"] {
            assert!(!code.contains(word), "{} has `{word}`; put both forms into a method in `execution/`", file.display());
        }
    }
}

#[test]
fn only_measured_offsets_reach_the_clock_check() {
    // The types ensure that a `CheckedTime` has passed the check, but not that the offset given to the check was measured.
    let callers = ["gossip/clock_skew.rs", "peer/cluster/liveness.rs"];
    for (file, code) in production_sources(Path::new("src")) {
        let is_allowed = !code.contains("CheckedClock::check") || callers.iter().any(|caller| file.ends_with(caller));
        assert!(is_allowed, "{} must ask its peer or backend for the `checked_time`", file.display());
    }
}

#[test]
fn no_real_write_has_an_unchecked_cutoff() {
    // These work on a block's private copy.
    let callers = ["coordinator/cutoff.rs", "draft/life.rs", "transaction/dry_run.rs"];
    for (file, code) in production_sources(Path::new("src/coordinator")) {
        let is_allowed = !code.contains("Cutoff::unchecked") || callers.iter().any(|caller| file.ends_with(caller));
        assert!(is_allowed, "{} must take its cutoff from a `CheckedTime`", file.display());
    }
}

#[test]
fn commands_judge_no_expiry_by_the_clock_of_their_machine() {
    // Each of these files may read the local wall clock once for each of its rows.
    let exceptions = [
        ("src/cli/backup/offline.rs", "the date of a backup"),
        ("src/cli/backup/online.rs", "the date of a backup"),
        ("src/cli/check.rs", "it runs on the peer's machine"),
        ("src/cli/clock.rs", "older peers cannot tell their time"),
        ("src/cli/status.rs", "the days that a certificate has left"),
        ("src/cli/status/render.rs", "the days that a certificate has left"),
        ("src/cli/tls/authority.rs", "certificates precede their cluster"),
        ("src/cli/token.rs", "the date of a token that never expires"),
        ("src/cli/top/render.rs", "the age of a slow command"),
        ("src/cli/point_in_time.rs", "it prints a time"),
        ("src/cli/export/backup.rs", "a duration before now, without a cluster"),
        ("src/client/changes.rs", "a guess at which keys to refresh"),
        ("src/client/changes.rs", "its offset from the peers' clock, which corrects that guess"),
        ("src/ops/partition_copy.rs", "the same guess"),
        ("src/ops/partition_copy.rs", "the same offset"),
    ];

    let sources =
        ["src/cli", "src/client", "src/backup", "src/rdb", "src/ops"].map(Path::new).into_iter().flat_map(production_sources);
    for (file, code) in sources.filter(|(file, _)| !file.starts_with("src/ops/redis") && !file.starts_with("src/ops/s3")) {
        // A version's timestamp has a method of the same name.
        let code = code.replace(".time.wall_ms()", "");
        let readings: usize = ["wall_ms()", "SystemTime::now", "UNIX_EPOCH"].iter().map(|call| code.matches(call).count()).sum();
        let allowed = exceptions.iter().filter(|(name, _)| file == Path::new(name)).count();
        assert!(readings <= allowed, "{} reads the local wall clock; use `RemoteClock`", file.display());
    }
}

#[test]
fn only_the_client_and_the_wire_use_the_types_of_its_arguments() {
    let arguments = ["Get", "Put", "Remove", "Update", "Expire", "PatchBody", "Transaction", "KeyOperation", "Mutation"];

    let production = production_sources(Path::new("src"));
    for module in CORE.iter().chain(&["ops", "object"]).filter(|module| !["message", "wire"].contains(module)) {
        for (file, code) in files_of(module).into_iter().filter_map(|file| production.get_key_value(&file)) {
            let argument = names_from_message(code).into_iter().find(|name| arguments.contains(name));
            assert_eq!(argument, None, "{} must use `Request` or `TransactionRequest` instead", file.display());
        }
    }
}

/// The names that code takes directly from `crate::message`.
fn names_from_message(code: &str) -> Vec<&str> {
    let lists = code.split("crate::message::").skip(1).filter_map(|rest| match rest.strip_prefix('{') {
        Some(group) => group.split('}').next(),
        None => rest.split(|char: char| !char.is_alphanumeric()).next(),
    });
    lists.flat_map(|list| list.split(',')).filter_map(|name| name.split_whitespace().next()).collect()
}

#[test]
fn names_from_message_finds_inline_grouped_and_renamed_imports() {
    let code = "use crate::message::{A,\n B as C};\nlet x = crate::message::D::new();";
    assert_eq!(names_from_message(code), ["A", "B", "D"]);
}

#[test]
fn only_the_bare_form_reads_the_text_of_a_failure() {
    for (file, code) in production_sources(Path::new("src")).iter().filter(|(file, _)| !file.ends_with("message/bare_failure.rs")) {
        for text in [".message", "error.to_string()"] {
            for test in [".starts_with(", ".ends_with(", ".contains(", ".strip_prefix(", " == "] {
                assert!(!code.contains(&format!("{text}{test}")), "{} has `{text}{test}`; match a variant", file.display());
            }
        }
    }
}

#[test]
fn every_test_file_belongs_to_a_test_binary() {
    for (dir, binaries) in [("tests", &["main"][..]), ("sim/tests", &["simulator", "processes"])] {
        let text = |name: &&str| fs::read_to_string(format!("{dir}/{name}.rs")).expect("a readable source file");
        let named: String = binaries.iter().map(text).collect();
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

#[test]
fn subsystems_have_no_import_cycles() {
    for root in ["src/peer/mod.rs", "src/storage/mod.rs", "src/base/mod.rs", "sim/src/lib.rs"].map(Path::new) {
        let cycles = cyclic_imports(subsystem_imports(root, &production_sources(root.parent().unwrap())));
        assert!(cycles.is_empty(), "import cycle below {}: {cycles:#?}", root.display());
    }
}

#[test]
fn redis_layers_import_only_those_below() {
    for (file, code) in production_sources(Path::new("src/ops/redis")) {
        let upward = upward_redis_imports(&file, &code);
        assert!(upward.is_empty(), "{} imports {upward:?}; see the layers in src/ops/redis/mod.rs", file.display());
    }
}

#[test]
fn every_redis_directory_is_a_layer() {
    for file in rust_files(Path::new("src/ops/redis")) {
        let Some(name) = module_path(&file).get(2).copied() else { continue };
        let is_base = Path::new(&format!("src/ops/redis/{name}.rs")).exists();
        assert!(is_base || REDIS_LAYERS.contains(&name), "add {name} to REDIS_LAYERS");
    }
}

#[test]
fn upward_redis_imports_are_found() {
    for (file, code, expected) in [
        ("text.rs", "use super::execution::database::Database;", 1),
        ("execution/lock.rs", "use crate::ops::redis::{commands::keys, text};", 1),
        ("commands/keys.rs", "fn f() { super::super::session::f() }", 1),
        ("commands/keys.rs", "use crate::ops::redis::Session;", 1),
        ("table/command.rs", "use crate::ops::redis::script::Script;", 1),
        ("script/run.rs", "use crate::ops::redis::sequencer::client::SerialClient;", 1),
        ("sequencer/memory/room.rs", "use crate::ops::redis::session::shared::Shared;", 1),
        ("table/rows.rs", "use crate::ops::redis::commands::keys;", 0),
    ] {
        assert_eq!(upward_redis_imports(&Path::new("src/ops/redis").join(file), code).len(), expected, "{code}");
    }
}

#[test]
fn peer_subsystems_do_not_extend_peer() {
    let root = Path::new("src/peer");
    for (file, code) in production_sources(root) {
        let extends_peer =
            code.lines().any(|line| line.starts_with("impl") && (line.ends_with(" Peer {") || line.ends_with("::Peer {")));
        assert!(
            !extends_peer || file.parent() == Some(root),
            "{} has an `impl Peer`; use the subsystem's own type",
            file.display()
        );
    }
}

#[test]
fn sequencer_parts_do_not_know_the_sequencer() {
    let root = Path::new("src/ops/redis/sequencer");
    let drivers = [root.join("task/mod.rs"), root.join("task/round.rs")];
    for (file, code) in production_sources(root) {
        for line in code.lines().filter(|line| line.split(|c| !is_identifier_char(c)).any(|word| word == "Sequencer")) {
            let only_starts_it = file == root.join("mod.rs") && !line.starts_with("impl");
            assert!(
                drivers.contains(&file) || only_starts_it,
                "{} names `Sequencer`; take only the parts it needs",
                file.display()
            );
        }
    }

    let task = std::fs::read_to_string(&drivers[0]).unwrap();
    let (_, definition) = task.split_once("struct Sequencer").expect("the task defines the sequencer");
    for field in definition.lines().take_while(|line| *line != "}").map(str::trim) {
        assert!(!field.starts_with("pub"), "the fields of `Sequencer` must be private: {field}");
    }
}

#[test]
fn mutation_hooks_use_the_macro() {
    for (file, code) in production_sources(Path::new("src")) {
        let has_call = code.split(|c| !is_identifier_char(c)).any(|word| word == "is_broken");
        let is_allowed = ["src/broken.rs", "src/unstable.rs"].map(Path::new).contains(&file.as_path());
        assert!(!has_call || is_allowed, "{} uses `is_broken`; use `unless_mutant!` or `mutant!`", file.display());
    }
}

#[test]
fn unit_test_files_follow_one_convention() {
    for file in ["src", "sim/src", "sim/tests", "tests"].map(Path::new).into_iter().flat_map(rust_files) {
        assert!(!file.to_string_lossy().ends_with("_tests.rs"), "move {} to X/tests.rs or X/tests/", file.display());
    }
}

#[test]
fn cycles_are_found_through_every_form_of_import() {
    for (code, expected) in [
        ("use crate::peer::a::A;", 3),
        ("use crate::{ring, peer::{x::{X, Y,}, a}};", 3),
        ("fn f() { super::super::a::f() }", 3),
        ("use crate::peer::Renamed;", 3),
        ("#[cfg(test)]\nuse x::X;\nuse crate::peer::a::*;", 3),
        ("use super::a::A;", 0),
        ("use crate::storage::a::A;", 0),
        ("/// See [`crate::peer::a`].", 0),
        ("#[cfg(test)]\nmod tests {\n    fn f() {}\n\n    use crate::peer::a::A;\n}", 0),
    ] {
        let files = [
            ("mod.rs", "pub use a::{A as Renamed, Other};"),
            ("a/mod.rs", "use super::b::B;"),
            ("b/mod.rs", "use super::c::C;"),
            ("c/file.rs", code),
            ("d/mod.rs", "use super::a::A;"),
        ];
        let sources = files.map(|(name, text)| (Path::new("src/peer").join(name), production_code(text)));
        assert_eq!(cyclic_imports(subsystem_imports(Path::new("src/peer/mod.rs"), &sources.into())).len(), expected, "{code}");
    }
}

fn files_of(module: &str) -> Vec<PathBuf> {
    rust_files(Path::new("src")).into_iter().filter(|file| module_path(file).first() == Some(&module)).collect()
}

fn allowed_imports(module: &str) -> Vec<&'static str> {
    let position = LAYERS.iter().position(|(name, _)| *name == module).expect("a module of the table");
    let listed = LAYERS[position].1;
    let above = LAYERS[..position].iter().map(|(name, _)| *name);
    above.filter(|name| listed == ALL_ABOVE || listed.contains(name) || FOUNDATION.contains(name)).collect()
}

fn rust_files(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).expect("a readable directory") {
        let path = entry.expect("a directory entry").path();
        if path.is_dir() {
            files.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files
}

/// The module path of a source file within its crate.
fn module_path(file: &Path) -> Vec<&str> {
    let names = file.iter().map(|name| name.to_str().expect("a UTF-8 path")).skip_while(|name| *name != "src").skip(1);
    names.filter(|name| !["mod.rs", "lib.rs"].contains(name)).map(|name| name.trim_end_matches(".rs")).collect()
}

/// The code of each file below `dir`, except tests, test support and deprecated aliases.
fn production_sources(dir: &Path) -> BTreeMap<PathBuf, String> {
    let is_exempt = |file: &Path| module_path(file).iter().any(|name| ["tests", "testing"].contains(name));
    let files = rust_files(dir).into_iter().filter(|file| !is_exempt(file));
    files.map(|file| (file.clone(), production_code(&fs::read_to_string(file).expect("a readable source file")))).collect()
}

fn code_lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| !line.trim_start().starts_with("//"))
}

/// Removes comment lines and `#[cfg(test)]` items. Relies on rustfmt: an item ends at the indentation of its attribute.
fn production_code(text: &str) -> String {
    let (mut kept, mut test_indent) = (Vec::new(), None);
    for line in code_lines(text) {
        let indent = Some(line.len() - line.trim_start().len());
        match test_indent {
            None if line.trim() == "#[cfg(test)]" => test_indent = indent,
            None => kept.push(line),
            Some(_) if indent <= test_indent && line.ends_with([';', '}', ',']) => test_indent = None,
            Some(_) => {}
        }
    }
    kept.join("\n")
}

/// For each pair of importing and imported subsystem, one example of the import.
type Imports = BTreeMap<(String, String), String>;

/// The imports between the directories next to the file `root`, including those that go through its re-exports.
fn subsystem_imports(root: &Path, sources: &BTreeMap<PathBuf, String>) -> Imports {
    let base = module_path(root);
    let nested = sources.keys().filter(|file| file.parent() != root.parent());
    let subsystems: BTreeSet<&str> = nested.map(|file| module_path(file)[base.len()]).collect();
    let exports = paths_after("use ", &sources[root]);
    let exports = exports.iter().filter_map(|path| Some((*path.last()?, *subsystems.get(path[0])?)));
    let owners: BTreeMap<&str, &str> = exports.chain(subsystems.iter().map(|name| (*name, *name))).collect();

    let mut imports = Imports::new();
    for (file, code) in sources {
        let module = module_path(file);
        let Some(from) = module.get(base.len()).filter(|name| subsystems.contains(*name)) else { continue };
        for path in absolute_paths(&module, code).into_iter().filter(|path| path.starts_with(&base)) {
            if let Some(to) = path.get(base.len()).and_then(|name| owners.get(name)).filter(|to| *to != from) {
                imports.insert((from.to_string(), to.to_string()), format!("{} uses {}", file.display(), path.join("::")));
            }
        }
    }
    imports
}

/// The paths that the code of `module` names through `super::` or `crate::`, from the root of the crate.
fn absolute_paths<'a>(module: &[&'a str], code: &'a str) -> Vec<Vec<&'a str>> {
    let relative = paths_after("super::", code).into_iter().map(|path| {
        let levels = path.iter().take_while(|name| **name == "super").count();
        [&module[..module.len().saturating_sub(levels + 1)], &path[levels..]].concat()
    });
    relative.chain(paths_after("crate::", code)).collect()
}

/// The imports of a file in `ops/redis` that lead to a higher layer.
fn upward_redis_imports(file: &Path, code: &str) -> Vec<String> {
    let layer_of = |path: &[&str]| match path {
        ["ops", "redis", name, ..] if Path::new(&format!("src/ops/redis/{name}.rs")).exists() => 0,
        ["ops", "redis", name, ..] if let Some(index) = REDIS_LAYERS.iter().position(|layer| layer == name) => 1 + index,
        // `mod.rs`, which re-exports from all layers.
        ["ops", "redis", ..] => 1 + REDIS_LAYERS.len(),
        _ => 0,
    };

    let module = module_path(file);
    let code = code.replace("pub(in crate::ops::redis)", "pub");
    let upward = absolute_paths(&module, &code).into_iter().filter(|path| layer_of(path) > layer_of(&module));
    upward.map(|path| path.join("::")).collect()
}

/// Prunes imports without a predecessor or a successor until only those on or between cycles remain.
fn cyclic_imports(mut imports: Imports) -> Imports {
    loop {
        let (importers, imported): (Vec<String>, Vec<String>) = imports.keys().cloned().unzip();
        imports.retain(|(from, to), _| imported.contains(from) && importers.contains(to));
        if imports.len() == importers.len() {
            return imports;
        }
    }
}

/// The layers that `text` refers to through `crate::` paths.
fn crate_paths(text: &str) -> BTreeSet<String> {
    let code = code_lines(text).collect::<Vec<_>>().join("\n");
    let paths = paths_after("crate::", &code);
    LAYERS
        .iter()
        .map(|layer| layer.0)
        .filter(|name| paths.iter().any(|path| path.first() == Some(name)))
        .map(String::from)
        .collect()
}

fn is_identifier_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// The segments of every path that follows `prefix`, with groups in braces expanded.
fn paths_after<'a>(prefix: &str, code: &'a str) -> Vec<Vec<&'a str>> {
    let mut paths = Vec::new();
    for (offset, _) in code.match_indices(prefix) {
        if !code[..offset].ends_with(|c| is_identifier_char(c) || c == ':') {
            parse_use_tree(&code[offset + prefix.len()..], Vec::new(), &mut paths);
        }
    }
    paths
}

/// Appends the paths of the use tree at the start of `code` and returns the remaining code. An `as` name becomes a last segment.
fn parse_use_tree<'a>(code: &'a str, mut path: Vec<&'a str>, paths: &mut Vec<Vec<&'a str>>) -> &'a str {
    let code = code.trim_start();
    if let Some(mut rest) = code.strip_prefix('{') {
        loop {
            rest = parse_use_tree(rest, path.clone(), paths).trim_start();
            match rest.strip_prefix(',') {
                Some(next) => rest = next,
                None => return rest.strip_prefix('}').unwrap_or(rest),
            }
        }
    }
    let (name, rest) = code.split_at(code.find(|c| !is_identifier_char(c) && c != '*').unwrap_or(code.len()));
    if name.is_empty() {
        return rest;
    }
    path.push(name);
    if let Some(next) = rest.strip_prefix("::").filter(|next| !next.starts_with('<')).or(rest.strip_prefix(" as ")) {
        return parse_use_tree(next, path, paths);
    }
    paths.push(path);
    rest
}
