//! The URL of a Redis server, in the forms that its client libraries accept.
//!
//! No error quotes the URL. If a password has an unescaped delimiter, any part of the URL can be a piece of it.

use crate::base::query_string;
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

const PORT_DEFAULT: u16 = 6379;
/// A parameter with one of these in its name only tunes a client library.
const TUNING_WORDS: [&str; 10] =
    ["timeout", "interval", "retry", "retries", "pool", "idle", "keepalive", "connections", "conns", "lifetime"];

#[derive(Clone, Default, PartialEq)]
#[cfg_attr(test, derive(Debug))]
pub(super) struct Url {
    pub transport: Transport,
    /// `HOST:PORT`, or the path of a Unix socket. Messages show only this part.
    pub address: String,
    pub user: Option<Bytes>,
    pub password: Option<Bytes>,
    /// `None` for all.
    pub database: Option<u64>,
    pub ca_file: Option<PathBuf>,
    pub certificate_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
}

#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub(super) enum Transport {
    #[default]
    Tcp,
    Tls,
    Unix,
}

/// Parameters are numbered from 1.
#[derive(PartialEq, Debug, thiserror::Error)]
pub(super) enum UrlError {
    #[error(
        "the URL is invalid: write redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE] or unix:///PATH[?db=DATABASE], and \
         percent-encode the password"
    )]
    Malformed,
    #[error("that is a sentinel: give redis:// and the address that SENTINEL GET-MASTER-ADDR-BY-NAME returns")]
    Sentinel,
    #[error("parameter {0} of the URL's query is unknown, and might select other keys: remove it")]
    UnknownParameter(usize),
    #[error("parameter {0} of the URL's query has an invalid value: a database is a number, and ssl is true or false")]
    InvalidValue(usize),
    #[error("parameter {0} of the URL's query contradicts an earlier part of the URL: remove one of them")]
    Contradiction(usize),
}

impl Url {
    /// Parses a URL, or the path of a Unix socket. Either may have a query.
    pub fn parse(text: &str) -> Result<Url, UrlError> {
        // This fragment skips the verification in redis-rs. Here only a flag does.
        let (location, query) = split_query(text.strip_suffix("#insecure").unwrap_or(text));
        let mut url = Url::of_location(location)?;
        for (number, (name, value)) in (1..).zip(query_string::pairs(query)) {
            url.apply(name, value.ok_or(UrlError::UnknownParameter(number))?, number)?;
        }
        Ok(url)
    }

    /// Parses the part before the query.
    fn of_location(text: &str) -> Result<Url, UrlError> {
        let Some((scheme, rest)) = split_scheme(text) else { return Ok(Url::new(Transport::Unix, text.into(), "")) };
        let url = match transport_of(scheme)? {
            Transport::Unix => Url::of_socket(rest),
            transport => Url::of_host(transport, rest),
        };
        url.ok_or(UrlError::Malformed)
    }

    /// As for `redis-cli`, credentials of a single word are the password.
    fn new(transport: Transport, address: String, credentials: &str) -> Url {
        let (user, password) = credentials.split_once(':').unwrap_or(("", credentials));
        let decode = |part: &str| (!part.is_empty()).then(|| percent_decode_str(part).collect());
        Url { transport, address, user: decode(user), password: decode(password), ..Url::default() }
    }

    /// Parses `[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`.
    fn of_host(transport: Transport, text: &str) -> Option<Url> {
        let (credentials, rest) = text.rsplit_once('@').unwrap_or(("", text));
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !authority.ends_with(']') => (host, port.parse().ok()?),
            _ => (authority, PORT_DEFAULT),
        };

        let punctuation = if host.starts_with('[') { "-._[:%]" } else { "-._" };
        if host.is_empty() || !host.chars().all(|c| c.is_alphanumeric() || punctuation.contains(c)) {
            return None;
        }

        let database = if path.is_empty() { None } else { Some(path.trim_end_matches('/').parse().ok()?) };
        Some(Url { database, ..Url::new(transport, format!("{host}:{port}"), credentials) })
    }

    /// Parses `[[USER]:PASSWORD@]/PATH`. The path may have an `@`, as the directories of systemd's template units do.
    fn of_socket(text: &str) -> Option<Url> {
        let (credentials, path) = match text.rsplit_once("@/") {
            Some(parts) => parts,
            None => ("", text.strip_prefix('/')?),
        };
        let path = percent_decode_str(path).decode_utf8().ok()?;
        Some(Url::new(Transport::Unix, format!("/{path}"), credentials))
    }

    /// Applies one `NAME=VALUE` of the query.
    fn apply(&mut self, name: &str, text: &str, number: usize) -> Result<(), UrlError> {
        if text.is_empty() {
            return Ok(());
        }

        // Libraries write the same name in snake case or in camel case.
        let name = name.replace(['_', '-'], "").to_ascii_lowercase();
        let value = query_string::decode(text);
        let is_consistent = match name.as_str() {
            "db" | "database" | "virtualhost" => set(&mut self.database, text.parse().map_err(|_| UrlError::InvalidValue(number))?),
            "username" | "user" => set(&mut self.user, value.into()),
            "password" | "pass" => set(&mut self.password, value.into()),
            "sslcacerts" => set(&mut self.ca_file, OsString::from_vec(value).into()),
            "sslcertfile" => set(&mut self.certificate_file, OsString::from_vec(value).into()),
            "sslkeyfile" => set(&mut self.key_file, OsString::from_vec(value).into()),
            "ssl" | "tls" => self.set_tls(parse_switch(text).ok_or(UrlError::InvalidValue(number))?),
            "mastername" | "sentinelmasterid" => return Err(UrlError::Sentinel),
            // A URL is often pasted unread, so it cannot weaken the verification.
            "sslcertreqs" | "sslcheckhostname" | "skipverify" | "insecureskipverify" | "verifypeer" => true,
            "protocol" | "family" | "clientname" | "connectionname" | "decoderesponses" | "encoding" => true,
            name if TUNING_WORDS.iter().any(|word| name.contains(word)) => true,
            _ => return Err(UrlError::UnknownParameter(number)),
        };
        if is_consistent { Ok(()) } else { Err(UrlError::Contradiction(number)) }
    }

    /// Returns false if the scheme rules the setting out. A query can switch TLS on, but never off.
    fn set_tls(&mut self, has_tls: bool) -> bool {
        if has_tls && self.transport == Transport::Tcp {
            self.transport = Transport::Tls;
        }
        has_tls == (self.transport == Transport::Tls)
    }
}

/// True for a URL of any scheme.
pub(super) fn is_url(text: &str) -> bool {
    split_scheme(text).is_some()
}

fn split_scheme(text: &str) -> Option<(&str, &str)> {
    if text.starts_with("unix:/") && !text.starts_with("unix://") { text.split_once(':') } else { text.split_once("://") }
}

/// The first `?` begins the query, also within a password.
pub(super) fn split_query(text: &str) -> (&str, &str) {
    text.split_once('?').unwrap_or((text, ""))
}

fn transport_of(scheme: &str) -> Result<Transport, UrlError> {
    match scheme.to_ascii_lowercase().replace("valkey", "redis").as_str() {
        "redis" => Ok(Transport::Tcp),
        "rediss" => Ok(Transport::Tls),
        "unix" | "socket" | "redis+unix" | "redis+socket" | "redis-socket" => Ok(Transport::Unix),
        other if other.contains("sentinel") => Err(UrlError::Sentinel),
        _ => Err(UrlError::Malformed),
    }
}

fn parse_switch(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "1" => Some(true),
        "false" | "no" | "0" => Some(false),
        _ => None,
    }
}

/// Returns false if the setting already has another value. Libraries disagree on which of the two wins.
fn set<T: PartialEq>(setting: &mut Option<T>, value: T) -> bool {
    let previous = setting.replace(value);
    previous.is_none() || previous == *setting
}

/// For the fuzzer: the address and the password in a valid URL.
pub fn parse_redis_url(text: &str) -> Option<(String, Option<Bytes>)> {
    Url::parse(text).ok().map(|url| (url.address, url.password))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plain() -> Url {
        Url { address: "host:6379".into(), ..Url::default() }
    }

    #[test]
    fn a_url_has_optional_credentials_a_port_and_a_database() {
        for (text, expected) in [
            ("redis://host", plain()),
            ("VALKEY://host/", plain()),
            ("redis://secret@host", Url { password: Some("secret".into()), ..plain() }),
            ("redis://:a:b@c/d%3F%25@host/2", Url { password: Some("a:b@c/d?%".into()), database: Some(2), ..plain() }),
            (
                "redis://ada:x@host:1",
                Url { address: "host:1".into(), user: Some("ada".into()), password: Some("x".into()), ..plain() },
            ),
            ("rediss://[::1]", Url { transport: Transport::Tls, address: "[::1]:6379".into(), ..plain() }),
        ] {
            assert_eq!(Url::parse(text), Ok(expected), "{text}");
        }
        for text in ["redis://", "redis://host:x", "redis://host:70000", "redis://host/x", "redis://::1", "redis://host,password=x"]
        {
            assert_eq!(Url::parse(text), Err(UrlError::Malformed), "{text}");
        }
    }

    #[test]
    fn a_password_with_an_unescaped_question_mark_is_refused() {
        for credentials in [":a?b=c", ":a?password=c", "a?b=c", "ada:12?db=3", ":a@b?c=d&e"] {
            assert_eq!(parse_redis_url(&format!("redis://{credentials}@host")), None, "{credentials}");
        }
    }

    #[test]
    fn a_socket_is_named_in_the_way_of_any_library() {
        let expected = Url { database: Some(2), ..Url::new(Transport::Unix, "/run/redis@a/s".into(), "x") };
        for text in [
            "unix://:x@/run/redis@a/s?db=2",
            "unix:/run/redis%40a/s?database=2&password=x",
            "redis+socket://:x@/run/redis@a/s?virtual_host=2",
            "redis-socket://x@/run/redis@a/s?database=2",
            "valkey+unix:///run/redis@a/s?db=2&pass=x",
            "/run/redis@a/s?db=2&password=x",
        ] {
            assert_eq!(Url::parse(text).as_ref(), Ok(&expected), "{text}");
        }
    }

    #[test]
    fn a_parameter_is_honoured_or_harmless_or_refused() {
        let secure = || Url { transport: Transport::Tls, ..plain() };
        for (text, expected) in [
            ("redis://host/1?db=1&", Ok(Url { database: Some(1), ..plain() })),
            ("redis://host?password=a@b+c%26", Ok(Url { password: Some("a@b c&".into()), ..plain() })),
            ("redis://host?socket_timeout=5&maxRetriesPerRequest=1&clientName=a@b&password=", Ok(plain())),
            ("redis://host?ssl=True&ssl_ca_certs=%2Fca", Ok(Url { ca_file: Some("/ca".into()), ..secure() })),
            ("rediss://host?ssl_cert_reqs=none#insecure", Ok(secure())),
            ("rediss://host?ssl=false", Err(UrlError::Contradiction(1))),
            ("unix:///s?ssl=true", Err(UrlError::Contradiction(1))),
            ("redis://host/1?db=2", Err(UrlError::Contradiction(1))),
            ("redis://host?db=x", Err(UrlError::InvalidValue(1))),
            ("redis://host?db=1&keyPrefix=app", Err(UrlError::UnknownParameter(2))),
            ("redis://host?keyPrefix=app&password=a@b", Err(UrlError::UnknownParameter(1))),
            ("redis://host?master_name=main", Err(UrlError::Sentinel)),
        ] {
            assert_eq!(Url::parse(text), expected, "{text}");
        }
    }
}
