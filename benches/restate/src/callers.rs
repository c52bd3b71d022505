//! Callers that cost little: they write their requests themselves.

use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::Result;

const BODY_BYTES: usize = 256;
/// Number of the watches that are being opened at once.
const OPENING_MAX: usize = 128;

/// Connections that each post one command after the other, to keys at random.
pub(crate) struct Load {
    /// Path with `{}` in the place of the key.
    pub(crate) path: String,
    /// `true` if each call has an idempotency key of its own.
    pub(crate) is_idempotent: bool,
    pub(crate) connections: usize,
    pub(crate) time: Duration,
    pub(crate) keys: u64,
}

impl Load {
    /// Prints its figures as JSON. Any other status than 200 is an error.
    pub(crate) async fn run(self, addresses: &str) -> Result {
        let load = Arc::new(self);
        let mut sockets = Vec::new();
        for address in addresses.split(',').cycle().take(load.connections) {
            sockets.push(connect(address).await?);
        }
        let began = Instant::now();
        let call = |socket| Arc::clone(&load).call(socket, began + load.time);
        let callers: JoinSet<_> = sockets.into_iter().map(call).collect();
        let mut times = Vec::new();
        for of_caller in callers.join_all().await {
            times.extend(of_caller?);
        }
        let seconds = began.elapsed().as_secs_f64();
        times.sort_unstable();
        let millis = |percent: usize| times[times.len() * percent / 100].as_secs_f64() * 1e3;
        let figures = json!({
            "calls": times.len(),
            "rate": times.len() as f64 / seconds,
            "p50": millis(50),
            "p99": millis(99),
        });
        println!("{figures}");
        Ok(())
    }

    /// Returns the time of each call.
    async fn call(self: Arc<Self>, mut socket: TcpStream, end: Instant) -> Result<Vec<Duration>> {
        let (before, behind) = self.path.split_once("{}").ok_or("the path needs a {}")?;
        let rest = format!(
            "host: localhost\r\ncontent-type: application/json\r\n\
             content-length: {BODY_BYTES}\r\n\r\n\"{}\"",
            "x".repeat(BODY_BYTES - 2)
        );
        let mut rng = fastrand::Rng::new();
        let mut buffer = Vec::with_capacity(1024);
        let mut times = Vec::new();
        loop {
            let began = Instant::now();
            let key = rng.u64(..self.keys);
            buffer.clear();
            write!(buffer, "POST {before}k{key}{behind} HTTP/1.1\r\n")?;
            if self.is_idempotent {
                write!(buffer, "idempotency-key: {:032x}\r\n", rng.u128(..))?;
            }
            buffer.extend(rest.as_bytes());
            socket.write_all(&buffer).await?;
            buffer.clear();
            while !is_whole_success(&buffer)? {
                if socket.read_buf(&mut buffer).await? == 0 {
                    return Err("the server has closed a connection".into());
                }
            }
            times.push(began.elapsed());
            if end <= Instant::now() {
                return Ok(times);
            }
        }
    }
}

async fn connect(address: &str) -> Result<TcpStream> {
    let socket = TcpStream::connect(address).await?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// Returns `false` while a part of the response is missing, and an error for a refusal.
fn is_whole_success(bytes: &[u8]) -> Result<bool> {
    let mut headers = [httparse::EMPTY_HEADER; 16];
    let mut response = httparse::Response::new(&mut headers);
    let httparse::Status::Complete(head) = response.parse(bytes)? else {
        return Ok(false);
    };
    if response.code != Some(200) {
        return Err(String::from_utf8_lossy(bytes).into());
    }
    let mut headers = response.headers.iter();
    let length = headers.find(|header| header.name.eq_ignore_ascii_case("content-length"));
    let length: usize = str::from_utf8(length.ok_or("a response has no length")?.value)?.parse()?;
    Ok(bytes.len() >= head + length)
}

/// Watches keys that no load calls. It prints a line once all have their first answers, and fails
/// as soon as a stream ends.
pub(crate) async fn watch(addresses: &str, streams: usize) -> Result {
    let mut opening = JoinSet::new();
    let mut open = JoinSet::new();
    let mut wanted = addresses.split(',').cycle().zip(0..streams);
    loop {
        for (address, key) in wanted.by_ref().take(OPENING_MAX - opening.len()) {
            opening.spawn(open_stream(address.to_owned(), key));
        }
        let Some(stream) = opening.join_next().await else {
            break;
        };
        let mut stream = stream??;
        open.spawn(async move { next_data(&mut stream).await });
    }
    println!("{} streams are open", open.len());
    let data = open.join_next().await.ok_or("there is no stream")???;
    Err(format!("a stream has got {data}").into())
}

async fn open_stream(address: String, key: usize) -> Result<BufReader<TcpStream>> {
    let mut stream = BufReader::with_capacity(512, connect(&address).await?);
    let request = format!(
        "GET /objects/counters/watched{key} HTTP/1.1\r\nhost: localhost\r\n\
         accept: text/event-stream\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await?;
    match next_data(&mut stream).await?.trim_end() {
        "data: 0" => Ok(stream),
        other => Err(format!("a stream begins with {other}").into()),
    }
}

/// Returns the next line with the data of an event, or with a problem.
async fn next_data(stream: &mut BufReader<TcpStream>) -> Result<String> {
    loop {
        let mut line = String::new();
        if stream.read_line(&mut line).await? == 0 {
            return Err("the host has closed a stream".into());
        }
        if line.starts_with("data:") || line.starts_with('{') {
            return Ok(line);
        }
    }
}
