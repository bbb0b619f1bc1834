//! The commands that reach other connections. CLIENT LIST and KILL cover all linked peers at the serial port, and only this one at
//! the sharded port.

use super::client_info::ClientInfo;
use super::frontend::Shared;
use crate::auth::Action;
use crate::limits::RESP_RESPONSE_BYTES_MAX;
use crate::ops::redis::{
    Answer, ClientHandle, Clients, KeyAccess, Question, Response, Step, UNRESERVED_BYTES_MAX, cover, parse_integer, syntax_error,
};
use crate::server::LocalClient;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Bounds the question to the other peers, in bytes.
const FILTER_BYTES_MAX: usize = 64 << 10;
/// A usual line of CLIENT LIST is shorter.
const LINE_BYTES: usize = 512;

/// A condition on connections.
enum Filter<'a> {
    Ids(BTreeSet<i64>),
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
            b"ID" => Filter::Ids([positive("client-id")?].into()),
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
            Filter::Ids(ref ids) => ids.contains(&client.id),
            Filter::Address(address) => client.address.as_bytes() == address,
            Filter::LocalAddress(address) => client.local.as_bytes() == address,
            Filter::User(user) => client.details().user_name().as_bytes() == user,
            Filter::Kind(kind) => Kind::of(client) == kind,
            Filter::Age(seconds) => client.since.elapsed().as_secs() >= seconds,
        }
    }
}

/// `CLIENT LIST [TYPE type | ID id …]`.
pub(super) fn list(shared: &Arc<Shared>, client: &LocalClient, args: &[Bytes]) -> Result<Step, Response> {
    parse_list_filters(args)?;

    // Other applications' addresses and client names are for admins only.
    let principal = client.principal();
    let user = if principal.may(Action::Supervise) { None } else { Some(principal.name().to_string()) };
    let own_bytes = shared.clients().len() * LINE_BYTES;
    if shared.serial.is_none() && own_bytes <= UNRESERVED_BYTES_MAX {
        return Ok(Step::Response(Response::Text(shared.list(user.as_deref(), args))));
    }

    let args = copy_filters(args)?;
    let shared = shared.clone();
    let client = client.clone();
    let gather = async move {
        // The length is known only at the end, so a list that outgrows its reservation is dropped and gathered again.
        let mut bytes_max = own_bytes.max(UNRESERVED_BYTES_MAX);
        loop {
            cover(&client, bytes_max).await;
            match gather_list(&shared, &client, user.clone(), args.clone(), bytes_max).await {
                Some(lines) => return Ok(Response::Text(lines)),
                None if bytes_max < RESP_RESPONSE_BYTES_MAX => bytes_max = RESP_RESPONSE_BYTES_MAX.min(4 * bytes_max),
                None => return Err(Response::error("the cluster has too many clients to list; select some with TYPE or ID")),
            }
        }
    };
    // As a barrier, a connection gathers one list at a time.
    Ok(Step::Async(Box::pin(gather), KeyAccess::All { writes: false }))
}

/// `None` if the list would be longer than `bytes_max`.
async fn gather_list(
    shared: &Shared,
    client: &LocalClient,
    user: Option<String>,
    args: Vec<Bytes>,
    bytes_max: usize,
) -> Option<String> {
    let mut lines = shared.list(user.as_deref(), &args);
    if shared.serial.is_some() && lines.len() <= bytes_max {
        let visit = |answer: Answer| {
            if let Answer::Clients(more) = answer {
                lines.push_str(&more);
            }
            if lines.len() > bytes_max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        shared.commands.inquiries.ask(client, Question::ListClients { user, args }, visit).await;
    }
    (lines.len() <= bytes_max).then_some(lines)
}

/// `CLIENT KILL address`, and `CLIENT KILL filter value [filter value …]`. Sets `is_leaving` if the caller is among the victims.
pub(super) fn kill(
    shared: &Arc<Shared>,
    me: &Arc<ClientInfo>,
    client: &LocalClient,
    args: &[Bytes],
    is_leaving: &mut bool,
) -> Result<Step, Response> {
    client.principal().authorize(Action::Supervise)?;
    let question = Question::KillClients { args: copy_filters(args)? };
    let (filters, skips_me) = parse_kill_filters(args)?;

    let kills_me = !skips_me && filters.iter().all(|filter| filter.matches(me));
    *is_leaving |= kills_me;
    let mut victims = matching(shared, &filters);
    victims.retain(|victim| victim.id != me.id);
    let mut count = close(shared, &victims) + usize::from(kills_me);

    let is_by_address = args.len() == 1;
    let shared = shared.clone();
    let me = me.clone();
    let client = client.clone();
    let run = async move {
        if shared.serial.is_some() {
            let visit = |answer: Answer| {
                if let Answer::Killed(more) = answer {
                    count = count.saturating_add(more);
                }
                ControlFlow::Continue(())
            };
            shared.commands.inquiries.ask(&client, question, visit).await;
        }

        if count > 0 {
            tracing::info!(count, by = %client.principal().name(), address = %me.address, "killed Redis clients");
        }
        match (is_by_address, count) {
            (true, 0) => Err(Response::error("No such client")),
            (true, _) => Ok(Response::OK),
            (false, _) => Ok(Response::count(count)),
        }
    };
    Ok(Step::Async(Box::pin(run), KeyAccess::All { writes: true }))
}

/// `CLIENT UNBLOCK id [TIMEOUT | ERROR]`.
pub(super) fn unblock(shared: &Shared, me: &ClientInfo, args: &[Bytes]) -> Result<Step, Response> {
    let (id, reply) = match args {
        [id] => (id, Response::NullArray),
        [id, reason] if reason.eq_ignore_ascii_case(b"TIMEOUT") => (id, Response::NullArray),
        [id, reason] if reason.eq_ignore_ascii_case(b"ERROR") => {
            (id, Response::verbatim_error("UNBLOCKED client unblocked via CLIENT UNBLOCK"))
        }
        [_, _] => return Err(Response::error("CLIENT UNBLOCK reason should be TIMEOUT or ERROR")),
        _ => return Err(syntax_error()),
    };

    let Some(client) = find_sibling(shared, me, parse_integer(id)?) else { return Ok(Step::Response(Response::Integer(0))) };
    let run = async move { Ok(Response::Integer(client.unblock(reply).await.into())) };
    Ok(Step::Async(Box::pin(run), KeyAccess::All { writes: false }))
}

/// This peer's connection with an id, if it is at the serial port and has the caller's token.
pub(super) fn find_sibling(shared: &Shared, me: &ClientInfo, id: i64) -> Option<ClientHandle> {
    let user = me.details().user.clone();
    let client = shared.clients().get(&id)?.clone();
    let has_same_token = client.details().user == user;
    client.handle.clone().filter(|_| has_same_token)
}

impl Clients for Shared {
    fn list(&self, user: Option<&str>, args: &[Bytes]) -> String {
        let Ok(filters) = parse_list_filters(args) else { return String::new() };
        let is_visible = |client: &Arc<ClientInfo>| user.is_none_or(|user| client.details().user == user);
        matching(self, &filters).into_iter().filter(is_visible).map(|client| client.line()).collect()
    }

    fn kill(&self, args: &[Bytes]) -> usize {
        parse_kill_filters(args).map_or(0, |(filters, _)| close(self, &matching(self, &filters)))
    }
}

/// This peer's connections that match all filters, in the order of their ids.
fn matching(shared: &Shared, filters: &[Filter<'_>]) -> Vec<Arc<ClientInfo>> {
    let mut clients = Vec::from_iter(shared.clients().values().cloned());
    clients.retain(|client| filters.iter().all(|filter| filter.matches(client)));
    clients
}

/// Returns the number of connections that were still open.
fn close(shared: &Shared, victims: &[Arc<ClientInfo>]) -> usize {
    let mut count = 0;
    for victim in victims {
        // A victim leaves the list before its task has noticed.
        count += usize::from(shared.clients().remove(&victim.id).is_some());
        victim.kill();
    }
    count
}

fn copy_filters(args: &[Bytes]) -> Result<Vec<Bytes>, Response> {
    if args.iter().map(Bytes::len).sum::<usize>() > FILTER_BYTES_MAX {
        return Err(Response::error(format!("the filters of CLIENT must be at most {FILTER_BYTES_MAX} bytes")));
    }
    Ok(args.to_vec())
}

fn parse_list_filters(args: &[Bytes]) -> Result<Vec<Filter<'_>>, Response> {
    match args {
        [] => Ok(Vec::new()),
        [option, kind] if option.eq_ignore_ascii_case(b"TYPE") => Ok(vec![Filter::Kind(Kind::parse(kind)?)]),
        [option, ids @ ..] if option.eq_ignore_ascii_case(b"ID") && !ids.is_empty() => {
            let ids: Result<BTreeSet<i64>, _> = ids.iter().map(|id| parse_integer(id)).collect();
            Ok(vec![Filter::Ids(ids.map_err(|_| Response::error("Invalid client ID"))?)])
        }
        _ => Err(syntax_error()),
    }
}

/// Also returns whether the caller is spared.
fn parse_kill_filters(args: &[Bytes]) -> Result<(Vec<Filter<'_>>, bool), Response> {
    if let [address] = args {
        return Ok((vec![Filter::Address(address)], false));
    }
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
