//! Uploads and downloads of large objects, with a progress bar if standard error is a terminal.

use super::Exit;
use super::input_file::{InputFile, unreadable};
use super::output_file::{OutputFile, STDOUT};
use crate::client::Client;
use crate::client::download::Download;
use crate::client::upload::{Sent, UploadError};
use crate::message::Manifest;
use crate::ops::Upload;
use bytes::Bytes;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use std::io;
use std::path::Path;

pub(super) async fn upload(client: &Client, upload: &Upload, input: InputFile) -> Result<Sent, Exit> {
    let name = input.name.clone();
    let mut source = input.into_reader(progress_bar(upload.length)).map_err(|error| unreadable(&name, &error))?;
    client.upload(upload, None, &mut source).await.map_err(|error| match error {
        UploadError::Source(error) => unreadable(&name, &error),
        UploadError::Request(failure) => failure.into(),
    })
}

pub(super) async fn download(client: &Client, key: Bytes, manifest: Manifest, path: &Path) -> Result<(), Exit> {
    let mut output = match OutputFile::create(path) {
        Ok(output) => output,
        Err(error) => return check_written(path, Err(error)),
    };
    let length = manifest.length;
    let (mut download, progress) = (Download::new(client, key, manifest, 0..length), progress_bar(Some(length)));
    while let Some(piece) = download.next().await? {
        if let Err(error) = output.write(&piece) {
            return check_written(path, Err(error));
        }
        progress.inc(piece.len() as u64);
    }
    check_written(path, output.commit())
}

/// It is no error if a reader of standard output, such as `head`, has seen enough.
pub(super) fn check_written(path: &Path, result: io::Result<()>) -> Result<(), Exit> {
    let Err(error) = result else { return Ok(()) };
    match path == Path::new(STDOUT) {
        true if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        true => Err(Exit::new(Exit::REFUSED, format!("cannot write to standard output: {error}"))),
        false => Err(Exit::new(Exit::REFUSED, format!("cannot write {}: {error}", path.display()))),
    }
}

fn progress_bar(length: Option<u64>) -> ProgressBar {
    let (bar, template) = match length {
        Some(length) => (ProgressBar::new(length), "{bar:20} {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left"),
        None => (ProgressBar::no_length(), "{bytes}, {bytes_per_sec}"),
    };
    bar.with_style(ProgressStyle::with_template(template).expect("the template is valid")).with_finish(ProgressFinish::AndClear)
}
