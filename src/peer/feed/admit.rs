//! Validates a request for changes, and opens its cursor.

use crate::coordinator::feed::{Cursor, CursorKey};
use crate::limits::{CHANGES_KEY_BYTES_MAX, CHANGES_PAGE_KEYS_MAX, CHANGES_WAIT_MS_MAX, CURSOR_BYTES_MAX, KEY_BYTES_MAX};
use crate::message::changes::{ChangesRequest, Subject};
use crate::message::{Failure, FailureKind, is_reserved_name, key_name};
use crate::peer::cluster::Cluster;
use crate::ring::routing_key;
use bytes::Bytes;
use std::ops::Range;

pub(super) fn check_request(request: &ChangesRequest) -> Result<(), Failure> {
    check_subject(&request.subject)?;
    if !(1..=CHANGES_PAGE_KEYS_MAX).contains(&(request.limit as usize)) {
        return Err(bad_request(format!("the limit must be 1 to {CHANGES_PAGE_KEYS_MAX} events, got {}", request.limit)));
    }
    if request.wait_ms > CHANGES_WAIT_MS_MAX {
        return Err(bad_request(format!("a request for changes can wait for at most {} s", CHANGES_WAIT_MS_MAX / 1_000)));
    }
    if request.cursor.len() > CURSOR_BYTES_MAX {
        return Err(bad_request(format!("a cursor has at most {CURSOR_BYTES_MAX} bytes")));
    }

    let refresh = &request.refresh;
    if refresh.len() > CHANGES_PAGE_KEYS_MAX || refresh.iter().map(Bytes::len).sum::<usize>() > CHANGES_KEY_BYTES_MAX {
        let message =
            format!("a request can refresh at most {CHANGES_PAGE_KEYS_MAX} keys, of {CHANGES_KEY_BYTES_MAX} bytes in all");
        return Err(Failure::new(FailureKind::TooLarge, message));
    }
    // The caller's rights have been checked only for the subject.
    if refresh.iter().any(|key| key.is_empty() || key.len() > KEY_BYTES_MAX || !request.subject.covers(key)) {
        return Err(bad_request("a key to refresh is not one of those that the request follows"));
    }
    Ok(())
}

fn check_subject(subject: &Subject) -> Result<(), Failure> {
    let name = subject.as_bytes();
    if name.len() > KEY_BYTES_MAX {
        let message = format!("a key or prefix must be at most {KEY_BYTES_MAX} bytes, got {}", name.len());
        return Err(Failure::new(FailureKind::TooLarge, message));
    }
    if matches!(subject, Subject::Key(key) if key.is_empty()) {
        return Err(bad_request("a key must not be empty"));
    }
    if is_reserved_name(name) {
        return Err(bad_request("only the keys of database 0 can be followed, and this name is reserved"));
    }
    Ok(())
}

/// Requires: the cluster is formed.
pub(super) fn open_cursor(cluster: &Cluster, key: &CursorKey, request: &ChangesRequest) -> Result<Cursor, Failure> {
    if request.cursor.is_empty() {
        return Ok(Cursor::start(partitions_of(cluster, &request.subject)));
    }
    key.open(&request.cursor, &request.subject).map_err(|error| bad_request(error.to_string()))
}

/// All keys under a prefix with a complete hash tag share a partition.
fn partitions_of(cluster: &Cluster, subject: &Subject) -> Range<u16> {
    if matches!(subject, Subject::Prefix(prefix) if routing_key(prefix) == key_name(prefix)) {
        return 0..cluster.partition_count() as u16;
    }
    let partition = cluster.partition_of(subject.as_bytes()).0;
    partition..partition + 1
}

fn bad_request(message: impl Into<String>) -> Failure {
    Failure::new(FailureKind::BadRequest, message.into())
}
