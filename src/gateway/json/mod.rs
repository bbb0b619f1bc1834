//! JSON representations shared by `--json` and the HTTP frontend.

mod activity;
mod membership;
mod object;
mod overview;
mod receipt;
mod ring;
mod security;
mod serial;
mod status;
mod value;
mod verbatim;
mod why;

pub(crate) use activity::activity_json;
pub(crate) use membership::{RingChange, membership_json, role_text};
pub(crate) use object::checksum_text;
pub(crate) use overview::{activity_summary, overview_json};
pub use receipt::{Names, receipt_json};
pub use ring::{founder_json, member_lines, ring_json, shares};
pub(crate) use security::security_json;
pub(crate) use serial::{serial_key_json, serial_value_json};
pub(crate) use status::quorum_text;
pub use status::{state_text, status_json, sync_text};
pub(crate) use value::FoundJson;
pub use value::{ConflictJson, KeyJson, ValueJson};
pub use verbatim::to_json;
pub(crate) use verbatim::to_long_json;
pub use why::{dot_text, kind_text, name_text, why_json};
