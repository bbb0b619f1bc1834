//! `henge backup`: writes the keys of a running cluster, or of copies of its data directories, to one file, or else follows them.

pub(super) mod bucket;
mod by_key;
mod by_partition;
mod continuous;
mod offline;
mod online;
mod pace;
mod prefetch;
mod sink;
pub(super) mod source;
mod spool;
pub(super) mod summary;

use super::key_filter::{KeyFilter, KeyFilterFlags};
use super::output_file::STDOUT;
use super::request_flags::{parse_quorum, parse_ttl};
use super::{Exit, GlobalArgs, output};
use crate::client::Admin;
use crate::membership::AdminRequest;
use crate::message::Quorum;
use crate::ring::MemberInfo;
use futures_util::future::join_all;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// The flags of `henge backup`.
#[derive(clap::Args, Clone, Debug)]
#[command(
    after_help = "Each key is at least as new as a quorum read at the start would have found it, and each transaction is whole or \
                  absent. A file appears only when it is complete. Exit code 2: the command line or a directory is wrong; 3: the \
                  cluster stayed unavailable; 4: the backup cannot be written; 6: the cluster or the directories lack data."
)]
pub struct Args {
    /// The file to write; - writes to standard output. With --follow, a directory
    dest: PathBuf,
    /// Record every change in the directory until SIGTERM or SIGINT, so that any second can be restored
    #[arg(long, conflicts_with_all = ["overwrite", "r", "patience", "from_dir"], help_heading = "Continuous")]
    follow: bool,
    /// How far back the directory must reach
    #[arg(long, default_value = "7d", value_parser = parse_ttl, value_name = "DURATION", requires = "follow")]
    #[arg(help_heading = "Continuous")]
    keep: u64,
    #[command(flatten)]
    filter: KeyFilterFlags,
    /// Replace the file if it exists
    #[arg(long)]
    overwrite: bool,
    /// Replicas that must respond to each read: one, quorum, all, or a number. Only quorum keeps transactions whole
    #[arg(short, default_value = "quorum", value_parser = parse_quorum, conflicts_with = "from_dir")]
    r: Quorum,
    /// Give up when a request has failed for this long
    #[arg(long, default_value_t = 120, value_name = "SECONDS", conflicts_with = "from_dir")]
    patience: u32,
    /// Read these copies of data directories, or the directories in them, instead of a cluster. They are not changed
    #[arg(long, num_args = 1.., value_name = "DIR", help_heading = "Offline")]
    from_dir: Vec<PathBuf>,
    /// Write a backup, marked as partial, even if the directories have too few replicas or damaged keys
    #[arg(long, requires = "from_dir", help_heading = "Offline")]
    allow_partial: bool,
}

impl Args {
    fn replaces_file(&self) -> bool {
        self.dest.is_file() && !is_stdout(&self.dest)
    }
}

/// Writes the backup and prints its summary.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    let filter = args.filter.parse()?;
    let is_stdout = is_stdout(&args.dest);
    if args.follow && is_stdout {
        return Err(Exit::new(Exit::USAGE, "--follow needs a directory, and cannot write to standard output"));
    }
    if args.follow {
        return continuous::run(&args.dest, filter, args.keep, global).await;
    }
    if is_stdout && std::io::stdout().is_terminal() {
        return Err(Exit::new(Exit::USAGE, "a backup is binary and standard output is a terminal; redirect it, or name a file"));
    }
    if args.dest.is_dir() && !is_stdout {
        return Err(Exit::new(Exit::USAGE, format!("{:?} is a directory; name the file to write, or add --follow", args.dest)));
    }
    if args.replaces_file() && !args.overwrite {
        return Err(Exit::new(Exit::USAGE, format!("{:?} exists; choose another name, or replace it with --overwrite", args.dest)));
    }

    let is_of_whole_cluster = filter == KeyFilter::AllDatabases && args.from_dir.is_empty();
    let started = Instant::now();
    let (summary, bytes) =
        if args.from_dir.is_empty() { online::run(&args, filter, global).await? } else { offline::run(&args, filter).await? };
    let seconds = started.elapsed().as_secs_f64();

    if is_of_whole_cluster && summary.losses().is_none() {
        // The backup is whole, whichever peers hear of it.
        _ = tokio::time::timeout(ANNOUNCEMENT_TIMEOUT, announce(global)).await;
    }

    let line = match global.json {
        true => summary.json(serde_json::json!({ "bytes": bytes, "seconds": seconds })),
        false => format!("backed up {}: {} in {seconds:.1} s", summary.contents(), output::bytes_text(bytes)),
    };
    if let Some(losses) = summary.losses() {
        output::eprint_line(format!("henge: warning: the backup is partial: {losses}"));
    }

    if !global.json {
        args.filter.explain_if_empty(summary.totals.keys);
    }
    if is_stdout {
        output::eprint_line(line);
    } else {
        output::print_line(line)?;
    }
    if summary.losses().is_some() && !args.allow_partial { Err(Exit::silent(Exit::DAMAGED)) } else { Ok(()) }
}

/// Tells the members, for their metrics, that a backup has been completed.
async fn announce(global: &GlobalArgs) -> Result<(), Exit> {
    let client = global.connect().await?;
    let tell = async |member: &MemberInfo| {
        let admin = Admin::connect_with(&member.address, client.connector()).await.ok()?;
        admin.request(AdminRequest::BackupCompleted).await.ok()
    };
    join_all(client.ring_table().await?.members.iter().map(tell)).await;
    Ok(())
}

/// Also true for names such as `/dev/stdout`, where a summary would end up inside the backup.
fn is_stdout(path: &Path) -> bool {
    let id = |stat: rustix::fs::Stat| (stat.st_dev, stat.st_ino);
    path == Path::new(STDOUT)
        || rustix::fs::stat(path).is_ok_and(|stat| rustix::fs::fstat(std::io::stdout()).map(id) == Ok(id(stat)))
}
