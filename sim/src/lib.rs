//! henge's deterministic simulator, its oracles, and a harness that checks real processes with the same oracles.
//!
//! Each module imports only those above it. The command line (`cli/`) belongs to the binary.
//!
//! | module | contents |
//! |---|---|
//! | [`rng`] | seeded random streams |
//! | `http_message` | HTTP requests and responses, shared with `tests/` |
//! | `port_range` | the reservation of ports, shared with `tests/` |
//! | `s3_signature` | the signatures of an S3 client, shared with `tests/` |
//! | [`tooling`] | cargo builds and the progress bar |
//! | [`disk`] | an in-memory disk with power cuts and I/O errors |
//! | [`network`] | link state and network partitions |
//! | [`plan`] | the cluster, fault rates and fault schedule that a seed determines |
//! | [`request`] | the requests of native clients |
//! | [`replication`] | the replicated writes in a message between peers |
//! | [`history`] | the record of client operations |
//! | [`workload`] | request generators |
//! | [`idioms`] | everyday uses of Redis with TTLs, and their checks |
//! | [`linearizability`] | the history of transactions and its checker |
//! | [`oracle`] | invariant checkers |
//! | [`trace`] | the event trace and its fingerprint |
//! | [`node`] | one simulated machine: peer, disk and clocks |
//! | [`world`] | the event loop: drives nodes and clients, injects faults, calls the oracles |
//! | [`scenarios`] | scripted runs |
//! | [`runner`] | batches of seeds, and shrinking |
//! | [`gossip`] | gossip alone, with hundreds of peers |
//! | [`model`] | exhaustive model checking of ring changes, transactions and large objects |
//! | [`crash`] | exhaustive crash testing of storage |
//! | [`fuzz`] | decoder fuzzing |
//! | [`chaos`] | fault injection against real processes |

pub mod rng;

#[allow(dead_code, reason = "the tests of henge use the rest")]
#[path = "../../tests/harness/http_message.rs"]
mod http_message;

#[path = "../../tests/harness/port_range.rs"]
mod port_range;

#[allow(dead_code, reason = "the tests of henge use the rest")]
#[path = "../../tests/harness/s3_signature.rs"]
mod s3_signature;

pub mod tooling;

pub mod disk;

pub mod network;

pub mod plan;

pub mod request;

pub mod replication;

pub mod history;

pub mod workload;

pub mod idioms;

pub mod linearizability;

pub mod oracle;

pub mod trace;

pub mod node;

pub mod world;

pub mod scenarios;

pub mod runner;

pub mod gossip;

pub mod model;

pub mod crash;

pub mod fuzz;

pub mod chaos;
