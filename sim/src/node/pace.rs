//! How a simulated machine is slow.

/// The way in which a machine is slow. None makes it silent, so a run with only these is healthy. Times are in microseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Slowdown {
    /// Each write to the log takes this much longer.
    Disk(u64),
    /// The process is stopped at the start of each period.
    Stutter { stopped: u64, period: u64 },
    /// The link to this machine is lossy.
    LossyLink(usize),
    /// All links are.
    LossyLinks,
}

/// A machine's slowdown, and what the oracle knows of it.
#[derive(Default, Debug)]
pub(crate) struct Pace {
    pub slowdown: Option<Slowdown>,
    /// True while the next stop of a stutter is scheduled.
    pub is_stuttering: bool,
    pub has_been_slow: bool,
    /// The incarnation of the latest process, and its count of step backs.
    pub counted: (u64, u64),
    /// How often the machine's processes have stepped back.
    pub moves: u64,
}
