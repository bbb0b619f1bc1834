//! Collects the replies of a block on either port, and stops the block at a failure that only henge has.
//!
//! Their size is not known in advance, and a block cannot wait for memory while it holds locks. So on the sharded port it runs as
//! if they were small. If they are not, they are only measured, and nothing is committed. The block then waits for room, and runs
//! again.

use super::job::Progress;
use crate::limits::RESP_RESPONSE_BYTES_MAX;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::staging::StagingArea;
use crate::ops::redis::reply_budget::UNRESERVED_BYTES_MAX;
use crate::ops::redis::response::Response;
use crate::ops::redis::script::Abort;

/// The replies of a block, up to the size limit.
pub(in crate::ops::redis) struct Replies {
    items: Vec<Response>,
    bytes: usize,
    /// Beyond this size, all replies are dropped.
    room_bytes: usize,
}

impl Replies {
    /// `has_room` is true if they may be large.
    pub fn new(has_room: bool) -> Replies {
        Replies { items: Vec::new(), bytes: 0, room_bytes: if has_room { usize::MAX } else { UNRESERVED_BYTES_MAX } }
    }

    /// Adds the reply of a command. After an error, the caller must undo the whole block.
    pub fn push(&mut self, response: Response) -> Result<(), Abort> {
        self.push_committed(Abort::screen(response)?);
        if self.bytes > RESP_RESPONSE_BYTES_MAX { Err(Abort::LargeReplies(RESP_RESPONSE_BYTES_MAX)) } else { Ok(()) }
    }

    /// Adds the reply of a command that can no longer be undone.
    pub(in crate::ops::redis) fn push_committed(&mut self, response: Response) {
        self.bytes += response.bytes();
        if self.bytes > self.room_bytes {
            self.items.clear();
            return;
        }

        self.items.push(match response {
            Response::Bulk(_)
            | Response::Array(_)
            | Response::Map(_)
            | Response::Pairs(_)
            | Response::Set(_)
            | Response::Text(_)
            | Response::BigNumber(_)
            | Response::Verbatim(..)
            | Response::Status(_)
                if self.bytes > RESP_RESPONSE_BYTES_MAX =>
            {
                ErrorCode::Unknown.reply("the command ran, but the reply of EXEC is too large: send smaller blocks")
            }
            response => response,
        });
    }

    /// Adds the result of a script, for which its lane has made room.
    pub(in crate::ops::redis) fn push_result(&mut self, result: Response) -> Result<(), Abort> {
        self.room_bytes = self.room_bytes.saturating_add(result.bytes());
        self.push(result)
    }

    /// The reply of a block that has run on this staging area. If replies have been dropped, the staging area refuses to commit.
    pub(in crate::ops::redis) fn finish(self, staging: &StagingArea, progress: &mut Progress) -> Response {
        if self.bytes > self.room_bytes {
            progress.unfit_bytes = Some(self.bytes.min(RESP_RESPONSE_BYTES_MAX));
            staging.refuse("its replies need room".into());
        }
        self.into_array()
    }

    /// Requires: they have room, or the staging area has been told.
    pub fn into_array(self) -> Response {
        Response::Array(self.items)
    }
}
