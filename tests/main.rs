//! End-to-end tests with real processes, and checks on the source tree. They share one binary because each extra one would link all
//! of henge and run sequentially. Only files listed here are run; `layers` checks that none is missing.

mod harness;
mod resp_client;

mod abandoned;
mod anti_entropy_traffic;
mod authentication;
mod backup;
mod changes;
mod client;
mod clocks;
#[allow(deprecated, reason = "it is written against the first release")]
mod compat;
mod console;
mod corruption;
mod dependency_features;
mod deployment;
mod doc_links;
mod documents;
mod errors;
mod escaping;
mod format2;
mod format3;
mod format4;
mod format5;
mod format6;
mod format7;
mod format8;
mod gitea;
mod gossip;
mod guide;
mod handoff;
mod http;
mod import_export;
mod inherited_expiry;
mod isolation;
mod kill;
mod layers;
mod links;
mod load_input;
mod membership;
#[cfg(target_os = "linux")]
mod memory;
mod monitoring;
mod negotiation;
mod numbers;
mod objects;
mod pause;
mod protocol;
mod ranges;
mod resp;
mod restart;
mod retries;
mod rolling_restart;
mod s3;
mod security;
mod siblings;
mod stale_data_dir;
mod tour;
mod transactions;
mod values;
mod zones;
