//! Opens the files that each release has written. A failure here means that an upgrade would lose users' data.

mod data_directory;
mod old_protocol;
mod release_0_2;
mod release_0_3;
mod release_0_4;
mod release_0_5;
mod release_0_6;
mod release_0_7;
mod release_files;
