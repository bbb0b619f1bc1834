//! Validates a request for changes, and opens its cursor.

use crate::coordinator::feed::{Cursor, CursorKey};
use crate::limits::{CHANGES_KEY_BYTES_MAX, CHANGES_PAGE_KEYS_MAX, CHANGES_WAIT_MS_MAX, CURSOR_BYTES_MAX, KEY_BYTES_MAX};
use crate::message::changes::{ChangesRequest, Subject};
use crate::message::{Failure, FailureKind, is_internal_key, is_reserved_name};
use crate::peer::cluster::Cluster;
use bytes::Bytes;
use std::ops::Range;

pub(super) fn check_request(request: &ChangesRequest) -> Result<(), Failure> {
    check_subject(&request.subject, request.takes_snapshots)?;
    if !(1..=CHANGES_PAGE_KEYS_MAX).contains(&(request.limit as usize)) {
        return Err(bad_request(format!("the limit must be 1 to {CHANGES_PAGE_KEYS_MAX} events, got {}", request.limit)));
    }
    if request.wait_ms > CHANGES_WAIT_MS_MAX {
        return Err(bad_request(format!("a request for changes can wait for at most {} s", CHANGES_WAIT_MS_MAX / 1_000)));
    }
    if request.cursor.len() > CURSOR_BYTES_MAX {
        return Err(bad_request(format!("a cursor has at most {CURSOR_BYTES_MAX} bytes")));
    }

    if request.partition_of.as_ref().is_some_and(|key| key.len() > KEY_BYTES_MAX) {
        return Err(bad_request(format!("a key must be at most {KEY_BYTES_MAX} bytes")));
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

fn check_subject(subject: &Subject, takes_snapshots: bool) -> Result<(), Failure> {
    let name = subject.as_bytes();
    if name.len() > KEY_BYTES_MAX {
        let message = format!("a key or prefix must be at most {KEY_BYTES_MAX} bytes, got {}", name.len());
        return Err(Failure::new(FailureKind::TooLarge, message));
    }
    if matches!(subject, Subject::Key(key) if key.is_empty()) {
        return Err(bad_request("a key must not be empty"));
    }
    let is_of_other_databases = *subject == Subject::AllDatabases || !is_internal_key(name);
    if is_reserved_name(name) && !(takes_snapshots && is_of_other_databases) {
        return Err(bad_request("only the keys of database 0 can be followed, and this name is reserved"));
    }
    Ok(())
}

/// Requires: the cluster is formed.
pub(super) fn open_cursor(cluster: &Cluster, key: &CursorKey, request: &ChangesRequest) -> Result<Cursor, Failure> {
    if request.takes_snapshots {
        cluster.check_copies()?;
    }

    let cursor = if request.cursor.is_empty() {
        Cursor::start(partitions_of(cluster, request))
    } else {
        key.open(&request.cursor, &request.subject).map_err(|error| bad_request(error.to_string()))?
    };
    if !request.refresh.iter().all(|key| cursor.covers(cluster.partition_of(key))) {
        return Err(bad_request("a key to refresh is not in the partition that the request follows"));
    }
    Ok(cursor)
}

fn partitions_of(cluster: &Cluster, ChangesRequest { subject, partition_of, .. }: &ChangesRequest) -> Range<u16> {
    let key = if subject.has_one_partition() { Some(subject.as_bytes()) } else { partition_of.as_ref() };
    match key.map(|key| cluster.partition_of(key).0) {
        Some(partition) => partition..partition + 1,
        None => 0..cluster.partition_count() as u16,
    }
}

fn bad_request(message: impl Into<String>) -> Failure {
    Failure::new(FailureKind::BadRequest, message.into())
}
