//! `henge token`: creates, lists and revokes tokens.

use super::clock::RemoteClock;
use super::layout::{self, plural};
use super::private_file::NewFile;
use super::request_flags::parse_ttl;
use super::{Exit, GlobalArgs, output};
use crate::auth::{AccessReply, AccessRequest, Grant, Rights, S3Secret, Token, TokenHash, TokenRecord};
use crate::client::{Admin, ClientError};
use crate::gateway::json::KeyJson;
use crate::message::{DatabaseId, database_suffix, key_name};
use bytes::Bytes;
use serde_json::json;
use std::collections::HashMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// The flags of `henge token`.
#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand, Debug)]
enum Command {
    /// Create a token and print it; it cannot be shown again
    Create {
        /// Identifies the token in lists and logs
        name: String,
        /// read; write, which includes read; or admin, which also changes members and tokens
        #[arg(long, value_parser = parse_rights)]
        rights: Rights,
        /// Allow only keys that start with this; may be repeated
        #[arg(long = "prefix", value_name = "PREFIX")]
        prefixes: Vec<OsString>,
        /// Allow only this Redis database; may be repeated [default: 0 with --prefix, otherwise all]
        #[arg(long = "db", value_name = "NUMBER")]
        databases: Vec<DatabaseId>,
        /// Write the token to this new file, readable only by you, instead of printing it
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
        /// Print or write credentials for S3 clients instead, as shell variables; --json shows the token as well
        #[arg(long)]
        s3: bool,
        /// Let it expire after this long, such as 12h or 90d [default: never]
        #[arg(long = "ttl", value_name = "DURATION", value_parser = parse_ttl)]
        ttl_ms: Option<u64>,
    },
    /// List the tokens
    List,
    /// Revoke a token, also on open connections
    Revoke {
        /// The token's name
        name: String,
    },
}

/// A token with its credentials, which only this process knows.
pub(super) struct NewToken {
    token: Token,
    record: TokenRecord,
    s3_secret: Option<S3Secret>,
    /// In Unix milliseconds.
    expires_ms: Option<u64>,
}

/// The members that have stored a change, and those that have yet to.
pub(super) struct Spread {
    stored: Vec<String>,
    pending: Vec<String>,
}

/// Runs the subcommand at the first reachable peer.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    let admin = Admin::connect_to_any(&global.peer, &global.connector()?).await?;
    match args.command {
        Command::Create { name, rights, prefixes, databases, output, s3, ttl_ms } => {
            let grant = Grant { rights, prefixes: granted_prefixes(&prefixes, &databases) };
            let mut token = NewToken::generate(name, grant, s3)?;
            if let Some(ttl_ms) = ttl_ms {
                token.record.created_ms = RemoteClock::of_cluster(&global.connect().await?).await?.latest_ms();
                token.expires_ms = Some(token.record.created_ms.saturating_add(ttl_ms));
            }

            let (created, spread) = token.create(&admin, output.as_deref()).await?;
            warn_of_open_listeners(&admin).await;
            show_created(&created, output.is_none(), &spread, global.json)
        }
        Command::List => list(&admin, global).await,
        Command::Revoke { name } => revoke(&admin, &name, global.json).await,
    }
}

impl NewToken {
    pub(super) fn generate(name: String, grant: Grant, for_s3: bool) -> Result<NewToken, Exit> {
        let token = Token::generate(rand::random());
        let record = TokenRecord { name, hash: token.hash(), grant, created_ms: crate::system::wall_ms() };
        record.validate().map_err(|reason| Exit::new(Exit::USAGE, reason))?;
        Ok(NewToken { token, record, s3_secret: for_s3.then(|| S3Secret::generate(rand::random())), expires_ms: None })
    }

    /// The token, or the variables of an S3 client. No value needs quotes.
    pub(super) fn credentials(&self) -> String {
        match self.s3_secret {
            Some(secret) => format!("AWS_ACCESS_KEY_ID={}\nAWS_SECRET_ACCESS_KEY={}", self.record.name, secret.expose()),
            None => String::from_utf8_lossy(self.token.expose()).into_owned(),
        }
    }

    /// Sends the token's hash and S3 secret, and writes its credentials to `file` if there is one.
    pub(super) async fn create(self, admin: &Admin, file: Option<&Path>) -> Result<(NewToken, Spread), Exit> {
        let record = self.record.clone();
        let request = match (self.s3_secret, self.expires_ms) {
            (secret, Some(expires_ms)) => AccessRequest::CreateExpiring(record, secret, expires_ms),
            (Some(secret), None) => AccessRequest::CreateWithSecret(record, secret),
            (None, None) => AccessRequest::Create(record),
        };

        // Written first: a token that cannot be saved must not be created.
        let file = file.map(|path| NewFile::private(path, format!("{}\n", self.credentials()).as_bytes())).transpose()?;
        let reply = admin.access(request).await.map_err(|error| match error {
            ClientError::Lost { .. } => {
                Exit::new(Exit::UNAVAILABLE, format!("{error}; revoke {} if it is listed, and try again", self.record.name))
            }
            error => error.into(),
        })?;

        let spread = spread(reply)?;
        if let Some(file) = file {
            file.keep();
        }
        Ok((self, spread))
    }
}

/// The names of the tokens that have an S3 secret.
pub(super) async fn s3_access_keys(admin: &Admin) -> Result<Vec<String>, Exit> {
    match admin.access(AccessRequest::ListWithSecrets).await? {
        AccessReply::Names(names) => Ok(names),
        other => Err(unexpected(other)),
    }
}

/// When each token expires that has an expiry, in Unix milliseconds.
async fn expiries(admin: &Admin) -> Result<HashMap<TokenHash, u64>, Exit> {
    match admin.access(AccessRequest::ListExpiries).await? {
        AccessReply::Expiries(expiries) => Ok(expiries.into_iter().collect()),
        other => Err(unexpected(other)),
    }
}

/// Only the credentials go to standard output, so that a script can capture them.
fn show_created(created: &NewToken, shows_credentials: bool, spread: &Spread, json: bool) -> Result<(), Exit> {
    let NewToken { token, record, s3_secret, expires_ms } = created;
    if json {
        let mut line = record_json(record, s3_secret.is_some(), *expires_ms);
        let text = String::from_utf8_lossy(token.expose());
        line["token"] = json!(shows_credentials.then_some(text));
        line["stored"] = json!(spread.stored);
        line["pending"] = json!(spread.pending);
        if let Some(secret) = s3_secret {
            line["access_key_id"] = json!(record.name);
            line["secret_access_key"] = json!(shows_credentials.then(|| secret.expose()));
        }
        output::print_line(line)?;
    } else {
        if shows_credentials {
            output::print_line(created.credentials())?;
        }
        let expiry = expires_ms.map(|ms| format!(", and expires in {}", output::duration_text(ms - record.created_ms)));
        output::eprint_line(format!("token {} has {}{}", record.name, record.grant, expiry.unwrap_or_default()));
    }
    spread.report("accept it")
}

async fn list(admin: &Admin, global: &GlobalArgs) -> Result<(), Exit> {
    let mut records = match admin.access(AccessRequest::List).await? {
        AccessReply::Tokens(records) => records,
        other => return Err(unexpected(other)),
    };
    records.sort_by(|a, b| a.name.cmp(&b.name));
    let s3 = s3_access_keys(admin).await?;
    let expiries = expiries(admin).await?;

    if global.json {
        let line = |record: &TokenRecord| record_json(record, s3.contains(&record.name), expiries.get(&record.hash).copied());
        return records.iter().try_for_each(|record| output::print_line(line(record)));
    }

    let now_ms = RemoteClock::of_cluster(&global.connect().await?).await?.earliest_ms();
    let mut table = layout::table();
    table.set_header(["name", "rights", "prefixes", "age", "s3", "expires"]);
    for TokenRecord { name, hash, grant, created_ms } in records {
        let prefixes: Vec<String> = grant.prefixes.iter().map(|prefix| prefix_text(prefix)).collect();
        let prefixes = if prefixes.is_empty() { "all keys".to_string() } else { prefixes.join(" ") };
        let age = output::duration_text(now_ms.saturating_sub(created_ms));
        let s3 = if s3.contains(&name) { "yes" } else { "" };
        let expiry = match expiries.get(&hash).map(|expires_ms| expires_ms.saturating_sub(now_ms)) {
            Some(0) => "expired".to_string(),
            Some(ms) => format!("in {}", output::duration_text(ms)),
            None => "never".to_string(),
        };
        table.add_row([name, grant.rights.to_string(), prefixes, age, s3.to_string(), expiry]);
    }
    output::print_line(table)
}

async fn revoke(admin: &Admin, name: &str, json: bool) -> Result<(), Exit> {
    if Token::is_generated(name.as_bytes()) {
        return Err(Exit::new(Exit::USAGE, "give the token's name, not the token; see `henge token list`"));
    }

    let spread = match admin.access(AccessRequest::Revoke(name.to_string())).await? {
        AccessReply::NotFound => {
            return Err(Exit::new(Exit::NOT_FOUND, format!("no token is named {name:?}; see `henge token list`")));
        }
        other => spread(other)?,
    };

    match json {
        true => output::print_line(json!({ "name": name, "revoked": true, "stored": spread.stored, "pending": spread.pending }))?,
        false => output::print_line(format!("token {name} is revoked at {}", plural(spread.stored.len(), "peer")))?,
    }
    spread.report("refuse it")
}

impl Spread {
    /// Warns of the members that lack the change. Exit code 3 if that is all of them.
    fn report(&self, effect: &str) -> Result<(), Exit> {
        if self.stored.is_empty() {
            return Err(Exit::new(Exit::UNAVAILABLE, "no peer has stored the change, so a restart may undo it; check their disks"));
        }
        if !self.pending.is_empty() {
            let pending = self.pending.join(", ");
            output::eprint_line(format!("warning: not confirmed by {pending}; they will {effect} once they are linked"));
        }
        Ok(())
    }
}

fn spread(reply: AccessReply) -> Result<Spread, Exit> {
    let AccessReply::Changed { mut stored, mut pending } = reply else { return Err(unexpected(reply)) };
    stored.sort();
    pending.sort();
    Ok(Spread { stored, pending })
}

/// Warns of listeners that need no token. A limited token protects nothing while clients can do without one.
async fn warn_of_open_listeners(admin: &Admin) {
    if let Ok(AccessReply::Report(report)) = admin.access(AccessRequest::Report).await
        && !report.open_listeners.is_empty()
    {
        let flags = report.open_listeners.join(", --");
        output::eprint_line(format!(
            "warning: this peer also serves clients without a token, on --{flags}; see docs/operate/security.md"
        ));
    }
}

fn record_json(
    TokenRecord { name, grant, created_ms, .. }: &TokenRecord,
    has_s3_secret: bool,
    expires_ms: Option<u64>,
) -> serde_json::Value {
    let prefixes: Vec<_> = grant.prefixes.iter().map(|prefix| KeyJson::new(key_name(prefix))).collect();
    let databases: Vec<usize> = grant.prefixes.iter().map(|prefix| DatabaseId::of(prefix).index()).collect();
    json!({
        "name": name, "rights": grant.rights.to_string(), "prefixes": prefixes, "prefix_dbs": databases, "created_ms": created_ms,
        "s3": has_s3_secret, "expires_ms": expires_ms,
    })
}

fn unexpected(reply: AccessReply) -> Exit {
    match reply {
        AccessReply::Refused(reason) => Exit::new(Exit::REFUSED, reason),
        _ => Exit::new(Exit::REFUSED, "the peer sent an unexpected response; check its version"),
    }
}

fn parse_rights(text: &str) -> Result<Rights, &'static str> {
    [Rights::Read, Rights::Write, Rights::Admin]
        .into_iter()
        .find(|rights| rights.to_string() == text)
        .ok_or("expected read, write or admin")
}

/// The key prefixes of a grant: each name in each database.
fn granted_prefixes(names: &[OsString], databases: &[DatabaseId]) -> Vec<Bytes> {
    if names.is_empty() {
        return databases.iter().map(|database| database.whole()).collect();
    }

    let databases = if databases.is_empty() { &[DatabaseId::DEFAULT] } else { databases };
    databases.iter().flat_map(|database| names.iter().map(|name| database.key(name.as_encoded_bytes()))).collect()
}

fn prefix_text(prefix: &[u8]) -> String {
    match DatabaseId::split(prefix) {
        (database, []) => format!("database {database}"),
        (_, name) => format!("\"{}\"{}", name.escape_ascii(), database_suffix(prefix)),
    }
}
