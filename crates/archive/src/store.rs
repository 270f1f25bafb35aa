//! The operations on objects, which are the same for every kind of location.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryFutureExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};

use crate::bucket::Bucket;
use crate::directory::Directory;
use crate::error::{Error, OpenError, describe};
use crate::location::{Location, Place, is_name};
use crate::variables::Variables;

/// A handle to the objects at one location. Clones share their connections.
///
/// A name consists of segments of letters, digits, `.`, `_` and `-`, separated by slashes. Every
/// method needs a tokio runtime with timers, and fails if the storage does not respond.
#[derive(Clone)]
pub struct Store(Arc<Inner>);

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listed {
    /// The full name.
    pub name: String,
    /// When the object was written, in Unix milliseconds by the storage's clock. Copying an object
    /// may renew it.
    pub modified_ms: u64,
}

impl From<ObjectMeta> for Listed {
    fn from(object: ObjectMeta) -> Self {
        let modified_ms = u64::try_from(object.last_modified.timestamp_millis()).unwrap_or(0);
        Self { name: object.location.into(), modified_ms }
    }
}

struct Inner {
    location: Option<Location>,
    kind: Kind,
}

enum Kind {
    Memory(Arc<dyn ObjectStore>),
    Directory(Directory),
    Bucket(Bucket),
}

impl Store {
    /// Opens a location, with the provider's settings from the environment. Creates nothing and
    /// sends no request.
    ///
    /// # Errors
    /// A bucket's variables are invalid or contain no credentials.
    pub fn open(location: &Location) -> Result<Self, OpenError> {
        let text = |it: std::ffi::OsString| it.into_string().ok();
        Self::open_with(location, std::env::vars_os().filter_map(|(k, v)| text(k).zip(text(v))))
    }

    /// Like [`Store::open`], with these variables instead of the environment.
    ///
    /// # Errors
    /// A bucket's variables are invalid or contain no credentials.
    pub fn open_with(
        location: &Location,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, OpenError> {
        let kind = match &location.0 {
            Place::Directory(root) => Kind::Directory(Directory::new(root.clone())),
            Place::Bucket(url) => {
                Kind::Bucket(Bucket::open(url, &Variables::read(url, variables.into_iter())?)?)
            }
        };
        Ok(Self(Arc::new(Inner { location: Some(location.clone()), kind })))
    }

    /// An empty store whose objects are lost with its last handle.
    #[must_use]
    pub fn in_memory() -> Self {
        Self(Arc::new(Inner { location: None, kind: Kind::Memory(Arc::new(InMemory::new())) }))
    }

    /// The location, or `None` for a store in memory.
    #[must_use]
    pub fn location(&self) -> Option<&Location> {
        self.0.location.as_ref()
    }

    /// Reads the access key of an AWS profile again, if the store uses one.
    ///
    /// # Errors
    /// The profile has become unusable. The previous key stays in use.
    pub fn reload_credentials(&self) -> Result<(), OpenError> {
        self.bucket().map_or(Ok(()), Bucket::reload_key)
    }

    pub(crate) fn bucket(&self) -> Option<&Bucket> {
        if let Kind::Bucket(bucket) = &self.0.kind { Some(bucket) } else { None }
    }

    /// Stores an object atomically and durably.
    ///
    /// # Errors
    /// [`Error::Unreachable`]. The object may still appear, but never in part.
    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        let path = path(name)?;
        if let Kind::Directory(directory) = &self.0.kind {
            in_time(directory.prepare(name)).await?.map_err(|error| self.unreachable(&error))?;
        }
        match self.request(|it| async move { it.put(&path, bytes.into()).await }).await {
            Err(Error::Missing) => Err(Error::Unreachable(NO_ROOT.to_owned())),
            result => result.map(drop),
        }
    }

    /// Reads a whole object.
    ///
    /// Some storage answers 403 instead of 404 for a missing object. If the name has at most one
    /// slash, as those of the archiver's test objects do, this method then lists the bucket to find
    /// out whether the object exists. Objects with room data have more slashes in their names. For
    /// those, a 403 is never reported as `Error::Missing`, because the cluster would then record
    /// the data as lost.
    ///
    /// # Errors
    /// [`Error::Missing`] or [`Error::Unreachable`].
    pub async fn get(&self, name: &str) -> Result<Bytes, Error> {
        let path = path(name)?;
        let target = path.clone();
        let get = |it: Arc<dyn ObjectStore>| async move { it.get(&target).await?.bytes().await };
        let is_data = name.matches('/').count() > 1;
        let Some(bucket) = self.bucket().filter(|_| !is_data) else {
            return self.request(get).await;
        };
        let result = bucket.request(get).await;
        let is_refused = matches!(result, Err(object_store::Error::PermissionDenied { .. }));
        if is_refused && bucket.is_unlisted(&path).await {
            return Err(Error::Missing);
        }
        result.map_err(|error| self.classify(&error))
    }

    /// Deletes an object, if it exists.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        let path = path(name)?;
        or_default(match self.bucket() {
            Some(bucket) => bucket.delete(path).await.map_err(|error| self.classify(&error)),
            None => self.request(|it| async move { it.delete(&path).await }).await,
        })
    }

    /// Lists all objects whose names start with `folder` and a slash, in any order.
    ///
    /// The stream ends after an error. If the store is a local directory, this first removes the
    /// files that abandoned uploads have left in the folder.
    #[must_use]
    pub fn list(&self, folder: &str) -> BoxStream<'static, Result<Listed, Error>> {
        let (store, folder) = (self.clone(), folder.to_owned());
        let start = async move {
            let path = path(&folder)?;
            if let Kind::Directory(directory) = &store.0.kind {
                // The cleanup visits every file in the folder, so it runs without the usual
                // timeout.
                directory.remove_unfinished(&folder).await.map_err(|it| store.unreachable(&it))?;
            }
            let listing = match store.objects().await {
                Err(Error::Missing) => stream::empty().boxed(),
                objects => objects?.list(Some(&path)),
            };
            let pages = stream::try_unfold(listing.ready_chunks(PAGE), move |mut listing| {
                let store = store.clone();
                async move {
                    let (page, listing) =
                        store.run(async { (listing.next().await, listing) }).await?;
                    let Some(page) = page else { return Ok(None) };
                    let page: Result<Vec<_>, _> = page.into_iter().collect();
                    if let Some(bucket) = store.bucket().filter(|_| page.is_err()) {
                        bucket.renew_key().await;
                    }
                    let page = page.map_err(|error| store.unreachable(&error))?;
                    Ok::<_, Error>(Some((stream::iter(page).map(Listed::from).map(Ok), listing)))
                }
            });
            Ok::<_, Error>(pages.try_flatten())
        };
        start.try_flatten_stream().boxed()
    }

    /// Lists the objects named `folder/NAME`, where `NAME` has no further slash, in any order.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub async fn list_top(&self, folder: &str) -> Result<Vec<Listed>, Error> {
        let path = path(folder)?;
        let list = |it: Arc<dyn ObjectStore>| async move {
            Ok(it.list_with_delimiter(Some(&path)).await?.objects)
        };
        Ok(self.listed(self.request(list).await)?.into_iter().map(Listed::from).collect())
    }

    /// The distinct first segments of the object names that contain a slash, sorted. These are the
    /// store's top-level folders.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub async fn folders(&self) -> Result<Vec<String>, Error> {
        let list = |it: Arc<dyn ObjectStore>| async move {
            Ok(it.list_with_delimiter(None).await?.common_prefixes)
        };
        let mut names = if let Kind::Directory(directory) = &self.0.kind {
            in_time(directory.folders()).await?.map_err(|error| self.unreachable(&error))?
        } else {
            self.listed(self.request(list).await)?.into_iter().map(String::from).collect()
        };
        names.sort();
        Ok(names)
    }

    /// Treats a listing's "not found" as an empty result, except for a bucket.
    ///
    /// A local directory may not have been created yet. A bucket's 404 can come from a proxy or a
    /// wrong name, and an empty result would hide the objects that the bucket has.
    fn listed<T: Default>(&self, result: Result<T, Error>) -> Result<T, Error> {
        match result {
            Err(Error::Missing) if self.bucket().is_some() => {
                Err(Error::Unreachable(NO_LISTING.to_owned()))
            }
            result => or_default(result),
        }
    }

    async fn request<T, F>(
        &self,
        send: impl FnOnce(Arc<dyn ObjectStore>) -> F + Clone,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = object_store::Result<T>> + Send + 'static,
    {
        let result = match self.bucket() {
            Some(bucket) => bucket.request(send).await,
            None => self.run(send(self.objects().await?)).await?,
        };
        result.map_err(|error| self.classify(&error))
    }

    fn classify(&self, error: &object_store::Error) -> Error {
        match error {
            object_store::Error::NotFound { .. } => Error::Missing,
            error => self.unreachable(error),
        }
    }

    async fn objects(&self) -> Result<Arc<dyn ObjectStore>, Error> {
        match &self.0.kind {
            Kind::Memory(objects) | Kind::Bucket(Bucket { objects, .. }) => Ok(Arc::clone(objects)),
            Kind::Directory(directory) => {
                in_time(directory.objects()).await?.map_err(|error: io::Error| match error.kind() {
                    ErrorKind::NotFound => Error::Missing,
                    _ => self.unreachable(&error),
                })
            }
        }
    }

    async fn run<T: Send + 'static>(
        &self,
        request: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Error> {
        match &self.0.kind {
            Kind::Memory(_) => Ok(request.await),
            Kind::Directory(_) => in_time(request).await,
            // The HTTP client has its own timeouts.
            Kind::Bucket(bucket) => Ok(bucket.run(request).await),
        }
    }

    fn unreachable(&self, error: &dyn std::error::Error) -> Error {
        Error::Unreachable(
            self.bucket().map_or_else(|| describe(error, &[]), |it| it.describe(error)),
        )
    }
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Store").field(&self.0.location).finish()
    }
}

/// Repeats a request a few times while the storage is unreachable. It is for jobs with so many
/// requests that a rare failure would keep them from ever finishing.
///
/// # Errors
/// That of the last attempt.
pub async fn with_retries<T, F>(request: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    for _ in 1..ATTEMPTS {
        match request().await {
            Err(Error::Unreachable(_)) => {}
            result => return result,
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    request().await
}

/// Converts an object's name to a path. The name is validated, because it can come from a backup
/// file.
fn path(name: &str) -> Result<Path, Error> {
    let invalid = || Error::Unreachable(format!("invalid object name {name:?}"));
    is_name(name).then(|| Path::from(name)).ok_or_else(invalid)
}

/// Bounds the wait for a file system, which can hang if it is on a network.
async fn in_time<T>(request: impl Future<Output = T>) -> Result<T, Error> {
    let late = |_| format!("the directory did not respond within {} s", TIMEOUT.as_secs());
    tokio::time::timeout(TIMEOUT, request).await.map_err(late).map_err(Error::Unreachable)
}

fn or_default<T: Default>(result: Result<T, Error>) -> Result<T, Error> {
    match result {
        Err(Error::Missing) => Ok(T::default()),
        result => result,
    }
}

const ATTEMPTS: usize = 4;
const RETRY_PAUSE: Duration = Duration::from_millis(250);
const NO_ROOT: &str = "the bucket or directory does not exist; create it";
const NO_LISTING: &str =
    "the listing got 404 Not Found; check the bucket's name and endpoint, or create the bucket";
/// The maximum number of names that a listing passes between threads at once.
const PAGE: usize = 1000;
/// The time limit of one operation in a directory. It equals the HTTP client's default.
const TIMEOUT: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::unix::fs::PermissionsExt;
    use std::time::SystemTime;

    use super::*;

    fn open(root: &std::path::Path) -> Store {
        Store::open(&Location::directory(root.to_owned())).unwrap()
    }

    #[tokio::test]
    async fn a_directory_is_created_privately_by_the_first_upload() {
        let parent = tempfile::tempdir().unwrap();
        fs::create_dir(parent.path().join("other")).unwrap();
        let root = parent.path().join("other/../a b#1/archive");
        let store = open(&root);
        assert_eq!(store.get("f/a").await, Err(Error::Missing));
        assert_eq!(store.list("f").count().await, 0);
        assert_eq!(store.folders().await, Ok(vec![]));
        assert!(!root.exists());
        store.put("f/a", "text".into()).await.unwrap();
        assert_eq!(fs::read(root.join("f/a")).unwrap(), b"text");
        assert_eq!(fs::metadata(&root).unwrap().permissions().mode() & 0o777, 0o700);
    }

    #[tokio::test]
    async fn a_listing_removes_only_abandoned_uploads_of_its_folder() {
        let root = tempfile::tempdir().unwrap();
        let store = open(root.path());
        for name in ["f/0/a", "g/0/a"] {
            store.put(name, Bytes::new()).await.unwrap();
        }
        let long_ago = SystemTime::UNIX_EPOCH + Duration::from_secs(3600);
        for name in ["f/0/a", "f/0/old#1", "g/0/old#1"] {
            File::create(root.path().join(name)).unwrap().set_modified(long_ago).unwrap();
        }
        File::create(root.path().join("f/0/new#1")).unwrap();
        let listed: Vec<_> = store.list("f").try_collect().await.unwrap();
        assert_eq!(listed, [Listed { name: "f/0/a".to_owned(), modified_ms: 3_600_000 }]);
        assert_eq!(store.list_top("f/0").await, Ok(listed));
        for without_objects in ["f", "missing"] {
            assert_eq!(store.list_top(without_objects).await, Ok(vec![]));
        }
        let exists =
            ["f/0/old#1", "f/0/new#1", "g/0/old#1"].map(|it| root.path().join(it).exists());
        assert_eq!(exists, [false, true, true]);
    }

    #[tokio::test]
    async fn foreign_names_in_a_directory_hide_no_folder() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("f")).unwrap();
        std::os::unix::fs::symlink("f", root.path().join("link")).unwrap();
        File::create(root.path().join("Icon\r")).unwrap();
        assert_eq!(open(root.path()).folders().await.unwrap(), ["f", "link"]);
    }

    #[tokio::test]
    async fn a_file_in_place_of_the_directory_is_unreachable() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let store = open(file.path());
        assert!(matches!(store.put("f/a", Bytes::new()).await, Err(Error::Unreachable(_))));
        assert!(matches!(store.get("f/a").await, Err(Error::Unreachable(_))));
        assert!(matches!(store.folders().await, Err(Error::Unreachable(_))));
    }

    #[tokio::test]
    async fn only_unreachable_storage_is_tried_again() {
        let down = || Err(Error::Unreachable(String::new()));
        for (script, expected) in [
            (vec![down(), Ok(()), down()], Ok(())),
            (vec![Err(Error::Missing), Ok(())], Err(Error::Missing)),
            (vec![down(), down(), down(), down(), Ok(())], down()),
        ] {
            let script = std::cell::RefCell::new(script.into_iter());
            let request = || std::future::ready(script.borrow_mut().next().unwrap());
            assert_eq!(with_retries(request).await, expected);
        }
    }

    #[tokio::test]
    async fn names_cannot_leave_the_location() {
        let store = Store::in_memory();
        for name in ["", "/a", "../a", "f/../../a", "f//a", "f/a#1"] {
            let error = store.put(name, Bytes::new()).await.unwrap_err();
            assert!(error.to_string().starts_with("invalid object name"), "{name}");
        }
    }
}
