//! Cross-origin resource sharing, by the rules of each bucket, or else by a default for signed requests.

use super::form::has_upload_url;
use super::request::Request;
use super::response::{Answer, document, empty, set_header};
use super::routes::{App, Call};
use super::signature::is_presigned;
use super::xml::{Element, Xml, malformed};
use crate::limits::s3::{CONFIGURATION_BYTES_MAX, CORS_RULES_MAX, PREFLIGHT_HEADERS_MAX};
use crate::ops::s3::{Bucket, Code, CorsRule, Error};
use crate::server::LocalClient;
use axum::http::{HeaderName, HeaderValue, Method};
use axum::response::Response;
use std::sync::LazyLock;

const METHODS: [&str; 5] = ["GET", "HEAD", "PUT", "POST", "DELETE"];

/// The rules for a signed request to a bucket that has none. A browser never adds a signature by itself, so a page that has one
/// was given it. The origin `*` rules out credentials, such as the cookies of a proxy.
static DEFAULT_RULES: LazyLock<Vec<CorsRule>> = LazyLock::new(|| {
    let any = || vec!["*".to_string()];
    let methods = METHODS.map(String::from).to_vec();
    vec![CorsRule { origins: any(), methods, headers: any(), exposed_headers: any(), ..CorsRule::default() }]
});

pub(super) async fn put(call: &mut Call<'_>) -> Answer {
    let rules = parse_cors(&call.document(CONFIGURATION_BYTES_MAX).await?)?;
    call.bucket().await?.configure(|configuration| configuration.cors.clone_from(&rules)).await.map(|()| empty())
}

pub(super) async fn get(call: &mut Call<'_>) -> Answer {
    call.request.finish()?;
    let bucket = call.known_bucket().await?;
    if bucket.configuration().cors.is_empty() {
        return Err(Code::NoSuchCORSConfiguration.because("the bucket has no CORS rules"));
    }

    let mut xml = Xml::new("CORSConfiguration");
    for CorsRule { id, origins, methods, headers, exposed_headers, max_age_seconds } in &bucket.configuration().cors {
        let lists =
            [("AllowedOrigin", origins), ("AllowedMethod", methods), ("AllowedHeader", headers), ("ExposeHeader", exposed_headers)];
        xml.group("CORSRule", |xml| {
            for (name, values) in lists {
                for value in values {
                    xml.field(name, value);
                }
            }
            xml.optional("ID", id.as_ref()).optional("MaxAgeSeconds", *max_age_seconds)
        });
    }
    Ok(document(xml))
}

/// Parses a bucket's rules.
///
/// # Errors
/// `MalformedXML`.
pub fn parse_cors(body: &[u8]) -> Result<Vec<CorsRule>, Error> {
    let mut root = Element::parse(body, "CORSConfiguration")?;
    let rules = root.take_all("CORSRule");
    root.finish()?;

    if !(1..=CORS_RULES_MAX).contains(&rules.len()) {
        return Err(malformed(format!("it must have 1 to {CORS_RULES_MAX} rules")));
    }
    rules.into_iter().map(parse_rule).collect()
}

fn parse_rule(mut element: Element) -> Result<CorsRule, Error> {
    let mut list = |name: &str, is_valid: fn(&str) -> bool| {
        let check = |text: String| if is_valid(&text) { Ok(text) } else { Err(malformed(format!("{name} cannot be {text:?}"))) };
        element.take_all(name).into_iter().map(|child| check(child.into_text()?.trim().to_string())).collect::<Result<Vec<_>, _>>()
    };
    let is_pattern = |text: &str| text.matches('*').count() <= 1;

    let rule = CorsRule {
        origins: list("AllowedOrigin", is_pattern)?,
        methods: list("AllowedMethod", |method| METHODS.contains(&method))?,
        headers: list("AllowedHeader", is_pattern)?,
        exposed_headers: list("ExposeHeader", |name| HeaderName::try_from(name).is_ok())?,
        id: element.take("ID")?,
        max_age_seconds: element.take("MaxAgeSeconds")?.map(|text| text.trim().parse().map_err(malformed)).transpose()?,
    };
    if rule.origins.is_empty() || rule.methods.is_empty() {
        return Err(malformed("a rule needs an AllowedOrigin and an AllowedMethod"));
    }
    element.finish().map(|()| rule)
}

/// Answers `OPTIONS`, which browsers send without credentials.
pub(super) async fn preflight(app: &App, mut request: Request) -> Answer {
    let [Some(origin), Some(method)] = ["origin", "access-control-request-method"].map(|name| request.take_header(name)) else {
        return Err(Code::BadRequest.because("OPTIONS needs the headers Origin and Access-Control-Request-Method"));
    };
    let headers = request.take_header("access-control-request-headers").unwrap_or_default().to_ascii_lowercase();
    if headers.split(',').count() > PREFLIGHT_HEADERS_MAX {
        return Err(Code::BadRequest.because(format!("a request may have at most {PREFLIGHT_HEADERS_MAX} headers")));
    }

    // A preflight lacks the signed headers and the fields of a form, so only the request that follows it can be verified.
    let is_signed = is_presigned(&request) || (method == "POST" && has_upload_url(&request));
    let opened = app.buckets.open(app.client.clone(), &request.bucket).await;
    let rules = rules_in_force(&opened, is_signed)?;

    let allows_headers = |rule: &&CorsRule| {
        let mut names = headers.split(',').map(str::trim).filter(|name| !name.is_empty());
        names.all(|name| rule.headers.iter().any(|pattern| matches(&pattern.to_ascii_lowercase(), name)))
    };
    let rule = rules.iter().filter(|rule| allows(rule, &origin, &method)).find(allows_headers);
    let rule =
        rule.ok_or_else(|| Code::AccessForbidden.because("no CORS rule of the bucket allows this origin, method and headers"))?;

    let mut response = empty();
    grant(&mut response, rule, &origin);
    set_header(&mut response, "vary", "Origin, Access-Control-Request-Headers, Access-Control-Request-Method");
    if !headers.is_empty() {
        set_header(&mut response, "access-control-allow-headers", headers);
    }
    Ok(response)
}

/// The rules for a request, given the result of opening its bucket. Fails if they are unknown, since the default may allow more.
pub(super) fn rules_in_force(opened: &Result<Bucket<LocalClient>, Error>, is_signed: bool) -> Result<&[CorsRule], Error> {
    match opened {
        Ok(bucket) if is_signed && bucket.configuration().cors.is_empty() => Ok(DEFAULT_RULES.as_slice()),
        Ok(bucket) => Ok(bucket.configuration().cors.as_slice()),
        Err(error) if is_signed && error.code == Code::NoSuchBucket => Ok(DEFAULT_RULES.as_slice()),
        Err(error) => Err(error.clone()),
    }
}

/// Adds the headers for a request other than a preflight.
pub(super) fn add_headers(response: &mut Response, rules: &[CorsRule], origin: Option<&HeaderValue>, method: &Method) {
    // A cache must not give a script the response to a request without an origin.
    if !rules.is_empty() {
        set_header(response, "vary", "Origin");
    }
    if let Some(origin) = origin.and_then(|origin| origin.to_str().ok())
        && let Some(rule) = rules.iter().find(|rule| allows(rule, origin, method.as_str()))
    {
        grant(response, rule, origin);
    }
}

fn allows(rule: &CorsRule, origin: &str, method: &str) -> bool {
    rule.methods.iter().any(|allowed| allowed == method) && rule.origins.iter().any(|pattern| matches(pattern, origin))
}

fn matches(pattern: &str, text: &str) -> bool {
    pattern.split_once('*').map_or(pattern == text, |(start, end)| text.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)))
}

fn grant(response: &mut Response, rule: &CorsRule, origin: &str) {
    let is_for_all = rule.origins.iter().any(|pattern| pattern == "*");
    let values = [
        ("allow-origin", if is_for_all { "*" } else { origin }.to_string()),
        ("allow-credentials", if is_for_all { "" } else { "true" }.to_string()),
        ("allow-methods", rule.methods.join(", ")),
        ("expose-headers", rule.exposed_headers.join(", ")),
        ("max-age", rule.max_age_seconds.map(|seconds| seconds.to_string()).unwrap_or_default()),
    ];
    for (name, value) in values.into_iter().filter(|(_, value)| !value.is_empty()) {
        set_header(response, &format!("access-control-{name}"), value);
    }
}
