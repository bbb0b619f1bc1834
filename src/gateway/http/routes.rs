//! Routing and access control.

use super::conditional::{apply_if_untagged, evaluate_preconditions};
use super::host::{AllowedHost, check_host, request_host};
use super::meter::note_principal;
use super::problem::{Kind, Problem};
use super::representation::accept_patch;
use super::state::AppState;
use super::{batch, changes, console, diagnostics, doc, health, keys, kv, metrics, openapi, serial, transact};
use crate::gateway::authenticator::Authenticator;
use crate::server::{AuthenticationError, Class, LocalClient};
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, CACHE_CONTROL, CONTENT_LENGTH, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get, post};
use hyper::body::Incoming;
use tower_service::Service;

/// The result of a handler.
pub(super) type HandlerResult = Result<Response, Problem>;

/// Paths that need no token, because they expose no stored data.
const PUBLIC_PATHS: [&str; 3] = ["/healthz", "/readyz", "/"];
/// The starts of the paths whose responses hold users' keys or values.
const VALUE_PATHS: [&str; 5] = ["/kv/", "/doc/", "/keys", "/serial/", "/why/"];
/// The starts of further paths that need no token.
const PUBLIC_PREFIXES: [&str; 2] = [health::PORT_PREFIX, console::ASSET_PREFIX];

/// The connection on which a request arrived.
#[derive(Clone, Copy)]
pub(super) struct Transport {
    pub(super) is_loopback: bool,
    pub(super) is_tls: bool,
}

/// The router and its access checks.
pub(super) struct App {
    router: Router,
    authenticator: Authenticator,
    state: AppState,
    allowed_hosts: Vec<AllowedHost>,
}

impl App {
    pub(super) fn new(authenticator: Authenticator, allowed_hosts: Vec<AllowedHost>, connections_max: usize) -> App {
        let kv = || get(kv::get).put(kv::put).patch(kv::patch).delete(kv::delete);
        let doc: fn() -> MethodRouter = || get(doc::get).put(doc::put).patch(doc::patch).post(doc::post).delete(doc::delete);
        let router = Router::new()
            .route("/kv/", kv())
            .route("/kv/{*key}", kv())
            .route("/doc/", doc())
            .route("/doc/{*place}", doc())
            .route("/keys", get(keys::list).delete(keys::delete))
            .route("/serial/keys", get(serial::keys))
            .route("/serial/queues", get(serial::queues))
            .route("/serial/value", get(serial::value))
            .route("/batch/get", post(batch::get))
            .route("/batch/put", post(batch::put))
            .route("/batch/delete", post(batch::delete))
            .route("/transact", post(transact::post))
            .route("/changes", post(changes::post))
            .route("/status", get(diagnostics::status))
            .route("/cluster", get(diagnostics::cluster))
            .route("/ring", get(diagnostics::ring))
            .route("/why/", get(diagnostics::why))
            .route("/why/{*key}", get(diagnostics::why))
            .route("/activity", get(diagnostics::activity))
            .route("/metrics", get(metrics::metrics))
            .route("/healthz", get(health::alive))
            .route("/readyz", get(health::ready))
            .route("/readyz/{port}", get(health::port_ready))
            .route("/openapi.json", get(openapi::document))
            .route("/", get(console::page))
            .route("/console/{file}", get(console::asset))
            .route("/overview", get(console::overview))
            .route("/grant", get(console::grant))
            .fallback(unknown_route)
            .method_not_allowed_fallback(method_not_allowed);
        let state = AppState::new(authenticator.unrestricted().clone(), connections_max);
        App { router, state, authenticator, allowed_hosts }
    }

    /// A copy that uses the client of another thread.
    pub(super) fn with_client(&self, client: LocalClient) -> App {
        let router = self.router.clone();
        let state = self.state.clone();
        let allowed_hosts = self.allowed_hosts.clone();
        App { router, authenticator: self.authenticator.with_client(client), state, allowed_hosts }
    }

    pub(super) fn client(&self) -> &LocalClient {
        self.authenticator.unrestricted()
    }

    /// Handles a request. The handler gets an [`AppState`] with the rights of its token.
    pub(super) fn handle(&self, mut request: Request<Incoming>, transport: Transport) -> impl Future<Output = Response> + use<> {
        let state = self.admit(&request, transport.is_loopback).map(|client| self.state.for_request(client, transport.is_tls));
        if let Ok(state) = &state {
            note_principal(state.principal());
            request.extensions_mut().insert(state.clone());
        }

        let router = self.router.clone();
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        let precondition = is_read.then(|| evaluate_preconditions(request.headers(), None));

        async move {
            let mut response = match state {
                Ok(state) => route_within_ledger(router, &state, request).await,
                Err(problem) => problem.into_response(),
            };

            if let Some(precondition) = precondition {
                // Without this header, caches may reuse a response heuristically.
                response.headers_mut().entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
                response = apply_if_untagged(precondition, response);
            }
            finish_headers(&mut response);
            response
        }
    }

    fn admit(&self, request: &Request<Incoming>, is_loopback: bool) -> Result<LocalClient, Problem> {
        let host = request_host(request.version(), request.uri(), request.headers())?;
        // Without a list, names are checked only where nothing else protects the data: on loopback without a token.
        if !self.allowed_hosts.is_empty() || (is_loopback && !self.authenticator.requires_token()) {
            check_host(&host, &self.allowed_hosts, &self.authenticator.unrestricted().access().own_hosts)?;
        }

        let path = request.uri().path();
        if PUBLIC_PATHS.contains(&path) || PUBLIC_PREFIXES.iter().any(|prefix| path.starts_with(prefix)) {
            return Ok(self.authenticator.unrestricted().clone());
        }

        let client = match bearer(request.headers()) {
            Some(presented) => self.authenticator.authenticate(presented),
            None => self.authenticator.anonymous().ok_or(AuthenticationError::NoToken),
        };
        let challenge = HeaderValue::from_static("Bearer realm=\"henge\"");
        client.map_err(|error| Problem::new(Kind::Unauthorized, error.to_string()).with(WWW_AUTHENTICATE, challenge))
    }
}

/// Runs a request, and charges its response, whatever its route. A GET whose response finds no room waits for that, and runs again.
async fn route_within_ledger(mut router: Router, state: &AppState, request: Request<Incoming>) -> Response {
    // A router is always ready, and never fails.
    if request.method() != Method::GET {
        let Ok(response) = router.call(request).await;
        // This response cannot be made again. It holds up further requests instead, until its client has read it.
        return state.room(Class::Requests).attach(response).await;
    }

    let (parts, _) = request.into_parts();
    let has_values = VALUE_PATHS.iter().any(|path| parts.uri.path().starts_with(path));
    let mut room = state.room(if has_values { Class::Responses } else { Class::Reports });
    loop {
        let Ok(response) = router.call(Request::from_parts(parts.clone(), Body::empty())).await;
        match room.admit(response).await {
            Ok(response) => return response,
            Err(bytes) => {
                if let Err(error) = room.wait_for(bytes).await {
                    return Problem::from(error).into_response();
                }
            }
        }
    }
}

fn finish_headers(response: &mut Response) {
    if response.status() == StatusCode::NOT_MODIFIED {
        // The router sets 0, but in a 304 this header would describe the stored value (RFC 9110, section 8.6).
        response.headers_mut().remove(CONTENT_LENGTH);
    }

    let headers = response.headers_mut();
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    // Keeps other sites from embedding values. Errors need it too, or a blocked load would reveal that a key exists.
    headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
}

fn bearer(headers: &HeaderMap) -> Option<&[u8]> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.as_bytes().split_at_checked(7)?;
    scheme.eq_ignore_ascii_case(b"bearer ").then(|| token.trim_ascii())
}

async fn unknown_route(request: Request) -> Response {
    if request.method() == Method::OPTIONS && request.uri().path() == "*" {
        return StatusCode::NO_CONTENT.into_response();
    }
    Problem::new(Kind::UnknownRoute, format!("no route matches {}", request.uri().path())).into_response()
}

/// The router adds the `Allow` header.
async fn method_not_allowed(request: Request) -> Response {
    match *request.method() {
        Method::OPTIONS if request.uri().path().starts_with("/doc/") => (StatusCode::NO_CONTENT, [accept_patch()]).into_response(),
        Method::OPTIONS => StatusCode::NO_CONTENT.into_response(),
        ref other => {
            Problem::new(Kind::MethodNotAllowed, format!("{other} is not allowed on {}", request.uri().path())).into_response()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bearer_token_is_found_whatever_the_case_of_its_scheme() {
        let presented = |value: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(AUTHORIZATION, HeaderValue::from_static(value));
            bearer(&headers).map(<[u8]>::to_vec)
        };
        assert_eq!(presented("Bearer abc").as_deref(), Some(&b"abc"[..]));
        assert_eq!(presented("bEARER  abc ").as_deref(), Some(&b"abc"[..]));
        for other in ["Basic abc", "Bearer", "abc", ""] {
            assert_eq!(presented(other), None, "{other}");
        }
    }
}
