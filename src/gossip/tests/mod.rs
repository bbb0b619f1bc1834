//! Property and scenario tests of gossip.

mod properties;
mod scenarios;
