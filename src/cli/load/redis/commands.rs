//! The commands that a server knows.

use super::Exit;
use super::connection::Connection;
use crate::cli::redis_reply::Reply;
use bytes::Bytes;
use std::collections::BTreeMap;

/// A command as the server describes it.
pub(super) struct Description {
    pub is_for_administrators: bool,
    /// `None` if the positions of its keys depend on its other arguments.
    key_positions: Option<KeyPositions>,
}

struct KeyPositions {
    first: usize,
    /// A negative one counts from the end.
    last: isize,
    step: usize,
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
    Ok(parse_descriptions(&connection.call("COMMAND").await?))
}

/// The commands in a reply to COMMAND. An error has none.
pub(super) fn parse_descriptions(reply: &Reply) -> BTreeMap<String, Description> {
    const SUBCOMMANDS: usize = 9;
    let subcommands = reply.elements().iter().filter_map(|command| command.elements().get(SUBCOMMANDS)).flat_map(Reply::elements);
    reply.elements().iter().chain(subcommands).filter_map(describe).collect()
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
