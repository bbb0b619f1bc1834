//! `henge cluster`: changes the membership or the replication factor of a running cluster.
//!
//! A command surveys the members, turns the operator's intent into a plan, and proposes it for the surveyed epoch. The peers then
//! carry the change out by themselves, so the command may exit or be interrupted.

pub(super) mod auto_found;
pub(super) mod auto_join;
mod intent;
mod plan;
mod propose;
mod render;
pub(super) mod survey;
#[cfg(test)]
mod tests;
mod wait;

use super::confirm::confirm;
use super::status::verdict::{self, CanStopArgs, WaitArgs};
use super::{Exit, GlobalArgs, follow, output};
use crate::client::Connector;
use crate::gateway::json::membership_json;
use crate::limits;
use crate::membership::Consent;
use intent::Intent;
use plan::Plan;
use propose::propose;
use serde_json::json;
use survey::Survey;
use wait::wait;

/// The flags of `henge cluster`.
#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand, Debug)]
enum Action {
    /// Add running peers that belong to no cluster yet
    Join {
        /// The new peers, each as HOST:PORT
        #[arg(required = true, value_name = "ADDR", value_delimiter = ',')]
        addresses: Vec<String>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Move the data off running members, which then exit
    Leave {
        /// The members, each by name, address or id
        #[arg(required = true, value_name = "NAME")]
        members: Vec<String>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Remove dead members for good, and rebuild their replicas
    Remove {
        /// The members, each by name, address or id
        #[arg(required = true, value_name = "NAME")]
        members: Vec<String>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Change the replication factor, or the weight or zone of members
    #[command(group = clap::ArgGroup::new("setting").required(true).multiple(true))]
    #[command(group = clap::ArgGroup::new("member-setting").args(["weight", "zone"]).multiple(true).requires("members"))]
    Set {
        /// The members that --weight and --zone apply to, each by name, address or id
        #[arg(value_name = "NAME", requires = "member-setting")]
        members: Vec<String>,
        /// Share of the data, relative to other peers
        #[arg(long, group = "setting", value_parser = clap::value_parser!(u16).range(1..=i64::from(limits::WEIGHT_MAX)))]
        weight: Option<u16>,
        /// Failure zone
        #[arg(long, group = "setting")]
        zone: Option<String>,
        /// Replication factor (N) of the whole cluster
        #[arg(long, value_name = "N", group = "setting")]
        #[arg(value_parser = clap::value_parser!(u8).range(1..=i64::from(limits::REPLICAS_MAX)))]
        replicas: Option<u8>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Undo the running change, unless reads have switched to the new owners
    Cancel(ChangeFlags),
    /// Continue with the surviving members after a majority was lost for good
    Recover {
        /// The lost members [default: all that are down]
        #[arg(value_name = "NAME")]
        members: Vec<String>,
        /// Confirm that the lost members are stopped for good; if they still run, the cluster splits in two
        #[arg(long, required_unless_present = "dry_run")]
        force: bool,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Require the newest protocol of all members, which enables its features and rules out a rollback
    Upgrade(ChangeFlags),
    /// Show the members, the running change and whom it waits for
    Status {
        /// Show progress until the running change has ended
        #[arg(long)]
        wait: bool,
    },
    /// Wait until `henge status` would report the health as OK
    Wait(WaitArgs),
    /// Say whether a member can be stopped now without any key becoming unavailable; exit code 3 if not
    CanStop(CanStopArgs),
    /// Stop showing a continuous backup or a mirror that has ended for good
    ForgetFollower {
        /// Its name, as `henge status` shows it
        name: String,
    },
}

#[derive(clap::Args, Clone, Copy, Debug)]
struct ChangeFlags {
    /// Show the plan and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Show progress until the change has ended
    #[arg(long)]
    wait: bool,
    /// Allow fewer members than the replication factor
    #[arg(long, help_heading = "Risks")]
    allow_fewer_replicas: bool,
    /// Proceed although acknowledged writes may be lost
    #[arg(long, help_heading = "Risks")]
    accept_loss: bool,
}

/// Runs one subcommand.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    let (intent, flags) = match args.action {
        Action::Join { addresses, flags } => (Intent::Join(addresses), flags),
        Action::Leave { members, flags } => (Intent::Leave(members), flags),
        Action::Remove { members, flags } => (Intent::Remove(members), flags),
        Action::Set { members, weight, zone, replicas, flags } => (Intent::Set { members, weight, zone, replicas }, flags),
        Action::Cancel(flags) => (Intent::Cancel, flags),
        Action::Recover { members, flags, .. } => (Intent::Recover(members), flags),
        Action::Upgrade(flags) => (Intent::Upgrade, flags),
        Action::Status { wait } => return status(wait, global).await,
        Action::Wait(args) => return verdict::wait(args, global).await,
        Action::CanStop(args) => return verdict::can_stop(args, global).await,
        Action::ForgetFollower { name } => return follow::forget(&name, global).await,
    };
    change(&intent, flags, global).await
}

async fn change(intent: &Intent, flags: ChangeFlags, global: &GlobalArgs) -> Result<(), Exit> {
    let connector = global.connector()?;
    let print = |text: &str, json: serde_json::Value| if global.json { output::print_line(json) } else { output::print_line(text) };
    let consent = Consent { fewer_replicas: flags.allow_fewer_replicas, data_loss: flags.accept_loss };

    let Some(plan) = propose::prepare(intent, consent, &global.peer, &connector).await? else {
        return print("The cluster is already as requested; nothing to do.", json!({ "event": "unchanged" }));
    };
    print(&render::plan_text(&plan), render::plan_json(&plan))?;
    if flags.dry_run {
        return if global.json { Ok(()) } else { output::print_line("Dry run: nothing was changed.") };
    }

    if !flags.yes {
        confirm()?;
    }

    let Plan { next, contacts, .. } = propose(plan, intent, &connector).await?;
    let mut epoch = next.epoch;
    if next.phase().is_some() {
        let hint = if flags.wait { "Ctrl-C only stops the waiting" } else { "follow it with `henge cluster status --wait`" };
        print(&format!("The change has started; {hint}."), json!({ "event": "started", "epoch": epoch }))?;
        if !flags.wait {
            return Ok(());
        }
        epoch = wait(&next, contacts, &connector, global.json).await?;
    }

    let text = if matches!(intent, Intent::Cancel) { "The change is cancelled." } else { "The change is complete." };
    print(text, json!({ "event": "finished", "epoch": epoch }))
}

async fn status(waits: bool, global: &GlobalArgs) -> Result<(), Exit> {
    let connector = global.connector()?;
    let mut survey = Survey::take(&global.peer, &connector).await?;
    while waits && survey.config().phase().is_some() {
        wait(survey.config(), survey.contacts(), &connector, global.json).await?;
        survey = Survey::take(&survey.contacts(), &connector).await?;
    }
    if global.json { output::print_line(membership_json(survey.view())) } else { output::print_line(render::status_text(&survey)) }
}

/// Joins peers without confirmation, after any running change, and waits for the end. Writes to standard error only.
pub(super) async fn grow(members: &[String], joiners: Vec<String>, connector: &Connector) -> Result<(), Exit> {
    let survey = Survey::take(members, connector).await?;
    if survey.config().phase().is_some() {
        wait(survey.config(), survey.contacts(), connector, false).await?;
    }

    let intent = Intent::Join(joiners);
    if let Some(plan) = propose::prepare(&intent, Consent::default(), &survey.contacts(), connector).await? {
        output::eprint_lines(render::plan_text(&plan));
        let Plan { next, contacts, .. } = propose(plan, &intent, connector).await?;
        wait(&next, contacts, connector, false).await?;
    }
    Ok(())
}

fn refused(reason: impl std::fmt::Display) -> Exit {
    Exit::new(Exit::REFUSED, reason.to_string())
}
