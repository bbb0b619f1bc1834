//! CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO.

use super::super::client::{ClientHandle, SerialClient};
use super::{Mode, Redirect, Settings, Tracking};
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::{Authorizer, RedisBackend};
use crate::ops::redis::response::{CommandResult, Response, syntax_error};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The prefixes of one connection, with a byte for each. They are in no other account of memory.
const PREFIX_BYTES_MAX: usize = 4 << 10;
const NO_TARGET: &str = "The client ID you want redirect to does not exist at this peer, or has another token";

/// The options of CLIENT TRACKING.
#[derive(Default)]
struct Options<'a> {
    redirect: Option<i64>,
    prefixes: Vec<&'a Bytes>,
    is_broadcast: bool,
    is_opt_in: bool,
    is_opt_out: bool,
    skips_own_writes: bool,
}

impl Options<'_> {
    fn parse(mut args: &[Bytes]) -> Result<Options<'_>, Response> {
        let mut options = Options::default();
        while let Some(option) = args.split_off_first() {
            let mut argument = || args.split_off_first().ok_or_else(syntax_error);
            match &option.to_ascii_uppercase()[..] {
                b"REDIRECT" if options.redirect.is_some() => {
                    return Err(Response::invalid("A client can only redirect to a single other client"));
                }
                b"REDIRECT" => options.redirect = Some(parse_integer(argument()?)?),
                b"PREFIX" => options.prefixes.push(argument()?),
                b"BCAST" => options.is_broadcast = true,
                b"OPTIN" => options.is_opt_in = true,
                b"OPTOUT" => options.is_opt_out = true,
                b"NOLOOP" => options.skips_own_writes = true,
                _ => return Err(syntax_error()),
            }
        }
        Ok(options)
    }

    /// `current` is the mode of the connection, if it is tracking already.
    fn mode(&self, current: Option<Mode>) -> Result<Mode, Response> {
        if !self.is_broadcast && !self.prefixes.is_empty() {
            return Err(Response::invalid("PREFIX option requires BCAST mode to be enabled"));
        }
        if current.is_some_and(|current| (current == Mode::Broadcast) != self.is_broadcast) {
            return Err(cannot_switch("BCAST mode on/off"));
        }

        let mode = match (self.is_broadcast, self.is_opt_in, self.is_opt_out) {
            (true, false, false) => Mode::Broadcast,
            (true, ..) => return Err(Response::invalid("OPTIN and OPTOUT are not compatible with BCAST")),
            (false, true, true) => return Err(Response::invalid("You can't specify both OPTIN mode and OPTOUT mode")),
            (false, true, false) => Mode::OptIn,
            (false, false, true) => Mode::OptOut,
            (false, false, false) => Mode::Reads,
        };
        match (current, mode) {
            (Some(Mode::OptIn), Mode::OptOut) | (Some(Mode::OptOut), Mode::OptIn) => Err(cannot_switch("OPTIN/OPTOUT mode")),
            _ => Ok(mode),
        }
    }

    /// The connection's prefixes after the command.
    fn prefixes(&self, existing: BTreeSet<Bytes>) -> Result<BTreeSet<Bytes>, Response> {
        let total: usize = existing.iter().chain(self.prefixes.iter().copied()).map(|prefix| prefix.len() + 1).sum();
        if total > PREFIX_BYTES_MAX {
            return Err(Response::error(format!("the prefixes of a connection must be at most {PREFIX_BYTES_MAX} bytes in all")));
        }
        if self.is_broadcast && self.prefixes.is_empty() {
            return Ok([Bytes::new()].into());
        }

        for (index, prefix) in self.prefixes.iter().enumerate() {
            let overlaps = |other: &&Bytes| other.starts_with(prefix) || prefix.starts_with(other);
            let known = existing.iter().find(overlaps).map(|other| ("an existing", other));
            let given = || self.prefixes[index + 1..].iter().copied().find(overlaps).map(|other| ("another provided", other));
            if let Some((kind, other)) = known.or_else(given) {
                return Err(Response::invalid(format!(
                    "Prefix '{}' overlaps with {kind} prefix '{}'. Prefixes for a single client must not overlap.",
                    prefix.escape_ascii(),
                    other.escape_ascii()
                )));
            }
        }
        Ok(existing.into_iter().chain(self.prefixes.iter().map(|prefix| Bytes::copy_from_slice(prefix))).collect())
    }
}

fn cannot_switch(what: &str) -> Response {
    Response::invalid(format!(
        "You can't switch {what} before disabling tracking for this client, and then re-enabling it with a different mode."
    ))
}

impl SerialClient {
    fn start_tracking(&mut self, options: &Options<'_>, redirect: Option<Redirect>, authorizer: Authorizer) -> CommandResult {
        let current = self.tracking.as_ref().map(|tracking| &tracking.tracker);
        let mode = options.mode(self.tracking.as_ref().map(|tracking| tracking.mode))?;
        let prefixes = options.prefixes(current.map(|tracker| tracker.settings().prefixes.clone()).unwrap_or_default())?;
        let target = redirect.as_ref().and_then(|redirect| redirect.target.upgrade());
        let settings = Settings { redirect, prefixes, skips_own_writes: options.skips_own_writes, authorizer };

        // The client keeps its cache, so its keys must stay tracked.
        let tracker = match current {
            Some(tracker) => {
                *tracker.settings() = settings;
                tracker.clone()
            }
            None => self.databases.trackers.start(mode == Mode::Broadcast, self.sender.clone(), settings),
        };
        if let Some(target) = target {
            target.mailbox.add_redirector(&tracker);
        }
        self.tracking = Some(Tracking { tracker, mode, is_exception: false });

        if mode == Mode::Broadcast {
            self.databases.wake_all();
        }
        Ok(Response::OK)
    }

    pub fn stop_tracking(&mut self) {
        self.tracking = None;
    }
}

/// `CLIENT TRACKING ON | OFF [option …]`, from its third argument. Here and below, `client` is `None` on the sharded port.
pub(in crate::ops::redis) fn track(
    client: Option<&mut SerialClient>,
    backend: &impl RedisBackend,
    args: &[Bytes],
    find: impl FnOnce(i64) -> Option<ClientHandle>,
) -> CommandResult {
    let (switch, options) = args.split_first().ok_or_else(syntax_error)?;
    let options = Options::parse(options)?;
    match &switch.to_ascii_uppercase()[..] {
        b"ON" => {}
        b"OFF" => {
            if let Some(client) = client {
                client.stop_tracking();
            }
            return Ok(Response::OK);
        }
        _ => return Err(syntax_error()),
    }

    let Some(client) = client else {
        return Err(Response::error("CLIENT TRACKING needs the serial port (--resp-serial)").recommending_serial());
    };
    let redirect = match options.redirect {
        Some(client_id) => {
            let target = find(client_id).ok_or_else(|| Response::invalid(NO_TARGET))?;
            Some(Redirect { client_id, target: Arc::downgrade(&target.sender), has_closed: false })
        }
        None => None,
    };
    client.start_tracking(&options, redirect, backend.authorizer())
}

/// `CLIENT CACHING YES | NO`.
pub(in crate::ops::redis) fn choose_caching(client: Option<&mut SerialClient>, choice: &[u8]) -> CommandResult {
    let Some(tracking) = client.and_then(|client| client.tracking.as_mut()) else {
        return Err(Response::invalid(
            "CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
        ));
    };

    let wrong_mode = |text: &'static str| Err(Response::invalid(text));
    match (&choice.to_ascii_uppercase()[..], tracking.mode) {
        (b"YES", Mode::OptIn) | (b"NO", Mode::OptOut) => tracking.is_exception = true,
        (b"YES", _) => return wrong_mode("CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode."),
        (b"NO", _) => return wrong_mode("CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode."),
        _ => return Err(syntax_error()),
    }
    Ok(Response::OK)
}

/// The reply of CLIENT GETREDIR: the id of the target, 0 without one, and -1 without tracking.
pub(in crate::ops::redis) fn redirect_id(client: Option<&SerialClient>) -> i64 {
    let Some(tracking) = client.and_then(|client| client.tracking.as_ref()) else { return -1 };
    tracking.tracker.settings().redirect.as_ref().map_or(0, |redirect| redirect.client_id)
}

/// `CLIENT TRACKINGINFO`.
pub(in crate::ops::redis) fn info(client: Option<&SerialClient>) -> Response {
    let tracking = client.and_then(|client| client.tracking.as_ref());
    let (flags, prefixes) = tracking.map_or_else(|| (vec!["off"], Vec::new()), Tracking::describe);
    Response::Map(vec![
        (Response::bulk("flags"), Response::Set(flags.into_iter().map(Response::bulk).collect())),
        (Response::bulk("redirect"), Response::Integer(redirect_id(client))),
        (Response::bulk("prefixes"), Response::Array(prefixes.into_iter().map(Response::Bulk).collect())),
    ])
}

impl Tracking {
    /// The flags and prefixes of CLIENT TRACKINGINFO.
    fn describe(&self) -> (Vec<&'static str>, Vec<Bytes>) {
        let settings = self.tracker.settings();
        let flags = [
            ("on", true),
            ("bcast", self.mode == Mode::Broadcast),
            ("optin", self.mode == Mode::OptIn),
            ("caching-yes", self.mode == Mode::OptIn && self.is_exception),
            ("optout", self.mode == Mode::OptOut),
            ("caching-no", self.mode == Mode::OptOut && self.is_exception),
            ("noloop", settings.skips_own_writes),
            ("broken_redirect", settings.redirect.as_ref().is_some_and(|redirect| redirect.has_closed)),
        ];
        let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| name);
        (flags.collect(), settings.prefixes.iter().cloned().collect())
    }
}
