//! The response that a form asks for after its upload.

use super::Fields;
use crate::gateway::s3::headers::set_checksum;
use crate::gateway::s3::multipart::identified;
use crate::gateway::s3::request::{IN_QUERY, Request, invalid};
use crate::gateway::s3::response::{document, empty, set_header};
use crate::ops::s3::{Attributes, Error};
use axum::http::StatusCode;
use axum::response::Response;
use percent_encoding::{CONTROLS, percent_encode, utf8_percent_encode};

pub(super) struct Success {
    status: StatusCode,
    /// The URL of the redirect, or else that of the object.
    location: String,
}

impl Success {
    pub fn of(fields: &Fields, request: &Request) -> Result<Success, Error> {
        let field = |name: &str| fields.get(name).map(String::as_str).filter(|value| !value.is_empty());
        if let Some(url) = field("success_action_redirect").or(field("redirect")) {
            if !url.starts_with("http://") && !url.starts_with("https://") {
                return Err(invalid("success_action_redirect", url));
            }
            return Ok(Success { status: StatusCode::SEE_OTHER, location: utf8_percent_encode(url, CONTROLS).to_string() });
        }

        let status = match field("success_action_status") {
            Some("200") => StatusCode::OK,
            Some("201") => StatusCode::CREATED,
            _ => StatusCode::NO_CONTENT,
        };
        Ok(Success { status, location: request.object_url() })
    }

    pub fn response(self, request: &Request, attributes: &Attributes) -> Response {
        let Success { status, mut location } = self;
        let etag = attributes.etag.to_string();

        let mut response = empty();
        if status == StatusCode::CREATED {
            let mut xml = identified("PostResponse", request);
            xml.field("Location", &location).field("ETag", &etag);
            response = document(xml);
        } else if status == StatusCode::SEE_OTHER {
            let name = percent_encode(&request.name, IN_QUERY);
            let etag = utf8_percent_encode(&etag, IN_QUERY);
            location = with_query(&location, &format!("bucket={}&key={name}&etag={etag}", request.bucket));
        }

        *response.status_mut() = status;
        set_header(&mut response, "location", location);
        set_header(&mut response, "etag", etag);
        set_checksum(&mut response, attributes.checksum.as_ref());
        response
    }
}

fn with_query(url: &str, query: &str) -> String {
    let (address, fragment) = url.split_at(url.find('#').unwrap_or(url.len()));
    let separator = if address.contains('?') { '&' } else { '?' };
    format!("{address}{separator}{query}{fragment}")
}
