//! S3 objects, whose reads must see the last acknowledged write, and whose conditional writes must have one winner.
//!
//! Each step has a new connection, so that one which an earlier restart has closed does not count against a later fault.
//!
//! | module | purpose |
//! |---|---|
//! | `bucket` | signed requests, and what their errors imply |
//! | `content`, `objects` | the bytes of each version; reads that verify them, and writes with and without parts |
//! | `overwrites`, `register` | unconditional writes of one key, and their checker |
//! | `increments` | a counter with `If-Match`, checked like the other read-modify-write loops |
//! | `races`, `race` | simultaneous writes of fresh keys with `If-None-Match`, and their checker |
//! | `traffic` | the errors and latencies that clients saw while another peer was down |

mod bucket;
mod content;
mod increments;
mod objects;
mod overwrites;
mod race;
mod races;
mod register;
mod traffic;

pub(super) use bucket::Bucket;
pub(super) use increments::Increments;
pub(super) use overwrites::Overwrites;
pub(super) use races::Races;
pub(super) use traffic::Outage;

use super::updates::Version;
use crate::chaos::keeper::run;
use crate::chaos::nemesis::injector::Injector;
use crate::s3_signature::Credentials;

/// The version that a key holds before its clients start.
const INITIAL: Version = Version { amount: 0, update: register::INITIAL_ID };

/// Creates a token. It must reach later members, and members that lose their disk, by itself.
pub(super) async fn create_credentials(injector: &Injector<'_>) -> Result<Credentials, String> {
    let mut command = injector.program.command();
    let peer = injector.cluster.client_address(injector.members()[0]);
    command.args(["token", "create", "chaos", "--rights", "write", "--s3", "--peer", peer]);
    let output = run(command).await?;
    let variable = |name: &str| {
        let value = output.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        value.map(String::from).ok_or_else(|| format!("henge token create printed no {name}"))
    };
    Ok(Credentials { access_key: variable("AWS_ACCESS_KEY_ID")?, secret: variable("AWS_SECRET_ACCESS_KEY")? })
}
