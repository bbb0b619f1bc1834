//! Translates between the core's types and the forms that released clients and the peers of protocol 6 know.

mod mutation;

pub(crate) use mutation::add_to_string;
