//! Compatibility with releases 0.1.0 (commit 8fc7e31) to 0.6.0. A failure here means that an upgrade would break users.

#[macro_use]
mod shapes;

mod client_program;
mod data_directory;
mod release_0_2;
mod release_0_3;
mod release_0_4;
mod release_0_5;
mod release_0_6;
mod release_files;

use crate::harness::{Folder, Peer};

#[tokio::test]
async fn a_program_written_against_the_released_client_compiles_and_runs() {
    let folder = Folder::new("compat-client");
    let mut peer = Peer::new(folder.path(), "peer");
    peer.start().await;
    client_program::run(&peer.address).await;
}
