//! The kinds of buffers, and the part of `--memory` that each may take.

use crate::limits::SMALL_BUFFER_BYTES_MAX;

/// Shares of `--memory` are given in this many parts. A part is 1 MiB at the smallest peer.
pub(super) const PARTS: usize = 128;
/// The common pool is this small at a full peer, and this large at one with free memory (parts).
pub(super) const POOL_PARTS_MIN: usize = 6;
pub(super) const POOL_PARTS_MAX: usize = 32;

/// A kind of buffer. Clients that stall in one class cannot take the floor of another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Class {
    /// Requests of HTTP, S3 and native clients up to [`SMALL_BUFFER_BYTES_MAX`], until they are answered.
    SmallRequests,
    /// Larger requests. Each has several copies on its way to the disks, so their ceiling is low.
    Requests,
    /// The starts of S3 forms, which are read before their sender is known.
    Forms,
    /// HTTP and S3 responses up to [`SMALL_BUFFER_BYTES_MAX`], until they are sent.
    SmallResponses,
    /// Larger responses.
    Responses,
    /// Those that hold no values, such as the metrics and the console. They matter most when the others are full.
    Reports,
    /// Those of `/batch/get`.
    Batches,
    /// Those of `/changes`.
    Changes,
    /// The keys and values of which a frontend is making a page.
    Pages,
    /// The frontends' reads and scans that are running in the peer.
    Reads,
    /// The responses whose size was not known at their start: those of other peers to such reads, and pages of changes.
    Forwarded,
    /// The replies to native clients, from the start of a read until they are sent.
    Native,
    /// The commands and replies of the sharded Redis port.
    Redis,
    /// Those of the serial port.
    Serial,
    /// The copies of a large Redis argument on its way to the disk.
    Arguments,
    /// Published messages that wait for their subscribers.
    Messages,
    /// Uploads and downloads.
    Streams,
    /// Memory that has limits of its own, and leaves less to the other classes: links, scripts and the change feed.
    Internal,
}

impl Class {
    /// Each class with its label in the metrics, its floor and its ceiling (parts), in the order of their declaration.
    ///
    /// The floors and the least pool add up to 3/16 of `--memory`, which is what the keys of a full peer leave.
    pub(super) const TABLE: [(Class, &str, usize, usize); 18] = [
        (Class::SmallRequests, "small_requests", 1, 8),
        (Class::Requests, "requests", 2, 8),
        (Class::Forms, "forms", 0, 8),
        (Class::SmallResponses, "small_responses", 1, 16),
        (Class::Responses, "responses", 2, 32),
        (Class::Reports, "reports", 0, 4),
        (Class::Batches, "batches", 0, 32),
        (Class::Changes, "changes", 2, 16),
        (Class::Pages, "pages", 2, 16),
        (Class::Reads, "reads", 0, 4),
        (Class::Forwarded, "forwarded", 0, 4),
        (Class::Native, "native", 2, 16),
        (Class::Redis, "redis", 2, 32),
        (Class::Serial, "serial", 2, 32),
        (Class::Arguments, "arguments", 0, 32),
        (Class::Messages, "messages", 0, 8),
        (Class::Streams, "streams", 2, 32),
        (Class::Internal, "internal", 0, 32),
    ];

    /// False if its overdrafts never wait for those of other classes.
    pub(super) fn is_paced(self) -> bool {
        self != Class::Reports
    }

    /// The class for a request or response of this size, given that for a large one.
    pub(crate) fn for_size(self, bytes: usize) -> Class {
        match self {
            _ if bytes > SMALL_BUFFER_BYTES_MAX => self,
            Class::Reports => self,
            Class::Requests => Class::SmallRequests,
            _ => Class::SmallResponses,
        }
    }
}
