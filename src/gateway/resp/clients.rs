//! `CLIENT LIST` and `CLIENT KILL`, on the connections of this port of this peer.

use super::client_info::ClientInfo;
use super::frontend::Shared;
use crate::auth::Action;
use crate::ops::redis::{CommandResult, Response, Step, parse_integer, syntax_error};
use crate::server::Principal;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A condition of `CLIENT KILL`.
enum Filter<'a> {
    Id(i64),
    Address(&'a [u8]),
    LocalAddress(&'a [u8]),
    User(&'a [u8]),
    Kind(Kind),
    /// Connected for at least this many seconds.
    Age(u64),
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Normal,
    Subscriber,
    /// No client is a master or a replica.
    Replication,
}

impl Kind {
    fn parse(name: &[u8]) -> Result<Kind, Response> {
        match &name.to_ascii_lowercase()[..] {
            b"normal" => Ok(Kind::Normal),
            b"pubsub" => Ok(Kind::Subscriber),
            b"master" | b"replica" | b"slave" => Ok(Kind::Replication),
            _ => Err(Response::error(format!("Unknown client type '{}'", name.escape_ascii()))),
        }
    }

    fn of(client: &ClientInfo) -> Kind {
        if client.is_subscriber() { Kind::Subscriber } else { Kind::Normal }
    }
}

impl Filter<'_> {
    fn parse<'a>(name: &[u8], value: &'a Bytes) -> Result<Filter<'a>, Response> {
        let positive = |what: &str| {
            let number = parse_integer(value).ok().filter(|number| *number > 0);
            number.ok_or_else(|| Response::error(format!("{what} should be greater than 0")))
        };
        Ok(match &name.to_ascii_uppercase()[..] {
            b"ID" => Filter::Id(positive("client-id")?),
            b"ADDR" => Filter::Address(value),
            b"LADDR" => Filter::LocalAddress(value),
            b"USER" => Filter::User(value),
            b"TYPE" => Filter::Kind(Kind::parse(value)?),
            b"MAXAGE" => Filter::Age(positive("maxage")?.unsigned_abs()),
            _ => return Err(syntax_error()),
        })
    }

    fn matches(&self, client: &ClientInfo) -> bool {
        match *self {
            Filter::Id(id) => client.id == id,
            Filter::Address(address) => client.address.as_bytes() == address,
            Filter::LocalAddress(address) => client.local.as_bytes() == address,
            Filter::User(user) => client.details().user_name().as_bytes() == user,
            Filter::Kind(kind) => Kind::of(client) == kind,
            Filter::Age(seconds) => client.since.elapsed().as_secs() >= seconds,
        }
    }
}

/// `CLIENT LIST [TYPE type | ID id …]`.
pub(super) fn list(shared: &Shared, me: &ClientInfo, principal: &Principal, filter: &[Bytes]) -> CommandResult {
    let clients = shared.clients().clone();
    let ids: BTreeSet<i64> = match filter {
        [] => clients.keys().copied().collect(),
        [option, kind] if option.eq_ignore_ascii_case(b"TYPE") => {
            let kind = Kind::parse(kind)?;
            clients.values().filter(|client| Kind::of(client) == kind).map(|client| client.id).collect()
        }
        [option, ids @ ..] if option.eq_ignore_ascii_case(b"ID") && !ids.is_empty() => {
            ids.iter().map(|id| parse_integer(id)).collect::<Result<_, _>>().map_err(|_| Response::error("Invalid client ID"))?
        }
        _ => return Err(syntax_error()),
    };

    // Other applications' addresses and client names are for admins only.
    let is_admin = principal.may(Action::Supervise);
    let user = me.details().user.clone();
    let is_visible = |client: &&Arc<ClientInfo>| is_admin || client.details().user == user;
    Ok(Response::Text(ids.iter().filter_map(|id| clients.get(id)).filter(is_visible).map(|client| client.line()).collect()))
}

/// `CLIENT KILL address`, and `CLIENT KILL filter value [filter value …]`.
pub(super) fn kill(shared: &Shared, me: &ClientInfo, principal: &Principal, args: &[Bytes]) -> Result<Step, Response> {
    principal.authorize(Action::Supervise)?;
    let (filters, skips_me) = match args {
        [address] => (vec![Filter::Address(address)], false),
        _ => parse_filters(args)?,
    };

    let mut victims = Vec::from_iter(shared.clients().values().cloned());
    victims.retain(|client| !(skips_me && client.id == me.id) && filters.iter().all(|filter| filter.matches(client)));
    for victim in victims.iter().filter(|victim| victim.id != me.id) {
        // It leaves the list before its task has noticed.
        shared.clients().remove(&victim.id);
        victim.kill();
    }
    if !victims.is_empty() {
        tracing::info!(count = victims.len(), by = %principal.name(), address = %me.address, "killed Redis clients");
    }

    let reply = match args {
        [_] if victims.is_empty() => return Err(Response::error("No such client")),
        [_] => Response::OK,
        _ => Response::count(victims.len()),
    };
    Ok(if victims.iter().any(|victim| victim.id == me.id) { Step::Close(reply) } else { Step::Response(reply) })
}

/// Also returns whether the caller is spared.
fn parse_filters(args: &[Bytes]) -> Result<(Vec<Filter<'_>>, bool), Response> {
    let (pairs @ [_, ..], []) = args.as_chunks::<2>() else { return Err(syntax_error()) };

    let mut filters = Vec::new();
    let mut skips_me = true;
    for [name, value] in pairs {
        match &value.to_ascii_lowercase()[..] {
            _ if !name.eq_ignore_ascii_case(b"SKIPME") => filters.push(Filter::parse(name, value)?),
            b"yes" => skips_me = true,
            b"no" => skips_me = false,
            _ => return Err(syntax_error()),
        }
    }
    Ok((filters, skips_me))
}
