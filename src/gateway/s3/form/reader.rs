//! Reads `multipart/form-data`: first the fields, and then the file as a stream.

use crate::gateway::s3::data::source_error;
use crate::limits::s3::{FORM_FIELDS_MAX, FORM_HEAD_BYTES_MAX};
use crate::ops::s3::{Code, Error};
use crate::server::Source;
use bytes::Bytes;
use futures_util::{FutureExt, stream};
use multer::{Field, Multipart};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt::Display;
use std::pin::pin;
use std::sync::mpsc;
use std::task::Poll;

/// The limit of RFC 2046, section 5.1.1.
const BOUNDARY_BYTES_MAX: usize = 70;
/// The parser copies what it is fed, so this bounds its buffer.
const FEED_BYTES_MAX: usize = 16 << 10;
/// The bytes of a form beside its file: the fields on both sides, and what the parser already holds at the file's end.
pub(super) const OVERHEAD_BYTES_MAX: usize = 2 * (FORM_HEAD_BYTES_MAX + FEED_BYTES_MAX);
const FILE_NAME_VARIABLE: &str = "${filename}";

/// The fields before a form's file, by their lowercase names.
pub type Fields = BTreeMap<String, String>;

/// A form that has been read up to its file.
pub struct FormReader<S> {
    input: Input<S>,
    parts: Multipart<'static>,
    /// The file's field; `None` after its end.
    file: Option<Field<'static>>,
}

/// Feeds the parser only when it needs more. Given the body itself, it would buffer any amount in search of a boundary.
struct Input<S> {
    body: S,
    unfed: Bytes,
    parser: mpsc::Sender<Bytes>,
    /// The bytes that may still be fed.
    allowance: usize,
}

impl<S: Source> FormReader<S> {
    /// Reads the fields, and replaces `${filename}` in them.
    ///
    /// # Errors
    /// If the form is malformed, exceeds the limits, or has no file.
    pub async fn open(content_type: &str, body: S) -> Result<(Fields, FormReader<S>), Error> {
        let boundary = multer::parse_boundary(content_type).ok().filter(|text| (1..=BOUNDARY_BYTES_MAX).contains(&text.len()));
        let boundary = boundary.ok_or_else(|| malformed("its type must be multipart/form-data, with a boundary"))?;

        let (parser, pieces) = mpsc::channel();
        let fed = stream::poll_fn(move |_| match pieces.try_recv() {
            Ok(piece) => Poll::Ready(Some(Ok::<Bytes, Infallible>(piece))),
            Err(_) => Poll::Pending,
        });
        let mut parts = Multipart::new(fed, boundary);
        let mut input = Input { body, unfed: Bytes::new(), parser, allowance: FORM_HEAD_BYTES_MAX };

        let mut fields = Fields::new();
        for _ in 0..=FORM_FIELDS_MAX {
            let part = input.drive(parts.next_field()).await?.ok_or_else(not_one_file)?;
            if is_file(&part) {
                expand_file_name(&mut fields, part.file_name())?;
                return Ok((fields, FormReader { input, parts, file: Some(part) }));
            }

            let name = part.name().ok_or_else(|| malformed("a field has no name"))?.to_ascii_lowercase();
            let value = input.drive(part.bytes()).await?;
            let value = str::from_utf8(&value).map_err(|_| malformed(format_args!("the field {name:?} is not UTF-8")))?;
            if fields.get(&name).is_some_and(|earlier| earlier != value) && !name.starts_with("x-ignore-") {
                return Err(malformed(format_args!("the field {name:?} has several values")));
            }
            fields.insert(name, value.to_string());
        }
        Err(too_large())
    }

    /// The next piece of the file. `None` only once the whole form has arrived.
    ///
    /// # Errors
    /// If the rest of the form is truncated or malformed, or has another file.
    pub async fn next_piece(&mut self) -> Result<Option<Bytes>, Error> {
        let Some(file) = &mut self.file else { return Ok(None) };
        self.input.allowance = usize::MAX;
        if let Some(piece) = self.input.drive(file.chunk()).await? {
            return Ok(Some(piece));
        }

        // Later fields, such as the submit button, are ignored as on Amazon S3.
        self.file = None;
        self.input.allowance = FORM_HEAD_BYTES_MAX;
        while let Some(part) = self.input.drive(self.parts.next_field()).await? {
            if is_file(&part) {
                return Err(not_one_file());
            }
        }
        while self.input.feed().await? {}
        Ok(None)
    }
}

impl<S: Source> Input<S> {
    /// Runs one step of the parser.
    async fn drive<T>(&mut self, step: impl Future<Output = multer::Result<T>>) -> Result<T, Error> {
        let mut step = pin!(step);
        loop {
            if let Some(result) = step.as_mut().now_or_never() {
                return result.map_err(malformed);
            }
            if !self.feed().await? {
                return Err(malformed("it ends before its last boundary"));
            }
        }
    }

    /// Returns false at the end of the body.
    async fn feed(&mut self) -> Result<bool, Error> {
        if self.unfed.is_empty() {
            let Some(piece) = self.body.next().await.map_err(source_error)? else { return Ok(false) };
            self.unfed = piece;
        }
        if self.allowance == 0 {
            return Err(too_large());
        }

        let piece = self.unfed.split_to(self.unfed.len().min(self.allowance).min(FEED_BYTES_MAX));
        self.allowance -= piece.len();
        self.parser.send(piece).expect("the parser lives as long as its input");
        Ok(true)
    }
}

fn is_file(part: &Field<'_>) -> bool {
    part.name().is_some_and(|name| name.eq_ignore_ascii_case("file"))
}

fn expand_file_name(fields: &mut Fields, path: Option<&str>) -> Result<(), Error> {
    let uses: usize = fields.values().map(|value| value.matches(FILE_NAME_VARIABLE).count()).sum();
    // Some clients send a whole path.
    let name = path.and_then(|path| path.rsplit(['/', '\\']).next()).unwrap_or_default();

    // Otherwise all such files would overwrite one object.
    if uses > 0 && name.is_empty() {
        return Err(Code::InvalidArgument.because(format!("the form uses {FILE_NAME_VARIABLE}, but its file has no name in UTF-8")));
    }
    if uses * name.len() > FORM_HEAD_BYTES_MAX {
        return Err(too_large());
    }

    for value in fields.values_mut() {
        *value = value.replace(FILE_NAME_VARIABLE, name);
    }
    Ok(())
}

fn malformed(reason: impl Display) -> Error {
    Code::MalformedPOSTRequest.because(format!("the form is invalid: {:.200}; nothing was written", reason.to_string()))
}

fn not_one_file() -> Error {
    Code::InvalidArgument.because("a form must have exactly one field named file; nothing was written")
}

fn too_large() -> Error {
    let limits = format!("{FORM_FIELDS_MAX} fields and {FORM_HEAD_BYTES_MAX} bytes");
    Code::MaxPostPreDataLengthExceededError.because(format!("beside the field named file, a form may have {limits}"))
}
