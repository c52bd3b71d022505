//! A host with counters, which it serves as the console's `--api` does.

use quorate::{Cluster, ClusterConfig, NodeId};
use quorate_http::{Access, Api, Port};
use quorate_objects::{Context, Object, Objects};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

use crate::Result;

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

impl Object for Counter {
    const NAME: &str = "counters";

    /// A text that only gives the command its size.
    type Command = String;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, _: &mut Context<Self>, _: String) -> u64 {
        self.0 += 1;
        self.0
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

pub(crate) async fn run(id: u64, dir: &str, api: &str, seeds: &str) -> Result {
    let seeds = seeds
        .split(',')
        .zip(1..)
        .map(|(seed, id)| (NodeId(id), seed));
    let config = ClusterConfig::new(NodeId(id), dir, seeds);
    let config = Objects::new().collection::<Counter>().apply_to(config);
    let port = Port::new(TcpListener::bind(api).await?, Access::Loopback)?;
    let cluster = Cluster::start(config).await?;
    let routes = Api::new().objects::<Counter>().router(&cluster);
    port.serve(routes, cluster.stopped()).await;
    Err(cluster.stopped().await.to_string().into())
}
