//! `henge check`: verifies a stopped peer's data directory and reports its contents and any corruption.

use super::layout::plural;
use super::{Exit, GlobalArgs, output};
use crate::server::file_disk::FileDisk;
use crate::server::refusal;
use crate::storage::{CheckReport, OpenOptions, check, repair};
use serde_json::json;
use std::path::{Path, PathBuf};

/// The flags of `henge check`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "Verifies the checksum of every log record and checkpoint file. Changes nothing unless --repair is given. \
                  The peer must be stopped. Exit code 6: corruption was found.")]
pub struct Args {
    /// The peer's data directory
    dir: PathBuf,
    /// If corruption prevents startup, move the log to quarantine/ and keep the readable data. Nothing is deleted; the other
    /// replicas restore the rest once the peer starts
    #[arg(long)]
    repair: bool,
}

/// Checks a data directory and, with `--repair`, repairs it.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    if !args.dir.is_dir() {
        return Err(Exit::new(Exit::USAGE, format!("{:?} is not a directory", args.dir)));
    }
    if !["NODE.0", "NODE.1"].iter().any(|slot| args.dir.join(slot).exists()) {
        return Err(Exit::new(Exit::USAGE, not_a_data_dir(&args.dir)));
    }

    let disk = FileDisk::open(&args.dir).map_err(|error| Exit::new(Exit::UNAVAILABLE, error.to_string()))?;
    let mut report = inspect(&disk)?;
    let blocks_startup = |report: &CheckReport| report.findings.iter().any(|finding| finding.prevents_start);

    let mut is_repaired = false;
    if args.repair && blocks_startup(&report) {
        if !global.json {
            print(&args.dir, &report)?;
        }
        refusal::discard_if_stale(&disk).map_err(|error| Exit::new(Exit::REFUSED, error.to_string()))?;
        let wall_ms = crate::system::wall_ms();
        is_repaired = repair(&disk, &OpenOptions::new(wall_ms, rand::random()))
            .map_err(|error| Exit::new(Exit::REFUSED, format!("cannot repair the data directory: {error}")))?;
    }
    if is_repaired {
        report = inspect(&disk)?;
    }

    if global.json {
        output::print_line(report_json(&args.dir, &report, is_repaired))?;
    } else {
        if is_repaired {
            output::print_line("\nrepaired: moved the corrupt log to quarantine/\n".to_string())?;
        }
        print(&args.dir, &report)?;
    }

    if report.findings.is_empty() { Ok(()) } else { Err(Exit::silent(Exit::DAMAGED)) }
}

fn inspect(disk: &FileDisk) -> Result<CheckReport, Exit> {
    check(disk).map_err(|error| Exit::new(Exit::REFUSED, error.to_string()))
}

/// The error message for a path that is not a data directory. Suggests a subdirectory if the path has the layout of `henge up`.
fn not_a_data_dir(dir: &Path) -> String {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut peers: Vec<PathBuf> = entries.filter(|path| path.join("NODE.0").exists()).collect();
    peers.sort();
    match peers.first() {
        Some(peer) => format!("{dir:?} is not a data directory but contains {}; check each, such as {peer:?}", peers.len()),
        None => format!("{dir:?} is not a data directory: it has neither NODE.0 nor NODE.1"),
    }
}

fn print(dir: &Path, report: &CheckReport) -> Result<(), Exit> {
    let identity = &report.identity;
    let mut lines = vec![format!("{}: member {}, generation {}", dir.display(), identity.member, identity.generation.0)];

    let records: u64 = report.segments.iter().map(|segment| segment.records).sum();
    let bytes: u64 = report.segments.iter().map(|segment| segment.bytes).sum();
    lines.push(format!("log: {}, {bytes} bytes, {}", plural(report.segments.len(), "segment"), plural(records, "record")));

    let checkpoint_bytes: u64 = report.images.iter().map(|(_, bytes, _)| bytes).sum();
    lines.push(match report.images.len() {
        0 => "checkpoint: none yet".to_string(),
        files => format!("checkpoint: {}, {checkpoint_bytes} bytes", plural(files, "file")),
    });

    if let Some(contents) = &report.holds {
        lines.push(format!("last shutdown: {}", if contents.was_clean { "clean" } else { "unclean" }));
        if contents.replayed > 0 {
            let from = if contents.has_images { " after the checkpoint" } else { "" };
            lines.push(format!("startup replays {}{from}", plural(contents.replayed, "record")));
        }
        if contents.torn_bytes > 0 {
            lines.push(format!("torn write: ignoring {} unsynced bytes after the end of the log", contents.torn_bytes));
        }

        lines.push(match contents.members {
            0 => "not in a cluster yet".to_string(),
            members => format!(
                "holds {} in {} ({} bytes of records); the cluster has {}",
                plural(contents.keys, "key"),
                plural(contents.partitions, "partition"),
                contents.bytes,
                plural(members, "member")
            ),
        });
        if contents.hints > 0 {
            lines.push(plural(contents.hints, "pending hint"));
        }
        if contents.incomplete > 0 {
            lines.push(format!("{} awaiting repair from other replicas", plural(contents.incomplete, "incomplete partition")));
        }
    }

    lines.extend(report.notes.iter().cloned());
    for finding in &report.findings {
        lines.push(format!("DAMAGED {}: {}", finding.file, finding.what));
    }
    if report.findings.is_empty() {
        lines.push("no corruption found".to_string());
    }

    lines.into_iter().try_for_each(output::print_line)
}

fn report_json(dir: &Path, report: &CheckReport, is_repaired: bool) -> String {
    let CheckReport { identity, segments, images: checkpoints, holds: contents, notes, findings } = report;
    let segments = segments.iter().map(|segment| {
        let damage =
            segment.damage.iter().map(|(from, to, reason)| json!({ "from": from, "to": to, "why": reason })).collect::<Vec<_>>();
        json!({
            "file": segment.file, "bytes": segment.bytes, "records": segment.records, "end": segment.end,
            "first": segment.positions.map(|(first, _)| first), "last": segment.positions.map(|(_, last)| last), "damage": damage,
        })
    });

    let checkpoints =
        checkpoints.iter().map(|(file, bytes, corruption)| json!({ "file": file, "bytes": bytes, "damage": corruption }));
    let contents = contents.as_ref().map(|contents| {
        json!({
            "members": contents.members, "partitions": contents.partitions, "incomplete": contents.incomplete,
            "keys": contents.keys, "bytes": contents.bytes, "hints": contents.hints, "replayed": contents.replayed,
            "has_images": contents.has_images, "torn_bytes": contents.torn_bytes, "was_clean": contents.was_clean,
        })
    });
    let findings = findings
        .iter()
        .map(|finding| json!({ "file": finding.file, "what": finding.what, "prevents_start": finding.prevents_start }));

    json!({
        "dir": dir.display().to_string(), "member": identity.member.to_string(), "actor": identity.actor.to_string(),
        "generation": identity.generation.0, "cluster": identity.cluster.map(|cluster| cluster.to_string()),
        "segments": segments.collect::<Vec<_>>(), "checkpoint": checkpoints.collect::<Vec<_>>(), "holds": contents,
        "findings": findings.collect::<Vec<_>>(), "notes": notes, "is_sound": report.findings.is_empty(), "repaired": is_repaired,
    })
    .to_string()
}
