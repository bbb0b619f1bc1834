//! PEM files that belong together, and the detection of their replacement.

use super::{TlsError, pem};
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

type Contents<const N: usize> = [Vec<u8>; N];

/// Files that are always read together. A change is recognized by their contents: after a symbolic link has been swapped, a file
/// can have the size and modification time of the previous one.
pub(super) struct PemFiles<const N: usize> {
    pub(super) paths: [PathBuf; N],
    state: Mutex<State<N>>,
}

struct State<const N: usize> {
    in_use: Contents<N>,
    last_polled: Option<Result<Contents<N>, TlsError>>,
    /// The error that polling last returned, for the contents that it still finds.
    reported: Option<TlsError>,
}

impl<const N: usize> PemFiles<N> {
    /// Reads the files, and returns what `parse` makes of them.
    pub(super) fn load<T>(
        paths: [PathBuf; N],
        parse: impl FnOnce(&Contents<N>) -> Result<T, TlsError>,
    ) -> Result<(PemFiles<N>, T), TlsError> {
        let in_use = read(&paths)?;
        let parsed = parse(&in_use)?;
        Ok((PemFiles { paths, state: Mutex::new(State { in_use, last_polled: None, reported: None }) }, parsed))
    }

    /// Reads the files and installs them, whether or not they have changed.
    pub(super) fn reload(&self, install: impl FnOnce(&Contents<N>) -> Result<(), TlsError>) -> Result<(), TlsError> {
        let contents = read(&self.paths)?;
        let mut state = self.state();
        install(&contents)?;
        state.in_use = contents;
        Ok(())
    }

    /// Installs the files if they differ from those in use. `None` if there is nothing new to report.
    ///
    /// Two polls in a row must find the same contents, since a half-written bundle or chain can look valid. Rejected contents are
    /// tried again, because a certificate may not be valid yet.
    pub(super) fn poll(&self, install: impl FnOnce(&Contents<N>) -> Result<(), TlsError>) -> Option<Result<(), TlsError>> {
        // A pipe cannot be read twice, and opening it may block.
        if self.paths.iter().any(|path| path.metadata().is_ok_and(|metadata| !metadata.is_file())) {
            return None;
        }
        let found = read(&self.paths);
        let mut state = self.state();
        let is_settled = state.last_polled.replace(found.clone()).as_ref() == Some(&found);
        if !is_settled || found.as_ref() == Ok(&state.in_use) {
            state.reported = None;
            return None;
        }
        match found.and_then(|contents| install(&contents).map(|()| contents)) {
            Ok(contents) => {
                state.in_use = contents;
                Some(Ok(()))
            }
            Err(error) if state.reported.as_ref() == Some(&error) => None,
            Err(error) => Some(Err(state.reported.insert(error).clone())),
        }
    }

    fn state(&self) -> MutexGuard<'_, State<N>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn read<const N: usize>(paths: &[PathBuf; N]) -> Result<Contents<N>, TlsError> {
    let mut contents = [const { Vec::new() }; N];
    for (path, file) in paths.iter().zip(&mut contents) {
        *file = pem::read_pem(path)?;
    }
    Ok(contents)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settled_changes_are_installed_once_and_rejected_ones_are_retried_silently() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("pem");
        let write = |text| std::fs::write(&path, text).unwrap();
        write("old");
        let (files, ()) = PemFiles::load([path.clone()], |_| Ok(())).unwrap();
        let accept = || files.poll(|_| Ok(()));
        let reject = || files.poll(|_| Err(TlsError::new("too early")));
        assert_eq!([accept(), accept()], [None, None]);
        write("ne");
        assert_eq!(accept(), None);
        write("new");
        assert_eq!([reject(), reject(), reject()], [None, Some(Err(TlsError::new("too early"))), None]);
        assert_eq!([accept(), accept()], [Some(Ok(())), None]);

        write("newer");
        files.reload(|_| Ok(())).unwrap();
        assert_eq!([accept(), accept()], [None, None]);
        std::fs::remove_file(&path).unwrap();
        assert!(matches!([accept(), accept(), accept()], [None, Some(Err(_)), None]));
    }
}
