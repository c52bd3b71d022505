//! Connection on which any command can be sent, one at a time.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::answer::Answer;
use crate::resp::{CONNECT_TIMEOUT, command, failure};
use crate::target::{RequestOutcome, Session};

/// Connection to a server with the Redis protocol.
#[derive(Debug)]
pub struct Connection {
    address: String,
    stream: TcpStream,
    input: BytesMut,
    patience: Duration,
    /// Set after a command without an answer. A late answer could be mistaken for that to the next command.
    broken: bool,
}

impl Connection {
    /// Connects to `address` and waits for a first answer, because a paused process still accepts connections.
    ///
    /// Both together may take 400 ms. Each later answer may take up to `patience`.
    ///
    /// # Errors
    /// Returns an error if nobody listens there or answers in time. No command with an effect has been sent then.
    pub async fn open(address: &str, patience: Duration) -> io::Result<Self> {
        let open = async {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            let mut connection = Self {
                address: address.to_owned(),
                stream,
                input: BytesMut::new(),
                patience,
                broken: false,
            };
            connection.ask(&["PING"]).await?;
            Ok(connection)
        };
        let opened = timeout(CONNECT_TIMEOUT, open).await;
        opened.map_err(|_| io::ErrorKind::TimedOut)?
    }

    /// Returns the address of the server.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Sends a command and waits for its answer. After an error, the connection cannot be used any more.
    ///
    /// # Errors
    /// Returns an error if the connection ends, or the answer takes too long. The command may have been executed, or may
    /// still be.
    pub async fn ask<W: AsRef<[u8]>>(&mut self, words: &[W]) -> io::Result<Answer> {
        if self.broken {
            return Err(io::ErrorKind::NotConnected.into());
        }
        self.broken = true;
        let words: Vec<_> = words.iter().map(AsRef::as_ref).collect();
        let command = command(&words);
        let answer = async {
            self.stream.write_all(&command).await?;
            loop {
                if let Some(answer) = Answer::take(&mut self.input)? {
                    return Ok(answer);
                }
                if self.stream.read_buf(&mut self.input).await? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
        };
        let answer = timeout(self.patience, answer).await;
        let answer = answer.map_err(|_| io::ErrorKind::TimedOut)?;
        self.broken = answer.is_err();
        answer
    }

    async fn outcome<T>(
        &mut self,
        words: &[&[u8]],
        read: impl FnOnce(&Answer) -> Option<T>,
    ) -> RequestOutcome<T> {
        match self.ask(words).await {
            Ok(answer) => read(&answer).map_or_else(|| failure(&answer), RequestOutcome::Done),
            Err(_) => RequestOutcome::Unknown { usable: false },
        }
    }
}

impl Session for Connection {
    async fn put(&mut self, key: &[u8], value: &[u8]) -> RequestOutcome<()> {
        let written = |answer: &Answer| matches!(answer, Answer::Text(_)).then_some(());
        self.outcome(&[b"SET", key, value], written).await
    }

    async fn get(&mut self, key: &[u8]) -> RequestOutcome<Option<Bytes>> {
        let found = |answer: &Answer| match answer {
            Answer::Value(value) => Some(Some(value.clone())),
            Answer::Nothing => Some(None),
            _ => None,
        };
        self.outcome(&[b"GET", key], found).await
    }

    fn is_ended(&mut self) -> bool {
        // No command is in flight, so anything to read is the end of the connection or an unexpected answer.
        let read = self.stream.try_read(&mut [0]);
        self.broken || !read.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use tokio::net::TcpListener;

    use super::*;
    use crate::testing::serve;

    /// Connects, and tries again if the host is too busy.
    async fn open(address: &str, patience: Duration) -> Connection {
        loop {
            match Connection::open(address, patience).await {
                Err(error) if error.kind() == io::ErrorKind::TimedOut => {}
                opened => return opened.unwrap(),
            }
        }
    }

    #[tokio::test]
    async fn every_kind_of_answer_is_read() {
        let answer = |words: &[&str]| match words[0] {
            "PING" => "+PONG\r\n".to_owned(),
            "X" => "*3\r\n$1\r\na\r\n:7\r\n*1\r\n$-1\r\n".to_owned(),
            _ => "-ERR no\r\n".to_owned(),
        };
        let mut connection = open(&serve(answer).await, Duration::from_secs(60)).await;
        let nested = Answer::Array(vec![
            Answer::Value("a".into()),
            Answer::Number(7),
            Answer::Array(vec![Answer::Nothing]),
        ]);
        assert_eq!(connection.ask(&["X"]).await.unwrap(), nested);
        let error = Answer::Error("ERR no".into());
        assert_eq!(connection.ask(&["Y"]).await.unwrap(), error);
        assert!(!connection.is_ended());
    }

    #[tokio::test]
    async fn an_answer_that_came_too_late_is_not_taken_for_the_next() {
        let answer = |words: &[&str]| match words[0] {
            "PING" => "+PONG\r\n".to_owned(),
            _ => "+unfinished".to_owned(),
        };
        let address = serve(answer).await;
        let mut connection = open(&address, Duration::from_millis(300)).await;
        let late = connection.ask(&["X"]).await.unwrap_err();
        assert_eq!(late.kind(), io::ErrorKind::TimedOut);
        let next = connection.ask(&["Y"]).await.unwrap_err();
        assert_eq!(next.kind(), io::ErrorKind::NotConnected);
        assert!(connection.is_ended());
    }

    #[tokio::test]
    async fn a_server_that_takes_connections_and_answers_nothing_is_passed_over() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let opened = Connection::open(&address, Duration::from_secs(10)).await;
        assert_eq!(opened.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
