//! The specifications, for the tests that compare them with the code.

/// The text of a page in `spec/`. It is read at run time, so that editing a page rebuilds nothing.
pub fn page(name: &str) -> &'static str {
    std::fs::read_to_string(format!("{}/spec/{name}.md", env!("CARGO_MANIFEST_DIR"))).unwrap().leak()
}

/// Both pages of the protocol.
pub fn protocol() -> String {
    [page("client-protocol"), page("link-protocol")].concat()
}
