//! Object oracle: readers see only finished uploads that have not failed, and get exactly their bytes.

use super::Violation;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;

/// All uploads, by a unique name that is also their content type.
#[derive(Default, Debug)]
pub struct Uploads(BTreeMap<String, Upload>);

#[derive(Debug)]
struct Upload {
    data: Bytes,
    may_be_visible: bool,
    was_seen: bool,
}

impl Uploads {
    /// Records the start of an upload, and names it.
    pub fn begin(&mut self, data: Bytes) -> String {
        let name = format!("upload/{}", self.0.len());
        self.0.insert(name.clone(), Upload { data, may_be_visible: false, was_seen: false });
        name
    }

    /// Records that the client has asked for publication.
    pub fn finish(&mut self, name: &str) {
        self.0.get_mut(name).expect("the upload began").may_be_visible = true;
    }

    /// Records a definite failure.
    pub fn fail(&mut self, name: &str) -> Option<Violation> {
        let upload = self.0.get_mut(name).expect("the upload began");
        upload.may_be_visible = false;
        upload.was_seen.then(|| Violation::new("object", format!("{name} was read, and then reported as failed")))
    }

    /// Checks a manifest that a read returned.
    pub fn see(&mut self, name: &str) -> Option<Violation> {
        let Some(upload) = self.0.get_mut(name).filter(|upload| upload.may_be_visible) else {
            return Some(Violation::new("object", format!("{name} is visible, but is unfinished or has failed")));
        };
        upload.was_seen = true;
        None
    }

    /// Checks the bytes of a download. One that ended in an error must have returned a prefix.
    pub fn check_download(&self, name: &str, range: Range<u64>, received: &[u8], is_complete: bool) -> Option<Violation> {
        let data = &self.0.get(name)?.data;
        let expected = data.get(range.start as usize..range.end.min(data.len() as u64) as usize).unwrap_or_default();
        let is_right = if is_complete { expected == received } else { expected.starts_with(received) };
        (!is_right)
            .then(|| Violation::new("object", format!("bytes {range:?} of {name} are {expected:?}, but read as {received:?}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_finished_upload_that_never_fails_may_be_seen() {
        let mut uploads = Uploads::default();
        let [seen, failed] = [(); 2].map(|()| uploads.begin(Bytes::new()));
        assert!(uploads.see(&seen).is_some() && uploads.see("upload/9").is_some());
        uploads.finish(&seen);
        uploads.finish(&failed);
        assert_eq!((uploads.see(&seen), uploads.fail(&failed)), (None, None));
        assert!(uploads.fail(&seen).is_some() && uploads.see(&failed).is_some());
    }

    #[test]
    fn a_download_is_exact_or_a_prefix_with_an_error() {
        let mut uploads = Uploads::default();
        let name = uploads.begin("abcd".into());
        let passes = |received: &[u8], is_complete| uploads.check_download(&name, 1..9, received, is_complete).is_none();
        assert!(passes(b"bcd", true) && passes(b"bc", false));
        assert!(!passes(b"bc", true) && !passes(b"bx", false));
    }
}
