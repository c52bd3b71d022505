//! Requests that are made before their results are needed.

use std::collections::{BTreeMap, VecDeque};

use quorate_node::runtime::BoxFuture;
use quorate_node::runtime::knob::Knob;
use tokio::task::JoinSet;

use crate::archive::Result;

/// Bytes that one call reads ahead, for all its logs together.
pub(crate) const BYTES_MAX: Knob = Knob::new("bytes that are read ahead", 64 << 20, 256);
/// Number of the objects that it reads ahead for one log.
const OBJECTS_MAX: Knob = Knob::new("objects that are read ahead", 32, 1);

/// The size of an object, and the request for it.
pub(crate) type Request<T> = (u64, BoxFuture<'static, Result<T>>);

/// Results of requests, in their order. Dropping it cancels the remaining ones.
pub(crate) struct ReadAhead<'a, T> {
    requests: Box<dyn Iterator<Item = Request<T>> + Send + 'a>,
    bytes_max: u64,
    /// Sizes of the objects that were requested, and are not taken yet.
    sizes: VecDeque<u64>,
    taken: usize,
    /// Tasks, because a request that nobody polls during a slow command would time out.
    running: JoinSet<(usize, Result<T>)>,
    arrived: BTreeMap<usize, Result<T>>,
}

impl<'a, T: Send + 'static> ReadAhead<'a, T> {
    /// Exceeds `bytes_max` by at most one object.
    pub(crate) fn new(
        bytes_max: u64,
        requests: impl Iterator<Item = Request<T>> + Send + 'a,
    ) -> Self {
        Self {
            requests: Box::new(requests),
            bytes_max,
            sizes: VecDeque::new(),
            taken: 0,
            running: JoinSet::new(),
            arrived: BTreeMap::new(),
        }
    }

    /// Returns the next result.
    ///
    /// # Panics
    /// If there is no further request.
    pub(crate) async fn next(&mut self) -> Result<T> {
        self.fill();
        loop {
            if let Some(result) = self.arrived.remove(&self.taken) {
                self.taken += 1;
                self.sizes.pop_front();
                self.fill();
                return result;
            }
            let joined = self.running.join_next().await;
            let (number, result) = joined.expect("each result has a request")?;
            self.arrived.insert(number, result);
        }
    }

    fn fill(&mut self) {
        while self.sizes.len() < OBJECTS_MAX.get()
            && self.sizes.iter().sum::<u64>() < self.bytes_max
            && let Some((bytes, request)) = self.requests.next()
        {
            let number = self.taken + self.sizes.len();
            self.sizes.push_back(bytes);
            self.running.spawn(async move { (number, request.await) });
        }
    }
}
