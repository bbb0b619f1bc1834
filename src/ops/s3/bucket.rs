//! Buckets. Each is the key `.buckets/NAME`, which requests read through a short-lived cache.
//!
//! A bucket and its objects are in different partitions, so no transaction can delete it on the condition that it is empty.
//! Instead:
//!
//! * A deletion marks the bucket, waits until every cache has expired, checks that it is empty, and deletes it if the mark is
//!   intact.
//! * A write reads the bucket *after* its commit. If the bucket has no mark, any deletion will find the object. If it has a mark,
//!   the write removes the mark. If the bucket is gone, the write is undone.

use super::backend::{retry_read, retry_write};
use super::list::Names;
use super::{Code, Configuration, Error, ListQuery, Policy, S3Backend, Sizes};
use crate::auth::{Action, BUCKETS_ROOT, is_bucket_name};
use crate::broken::{mutant, unless_mutant};
use crate::limits::KEY_BYTES_MAX;
use crate::limits::s3::{BUCKET_CACHE_MS, NAME_BYTES_MAX};
use crate::message::{Body, Condition, ETag, Found, Typed, Value};
use crate::object::ObjectBackend;
use crate::ops::attempts::Attempts;
use crate::ops::{Change, Consistency, Guard, Read, Runtime, Verdict, Write, WriteOptions};
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

const CACHE_TIME: Duration = Duration::from_millis(BUCKET_CACHE_MS);
/// The time after which every cache shows a change. Allows for clocks that run at different rates.
pub(in crate::ops) const CACHE_WAIT: Duration = Duration::from_millis(BUCKET_CACHE_MS * 6 / 5);
const UPDATE_ATTEMPTS: u32 = 20;

/// The buckets, as one thread sees them.
#[derive(Default, Debug)]
pub struct Buckets {
    sizes: Sizes,
    /// Configurations by bucket name, each with the time at which its read began.
    cache: RefCell<BTreeMap<String, (Duration, Rc<Configuration>)>>,
}

/// A bucket that existed a moment ago, with the rights of one user.
#[derive(Clone)]
pub struct Bucket<B> {
    pub(super) backend: B,
    buckets: Rc<Buckets>,
    name: String,
    configuration: Rc<Configuration>,
}

impl Buckets {
    pub fn with_sizes(sizes: Sizes) -> Buckets {
        Buckets { sizes, ..Buckets::default() }
    }

    /// Checks no rights.
    pub async fn open<B: S3Backend>(self: &Rc<Self>, backend: B, name: &str) -> Result<Bucket<B>, Error> {
        let configuration = self.cached(&backend, name).await?.ok_or_else(|| no_such_bucket(name))?;
        Ok(Bucket { backend, buckets: self.clone(), name: name.to_string(), configuration })
    }

    /// Like [`Buckets::open`], but bypasses the cache, and also returns the version of the configuration.
    pub(super) async fn open_versioned<B: S3Backend>(self: &Rc<Self>, backend: B, name: &str) -> Result<(Bucket<B>, ETag), Error> {
        // A pass checks each object against the cached rules, and would skip it if those were older than its own.
        self.cache.borrow_mut().remove(name);

        let (configuration, version) = read(&backend, name, Consistency::Strict).await?.ok_or_else(|| no_such_bucket(name))?;
        Ok((Bucket { backend, buckets: self.clone(), name: name.to_string(), configuration: configuration.into() }, version))
    }

    /// Fails unless the user may create a bucket of this name, and there is none.
    pub async fn check_absent(&self, backend: &impl S3Backend, name: &str) -> Result<(), Error> {
        if !is_bucket_name(name) {
            let rule =
                "3 to 63 lowercase letters, digits, dots and hyphens, with a letter or digit at each end and around each dot";
            return Err(Code::InvalidBucketName.because(format!("a bucket's name has {rule}, and is not an IP address")));
        }

        // Another frontend may just have deleted the key, without waiting for caches.
        self.cache.borrow_mut().remove(name);
        // Some clients create their bucket before every upload, whatever their rights.
        let root = format!("{name}/");
        if backend.may(Action::Locate(root.as_bytes())) && self.cached(backend, name).await?.is_some() {
            return Err(exists_already(name));
        }
        Ok(backend.authorize(Action::Write(root.as_bytes()))?)
    }

    pub async fn create(self: &Rc<Self>, backend: &impl S3Backend, name: &str, settings: Configuration) -> Result<(), Error> {
        self.check_absent(backend, name).await?;

        // The bucket would serve another application's keys, and its lifecycle rules could delete them.
        let bucket = Bucket { backend: backend.clone(), buckets: self.clone(), name: name.into(), configuration: Rc::default() };
        if let Some(object) = bucket.first_object().await? {
            // Another request may have created the bucket meanwhile, and written that key.
            let is_created = read(backend, name, Consistency::Linearizable).await?.is_some();
            return Err(if is_created { exists_already(name) } else { name_in_use(name, &bucket.key(&object)) });
        }

        let created_ms = backend.runtime().wall_ms();
        let creation_id = backend.object_layer().random() as u32;
        let new = Configuration { created_ms, creation_id, ..settings };
        match swap(backend, name, Condition::Absent, Some(&new)).await {
            Ok(Verdict::Applied { .. }) => Ok(()),
            Ok(Verdict::ConditionFailed { .. }) => Err(exists_already(name)),
            // The outcome is unknown. The creation id shows whether the stored bucket is this request's.
            Err(error) if error.code == Code::InternalError => match read(backend, name, Consistency::Linearizable).await {
                Ok(Some((stored, _))) if stored == new => Ok(()),
                _ => Err(error),
            },
            Err(error) => Err(error),
        }
    }

    /// The buckets in which the user has any rights, with their creation times, and the marker of the next page.
    pub async fn list(&self, backend: &impl S3Backend, query: &ListQuery) -> Result<super::Listing<u64>, Error> {
        let describe = async |name: &Bytes| {
            let name = String::from_utf8_lossy(name);
            if !backend.may(Action::Locate(format!("{name}/").as_bytes())) {
                return Ok(None);
            }
            match self.cached(backend, &name).await {
                // A configuration that another frontend has overwritten must not hide the other buckets.
                Err(error) if error == not_a_configuration(&name) => Ok(None),
                read => Ok(read?.map(|configuration| configuration.created_ms)),
            }
        };

        Names { root: BUCKETS_ROOT.as_bytes(), suffix_bytes: 0, query }.run(&backend.unrestricted(), describe).await
    }

    async fn cached(&self, backend: &impl S3Backend, name: &str) -> Result<Option<Rc<Configuration>>, Error> {
        let now = backend.runtime().monotonic();
        let is_fresh = |read_at: Duration| now < read_at + CACHE_TIME;
        if let Some((_, configuration)) = self.cache.borrow().get(name).filter(|(read_at, _)| is_fresh(*read_at)) {
            return Ok(Some(configuration.clone()));
        }

        // Unlike a transaction, a quorum read does not wait for an impaired owner.
        let Some((configuration, _)) = read(backend, name, Consistency::Strict).await? else { return Ok(None) };

        let configuration = Rc::new(configuration);
        let mut cache = self.cache.borrow_mut();
        cache.retain(|_, (read_at, _)| is_fresh(*read_at));
        cache.insert(name.to_string(), (now, configuration.clone()));
        Ok(Some(configuration))
    }
}

impl<B: S3Backend> Bucket<B> {
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    pub fn backend(&self) -> &B {
        &self.backend
    }

    /// Returns this bucket with the rights of another user.
    pub fn with_backend(self, backend: B) -> Bucket<B> {
        Bucket { backend, ..self }
    }

    /// The key of an object, or the prefix of such keys.
    pub fn key(&self, name: &[u8]) -> Bytes {
        [self.name.as_bytes(), b"/", name].concat().into()
    }

    /// Changes the configuration. No request that starts afterwards sees the old one.
    pub async fn configure(&self, change: impl Fn(&mut Configuration)) -> Result<(), Error> {
        self.backend.authorize(Action::Write(&self.key(b"")))?;
        self.update(&change).await?;
        self.backend.runtime().sleep(CACHE_WAIT).await;
        Ok(())
    }

    pub async fn set_policy(&self, policy: &Policy) -> Result<(), Error> {
        self.configure(|configuration| configuration.policy = Some(policy.clone())).await
    }

    /// Deletes the bucket if it has no objects, and aborts its uploads.
    pub async fn delete(&self) -> Result<(), Error> {
        self.backend.authorize(Action::Write(&self.key(b"")))?;
        self.check_empty().await?;

        let marked = self.update(&|configuration| configuration.is_deleting = true).await?;
        let wait = unless_mutant!(BucketDeletedEarly, CACHE_WAIT, Duration::ZERO);
        self.backend.runtime().sleep(wait).await;

        // Every cache shows the mark by now, so a write that this check misses will remove the mark or be undone.
        self.check_empty().await?;
        if let Verdict::ConditionFailed { .. } = swap(&self.backend, &self.name, unchanged(marked), None).await? {
            let (stored, _) =
                read(&self.backend, &self.name, Consistency::Linearizable).await?.ok_or_else(|| no_such_bucket(&self.name))?;
            if stored.is_deleting {
                return Err(
                    Code::OperationAborted.because(format!("another request is changing the bucket {}; try again", self.name))
                );
            }
            return Err(Code::BucketNotEmpty.because(format!("the bucket {} was written to during its deletion", self.name)));
        }

        self.abort_uploads().await;
        self.backend.runtime().sleep(wait).await;
        Ok(())
    }

    /// The configuration with every change that has been acknowledged by now.
    pub(super) async fn current_configuration(&self) -> Result<Rc<Configuration>, Error> {
        self.buckets.cached(&self.backend, &self.name).await?.ok_or_else(|| no_such_bucket(&self.name))
    }

    /// Replaces the configuration, unless it has another version by now.
    pub(super) async fn swap_configuration(&self, version: ETag, new: &Configuration) -> Result<(), Error> {
        swap(&self.backend, &self.name, unchanged(Some(version)), Some(new)).await.map(drop)
    }

    pub(super) fn sizes(&self) -> Sizes {
        self.buckets.sizes
    }

    /// The key of an object that may exist. Other frontends allow longer names.
    pub(super) fn existing_key(&self, name: &[u8]) -> Result<Bytes, Error> {
        Some(self.key(name)).filter(|key| key.len() <= KEY_BYTES_MAX).ok_or_else(|| too_long(name))
    }

    /// The key of an object that the user may create.
    pub(super) fn writable_key(&self, name: &[u8]) -> Result<Bytes, Error> {
        let key = self.key(name);
        self.backend.authorize(Action::Write(&key))?;

        if name.len() > NAME_BYTES_MAX {
            return Err(too_long(name));
        }
        str::from_utf8(name).map_err(|_| Code::InvalidURI.because("a key must be UTF-8"))?;
        Ok(key)
    }

    /// Makes sure that no deletion overlooks the writes that have been committed so far. Fails if the bucket is already deleted.
    pub(super) async fn confirm(&self) -> Result<(), Error> {
        mutant!(BucketUnconfirmed, return Ok(()));
        let is_deleting = self.buckets.cached(&self.backend, &self.name).await?.map(|configuration| configuration.is_deleting);

        // A quorum can miss a bucket whose creation is still being applied. The update decides that with a linearizable read.
        if is_deleting != Some(false) {
            self.buckets.cache.borrow_mut().remove(&self.name);
            self.update(&|configuration| configuration.is_deleting = false).await?;
        }
        Ok(())
    }

    async fn check_empty(&self) -> Result<(), Error> {
        let Some(name) = self.first_object().await? else { return Ok(()) };
        let name = String::from_utf8_lossy(&name);
        Err(Code::BucketNotEmpty.because(format!("the bucket {} still has {name:?}", self.name)))
    }

    /// The name of the first object, if there is one.
    async fn first_object(&self) -> Result<Option<Bytes>, Error> {
        // A scan also lists a key whose last writer's value has expired, if an older sibling has not. That is no object.
        let describe = async |name: &Bytes| Ok(self.read_undated(&self.key(name), Consistency::Strict).await?.map(drop));

        let mut query = ListQuery { limit: 1, ..ListQuery::default() };
        loop {
            let listing = Names { root: &self.key(b""), suffix_bytes: 0, query: &query }.run(&self.backend, &describe).await?;
            if let Some((name, ())) = listing.entries.first() {
                return Ok(Some(name.clone()));
            }

            let Some(next) = listing.next else { return Ok(None) };
            query.after = next;
        }
    }

    /// Applies a change that is safe to repeat. Returns the version that it wrote, if any.
    async fn update(&self, change: &dyn Fn(&mut Configuration)) -> Result<Option<ETag>, Error> {
        let mut attempts = Attempts::proportional(UPDATE_ATTEMPTS, CACHE_TIME);
        // An unknown outcome takes precedence over later failures, which would imply that nothing was written.
        let mut unknown = None;
        while attempts.next(self.backend.runtime()).await {
            let stored = read(&self.backend, &self.name, Consistency::Linearizable).await;
            let stored = stored.map_err(|error| unknown.take().unwrap_or(error))?;
            let (stored, version) = stored.ok_or_else(|| no_such_bucket(&self.name))?;

            let mut changed = stored.clone();
            change(&mut changed);
            // A deletion needs a mark of its own.
            if changed == stored && !changed.is_deleting {
                return Ok(None);
            }

            match swap(&self.backend, &self.name, unchanged(Some(version)), Some(&changed)).await {
                Ok(Verdict::Applied { etag, .. }) => return Ok(etag),
                Ok(Verdict::ConditionFailed { .. }) => {}
                Err(error) if error.code == Code::InternalError => unknown = Some(error),
                Err(error) => return Err(unknown.unwrap_or(error)),
            }
        }

        Err(unknown.unwrap_or_else(|| Code::SlowDown.because("other requests keep changing the bucket; try again")))
    }
}

fn too_long(name: &[u8]) -> Error {
    Code::KeyTooLongError.because(format!("a key has at most {NAME_BYTES_MAX} bytes, got {}", name.len()))
}

fn exists_already(name: &str) -> Error {
    Code::BucketAlreadyOwnedByYou.because(format!("the bucket {name} exists already"))
}

fn no_such_bucket(name: &str) -> Error {
    Code::NoSuchBucket.because(format!("there is no bucket {name:?}"))
}

/// Clients take `BucketAlreadyExists` for success, and would not show the message.
fn name_in_use(name: &str, key: &[u8]) -> Error {
    let key = String::from_utf8_lossy(key);
    let remedy = format!("choose another name, or adopt all keys under {name}/ with: {}", adoption(name));
    Code::BucketNotEmpty.because(format!("the key {key:?} exists, and would become an object of the bucket; {remedy}"))
}

/// The command that gives a bucket the default configuration, whichever keys are in it.
fn adoption(name: &str) -> String {
    format!("henge put {BUCKETS_ROOT}{name} '{{}}'")
}

/// Anyone can get this error, so it must not quote the value.
fn not_a_configuration(name: &str) -> Error {
    let remedy = format!("restore it from a backup, or keep the objects and reset the settings with: {}", adoption(name));
    Code::InvalidRequest.because(format!("the key {BUCKETS_ROOT}{name} is not a bucket's configuration; {remedy}"))
}

fn unchanged(version: Option<ETag>) -> Condition {
    Condition::Matches(version.into_iter().collect())
}

/// A bucket's configuration, and the version of its key.
async fn read(backend: &impl S3Backend, name: &str, consistency: Consistency) -> Result<Option<(Configuration, ETag)>, Error> {
    if !is_bucket_name(name) {
        return Ok(None);
    }

    let backend = backend.unrestricted();
    let key = format!("{BUCKETS_ROOT}{name}");
    let read = Read { consistency, last_writer_wins: true, ..Read::of(key.into()) };
    let Some(Found { value, dots, .. }) = retry_read(&backend, || read.send(&backend)).await?.into_found() else { return Ok(None) };

    let json = match value {
        Some(Value::Typed(typed)) => typed.bytes(),
        Some(Value::Json(json) | Value::Bytes(json)) => json,
        _ => Bytes::new(),
    };
    let configuration = serde_json::from_slice(&json).map_err(|_| not_a_configuration(name))?;
    Ok(Some((configuration, ETag::of(&dots, true))))
}

/// Writes or deletes a bucket's key.
async fn swap(backend: &impl S3Backend, name: &str, condition: Condition, new: Option<&Configuration>) -> Result<Verdict, Error> {
    let change = new.map_or(Change::DELETE_KEY, |configuration| {
        let json = serde_json::to_vec(configuration).expect("a configuration is plain data");
        Change::Put(Body::Typed(Typed::new("application/json", &json).expect("the type is valid").with_attributes(b"bucket")))
    });

    let options = WriteOptions { guard: Guard::of([condition]), ..WriteOptions::default() };
    let backend = backend.unrestricted();
    let write = Write { key: format!("{BUCKETS_ROOT}{name}").into(), change, options };
    retry_write(&backend, || async { write.clone().send(&backend).await?.into_verdict() }).await
}
