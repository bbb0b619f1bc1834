//! Virtual hosts: the bucket is in the host name, as in `BUCKET.DOMAIN/NAME`.

use crate::gateway::http::host::{AllowedHost, header_host};
use axum::http::HeaderMap;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// The second is for TLS, since most clients reject a certificate for `*.localhost`.
const LOCAL_DOMAINS: [&str; 2] = ["localhost", "s3.localhost"];

/// A name of the S3 listener, whose subdomains are buckets. It is lowercase and has no trailing dot.
#[derive(Clone, Debug)]
pub(crate) struct Domain(String);

#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not a domain: give an ASCII name such as s3.example.org, without scheme, port or wildcard")]
pub(crate) struct DomainError(String);

impl Domain {
    /// The domains that every peer has.
    pub(crate) fn local() -> [Domain; 2] {
        LOCAL_DOMAINS.map(|name| Domain(name.to_string()))
    }
}

impl FromStr for Domain {
    type Err = DomainError;

    fn from_str(text: &str) -> Result<Domain, DomainError> {
        match text.parse::<AllowedHost>().map(|host| host.to_string()) {
            Ok(name) if name != "*" && name.parse::<IpAddr>().is_err() => Ok(Domain(name)),
            _ => Err(DomainError(text.to_string())),
        }
    }
}

impl fmt::Display for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The labels of a request's host before the longest of the domains. `None` if the host is one of them, or is under none.
pub(super) fn subdomain(headers: &HeaderMap, domains: &[Domain]) -> Option<String> {
    // Only the header counts, because no signature covers a host in the request's target.
    let host = header_host(headers)?;
    if domains.iter().any(|Domain(name)| *name == host) {
        return None;
    }

    let prefixes = domains.iter().filter_map(|Domain(name)| host.strip_suffix(name)?.strip_suffix('.'));
    let shortest = prefixes.min_by_key(|prefix| prefix.len())?;
    (!shortest.is_empty()).then(|| shortest.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;
    use axum::http::header::HOST;

    fn subdomain_of(host: &'static str) -> Option<String> {
        let domains = ["example.org", "Files.Example.org."].map(|name| name.parse().unwrap());
        subdomain(&HeaderMap::from_iter([(HOST, HeaderValue::from_static(host))]), &domains)
    }

    #[test]
    fn the_longest_domain_decides() {
        assert_eq!(subdomain_of("Shop.example.ORG.:7701").unwrap(), "shop");
        assert_eq!(subdomain_of("shop.files.example.org").unwrap(), "shop");
        assert_eq!(subdomain_of("shop.eu.example.org").unwrap(), "shop.eu");

        for host in ["files.example.org", ".example.org", "myexample.org", "shop.example.org.uk", "[::1]:1", "a@b.example.org", ""]
        {
            assert_eq!(subdomain_of(host), None, "{host}");
        }
    }

    #[test]
    fn a_name_without_subdomains_is_no_domain() {
        for text in ["", "*", "*.example.org", "example.org:80", "http://example.org", "127.0.0.1", "[::1]"] {
            assert!(text.parse::<Domain>().is_err(), "{text:?}");
        }
    }
}
