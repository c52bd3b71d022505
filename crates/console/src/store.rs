//! Stores of archives: those that a setting names, and those at the other end of a link.
//!
//! The operator's shell may lack the keys to the host's bucket, and a host under systemd cannot see
//! the operator's directories. So each side can lend its store to the other.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{self as os, GetRange, ObjectMeta, ObjectStore, ObjectStoreExt};
use quorate::archive::Archive;
use serde::{Deserialize, Serialize};

use crate::Result;
use crate::failure::{Failure, SETTINGS};
use crate::link::Peer;

/// Opens a directory or a URL for an archive that is written. It creates a missing directory.
pub(crate) fn create(place: &str) -> Result<Archive> {
    let place = place.trim();
    match bucket(place)? {
        Some(archive) => Ok(archive),
        None => Ok(Archive::directory(directory(place))?),
    }
}

/// Opens one that has to exist.
pub(crate) fn open(place: &str) -> Result<Archive> {
    let place = place.trim();
    if let Some(archive) = bucket(place)? {
        return Ok(archive);
    }
    let path = directory(place);
    std::fs::read_dir(path).map_err(Failure::at(path))?;
    Ok(Archive::directory(path)?)
}

fn directory(place: &str) -> &std::path::Path {
    place.strip_prefix("file://").unwrap_or(place).as_ref()
}

/// Fails for a path that is meant as something else, and would become a local file or folder.
pub(crate) fn check_path(path: &str) -> Result<(), &'static str> {
    let is_scheme =
        |word: &str| word.len() > 1 && word.chars().all(|it| it.is_ascii_alphanumeric());
    let scheme = path
        .split_once(":/")
        .or_else(|| path.split_once(':').filter(|(word, _)| *word == "s3"));
    if path == "~" || path.starts_with("~/") {
        Err("only a shell expands `~`, so write the whole path")
    } else if scheme.is_some_and(|(word, _)| is_scheme(word)) {
        Err("it is neither a path nor a URL that can be used here")
    } else {
        Ok(())
    }
}

/// Returns a URL without its user, password and query, which may be secrets.
pub(crate) fn without_secrets(place: &str) -> String {
    let Some((scheme, rest)) = place.split_once(":/") else {
        return place.to_owned();
    };
    let slash = if rest.starts_with('/') { "/" } else { "" };
    let rest = match rest.rsplit_once('@') {
        Some((_, host)) => format!("{slash}***@{host}"),
        None => rest.to_owned(),
    };
    match rest.split_once('?') {
        Some((path, _)) => format!("{scheme}:/{path}?***"),
        None => format!("{scheme}:/{rest}"),
    }
}

/// Returns `None` for a directory.
fn bucket(place: &str) -> Result<Option<Archive>> {
    let invalid = |why: &dyn fmt::Display| {
        let advice = "Name a directory, or s3://BUCKET/PREFIX if the program has the feature s3";
        Failure::new(
            SETTINGS,
            format_args!(
                "{:?} is no archive: {why}. {advice}",
                without_secrets(place)
            ),
        )
    };
    if place.is_empty() || place == "-" || place.starts_with("memory:") {
        return Err(invalid(&"it would keep nothing"));
    } else if !place.contains("://") || place.starts_with("file://") {
        check_path(place.strip_prefix("file://").unwrap_or(place)).map_err(|why| invalid(&why))?;
        return Ok(None);
    }
    let url = url::Url::parse(place).map_err(|why| invalid(&why))?;
    // The clients would ignore these, and print them in their errors.
    if url.password().is_some() || url.query().is_some() {
        return Err(invalid(
            &"keys and options go into variables, such as AWS_ACCESS_KEY_ID",
        ));
    }
    // The clients also take names such as `token` or `timeout`, which may be meant for others.
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        let name = name.into_string().ok()?;
        let mut clouds = ["AWS_", "AZURE_", "GOOGLE_"].iter();
        let is_of_cloud = clouds.any(|cloud| name.starts_with(cloud));
        is_of_cloud.then_some((name, value.into_string().ok()?))
    });
    let (store, prefix) = os::parse_url_opts(&url, variables).map_err(|why| invalid(&why))?;
    Ok(Some(Archive::new(Arc::new(PrefixStore::new(
        store, prefix,
    )))))
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Request {
    Head(String),
    Get(String, Option<Range<u64>>),
    /// All objects below a folder, or those behind a name.
    List(String, Option<String>),
    Children(String),
    Put(String, Bytes),
    Delete(String),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Reply {
    Done,
    NotFound,
    Failed(String),
    /// The size of an object, and the wanted bytes.
    Object(u64, Bytes),
    /// Objects with their sizes, and folders.
    Listed(Vec<(String, u64)>, Vec<String>),
}

/// A store whose requests this side answers.
#[derive(Clone)]
pub(crate) struct Lent {
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) is_writable: bool,
}

impl Lent {
    pub(crate) async fn answer(&self, request: Request) -> Reply {
        match self.carry_out(request).await {
            Ok(reply) => reply,
            Err(os::Error::NotFound { .. }) => Reply::NotFound,
            Err(error) => Reply::Failed(error.to_string()),
        }
    }

    async fn carry_out(&self, request: Request) -> os::Result<Reply> {
        let store = &self.store;
        let named = |object: ObjectMeta| (object.location.into(), object.size);
        Ok(match request {
            Request::Head(path) => {
                Reply::Object(store.head(&Path::parse(path)?).await?.size, Bytes::new())
            }
            Request::Get(path, range) => {
                let options = os::GetOptions::new().with_range(range);
                let object = store.get_opts(&Path::parse(path)?, options).await?;
                Reply::Object(object.meta.size, object.bytes().await?)
            }
            Request::List(folder, offset) => {
                let folder = Path::parse(folder)?;
                let listing = match offset {
                    Some(offset) => store.list_with_offset(Some(&folder), &Path::parse(offset)?),
                    None => store.list(Some(&folder)),
                };
                Reply::Listed(listing.map_ok(named).try_collect().await?, Vec::new())
            }
            Request::Children(folder) => {
                let listed = store
                    .list_with_delimiter(Some(&Path::parse(folder)?))
                    .await?;
                let folders = listed.common_prefixes.into_iter().map(String::from);
                Reply::Listed(
                    listed.objects.into_iter().map(named).collect(),
                    folders.collect(),
                )
            }
            Request::Put(..) | Request::Delete(_) if !self.is_writable => {
                Reply::Failed("the store is lent only for reading".to_owned())
            }
            Request::Put(path, bytes) => {
                store.put(&Path::parse(path)?, bytes.into()).await?;
                Reply::Done
            }
            Request::Delete(path) => {
                store.delete(&Path::parse(path)?).await?;
                Reply::Done
            }
        })
    }
}

/// Returns the archive whose store the other side lends.
pub(crate) fn borrow(peer: &Arc<Peer>) -> Archive {
    Archive::new(Arc::new(Borrowed(Arc::clone(peer))))
}

/// It takes the requests that an archive makes, and no others.
#[derive(Clone)]
struct Borrowed(Arc<Peer>);

type Listing<T> = BoxStream<'static, os::Result<T>>;

fn failed(why: impl Into<String>) -> os::Error {
    os::Error::Generic {
        store: "lent",
        source: why.into().into(),
    }
}

fn unsupported() -> os::Error {
    failed("an archive makes no such request")
}

fn meta((path, size): (String, u64)) -> os::Result<ObjectMeta> {
    Ok(ObjectMeta {
        location: Path::parse(path)?,
        // An archive goes by the names of its objects, and never by this time.
        last_modified: std::time::UNIX_EPOCH.into(),
        size,
        e_tag: None,
        version: None,
    })
}

impl Borrowed {
    async fn ask(&self, path: &str, request: Request) -> os::Result<Reply> {
        match self.0.ask(request).await {
            Ok(Reply::NotFound) => Err(os::Error::NotFound {
                path: path.to_owned(),
                source: "the store has no such object".into(),
            }),
            Ok(Reply::Failed(why)) | Err(Failure { why, .. }) => Err(failed(why)),
            Ok(reply) => Ok(reply),
        }
    }

    fn listing(&self, folder: Option<&Path>, offset: Option<&Path>) -> Listing<ObjectMeta> {
        let folder = folder.map_or_default(Path::to_string);
        let request = Request::List(folder.clone(), offset.map(Path::to_string));
        let this = self.clone();
        let listed = async move {
            match this.ask(&folder, request).await? {
                Reply::Listed(objects, _) => Ok(stream::iter(objects).map(meta)),
                _ => Err(unsupported()),
            }
        };
        stream::once(listed).try_flatten().boxed()
    }
}

#[async_trait::async_trait]
impl ObjectStore for Borrowed {
    async fn get_opts(&self, path: &Path, options: os::GetOptions) -> os::Result<os::GetResult> {
        let range = match options.range {
            None => None,
            Some(GetRange::Bounded(range)) => Some(range),
            Some(_) => return Err(unsupported()),
        };
        let start = range.as_ref().map_or(0, |range| range.start);
        let request = if options.head {
            Request::Head(path.to_string())
        } else {
            Request::Get(path.to_string(), range)
        };
        let Reply::Object(size, bytes) = self.ask(path.as_ref(), request).await? else {
            return Err(unsupported());
        };
        Ok(os::GetResult {
            range: start..start + bytes.len() as u64,
            payload: os::GetResultPayload::Stream(stream::iter([Ok(bytes)]).boxed()),
            meta: meta((path.to_string(), size))?,
            attributes: os::Attributes::new(),
            extensions: os::Extensions::new(),
        })
    }

    async fn put_opts(
        &self,
        path: &Path,
        payload: os::PutPayload,
        _: os::PutOptions,
    ) -> os::Result<os::PutResult> {
        let request = Request::Put(path.to_string(), payload.into());
        self.ask(path.as_ref(), request).await?;
        Ok(os::PutResult {
            e_tag: None,
            version: None,
            extensions: os::Extensions::new(),
        })
    }

    fn delete_stream(&self, paths: Listing<Path>) -> Listing<Path> {
        let this = self.clone();
        let delete = move |path: Path| {
            let this = this.clone();
            async move {
                this.ask(path.as_ref(), Request::Delete(path.to_string()))
                    .await?;
                Ok(path)
            }
        };
        paths.and_then(delete).boxed()
    }

    fn list(&self, folder: Option<&Path>) -> Listing<ObjectMeta> {
        self.listing(folder, None)
    }

    fn list_with_offset(&self, folder: Option<&Path>, offset: &Path) -> Listing<ObjectMeta> {
        self.listing(folder, Some(offset))
    }

    async fn list_with_delimiter(&self, folder: Option<&Path>) -> os::Result<os::ListResult> {
        let folder = folder.map_or_default(Path::to_string);
        let request = Request::Children(folder.clone());
        let Reply::Listed(objects, folders) = self.ask(&folder, request).await? else {
            return Err(unsupported());
        };
        let folders = folders.into_iter().map(|folder| Ok(Path::parse(folder)?));
        Ok(os::ListResult {
            common_prefixes: folders.collect::<os::Result<_>>()?,
            objects: objects.into_iter().map(meta).collect::<os::Result<_>>()?,
            extensions: os::Extensions::new(),
        })
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: os::PutMultipartOptions,
    ) -> os::Result<Box<dyn os::MultipartUpload>> {
        Err(unsupported())
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: os::CopyOptions) -> os::Result<()> {
        Err(unsupported())
    }
}

impl fmt::Display for Borrowed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the store at the other end of the console's socket")
    }
}

impl fmt::Debug for Borrowed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[test]
fn a_mistyped_place_is_refused_without_its_secret() {
    for place in [
        "s3:/shop",
        "s3:shop",
        "~/archive",
        "-",
        "s3://key:secret@shop/archive",
        "s3://key:se/cret@shop",
        "s3:/key:secret@shop",
        "s3://shop?token=secret",
    ] {
        let failure = create(place).expect_err(place);
        assert!(
            failure.code == SETTINGS && !failure.why.contains("cret"),
            "{failure:?}"
        );
    }
}
