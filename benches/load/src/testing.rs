//! Test server with the Redis protocol.

use std::sync::Arc;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// Starts a server on a free port and returns its address. `answer` receives the words of each command and returns the
/// encoded answer.
///
/// # Panics
/// Panics if no port is free.
pub async fn serve(answer: impl Fn(&[&str]) -> String + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await;
    let listener = listener.expect("there is a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let answer = Arc::new(answer);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let answer = Arc::clone(&answer);
            // A connection ends when the client closes it, or after an invalid command.
            tokio::spawn(async move { converse(stream, &*answer).await });
        }
    });
    address
}

async fn converse(stream: TcpStream, answer: &impl Fn(&[&str]) -> String) -> Option<()> {
    stream.set_nodelay(true).ok()?;
    let (read, mut write) = stream.into_split();
    let mut read = BufReader::new(read);
    loop {
        let mut words = Vec::new();
        for _ in 0..number(&mut read, '*').await? {
            let mut word = vec![0; number(&mut read, '$').await? + 2];
            read.read_exact(&mut word).await.ok()?;
            word.truncate(word.len() - 2);
            words.push(String::from_utf8_lossy(&word).into_owned());
        }
        let words: Vec<_> = words.iter().map(String::as_str).collect();
        let answer = answer(&words);
        write.write_all(answer.as_bytes()).await.ok()?;
    }
}

/// Reads a line with `kind` and a number.
async fn number(read: &mut (impl AsyncBufReadExt + Unpin), kind: char) -> Option<usize> {
    let mut line = String::new();
    read.read_line(&mut line).await.ok()?;
    line.strip_prefix(kind)?.trim().parse().ok()
}
