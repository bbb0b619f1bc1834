//! The size of a request's quorum among the owners that serve reads.
//!
//! A ring change may alter the number of owners. A number that fits only the other layout then stands for all of these, so that
//! clients can move to new values before reads switch. A write is never admitted for fewer replicas than it asks for.

use crate::coordinator::quorum_size;
use crate::membership::Route;
use crate::message::{Failure, FailureKind, Quorum};

#[inline(always)]
pub(super) fn read_quorum(route: &Route, r: Quorum) -> Result<usize, Failure> {
    match quorum_size(r, route.owners().len(), "R") {
        Ok(size) => Ok(size),
        Err(_) if fits(r, route.old().len().max(route.target().len())) => Ok(route.owners().len()),
        Err(message) => Err(Failure::new(FailureKind::BadRequest, message)),
    }
}

#[inline(always)]
pub(super) fn write_quorum(route: &Route, w: Quorum) -> Result<usize, Failure> {
    match quorum_size(w, route.owners().len(), "W") {
        Ok(size) => Ok(size),
        Err(_) if route.joint_owners().is_some_and(|owners| fits(w, owners.len())) => Ok(route.owners().len()),
        Err(_) if fits(w, route.target().len()) => Err(too_early(route)),
        Err(message) => Err(Failure::new(FailureKind::BadRequest, message)),
    }
}

fn fits(quorum: Quorum, owners: usize) -> bool {
    matches!(quorum, Quorum::Exactly(count) if (1..=owners).contains(&usize::from(count)))
}

#[cold]
fn too_early(route: &Route) -> Failure {
    let message = format!(
        "W cannot be met yet: the key's replicas are growing from {} to {}, and the new ones receive no writes before the \
         dual-write phase; nothing was done; try again shortly",
        route.old().len(),
        route.target().len()
    );
    Failure::new(FailureKind::Unavailable, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::Phase;
    use crate::ring::MemberId;
    use FailureKind::{BadRequest, Unavailable};

    type Size = fn(&Route, Quorum) -> Result<usize, Failure>;

    /// The result in each phase of a change from `old` to `target` owners.
    fn by_phase(size: Size, old: u128, target: u128, count: u8) -> [Result<usize, FailureKind>; 7] {
        let owners = |count| (0..count).map(MemberId).collect();
        let route = |phase| Route::new(Some(phase), owners(old), owners(target));
        Phase::ALL.map(|phase| size(&route(phase), Quorum::Exactly(count)).map_err(|rejection| rejection.kind))
    }

    #[test]
    fn an_r_that_fits_either_layout_works_throughout() {
        assert_eq!(by_phase(read_quorum, 3, 5, 4), [3, 3, 3, 3, 4, 4, 4].map(Ok));
        assert_eq!(by_phase(read_quorum, 5, 3, 4), [4, 4, 4, 4, 3, 3, 3].map(Ok));
    }

    #[test]
    fn a_w_works_while_that_many_owners_receive_writes() {
        assert_eq!(by_phase(write_quorum, 3, 5, 4), [Err(Unavailable), Err(Unavailable), Ok(3), Ok(3), Ok(4), Ok(4), Ok(4)]);
        assert_eq!(by_phase(write_quorum, 5, 3, 4), [Ok(4), Ok(4), Ok(4), Ok(4), Ok(3), Err(BadRequest), Err(BadRequest)]);
    }

    #[test]
    fn a_number_that_fits_neither_layout_is_refused() {
        for (size, count) in [(read_quorum as Size, 0), (read_quorum, 6), (write_quorum, 0), (write_quorum, 6)] {
            assert_eq!(by_phase(size, 3, 5, count), [Err(BadRequest); 7]);
        }
    }
}
