//! Authenticates a request, and passes it to the handler of its operation.

use super::body::RequestBody;
use super::budget::Budget;
use super::data::Data;
use super::expiry::DueBuckets;
use super::health::Probe;
use super::host::{Domain, subdomain};
use super::request::{Request, unsupported};
use super::response::{self, Answer, set_header};
use super::signature::{SignatureChain, authenticate};
use super::{access, bucket, copy, cors, delete, form, lifecycle, list, multipart, object, tags};
use crate::auth::Action;
use crate::gateway::http::meter::{note_keys, note_principal};
use crate::limits::{LINGER_BYTES_MAX, LINGER_MS};
use crate::membership::RingReport;
use crate::ops::s3::{Bucket, Buckets, Code, Error, Payload};
use crate::server::{Charge, LocalClient};
use crate::system::wall_ms;
use axum::http::Method;
use axum::http::header::{EXPECT, ORIGIN};
use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use std::rc::Rc;
use std::time::Duration;
use tokio::time::timeout;

/// The future of one operation. It is boxed, so that the future of a small request is not as large as that of the largest, and the
/// compiler does not inline all operations into one function.
type Handler<'a> = LocalBoxFuture<'a, Answer>;

/// The state of one thread.
pub(super) struct App {
    /// A client with all rights, and a limit on its reads.
    pub client: LocalClient,
    /// A second such client, so that the reads of objects do not wait for those of listings.
    pub listing_client: LocalClient,
    pub buckets: Rc<Buckets>,
    pub domains: Vec<Domain>,
    pub budget: Budget,
    pub due_buckets: DueBuckets,
}

/// A request that has been authenticated.
pub(super) struct Call<'a> {
    pub app: &'a App,
    pub request: Request,
    /// A client with the caller's rights.
    pub client: LocalClient,
    pub is_anonymous: bool,
    incoming: &'a mut Incoming,
    content_hash: String,
    chain: Option<Box<SignatureChain>>,
    /// Held while the request's document is in memory.
    document_memory: Option<Charge>,
}

impl App {
    pub async fn handle(&self, request: axum::http::Request<Incoming>, is_tls: bool) -> Response {
        let (parts, mut incoming) = request.into_parts();
        let awaits_continue = parts.headers.contains_key(EXPECT);
        let mut response = match self.resolve(parts, is_tls) {
            Ok(request) if request.method == Method::OPTIONS => cors::preflight(self, request).await,
            Ok(request) if let Some(probe) = Probe::of(&request) => Box::pin(probe.answer(&self.client)).await,
            Ok(request) => Ok(self.serve(request, &mut incoming).await),
            Err(error) => Err(error),
        }
        .unwrap_or_else(|error| response::error(&error));

        if !response.status().is_success() && !incoming.is_end_stream() && (awaits_continue || !discard(&mut incoming).await) {
            // hyper closes the connection instead of reading the rest, and the client must not reuse it.
            set_header(&mut response, "connection", "close");
        }
        set_header(&mut response, "x-amz-request-id", format!("{:016X}", rand::random::<u64>()));
        response
    }

    /// Parses a request's head, and finds its bucket in the host or in the path.
    fn resolve(&self, parts: Parts, is_tls: bool) -> Result<Request, Error> {
        let mut request = Request::parse(parts, is_tls)?;
        if let Some(subdomain) = subdomain(&request.headers, &self.domains) {
            request.set_virtual_bucket(subdomain);
        }

        if request.bucket.is_empty() && request.uri.path() != "/" {
            return Err(Code::InvalidURI.because("a path must start with the name of a bucket"));
        }
        Ok(request)
    }

    async fn serve(&self, request: Request, incoming: &mut Incoming) -> Response {
        note_target(&request);
        let origin = request.headers.get(ORIGIN).cloned();
        let bucket = request.bucket.clone();
        let method = request.method.clone();
        let mut is_verified = false;
        let answer = match self.dispatch(request, incoming, &mut is_verified).await {
            // Clients do not retry after a 403.
            Err(error) if error.code == Code::InvalidAccessKeyId && self.may_lack_tokens().await => {
                Err(Code::ServiceUnavailable.because("this peer has yet to receive the tokens of its cluster; use another peer"))
            }
            answer => answer,
        };

        let mut response = answer.unwrap_or_else(|error| {
            tracing::debug!(%method, ?bucket, %error, "an S3 request failed");
            response::error(&error)
        });

        if origin.is_some() || response.status().is_success() {
            let opened = self.buckets.open(self.client.clone(), &bucket).await;
            if let Ok(rules) = cors::rules_in_force(&opened, is_verified) {
                cors::add_headers(&mut response, rules, origin.as_ref(), &method);
            }
            if let Ok(bucket) = &opened {
                self.due_buckets.observe(bucket);
            }
        } else {
            // Caches also keep errors. Reading the rules could delay this one, so assume that there are some.
            set_header(&mut response, "vary", "Origin");
        }
        response
    }

    /// Runs a request. Sets `is_verified` if its signature is right, whatever the answer.
    async fn dispatch(&self, request: Request, incoming: &mut Incoming, is_verified: &mut bool) -> Answer {
        // A form has its credentials in its body.
        if form::is_upload(&request) {
            return Box::pin(form::upload(self, request, incoming, is_verified)).await;
        }

        let decoded_length = request.headers.get("x-amz-decoded-content-length").and_then(|text| text.to_str().ok()?.parse().ok());
        let length = decoded_length.or(incoming.size_hint().exact());
        let is_virtual = request.is_virtual;
        let mut call = self.authenticate(request, incoming, is_verified)?;
        let _body_memory = self.budget.admit_body(length).await?;
        call.route_within_budget().await.map_err(|mut error| {
            if is_virtual && error.code == Code::NoSuchBucket {
                error.message += "; the host name gave that bucket, so add the host to --s3-domain if buckets are in the path";
            }
            error
        })
    }

    /// True for a new or replaced peer until it has its links.
    async fn may_lack_tokens(&self) -> bool {
        let is_unlinked = |report: RingReport| report.ring.is_none() || report.members.iter().any(|member| !member.is_live);
        self.client.access().report().tokens == 0 && self.client.ring_report().await.is_none_or(is_unlinked)
    }

    fn authenticate<'a>(
        &'a self,
        mut request: Request,
        incoming: &'a mut Incoming,
        is_verified: &mut bool,
    ) -> Result<Call<'a>, Error> {
        let access = self.client.access();
        let secrets = |key: &str| access.s3_secrets(key);
        let found =
            authenticate(&mut request, wall_ms(), is_verified, secrets).inspect_err(|_| access.count_failed_authentication())?;

        let is_anonymous = found.identity.is_none();
        let client = self.client.acting_as(found.identity.unwrap_or_else(|| access.anonymous(None)));
        note_principal(client.principal());
        let content_hash = found.content_hash;
        let chain = found.chain;
        Ok(Call { app: self, request, client, is_anonymous, incoming, content_hash, chain, document_memory: None })
    }
}

impl Call<'_> {
    async fn route_within_budget(&mut self) -> Answer {
        let App { budget, listing_client, .. } = self.app;
        let request = &self.request;
        let may_list = request.method == Method::GET && (request.name.is_empty() || request.parameter("uploadId").is_some());

        // Some clients ask for the location before their first request to a bucket.
        let _admission = if may_list && request.parameter("location").is_none() {
            self.client = listing_client.acting_as(self.client.principal().clone());
            Some(budget.admit_listing().await?)
        } else {
            None
        };

        let response = self.route().await?;
        budget.charge_response(&self.request.method, response).await
    }

    async fn route(&mut self) -> Answer {
        let (subresource, value) = self.request.take_subresource();
        let method = self.request.method.clone();
        if ![Method::GET, Method::HEAD, Method::PUT, Method::POST, Method::DELETE].contains(&method) {
            return Err(Code::MethodNotAllowed.because("S3 has no such method"));
        }

        let unknown = || unsupported(format_args!("{method}{}{subresource}", if subresource.is_empty() { "" } else { " with ?" }));
        if self.request.bucket.is_empty() {
            if !subresource.is_empty() || self.request.needs_virtual_bucket() {
                let advice = "use path-style addresses, or start the peers with --s3-domain if the bucket is in the host name";
                return Err(Code::NotImplemented.because(format!("this request names no bucket; {advice}")));
            }
            return Box::pin(bucket::list(self)).await;
        }
        if !self.request.is_virtual && self.request.needs_virtual_bucket() {
            let advice = "start the peers with --s3-domain if the bucket is in the host name";
            return Err(Code::InvalidRequest.because(format!("this request names no object; {advice}")));
        }

        let handler = if self.request.name.is_empty() {
            self.bucket_handler(method.as_str(), &subresource)
        } else {
            self.object_handler(method.as_str(), &subresource, &value)
        };
        handler.ok_or_else(unknown)?.await
    }

    /// `value` is that of the subresource's parameter.
    fn object_handler<'a>(&'a mut self, method: &str, subresource: &str, value: &'a str) -> Option<Handler<'a>> {
        let is_copy = self.request.headers.contains_key("x-amz-copy-source");
        let handler: Handler<'a> = match (method, subresource) {
            ("GET" | "HEAD", "") => Box::pin(object::get(self)),
            ("PUT", "") if is_copy => Box::pin(copy::object(self)),
            ("PUT", "") => Box::pin(object::put(self)),
            ("DELETE", "") => Box::pin(delete::one(self)),
            ("GET", "acl") => Box::pin(access::get_acl(self)),
            ("PUT", "acl") => Box::pin(access::put_object_acl(self)),
            ("GET", "tagging") => Box::pin(tags::get(self)),
            ("PUT", "tagging") => Box::pin(tags::put(self)),
            ("DELETE", "tagging") => Box::pin(tags::delete(self)),
            ("POST", "uploads") => Box::pin(multipart::create(self)),
            ("PUT", "uploadId") if is_copy => Box::pin(copy::part(self, value)),
            ("PUT", "uploadId") => Box::pin(multipart::upload_part(self, value)),
            ("GET", "uploadId") => Box::pin(multipart::list_parts(self, value)),
            ("POST", "uploadId") => Box::pin(multipart::complete(self, value)),
            ("DELETE", "uploadId") => Box::pin(multipart::abort(self, value)),
            _ => return None,
        };
        Some(handler)
    }

    fn bucket_handler<'a>(&'a mut self, method: &str, subresource: &'a str) -> Option<Handler<'a>> {
        let handler: Handler<'a> = match (method, subresource) {
            ("GET", "") => Box::pin(list::objects(self)),
            ("GET", "versions") => Box::pin(list::versions(self)),
            ("GET", "uploads") => Box::pin(list::uploads(self)),
            ("HEAD", "") => Box::pin(bucket::head(self)),
            ("PUT", "") => Box::pin(bucket::create(self)),
            ("DELETE", "") => Box::pin(bucket::delete(self)),
            ("POST", "delete") => Box::pin(delete::many(self)),
            ("GET", "location") => Box::pin(bucket::get_location(self)),
            ("GET", name @ ("versioning" | "object-lock" | "encryption")) => Box::pin(bucket::get_fixed(self, name)),
            ("GET", "acl") => Box::pin(access::get_acl(self)),
            ("PUT", "acl") => Box::pin(access::put_acl(self)),
            ("GET", "policy") => Box::pin(access::get_policy(self)),
            ("PUT", "policy") => Box::pin(access::put_policy(self)),
            ("DELETE", "policy") => Box::pin(bucket::configure(self, |configuration| configuration.policy = None)),
            ("GET", "tagging") => Box::pin(tags::get_of_bucket(self)),
            ("PUT", "tagging") => Box::pin(tags::put_of_bucket(self)),
            ("DELETE", "tagging") => Box::pin(bucket::configure(self, |configuration| configuration.tags = Default::default())),
            ("GET", "cors") => Box::pin(cors::get(self)),
            ("PUT", "cors") => Box::pin(cors::put(self)),
            ("DELETE", "cors") => Box::pin(bucket::configure(self, |configuration| configuration.cors.clear())),
            ("GET", "lifecycle") => Box::pin(lifecycle::get(self)),
            ("PUT", "lifecycle") => Box::pin(lifecycle::put(self)),
            ("DELETE", "lifecycle") => Box::pin(bucket::configure(self, |configuration| configuration.lifecycle = None)),
            _ => return None,
        };
        Some(handler)
    }

    /// The request's bucket, with the caller's rights. They have not been checked.
    pub async fn bucket(&self) -> Result<Bucket<LocalClient>, Error> {
        self.app.buckets.open(self.client.clone(), &self.request.bucket).await
    }

    /// The request's bucket, if the caller has any rights in it.
    pub async fn known_bucket(&self) -> Result<Bucket<LocalClient>, Error> {
        let bucket = self.bucket().await?;
        self.client.principal().authorize(Action::Locate(&bucket.key(b"")))?;
        Ok(bucket)
    }

    /// The bucket with the right to read the names that start with `name`, if that is public. Otherwise it has the caller's rights.
    pub fn with_public_rights(&self, bucket: Bucket<LocalClient>, name: &[u8], is_public: bool) -> Bucket<LocalClient> {
        if !is_public {
            return bucket;
        }
        let anyone = self.client.acting_as(self.client.access().anonymous(Some(bucket.key(name))));
        bucket.with_backend(anyone)
    }

    /// Ends the parsing of a request that has a body.
    pub fn data(&mut self) -> Result<Data<RequestBody<'_>>, Error> {
        let body = RequestBody::new(&mut self.request, self.incoming, &self.content_hash, self.chain.take())?;
        self.request.finish()?;
        Ok(Data::of_body(self.client.objects(), body))
    }

    /// Like [`Call::data`], and reads a document. The caller must have rights in the bucket.
    pub async fn document(&mut self, bytes_max: usize) -> Result<Bytes, Error> {
        self.client.principal().authorize(Action::Locate(format!("{}/", self.request.bucket).as_bytes()))?;
        let budget = &self.app.budget;
        let client = self.client.clone();
        let bucket = self.request.bucket.clone();

        let data = self.data()?;
        let length = data.length();
        if length > bytes_max as u64 {
            return Err(Code::MaxMessageLengthExceeded.because(format!("this body may have {bytes_max} bytes, got {length}")));
        }

        let memory = budget.reserve_document(&client, &bucket, length as usize).await?;
        let (document, _) = data.read_all().await?;
        self.document_memory = memory;
        Ok(document)
    }
}

/// Names the request's key for the monitor. A request to a bucket counts for `BUCKET/`.
pub(super) fn note_target(request: &Request) {
    if !request.bucket.is_empty() {
        note_keys([&[request.bucket.as_bytes(), b"/", &request.name].concat()[..]]);
    }
}

/// Reads the body of a refused request, because a client that is still sending would see a reset instead of the response. Returns
/// whether it ended within the limits.
async fn discard(incoming: &mut Incoming) -> bool {
    let read = async {
        let mut bytes = 0;
        while let Some(frame) = incoming.frame().await {
            match frame {
                Ok(frame) if bytes < LINGER_BYTES_MAX => bytes += frame.data_ref().map_or(0, Bytes::len),
                _ => return false,
            }
        }
        true
    };
    timeout(Duration::from_millis(LINGER_MS), read).await.unwrap_or(false)
}
