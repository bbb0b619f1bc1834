//! What users meet, tried with real processes, and what is to hold of the sources. All of it is one program: each further one would be linked with all
//! of henge, and wait for its turn. A file that is not named here is not run; `layers` looks for that.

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
