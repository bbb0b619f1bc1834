//! The functions on released requests, kept for source compatibility.

use super::Action;
use crate::message::{Expire, Get, KeyOperation, Put, Remove, Request, Update, Why};

impl<'a> Action<'a> {
    /// The action of a request. `Describe` is harmless once its reply is redacted.
    pub fn of_request(request: &'a Request) -> Action<'a> {
        match request {
            Request::Put(Put { key, .. })
            | Request::Remove(Remove { key, .. })
            | Request::Update(Update { key, .. })
            | Request::Expire(Expire { key, .. }) => Action::Write(key),
            Request::Get(Get { key, .. }) | Request::Why(Why { key, .. }) => Action::Read(key),
            Request::List(list) => Action::Scan(&list.prefix),
            Request::Ring | Request::Status | Request::Describe => Action::Status,
            Request::Form(_) => Action::Peer,
        }
    }

    /// The action of one step of a transaction.
    pub fn of_operation(operation: &'a KeyOperation) -> Action<'a> {
        if operation.mutation.is_some() { Action::Write(&operation.key) } else { Action::Read(&operation.key) }
    }
}
