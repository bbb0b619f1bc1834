//! Backs up a running cluster: first the data of the serial port, and then the keys of the store.

use super::sink::{SerialData, Sink};
use super::source::{Source, failed};
use super::summary::{self, Summary};
use super::{Args, bucket, by_key, by_partition, is_stdout};
use crate::backup::{Losses, Origin};
use crate::cli::follow::has_copies;
use crate::cli::key_filter::KeyFilter;
use crate::cli::patience::Patience;
use crate::cli::serial::{SerialSource, UsedDatabases};
use crate::cli::{Exit, GlobalArgs, libraries, output};
use crate::client::Client;
use crate::message::Quorum;
use crate::system::wall_ms;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) async fn run(args: &Args, filter: KeyFilter, global: &GlobalArgs) -> Result<(Summary, u64), Exit> {
    let client = global.connect().await?;
    let ring = client.ring_table().await?;
    let origin = Origin { cluster: ring.cluster, started_ms: wall_ms(), prefix: filter.prefix() };
    let obstacle = obstacle_to_whole_transactions(&client, args.r, global).await?;

    let progress = summary::progress(None);
    let source = Arc::new(Source::new(client, filter.clone(), args.r, Patience::new(args.patience, &progress), ring.members.len()));
    source.check_rights().await?;

    let serial = SerialSource { client: &source.client, filter: &filter, patience: &source.patience };
    let UsedDatabases { readable: journals, denial } =
        serial.databases(args.r).await.map_err(|failure| failed("list the serial databases", failure))?;
    if denial.is_some() {
        output::eprint_line("note: any keys of serial databases are left out, unless the token covers their whole database");
    }

    let mut losses = Losses::default();
    let mut serial_data = SerialData::default();
    for database in journals {
        let read = serial.salvage(database, args.r).await;
        let (dataset, damage) = read.map_err(|failure| failed(&format!("read serial database {database}"), failure))?;
        if let Some(damage) = damage {
            let problem = format!("only a part of serial database {database} is readable: {damage}");
            if args.replaces_file() {
                let advice = "a partial backup does not replace a file, so name a new one";
                return Err(Exit::new(Exit::DAMAGED, format!("no backup was made: {problem}; {advice}")));
            }
            progress.suspend(|| output::eprint_line(format!("henge: warning: {problem}")));
            losses.damaged_keys += 1;
        }
        serial_data.databases.push((database, dataset));
    }
    if filter == KeyFilter::AllDatabases {
        let read = libraries::read_sources(&source.client, &source.patience, args.r).await;
        serial_data.libraries = read.map_err(|failure| failed("read the function libraries", failure))?;
    }

    let bucket = bucket::BucketReader::default().read(&source.client, &filter, args.r, &source.patience).await?;
    let mut sink = Sink::create(&args.dest, origin, bucket, serial_data, &progress)?;

    if let Some(obstacle) = obstacle {
        progress
            .suspend(|| output::eprint_line(format!("note: a transaction that runs meanwhile may be saved in part, {obstacle}")));
        by_key::copy(&source, &mut sink).await?;
    } else {
        sink = by_partition::copy(source, ring.owners.len() as u16, spool_directory(&args.dest), sink).await?;
    }
    sink.finish(losses).await
}

/// Why the keys must be read one by one, if they must.
async fn obstacle_to_whole_transactions(client: &Client, r: Quorum, global: &GlobalArgs) -> Result<Option<&'static str>, Exit> {
    if r != Quorum::Default {
        return Ok(Some("since -r is not quorum"));
    }

    let is_old = !has_copies(client, &global.peer).await?;
    Ok(is_old.then_some("until all peers run this release, and you have run `henge cluster upgrade`"))
}

/// The backup's own directory, which has room for it, unless it goes to a pipe or a device.
fn spool_directory(dest: &Path) -> PathBuf {
    let is_file = !is_stdout(dest) && (dest.is_file() || !dest.exists());
    let parent = std::fs::canonicalize(dest).or_else(|_| std::path::absolute(dest)).ok().filter(|_| is_file);
    parent.and_then(|path| path.parent().map(PathBuf::from)).unwrap_or_else(std::env::temp_dir)
}
