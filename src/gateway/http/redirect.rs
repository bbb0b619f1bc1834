//! `?redirect`, which sends a reader to an owner of the key. The owners also hold the first stripe of a large object.

use super::query::Query;
use super::read::header_value;
use super::state::AppState;
use axum::http::header::LOCATION;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};

/// The 307 response to a request for `/kv/KEY`. Its location is relative if this peer should serve the value.
pub(super) async fn redirect(state: &AppState, key: &[u8], uri: &Uri, query: &Query) -> Response {
    let origin = state.objects().http_address_of_owner(key).await.map(|address| format!("{}://{address}", state.scheme()));
    let location = origin.unwrap_or_default() + &target(key, uri, query);
    (StatusCode::TEMPORARY_REDIRECT, [(LOCATION, header_value(&location))]).into_response()
}

/// The request's path and query without `redirect`, so that there is no second hop.
fn target(key: &[u8], uri: &Uri, query: &Query) -> String {
    // Clients normalize dot segments and backslashes in a location, which would change the key.
    let needs_escaping = key.contains(&b'\\') || key.split(|byte| *byte == b'/').any(|segment| matches!(segment, b"." | b".."));
    let path = match needs_escaping {
        true => key.iter().fold("/kv/".to_string(), |path, byte| path + &format!("%{byte:02X}")),
        false => uri.path().to_string(),
    };

    path + &query.encode_without(&["redirect"]).replacen('&', "?", 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_target_keeps_the_key_and_the_other_parameters() {
        for (key, uri, expected) in [
            ("a", "/kv/a?redirect", "/kv/a"),
            ("a/b?/", "/kv/a%2fb%3F/?r=one&%72edirect=true&lww", "/kv/a%2fb%3F/?r=one&lww"),
            ("../a", "/kv/../a?redirect", "/kv/%2E%2E%2F%61"),
        ] {
            let uri = Uri::from_static(uri);
            let query = Query::parse(uri.query(), &["r", "lww", "redirect"]).unwrap();
            assert_eq!(target(key.as_bytes(), &uri, &query), expected);
        }
    }
}
