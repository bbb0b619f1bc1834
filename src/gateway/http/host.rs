//! `Host` validation, which guards against DNS rebinding: a web page points its own name at this machine, and the browser then
//! treats henge as that page's origin.

use super::problem::{Kind, Problem};
use axum::http::header::HOST;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Uri, Version};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

const ANY: &str = "*";

/// A host name that the HTTP frontend accepts besides `localhost`, IP addresses and the peer's own names, or `*` for any name.
///
/// Case and a trailing dot are ignored, and so is the port of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AllowedHost(String);

/// The text is not a valid [`AllowedHost`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0:?} is not a host name: give an ASCII name such as db.example.org, without scheme or port, or * for any name")]
pub struct AllowedHostError(String);

impl FromStr for AllowedHost {
    type Err = AllowedHostError;

    fn from_str(text: &str) -> Result<AllowedHost, AllowedHostError> {
        let name = normalize(text.trim());
        // Underscores are common in the names of nginx upstreams and containers.
        let is_label =
            |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        if text.trim() == ANY || name.split('.').all(is_label) || name.parse::<IpAddr>().is_ok() {
            Ok(AllowedHost(name))
        } else {
            Err(AllowedHostError(text.to_string()))
        }
    }
}

impl fmt::Display for AllowedHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The normalized host of a request, without its port. Empty if the request names none, as HTTP/1.0 permits.
pub(super) fn request_host(version: Version, uri: &Uri, headers: &HeaderMap) -> Result<String, Problem> {
    let mut lines = headers.get_all(HOST).iter();
    let first = lines.next();
    let second = lines.next();
    if second.is_some() || (first.is_none() && version == Version::HTTP_11) {
        return Err(Problem::new(Kind::BadHeader, "a request must have exactly one Host header"));
    }

    let text = uri.authority().map(|authority| authority.as_str().as_bytes()).or(first.map(HeaderValue::as_bytes));
    let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(String::new()) };
    match Authority::try_from(text) {
        Ok(authority) if !text.contains(&b'@') => Ok(normalize(authority.host())),
        _ => Err(Problem::new(Kind::BadHeader, "the Host header is not of the form HOST or HOST:PORT")),
    }
}

/// Like [`request_host`], from the header alone. `None` if that is missing or invalid.
pub(crate) fn header_host(headers: &HeaderMap) -> Option<String> {
    request_host(Version::HTTP_11, &Uri::default(), headers).ok()
}

/// Accepts the listed names, the peer's own, and those that a third party's DNS cannot point at this machine.
pub(super) fn check_host(host: &str, allowed: &[AllowedHost], own: &[String]) -> Result<(), Problem> {
    let is_local = host.is_empty() || host == "localhost" || host.ends_with(".localhost") || host.parse::<IpAddr>().is_ok();
    let is_listed = || allowed.iter().any(|AllowedHost(name)| name == host || name == ANY);
    if is_local || is_listed() || own.iter().any(|name| normalize(name) == host) {
        return Ok(());
    }
    Err(Problem::new(Kind::Misdirected, format!("{host:?} is not an allowed host of this peer")))
}

fn normalize(host: &str) -> String {
    let ipv6 = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    ipv6.or(host.strip_suffix('.')).unwrap_or(host).to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(uri: &str, hosts: &[&'static str]) -> Option<String> {
        let headers = hosts.iter().map(|host| (HOST, HeaderValue::from_static(host))).collect();
        request_host(Version::HTTP_11, &uri.parse().unwrap(), &headers).ok()
    }

    #[test]
    fn the_host_of_a_request_is_normalized() {
        assert_eq!(host("/", &["Localhost.:7501"]).unwrap(), "localhost");
        assert_eq!(host("/", &["[::1]:7501"]).unwrap(), "::1");
        assert_eq!(host("http://a.example/x", &["b.example"]).unwrap(), "a.example");
        assert_eq!(request_host(Version::HTTP_10, &"/".parse().unwrap(), &HeaderMap::new()).unwrap(), "");
        for invalid in [&[][..], &["a", "a"], &["localhost:1@a.example"], &["a.example/.localhost"], &["[::1"]] {
            assert_eq!(host("/", invalid), None, "{invalid:?}");
        }
    }

    #[test]
    fn only_local_own_and_listed_names_are_accepted() {
        let allowed = ["DB.example.", " henge_peers"].map(|name| name.parse().unwrap());
        let own = ["DB-1.example.".to_string()];
        for host in ["localhost", "henge.localhost", "127.0.0.1", "::1", "10.0.0.1", "db.example", "henge_peers", "db-1.example"] {
            assert!(check_host(host, &allowed, &own).is_ok(), "{host}");
        }
        for host in ["localhost.example", "127.0.0.1.example", "xlocalhost", "x.db.example", "db.example.org", "*"] {
            assert!(check_host(host, &allowed, &own).is_err(), "{host}");
            assert!(check_host(host, &["*".parse().unwrap()], &[]).is_ok(), "{host}");
        }
    }

    #[test]
    fn a_name_that_could_never_match_is_rejected() {
        for text in ["", ".", "*.", "a..b", "a:80", "http://a", "a/b", "*.example", "a b", "a,b", "käse"] {
            assert!(text.parse::<AllowedHost>().is_err(), "{text:?}");
        }
    }
}
