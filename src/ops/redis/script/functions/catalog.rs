//! The libraries that the sequencers of a peer know.

use super::LibraryError;
use super::library::{Function, Library, parse_header};
use crate::message::{DatabaseId, Failure};
use crate::ops::libraries::{self, Libraries, LibrariesVersion};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::Response;
use crate::ops::redis::script::Engine;
use crate::ops::redis::script::{Abort, Meter};
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// Each library takes a new interpreter before a peer's first call.
const LIBRARIES_MAX: usize = 256;

/// A set of libraries, by name.
#[derive(Clone, Default)]
pub(super) struct Catalog(pub BTreeMap<String, Rc<Library>>);

/// The results of the sequencers' refreshes.
#[derive(Default)]
pub(in crate::ops::redis) struct Catalogs {
    /// The number of refreshes that have begun.
    begun: Cell<u64>,
    /// Of the successful refresh that began last. It is current for every refresh that began before.
    latest: RefCell<Refreshed>,
    /// The failure of each database's last refresh.
    failures: RefCell<BTreeMap<DatabaseId, Failure>>,
}

#[derive(Clone, Default)]
struct Refreshed {
    /// The value of [`Catalogs::begun`] at its start.
    number: u64,
    version: LibrariesVersion,
    catalog: Rc<Catalog>,
}

/// Brings this peer's libraries up to date, before a batch that calls a function. `backend` has all rights.
pub(in crate::ops::redis) async fn refresh(engine: &Engine, backend: &impl RedisBackend, database: DatabaseId) {
    let catalogs = &engine.catalogs;
    let number = catalogs.begun.get() + 1;
    catalogs.begun.set(number);
    catalogs.failures.borrow_mut().remove(&database);

    match catalogs.fetch(backend).await {
        Ok((version, catalog)) if number > catalogs.latest.borrow().number => {
            catalogs.latest.replace(Refreshed { number, version, catalog });
        }
        Ok(_) => {}
        Err(failure) => _ = catalogs.failures.borrow_mut().insert(database, failure),
    }
}

impl Catalogs {
    /// The libraries for the running batch of a database.
    pub(super) fn current(&self, database: DatabaseId) -> Result<Rc<Catalog>, Abort> {
        if let Some(failure) = self.failures.borrow().get(&database) {
            Abort::screen(Response::from(failure.clone()))?;
        }
        Ok(self.latest.borrow().catalog.clone())
    }

    async fn fetch(&self, backend: &impl RedisBackend) -> Result<(LibrariesVersion, Rc<Catalog>), Failure> {
        let version = libraries::current_version(backend).await?;
        let known = self.latest.borrow().clone();
        if version == known.version {
            return Ok((version, known.catalog));
        }

        let (version, stored) = libraries::read(backend).await?;
        Ok((version, Rc::new(Catalog::new(&stored, &known.catalog))))
    }
}

impl Catalog {
    /// Takes over the libraries that have not changed since `previous`, with their functions.
    pub fn new(stored: &Libraries, previous: &Catalog) -> Catalog {
        let libraries = stored.sources.iter().map(|(name, source)| {
            let known = previous.0.get(name).filter(|library| library.source == *source);
            (name.clone(), known.cloned().unwrap_or_else(|| Rc::new(Library::new(source))))
        });
        Catalog(libraries.collect())
    }

    pub fn to_stored(&self) -> Libraries {
        Libraries { sources: self.0.iter().map(|(name, library)| (name.clone(), library.source.clone())).collect() }
    }

    /// Finds a function by its name in any case. Within one library, names may differ only in case, and the exact one wins.
    pub fn find(&self, name: &[u8], meter: &Meter) -> Result<Option<(&Library, &Function)>, Abort> {
        for library in self.0.values() {
            let matching =
                library.functions(Some(meter))?.iter().filter(|function| name.eq_ignore_ascii_case(function.name.as_bytes()));
            if let Some(function) = matching.min_by_key(|function| function.name.as_bytes() != name) {
                return Ok(Some((library, function)));
            }
        }
        Ok(None)
    }

    /// Checks and adds a library, and returns its name. After a failure the catalog must be dropped.
    pub fn load(&mut self, source: &[u8], replace: bool, meter: &Meter) -> Result<String, LibraryError> {
        let name = parse_header(source)?;
        if self.0.remove(&name).is_some() && !replace {
            return Err(LibraryError::Invalid(format!("Library '{name:.128}' already exists")));
        }

        let library = Library::checked(source, Some(meter))?;
        self.insert(name.clone(), Rc::new(library), Some(meter))?;
        Ok(name)
    }

    /// Adds all libraries of another catalog. After a failure this one must be dropped.
    pub fn join(&mut self, other: Catalog, replace: bool, meter: &Meter) -> Result<(), LibraryError> {
        // A function may have moved between two of the libraries, so all old ones go first.
        for name in other.0.keys() {
            if self.0.remove(name).is_some() && !replace {
                return Err(LibraryError::Invalid(format!("Library {name:.128} already exists")));
            }
        }
        other.0.into_iter().try_for_each(|(name, library)| self.insert(name, library, Some(meter)))
    }

    /// Adds or replaces as many libraries as it can, and returns the result of each. A rejected one leaves its old version in place.
    pub fn merge(&mut self, sources: &[Bytes]) -> Vec<Result<(), LibraryError>> {
        let check = |source: &Bytes| Ok((parse_header(source)?, Rc::new(Library::checked(source, None)?)));
        let mut candidates: Vec<Result<_, LibraryError>> = sources.iter().map(check).collect();

        loop {
            // As in `join`, all old versions go first. One that stays after a rejection may conflict with further new ones.
            let mut merged = self.clone();
            for (name, _) in candidates.iter().flatten() {
                merged.0.remove(name);
            }

            let mut has_rejected = false;
            for candidate in &mut candidates {
                if let Ok((name, library)) = candidate
                    && let Err(failure) = merged.insert(name.clone(), library.clone(), None)
                {
                    *candidate = Err(failure);
                    has_rejected = true;
                }
            }
            if !has_rejected {
                *self = merged;
                return candidates.into_iter().map(|candidate| candidate.map(drop)).collect();
            }
        }
    }

    fn insert(&mut self, name: String, library: Rc<Library>, meter: Option<&Meter>) -> Result<(), LibraryError> {
        if self.0.len() >= LIBRARIES_MAX {
            return Err(LibraryError::Invalid(format!("a cluster can have at most {LIBRARIES_MAX} libraries")));
        }

        let functions = library.functions(meter)?;
        let names = BTreeSet::from_iter(functions.iter().map(|function| function.name.to_ascii_lowercase()));
        for other in self.0.values() {
            meter.map_or(Ok(()), Meter::check)?;
            if let Some(taken) = other.functions(meter)?.iter().find(|taken| names.contains(&taken.name.to_ascii_lowercase())) {
                let new = functions.iter().find(|new| new.name.eq_ignore_ascii_case(&taken.name)).unwrap_or(taken);
                return Err(LibraryError::Invalid(format!("Function {:.128} already exists", new.name)));
            }
        }

        self.0.insert(name, library);
        Ok(())
    }
}
