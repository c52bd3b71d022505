//! An object store in memory that is slow, fails, and lists in any order.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use quorate::simulation::elapsed;
use quorate_core::Rng;
use quorate_node::runtime::simulated::begin_phase;
use tokio::time::sleep;

/// The uploads at which drawn faults aim, each with a part of its paths.
pub const UPLOADS: [(&str, &str); 5] = [
    ("_base", "upload of a base"),
    ("_part", "upload of a part"),
    ("_piece-", "upload of a piece"),
    ("pack", "upload of a pack"),
    ("logs-", "upload of the list of logs"),
];

#[derive(Clone, Debug)]
pub struct FaultyStore {
    /// The objects, without any fault.
    pub inner: Arc<InMemory>,
    faults: Arc<Mutex<Faults>>,
}

#[derive(Debug)]
pub struct Faults {
    rng: Rng,
    /// End of the random faults.
    until: Duration,
    /// End of the outage, in which all requests fail.
    pub down_until: Duration,
    /// End of the time in which it takes only the list of logs.
    pub starved_until: Duration,
    pub requests: u64,
    pub puts: u64,
    /// Time that each request takes, instead of a random one.
    pub delay: Option<Duration>,
    /// Part of the paths to which nothing can be written.
    pub refused_puts: Option<&'static str>,
    pub refuses_deletes: bool,
    /// `true` if no object can be replaced, as under a retention lock.
    pub is_locked: bool,
    /// Part of the paths whose next upload is stored, but gets no answer.
    pub lost_answer: Option<&'static str>,
    /// Bytes a second that all uploads share. Each is given up after 30 s.
    pub uplink: Option<usize>,
    uploads: usize,
}

impl FaultyStore {
    pub fn new(seed: u64) -> Self {
        let faults = Faults {
            rng: Rng::new(seed),
            until: Duration::ZERO,
            down_until: Duration::ZERO,
            starved_until: Duration::ZERO,
            requests: 0,
            puts: 0,
            delay: None,
            refused_puts: None,
            refuses_deletes: false,
            is_locked: false,
            lost_answer: None,
            uplink: None,
            uploads: 0,
        };
        Self {
            inner: Arc::default(),
            faults: Arc::new(faults.into()),
        }
    }

    pub fn faults(&self) -> MutexGuard<'_, Faults> {
        self.faults.lock().expect("no holder panics")
    }

    pub fn fail_until(&self, end: Duration) {
        self.faults().until = end;
    }

    /// One way of a request. A failure of the way back leaves the outcome unknown.
    async fn travel(&self) -> Result<()> {
        let (millis, fails) = {
            let mut faults = self.faults();
            let fault = (elapsed() < faults.until).then(|| faults.rng.below(100));
            if fault == Some(0) {
                faults.down_until = elapsed() + Duration::from_millis(faults.rng.below(6000));
            }
            let slowest = if matches!(fault, Some(1..5)) {
                4000
            } else {
                20
            };
            (
                faults.rng.below(slowest),
                matches!(fault, Some(4..10)) || elapsed() < faults.down_until,
            )
        };
        let delay = self.faults().delay;
        sleep(delay.map_or(Duration::from_millis(millis), |delay| delay / 2)).await;
        if fails {
            return Err(failure("no answer"));
        }
        Ok(())
    }

    async fn send(&self, mut bytes: usize) -> Result<()> {
        let Some(rate) = self.faults().uplink else {
            return Ok(());
        };
        self.faults().uploads += 1;
        for _ in 0..300 {
            sleep(Duration::from_millis(100)).await;
            bytes = bytes.saturating_sub(rate / 10 / self.faults().uploads);
            if bytes == 0 {
                break;
            }
        }
        self.faults().uploads -= 1;
        (bytes == 0)
            .then_some(())
            .ok_or_else(|| failure("timed out"))
    }

    async fn request<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        self.faults().requests += 1;
        self.travel().await?;
        let outcome = work.await;
        self.travel().await.and(outcome)
    }
}

fn failure(why: &'static str) -> Error {
    Error::Generic {
        store: "simulated",
        source: why.into(),
    }
}

#[async_trait]
impl ObjectStore for FaultyStore {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        self.faults().puts += 1;
        let mut uploads = UPLOADS.iter();
        if let Some((_, phase)) = uploads.find(|(part, _)| path.as_ref().contains(part)) {
            begin_phase(phase);
        }
        let refused = self.faults().refused_puts;
        let is_starved =
            elapsed() < self.faults().starved_until && !path.as_ref().contains("logs-");
        if is_starved || refused.is_some_and(|part| path.as_ref().contains(part)) {
            return self.request(async { Err(failure("denied")) }).await;
        }
        self.send(payload.content_length()).await?;
        let is_locked = self.faults().is_locked;
        if is_locked && self.inner.head(path).await.is_ok() {
            let denied = Error::PermissionDenied {
                path: path.to_string(),
                source: "the object is locked".into(),
            };
            return self.request(async { Err(denied) }).await;
        }
        let outcome = self.request(self.inner.put_opts(path, payload, options));
        let outcome = outcome.await;
        let is_meant = |part: &mut &str| path.as_ref().contains(*part);
        match self.faults().lost_answer.take_if(is_meant) {
            Some(_) => Err(failure("no answer")),
            None => outcome,
        }
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        panic!("an archive leaves no unfinished uploads behind")
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.request(self.inner.get_opts(path, options)).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let this = self.clone();
        let delete = move |path| {
            let this = this.clone();
            async move {
                if this.faults().refuses_deletes {
                    return this.request(async { Err(failure("locked")) }).await;
                }
                this.request(this.inner.delete(&path)).await.map(|()| path)
            }
        };
        paths.and_then(delete).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let this = self.clone();
        let prefix = prefix.cloned();
        let listing = async move {
            let list = async { this.inner.list(prefix.as_ref()).try_collect().await };
            let mut all: Vec<_> = this.request(list).await?;
            all.sort_by_cached_key(|_| this.faults().rng.next());
            Ok::<_, Error>(stream::iter(all).map(Ok))
        };
        stream::once(listing).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.request(self.inner.list_with_delimiter(prefix)).await
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        panic!("objects keep their names")
    }
}

impl fmt::Display for FaultyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a faulty store")
    }
}
