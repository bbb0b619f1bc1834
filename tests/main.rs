//! End-to-end tests with real processes, and checks on the source tree. They share one binary because each extra one would link all
//! of henge and run sequentially. Only files listed here are run; `layers` checks that none is missing.

mod harness;
mod resp_client;

mod authentication;
mod client;
mod comparing_bytes;
mod compat;
mod damage;
mod deployment;
mod documents;
mod gossip;
mod handoff;
mod http;
mod kill;
mod layers;
mod links;
mod old_copy;
mod pause;
mod protocol;
mod refusals;
mod resp;
mod restart;
mod siblings;
mod tour;
