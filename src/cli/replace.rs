//! `henge serve --replace`: fetches a lost member's identity from a running peer.

use super::Exit;
use super::cluster::survey::{Survey, resolve, unexpected_reply};
use crate::client::{Admin, Client, ClientError, Connector};
use crate::membership::{AdminReply, AdminRequest, Snapshot};
use crate::message::Description;
use crate::ring::Change;
use crate::server::file_disk::FileDisk;
use crate::server::{Config, Replacement};
use crate::storage::load_identity;
use crate::vclock::Generation;
use std::path::Path;

/// Sets the peer up to replace `member`, as the first of `contacts` that is in a cluster knows it.
pub(super) async fn prepare(member: &str, contacts: &[String], connector: &Connector, config: &mut Config) -> Result<(), Exit> {
    if contacts.is_empty() && !is_in_cluster(&config.dir) {
        return Err(Exit::new(Exit::USAGE, "--replace needs the address of a running member; set --from or HENGE_FROM"));
    }

    let (from, description) = match first_member(contacts, connector).await {
        Ok(found) => found,
        // The option may have stayed in a file. After a power cut, some member has to start first.
        Err(error) if is_in_cluster(&config.dir) => return ignore(&error),
        Err(error) => return Err(error),
    };

    let replacement = match fetch(member, from, &description, connector).await {
        // The cluster forgets the address that a member had before it was replaced.
        Err(error) if error.code == Exit::USAGE && is_in_cluster(&config.dir) => return ignore(&error),
        result => result?,
    };

    config.replace = Some(replacement);
    Ok(())
}

fn ignore(error: &Exit) -> Result<(), Exit> {
    tracing::warn!(reason = error.message.as_deref(), "ignoring --replace: the data directory already belongs to a cluster");
    Ok(())
}

fn is_in_cluster(dir: &Path) -> bool {
    let Ok(Some(disk)) = FileDisk::open_stopped(dir) else { return false };
    matches!(load_identity(&disk), Ok(Some(identity)) if identity.cluster.is_some())
}

/// The first contact that is in a cluster, or else the last error.
async fn first_member<'a>(contacts: &'a [String], connector: &Connector) -> Result<(&'a str, Description), Exit> {
    let mut last_error = ClientError::NoAddress.into();
    for address in contacts {
        match describe(address, connector).await {
            Ok(description) if !description.changes.is_empty() => return Ok((address, description)),
            Ok(_) => last_error = not_in_cluster(address),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

async fn describe(address: &str, connector: &Connector) -> Result<Description, Exit> {
    let client = Client::connect_with(&[address.to_string()], connector.clone()).await?;
    client.describe_at(address).await.map_err(|failure| Exit::new(Exit::UNAVAILABLE, format!("{address}: {}", failure.message)))
}

fn not_in_cluster(address: &str) -> Exit {
    Exit::new(Exit::REFUSED, format!("{address} is not in a cluster; set --from to a peer in the member's cluster"))
}

/// Looks up the member to replace.
async fn fetch(member: &str, from: &str, description: &Description, connector: &Connector) -> Result<Replacement, Exit> {
    let Some(Change::Formed { secret, .. }) = description.changes.first() else { return Err(not_in_cluster(from)) };
    if *secret == [0; 16] {
        let message = format!("{from} requires authentication to share the cluster's secret; use --secret-file");
        return Err(Exit::new(Exit::REFUSED, message));
    }

    let snapshot = fetch_snapshot(from, connector).await?.ok_or_else(|| not_in_cluster(from))?;
    let survey = Survey::take(&[from.to_string()], connector).await?;

    // A member that has moved may be named by its current or its recorded address.
    let config = &snapshot.config;
    let recorded: Vec<_> = config.all_members().filter(|known| config.is_participant(known.member)).cloned().collect();
    let id = resolve(&recorded, member).or_else(|_| resolve(&survey.members(), member))?;

    // A new peer may have been given a copy of the replacement's settings.
    if survey.has_responded(id) {
        return Err(Exit::new(Exit::REFUSED, format!("cannot replace {member}: it is running; stop it first, or omit --replace")));
    }

    let last = description.generations.iter().find(|(member, _)| *member == id).map_or(Generation(0), |(_, start)| *start);
    Ok(Replacement { member: id, last, snapshot })
}

/// A peer's snapshot; `None` if it is in no cluster.
async fn fetch_snapshot(address: &str, connector: &Connector) -> Result<Option<Snapshot>, Exit> {
    let admin = Admin::connect_with(address, connector).await?;
    match admin.request(AdminRequest::Exchange(None)).await? {
        AdminReply::Snapshot(snapshot) => Ok(snapshot),
        other => Err(unexpected_reply(address, other)),
    }
}
