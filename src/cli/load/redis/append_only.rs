//! Recognizes the append-only log (AOF) of Redis. It holds commands instead of keys, so it takes a Redis server to replay it.

use super::Exit;
use std::path::Path;

/// Follows a problem with the way to load a log.
pub(super) fn with_advice(problem: &str) -> String {
    format!(
        "{problem}. Load from the server's URL instead. If it no longer runs, copy the directory that contains appendonlydir or \
         appendonly.aof, and start `redis-server --appendonly yes --dir COPY --bind 127.0.0.1 --port 6390`, with --appenddirname \
         and --appendfilename if your names differ. Then load redis://127.0.0.1:6390"
    )
}

/// Fails for the directory of a log, and for that of a server which has one.
pub(in crate::cli::load) fn refuse_directory(path: &Path) -> Result<(), Exit> {
    let mut entries = path.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    if entries.any(|entry| entry.ends_with("appendonlydir") || has_extension(&entry, "aof")) {
        let problem = format!("{} is a directory with an append-only log of Redis, which henge does not replay", path.display());
        return Err(Exit::new(Exit::USAGE, with_advice(&problem)));
    }
    Ok(())
}

/// Fails for a file of a log, given its first bytes. One that begins with a snapshot is left to the reader of snapshots.
pub(in crate::cli::load) fn refuse_file(path: &Path, head: &[u8]) -> Result<(), Exit> {
    // After a rewrite of the log, its latest file is empty, and all keys are in another.
    let is_empty_part = head.is_empty() && has_extension(path, "aof");

    let kind = if has_extension(path, "manifest") && head.starts_with(b"file ") {
        "the manifest of an append-only log of Redis"
    } else if is_empty_part || starts_with_command(head) || starts_with_timestamp(head) {
        "an append-only log or another file of Redis commands"
    } else {
        return Ok(());
    };
    Err(Exit::new(Exit::REFUSED, with_advice(&format!("the input is {kind}, which henge does not replay; nothing was loaded"))))
}

fn has_extension(path: &Path, wanted: &str) -> bool {
    path.extension().is_some_and(|extension| extension == wanted)
}

/// The first command of a log is a short one, such as SELECT.
fn starts_with_command(head: &[u8]) -> bool {
    matches!(head, [b'*', b'1'..=b'9', b'\r', b'\n', b'$', ..])
}

/// A server with `aof-timestamp-enabled` writes the time before the commands.
fn starts_with_timestamp(head: &[u8]) -> bool {
    head.strip_prefix(b"#TS:").is_some_and(|seconds| seconds.iter().all(u8::is_ascii_digit))
}
