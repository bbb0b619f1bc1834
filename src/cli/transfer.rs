//! Uploads and downloads of large objects, with a progress bar if standard error is a terminal.

use super::input_file::{InputFile, unreadable};
use super::output_file::{OutputFile, STDOUT};
use super::{Exit, output};
use crate::client::Client;
use crate::client::download::Download;
use crate::client::upload::{Resends, Sent, UploadError};
use crate::message::{Failure, Manifest};
use crate::ops::Upload;
use bytes::Bytes;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use std::io;
use std::path::Path;

/// Uploads the input. A regular file is sent again if its upload is interrupted, as by the restart of a peer.
pub(super) async fn upload(client: &Client, upload: &Upload, mut input: InputFile) -> Result<Sent, Exit> {
    let name = input.name.clone();
    let exit = |error| match error {
        UploadError::Source(error) => unreadable(&name, &error),
        UploadError::Request(failure) | UploadError::Interrupted(failure) => failure.into(),
    };

    let mut resends = Resends::new();
    loop {
        let copy = input.try_clone();
        let progress = progress_bar(upload.length);
        let mut source = input.into_reader(progress.clone()).map_err(|error| unreadable(&name, &error))?;
        let error = match client.upload(upload, None, &mut source).await {
            Ok(sent) => return Ok(sent),
            Err(error) => error,
        };

        let Some(copy) = copy else { return Err(exit(error)) };
        let interruption = if let UploadError::Interrupted(failure) = &error { Some(failure.clone()) } else { None };
        resends.after(error).await.map_err(exit)?;
        if let Some(failure) = interruption {
            progress.suspend(|| output::eprint_line(format!("henge: starting over: {failure}")));
        }
        input = copy;
    }
}

pub(super) async fn download(client: &Client, key: Bytes, manifest: Manifest, path: &Path) -> Result<(), Exit> {
    let mut output = match OutputFile::create(path) {
        Ok(output) => output,
        Err(error) => return check_written(path, Err(error)),
    };

    let length = manifest.length;
    let mut download = Download::new(client, key, manifest, 0..length);
    let progress = progress_bar(Some(length));
    while let Some(piece) = download.next().await? {
        if let Err(error) = output.write(&piece) {
            return check_written(path, Err(error));
        }
        progress.inc(piece.len() as u64);
    }
    check_written(path, output.commit())
}

/// Converts the result of a write to `path`. It is no error if a reader of standard output, such as `head`, has seen enough.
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

/// Reads an object into memory.
pub(super) async fn download_whole(client: &Client, key: &Bytes, object: Manifest) -> Result<Bytes, Failure> {
    let range = 0..object.length;
    let mut download = Download::new(client, key.clone(), object, range);

    let mut data = Vec::new();
    while let Some(piece) = download.next().await? {
        data.extend_from_slice(&piece);
    }
    Ok(data.into())
}
