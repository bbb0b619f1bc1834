//! The S3 workload of a run.

use super::Plan;
use super::objects::ObjectPlan;
use crate::rng::SimRng;
use henge::unstable::s3::Sizes;

const STREAM: u64 = 45;

/// The S3 clients. Their chunks and leases are those of the run's `ObjectPlan`.
#[derive(Clone, Copy, Debug)]
pub struct S3Plan {
    /// Number of clients; 0 in a scripted run.
    pub clients: u64,
    /// How many keys they share at a time.
    pub keys: u64,
    /// The mean time between two operations of one client (microseconds).
    pub think_time: u64,
    /// Whether the bucket is created before the faults begin. Otherwise its creation races with them.
    pub starts_with_bucket: bool,
    /// The sizes of every peer.
    pub sizes: Sizes,
}

impl Plan {
    /// Takes the collectors of the large-object workload, also in a run without its clients.
    pub(super) fn with_s3(self) -> Plan {
        let mut plan = self;
        if plan.objects.is_none() {
            plan = plan.with_objects();
            plan.objects = plan.objects.map(|objects| ObjectPlan { clients: 0, keys: 0, ..objects });
        }

        let rng = &mut SimRng::new(plan.seed, STREAM);
        let objects = plan.objects.as_mut().expect("the plan has objects");
        objects.settings.upload_lifetime_ms = rng.log_uniform(3_000, 20_000);
        let chunk_bytes = u64::from(objects.settings.chunk_bytes);
        let sizes = Sizes { inline_bytes_max: rng.between(1, 2 * chunk_bytes), part_bytes_min: rng.between(1, chunk_bytes) };
        let (clients, keys, think_time) = (rng.between(4, 7), rng.between(1, 3), rng.log_uniform(60_000, 300_000));
        Plan { s3: Some(S3Plan { clients, keys, think_time, starts_with_bucket: rng.chance(0.75), sizes }), ..plan }
    }
}
