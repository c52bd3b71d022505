//! `quorate-kv backup`: copies the state of a running member to a file.

use std::path::PathBuf;

use clap::Parser;
use quorate_core::Position;
use redis_protocol::resp2::types::BytesFrame;

use super::arguments::parse;
use super::client::Client;
use super::file;
use crate::End;
use crate::certificates::ToServer;

/// Copy the state of a running member to a file, while reads and writes go on.
///
/// The copy includes every write that was acknowledged before. It is read back and compared with the state of the member. The last
/// line names its log index.
#[derive(Parser)]
#[command(name = "backup")]
struct Arguments {
    /// Address for clients of any member
    #[arg(value_name = "HOST:PORT")]
    member: String,
    /// User with the right `admin`. The variable `REDISCLI_AUTH` holds the password
    #[arg(long, value_name = "NAME", default_value = "default")]
    user: String,
    /// Encrypt the connection, and accept only a member whose certificate one of these authorities has signed
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Certificate for a member that asks for one
    #[arg(long, value_name = "FILE", requires_all = ["tls_key", "tls_ca"])]
    tls_cert: Option<PathBuf>,
    /// Private key of --tls-cert
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// New file
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

pub(super) fn run(words: impl Iterator<Item = String>) -> Result<(), End> {
    let Arguments {
        member,
        user,
        tls_ca,
        tls_cert,
        tls_key,
        file: path,
    } = parse(words);
    let tls = ToServer::open(tls_ca.as_deref(), tls_cert.zip(tls_key))?;
    let failed = |error| End::new(69, format_args!("{member}: {error}"));
    let mut client = Client::connect(&member, tls).map_err(failed)?;
    if let Ok(password) = std::env::var("REDISCLI_AUTH") {
        client.ask(&["AUTH", &user, &password]).map_err(failed)?;
    }
    let begun = client.ask(&["QUORATE", "BACKUP"]).map_err(failed)?;
    let Some((position, digest)) = described(&begun) else {
        let why = format!("{member} answers as no member does: {begun:?}");
        return Err(End::new(69, why));
    };
    let next = || match client.ask(&["QUORATE", "BACKUP", "NEXT"]) {
        Ok(BytesFrame::BulkString(chunk)) => Ok(Some(chunk)),
        Ok(_) => Ok(None),
        Err(error) => Err(failed(error)),
    };
    let meta = file::write(&path, position, next)?;
    let (_, restored) = file::read(&path)?;
    if format!("{:016x}", restored.digest()) != digest {
        let _ = std::fs::remove_file(&path);
        let why = "the copy is not the state of the member: nothing was kept";
        return Err(End::new(65, why));
    }
    println!(
        "position={position} bytes={} file={}",
        meta.bytes,
        path.display()
    );
    Ok(())
}

/// Reads position and digest from the answer to `QUORATE BACKUP`.
fn described(answer: &BytesFrame) -> Option<(Position, String)> {
    let BytesFrame::Array(parts) = answer else {
        return None;
    };
    match &parts[..] {
        [
            BytesFrame::Integer(position),
            BytesFrame::BulkString(digest),
        ] => Some((
            Position(u64::try_from(*position).ok()?),
            String::from_utf8_lossy(digest).into_owned(),
        )),
        _ => None,
    }
}
