//! The commands that a server knows, and those that it has served.

use super::Exit;
use super::connection::Connection;
use super::reply::Reply;
use super::server::{Server, info_number};
use crate::ops::redis::Command;
use crate::server::LocalClient;
use bytes::Bytes;
use std::collections::BTreeMap;

/// Commands that henge has only in part. A server counts each of their subcommands from Redis 7 on.
const MISSING_SUBCOMMANDS: [&str; 3] = ["client|caching", "client|reply", "client|tracking"];

/// A command as the server describes it.
pub(super) struct Description {
    is_for_administrators: bool,
    /// `None` if the positions of its keys depend on its other arguments.
    key_positions: Option<KeyPositions>,
}

struct KeyPositions {
    first: usize,
    /// A negative one counts from the end.
    last: isize,
    step: usize,
}

/// The served commands that a port lacks, each with its number of calls.
#[derive(Default)]
pub(super) struct MissingCommands {
    pub sharded_port: BTreeMap<String, u64>,
    pub serial_port: BTreeMap<String, u64>,
    /// The commands that the sharded port limits to one hash tag, or has only as an option.
    pub restricted: BTreeMap<String, u64>,
}

impl Description {
    /// `None` if only the server can tell.
    pub fn keys<'a>(&self, args: &'a [Bytes]) -> Option<impl Iterator<Item = &'a Bytes> + use<'a>> {
        let KeyPositions { first, last, step } = *self.key_positions.as_ref()?;
        let last = usize::try_from(last).ok().or(args.len().checked_add_signed(last))?;
        Some(args.get(first..=last)?.iter().step_by(step))
    }
}

/// By name in lower case. Subcommands have names such as `config|get`.
pub(super) async fn describe_all(connection: &mut Connection) -> Result<BTreeMap<String, Description>, Exit> {
    const SUBCOMMANDS: usize = 9;
    let reply = connection.call("COMMAND").await?;
    let subcommands = reply.elements().iter().filter_map(|command| command.elements().get(SUBCOMMANDS)).flat_map(Reply::elements);
    Ok(reply.elements().iter().chain(subcommands).filter_map(describe).collect())
}

fn describe(command: &Reply) -> Option<(String, Description)> {
    let [name, _, flags, first, last, step, ..] = command.elements() else { return None };
    let has_flag = |wanted| flags.elements().iter().any(|flag| flag.text() == Some(wanted));

    let positive = |reply: &Reply| usize::try_from(reply.integer()?).ok().filter(|number| *number > 0);
    let positions =
        || Some(KeyPositions { first: positive(first)?, last: last.integer()?.try_into().ok()?, step: positive(step)? });
    let key_positions = positions().filter(|_| !has_flag("movablekeys"));
    Some((name.text()?.to_lowercase(), Description { is_for_administrators: has_flag("admin"), key_positions }))
}

/// Leaves out the commands of operators and replicas, and those that have only failed.
pub(super) async fn served(server: &mut Server) -> Result<MissingCommands, Exit> {
    let statistics = server.connection.info("commandstats").await?;
    let descriptions = describe_all(&mut server.connection).await?;

    let mut missing = MissingCommands::default();
    for (name, fields) in
        statistics.iter().filter_map(|(name, fields)| Some((name.strip_prefix("cmdstat_")?.to_lowercase(), fields)))
    {
        let calls = info_number(fields, "calls").unwrap_or(0).saturating_sub(info_number(fields, "failed_calls").unwrap_or(0));
        if calls > 0 && !descriptions.get(&name).is_some_and(|description| description.is_for_administrators) {
            missing.add(&name, calls);
        }
    }
    Ok(missing)
}

impl MissingCommands {
    fn add(&mut self, name: &str, calls: u64) {
        // A load sends this one itself.
        if name == "function|list" {
            return;
        }

        let container = name.split('|').next().unwrap_or(name);
        let command = Command::<LocalClient>::find(container.as_bytes()).filter(|_| !MISSING_SUBCOMMANDS.contains(&name));
        for (is_serial, lacking) in [(false, &mut self.sharded_port), (true, &mut self.serial_port)] {
            if command.is_none_or(|command| command.refusal(is_serial).is_some()) {
                lacking.insert(name.into(), calls);
            }
        }

        if command.is_some_and(Command::is_restricted_on_sharded_port) {
            self.restricted.insert(name.into(), calls);
        }
    }
}
