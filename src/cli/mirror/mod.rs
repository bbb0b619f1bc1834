//! `henge mirror`: keeps another cluster equal to this one. It is a [follower](super::follow) whose destination is that cluster.

mod guard;
mod partition;
mod serial;
mod state;
mod writes;

use super::follow::{Connection, Destination, Follower, Stop};
use super::key_filter::{KeyFilter, KeyFilterFlags};
use super::serial::SerialSource;
use super::{Exit, GlobalArgs};
use crate::backup::log::Checkpoint;
use crate::message::Quorum;
use crate::ops::{PartitionCopy, Scan, Walk};
use guard::DeleteGuard;
use partition::MirroredPartition;
use serial::MirroredSerial;
use state::StateFile;
use std::cell::Cell;
use std::path::PathBuf;
use tokio::sync::Semaphore;

/// The transactions that run at the target at a time, and likewise the uploads.
const WRITES_MAX: usize = 64;
const UPLOADS_MAX: usize = 8;

/// The flags of `henge mirror`.
#[derive(clap::Args, Clone, Debug)]
#[command(
    after_help = "Nothing else may write the mirrored keys at the target. The global options apply to the source alone. Exit \
                        code 2: the command line or the state file is wrong; 3: with --once, a cluster is unavailable at the start; \
                        4: the target is not empty, or would lose most of its keys, or has refused a key."
)]
pub struct Args {
    /// Contact points of the target cluster, HOST:PORT[,HOST:PORT…]
    #[arg(long, required = true, value_delimiter = ',', value_name = "ADDR")]
    to: Vec<String>,
    /// The file from which a later run continues
    #[arg(long, value_name = "FILE")]
    state: PathBuf,
    #[command(flatten)]
    filter: KeyFilterFlags,
    /// Exit once the target has every write from before the start
    #[arg(long)]
    once: bool,
    /// Replace and delete the target's keys, also if it is not empty at first, or would lose most of them
    #[arg(long)]
    overwrite: bool,
    /// Like --token-file, for the target
    #[arg(long, env = "HENGE_TO_TOKEN_FILE", value_name = "FILE", help_heading = "Target")]
    to_token_file: Option<PathBuf>,
    /// Like --secret-file, for the target
    #[arg(long, env = "HENGE_TO_SECRET_FILE", value_name = "FILE", help_heading = "Target")]
    to_secret_file: Option<PathBuf>,
    /// Like --tls-ca, for the target
    #[arg(long, env = "HENGE_TO_TLS_CA", value_name = "FILE", help_heading = "Target")]
    to_tls_ca: Option<PathBuf>,
}

struct Mirror {
    follower: Follower,
    target: Connection,
    filter: KeyFilter,
    guard: DeleteGuard,
    state: StateFile,
    /// An unused copy of each of the target's partitions, for listing its keys.
    target_copies: Vec<PartitionCopy>,
    writes: Semaphore,
    uploads: Semaphore,
    /// True if this run or an earlier one may have begun a write.
    has_written: Cell<bool>,
    has_noted_split: Cell<bool>,
}

/// Mirrors until a signal or a permanent failure, or with `--once` until it has caught up.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    let filter = args.filter.parse()?;
    let locked = StateFile::lock(&args.state)?;
    let source = Connection::open(global, !args.once).await?;
    let target = Connection::open(&args.target_options(), !args.once).await?;
    if source.cluster == target.cluster {
        return Err(Exit::new(Exit::USAGE, format!("{} is in the same cluster as the source", args.to.join(","))));
    }

    let state = locked.load(source.scope(&filter), target.cluster)?;
    let mirror = Mirror {
        follower: Follower::new(source, format!("mirror {}", args.to[0]), global.json),
        target_copies: target.copies(&filter),
        target,
        filter,
        guard: DeleteGuard::new(args.overwrite),
        has_written: Cell::new(state.is_resumed),
        state,
        writes: Semaphore::new(WRITES_MAX),
        uploads: Semaphore::new(UPLOADS_MAX),
        has_noted_split: Cell::new(false),
    };
    if !mirror.state.is_resumed && !args.overwrite && mirror.has_keys_at_target().await? {
        let advice = "to make it equal to the source, and delete its other keys, add --overwrite";
        return Err(Exit::new(Exit::REFUSED, format!("the target has keys, and {:?} is new; {advice}", args.state)));
    }

    let session = async || {
        let copies = mirror.follower.source.copies(&mirror.filter);
        let partitions = Vec::from_iter(copies.into_iter().map(|copy| MirroredPartition::new(&mirror, copy)));
        mirror.state.save().await?;
        mirror.follower.follow(partitions, MirroredSerial::new(&mirror), &mirror, mirror.state.as_of_ms()).await
    };
    mirror.follower.run(args.once, session).await
}

impl Args {
    /// The source's credentials must not reach another cluster.
    fn target_options(&self) -> GlobalArgs {
        GlobalArgs {
            peer: self.to.clone(),
            secret_file: self.to_secret_file.clone(),
            token_file: self.to_token_file.clone(),
            tls_ca: self.to_tls_ca.clone(),
            tls_cert: None,
            tls_key: None,
            in_zone: None,
            json: false,
        }
    }
}

impl Mirror {
    async fn has_keys_at_target(&self) -> Result<bool, Exit> {
        let (client, patience) = (self.target.client(), &self.follower.patience);
        let mut walk = Walk::retrying(Scan { page_keys: 1, ..self.filter.scan(Quorum::Default) }, patience.retries());
        while let Some(keys) = walk.keys(&client).await? {
            if !keys.is_empty() {
                return Ok(true);
            }
        }

        let serial = SerialSource { client: &client, filter: &self.filter, patience };
        for database in serial.databases(Quorum::Default).await?.readable {
            if !serial.read(database).await?.is_empty() {
                return Ok(true);
            }
        }
        let has_libraries =
            async { super::libraries::read_sources(&client, patience, Quorum::Default).await.map(|all| !all.is_empty()) };
        Ok(self.filter == KeyFilter::AllDatabases && has_libraries.await?)
    }
}

impl Destination for Mirror {
    async fn check(&self) -> Result<(), Exit> {
        self.target.check().await
    }

    async fn commit(&self, checkpoint: Checkpoint) -> Result<(), Stop> {
        self.guard.on_progress(checkpoint.as_of_ms);
        self.state.set_as_of(checkpoint.as_of_ms);
        Ok(self.state.save().await?)
    }
}
