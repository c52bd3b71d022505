//! Tests over real sockets, with the machines and the client that they share.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod calls;
mod guards;
mod limits;
mod watches;

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use quorate::{ApplyContext, LogSpec, Queryable, TestCluster, TypedStateMachine};
use quorate_objects::{Context, Object, Objects};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::{Access, Api, Port};

/// Time after which a wait fails its test.
const DEADLINE: Duration = Duration::from_secs(60);
const JSON: &str = "Content-Type: application/json";
const ADA: &str = "/objects/wallets/ada";

#[derive(Default, Serialize, Deserialize)]
struct Wallet {
    cents: u64,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Credit(u64),
    Pay { cents: u64, note: Option<String> },
}

impl Object for Wallet {
    const NAME: &str = "wallets";
    const LOGS: u16 = 2;

    type Command = Command;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, _: &mut Context<Self>, command: Command) -> u64 {
        self.cents = match command {
            Command::Credit(cents) => self.cents.strict_add(cents),
            Command::Pay { cents, .. } => self.cents.strict_sub(cents),
        };
        self.cents
    }

    fn query(&self, (): ()) -> u64 {
        self.cents
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Notes(Vec<String>);

#[derive(Serialize, Deserialize)]
enum Question {
    All,
    From(usize),
}

impl TypedStateMachine for Notes {
    type Command = String;
    type Reply = usize;

    fn apply(&mut self, _: ApplyContext, note: String) -> usize {
        self.0.push(note);
        self.0.len()
    }
}

impl Queryable for Notes {
    type Query = Question;
    type Answer = Vec<String>;

    fn query(&self, question: Question) -> Vec<String> {
        match question {
            Question::All => self.0.clone(),
            Question::From(first) => self.0.iter().skip(first).cloned().collect(),
        }
    }
}

fn api() -> Api {
    Api::new().objects::<Wallet>().logs::<Notes>("notes")
}

async fn start(hosts: u64) -> TestCluster {
    let cluster = TestCluster::start(hosts, |config| {
        let config = config.machine("notes", Notes::default);
        Objects::new().collection::<Wallet>().apply_to(config)
    });
    cluster.await.unwrap()
}

async fn create_notes(cluster: &TestCluster, name: &str) {
    let created = cluster.host(1).create::<Notes>(name, LogSpec::default());
    created.await.unwrap();
}

async fn port(access: Access) -> Port {
    Port::new(TcpListener::bind("127.0.0.1:0").await.unwrap(), access).unwrap()
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !holds().await {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(DEADLINE, wait).await.expect(what);
}

/// The address of a port, to call it.
#[derive(Clone, Copy)]
struct Site(SocketAddr);

impl Site {
    fn at(port: Port, router: Router) -> Self {
        let address = port.local_addr().unwrap();
        tokio::spawn(port.serve(router, std::future::pending::<()>()));
        Self(address)
    }

    async fn of(api: &Api, cluster: &TestCluster) -> Self {
        Self::at(port(Access::Loopback).await, api.router(cluster.host(1)))
    }

    async fn connect(self) -> Connection {
        Connection(BufReader::new(TcpStream::connect(self.0).await.unwrap()))
    }

    /// Sends the head of a request, such as `GET /`.
    async fn begin(self, line: &str, headers: &[&str]) -> Connection {
        let mut head = vec![format!("{line} HTTP/1.1")];
        if !headers.iter().any(|header| header.starts_with("Host:")) {
            head.push(format!("Host: {}", self.0));
        }
        head.extend(headers.iter().map(ToString::to_string));
        let mut connection = self.connect().await;
        connection.send(&(head.join("\r\n") + "\r\n\r\n")).await;
        connection
    }

    async fn call(self, line: &str, headers: &[&str], body: &str) -> Reply {
        let length = format!("Content-Length: {}", body.len());
        let mut connection = self.begin(line, &[headers, &[&length]].concat()).await;
        connection.send(body).await;
        connection.reply().await
    }

    async fn get(self, path: &str) -> Reply {
        self.call(&format!("GET {path}"), &[], "").await
    }

    async fn post(self, path: &str, body: &str) -> Reply {
        self.call(&format!("POST {path}"), &[JSON], body).await
    }

    async fn credit(self, path: &str, cents: u64) -> Value {
        let command = format!(r#"{{"Credit":{cents}}}"#);
        self.post(path, &command).await.value()
    }
}

struct Connection(BufReader<TcpStream>);

impl Connection {
    async fn send(&mut self, text: &str) {
        self.0.write_all(text.as_bytes()).await.unwrap();
    }

    async fn line(&mut self) -> String {
        let mut line = String::new();
        let read = timeout(DEADLINE, self.0.read_line(&mut line)).await;
        assert!(read.unwrap().unwrap() > 0, "the connection has ended");
        line.trim_end().to_owned()
    }

    /// Reads a response. A stream's body stays in the connection.
    async fn reply(&mut self) -> Reply {
        let mut reply = Reply {
            status: self.line().await[9..12].parse().unwrap(),
            headers: Vec::new(),
            body: Value::Null,
        };
        while let Some((name, value)) = self.line().await.split_once(": ") {
            reply.headers.push((name.to_owned(), value.to_owned()));
        }
        if let Some(length) = reply.header("content-length") {
            let mut body = vec![0; length.parse().unwrap()];
            self.0.read_exact(&mut body).await.unwrap();
            reply.body = serde_json::from_slice(&body).unwrap();
        }
        reply
    }

    /// Waits until the other side has closed, and returns the number of the bytes that came before.
    async fn until_closed(mut self) -> usize {
        let mut rest = Vec::new();
        // A reset is an end, too.
        let _ = timeout(DEADLINE, self.0.read_to_end(&mut rest))
            .await
            .unwrap();
        rest.len()
    }
}

#[derive(Debug)]
struct Reply {
    status: u16,
    headers: Vec<(String, String)>,
    body: Value,
}

impl Reply {
    fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(other, _)| other == name);
        found.map(|(_, value)| value.as_str())
    }

    #[track_caller]
    fn value(&self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        assert_eq!(self.header("content-type"), Some("application/json"));
        self.body.clone()
    }

    /// Checks that this is a problem without effect, whose detail has this part.
    #[track_caller]
    fn is_refusal(&self, status: u16, code: &str, part: &str) {
        assert_eq!(self.status, status, "{self:?}");
        let media_type = self.header("content-type");
        assert_eq!(media_type, Some("application/problem+json"));
        assert_eq!(self.body["status"], status);
        assert_eq!(self.body["code"], code, "{self:?}");
        assert_eq!(self.body["may_have_applied"], false);
        let detail = self.body["detail"].as_str().unwrap();
        assert!(detail.contains(part), "{detail}");
        assert_eq!(self.header("retry-after"), (status == 503).then_some("1"));
    }
}
