//! Load of `cargo xtask compare` on a running etcd cluster.

mod api;

use std::cell::Cell;
use std::io;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bytes::Bytes;
use quorate_load::{
    Closed, Keys, Open, RequestOutcome, Session, Target, Workload, closed, in_this_thread, open,
};
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use self::api::{Client, PutRequest, RangeRequest};

/// Time before an open loop starts, in which connections are made.
const HEAD_START: Duration = Duration::from_millis(500);
/// Timeout of a request.
const PATIENCE: Duration = Duration::from_secs(3);

/// Run a load and print its results as JSON.
#[derive(Debug, clap::Args)]
pub(crate) struct Plan {
    /// Client addresses of the members, host:port.
    #[arg(long, required = true, value_delimiter = ',')]
    members: Vec<String>,
    /// Index of the member for all connections. Default: spread them over all members.
    #[arg(long)]
    through: Option<usize>,
    /// Number of clients, each with one request in flight.
    #[arg(long)]
    clients: usize,
    /// Number of connections that the clients share. 0: one for each client.
    #[arg(long, default_value_t = 0)]
    connections: usize,
    /// Requests per second of an open loop. Default: a closed loop.
    #[arg(long)]
    rate: Option<u32>,
    /// Warm-up time in ms, which is not measured.
    #[arg(long)]
    warm_ms: u64,
    /// Measured time in ms.
    #[arg(long)]
    measure_ms: u64,
    /// Seed of all random numbers.
    #[arg(long)]
    seed: u64,
    /// Number of keys.
    #[arg(long)]
    keys: u64,
    /// Size of a value in bytes.
    #[arg(long)]
    payload: usize,
    /// Share of reads in percent.
    #[arg(long, default_value_t = 0)]
    reads: u8,
    /// Read the state of the member that is asked. Default: linearizable reads.
    #[arg(long)]
    serializable: bool,
}

/// Runs the load.
pub(crate) fn run(plan: &Plan) -> Result<()> {
    let workload = Workload {
        seed: plan.seed,
        keys: Keys::Spread(plan.keys),
        payload: plan.payload,
        reads: plan.reads,
    };
    workload.check()?;
    let warm = Duration::from_millis(plan.warm_ms);
    let measure = Duration::from_millis(plan.measure_ms);
    let measured = in_this_thread(async {
        let etcd = Etcd::connect(plan).await?;
        let Some(rate) = plan.rate else {
            let plan = Closed {
                clients: plan.clients,
                through: plan.through,
                warm,
                measure,
            };
            plan.check()?;
            return anyhow::Ok(closed(etcd, &plan, &workload).await?);
        };
        let length = warm + measure;
        let plan = Open {
            clients: plan.clients,
            through: plan.through,
            rate,
            rate_phase: None,
            begin: Instant::now() + HEAD_START,
            length,
            drain: Duration::from_secs(1),
            insist: Duration::from_secs(2),
        };
        plan.check()?;
        Ok(open(etcd, &plan, &workload).await?.measured(warm, length))
    })??;
    println!("{}", serde_json::to_string(&measured)?);
    Ok(())
}

/// Connections to all members, made before the load starts.
struct Etcd {
    channels: Vec<Vec<Channel>>,
    next: Cell<usize>,
    serializable: bool,
}

impl Etcd {
    async fn connect(plan: &Plan) -> Result<Self> {
        let each = match plan.connections {
            0 => plan.clients,
            some => some.min(plan.clients),
        };
        let mut channels = Vec::new();
        for (member, address) in plan.members.iter().enumerate() {
            let endpoint = Endpoint::from_shared(format!("http://{address}"))?.tcp_nodelay(true);
            let wanted = plan.through.is_none_or(|only| only == member);
            let mut some = Vec::new();
            for _ in 0..if wanted { each } else { 0 } {
                let channel = endpoint.connect().await;
                some.push(channel.with_context(|| format!("{address} takes no connection"))?);
            }
            channels.push(some);
        }
        Ok(Self {
            channels,
            next: Cell::new(0),
            serializable: plan.serializable,
        })
    }
}

impl Target for Etcd {
    type Session = Client;

    fn members(&self) -> usize {
        self.channels.len()
    }

    async fn connect(&self, member: usize) -> io::Result<Client> {
        let channels = &self.channels[member];
        let turn = self.next.replace(self.next.get() + 1);
        let channel = channels
            .get(turn.checked_rem(channels.len()).unwrap_or(0))
            .ok_or(io::ErrorKind::NotConnected)?;
        Ok(Client::new(channel.clone(), self.serializable))
    }
}

impl Session for Client {
    async fn put(&mut self, key: &[u8], value: &[u8]) -> RequestOutcome<()> {
        let request = PutRequest {
            key: Bytes::copy_from_slice(key),
            value: Bytes::copy_from_slice(value),
        };
        outcome(tokio::time::timeout(PATIENCE, Client::put(self, request)).await).map(drop)
    }

    async fn get(&mut self, key: &[u8]) -> RequestOutcome<Option<Bytes>> {
        let request = RangeRequest {
            key: Bytes::copy_from_slice(key),
            serializable: self.serializable,
        };
        let answer = tokio::time::timeout(PATIENCE, self.range(request)).await;
        outcome(answer).map(|found| found.pairs.into_iter().next().map(|pair| pair.value))
    }

    /// Always returns `false`, because a channel reconnects automatically.
    fn is_ended(&mut self) -> bool {
        false
    }
}

/// Converts an answer. All errors count as unknown, because etcd's errors do not exclude that the request was executed.
fn outcome<T>(answer: Result<Result<T, Status>, tokio::time::error::Elapsed>) -> RequestOutcome<T> {
    match answer {
        Ok(Ok(answer)) => RequestOutcome::Done(answer),
        Ok(Err(_)) | Err(_) => RequestOutcome::Unknown { usable: true },
    }
}
