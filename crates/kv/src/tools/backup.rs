//! `quorate-kv backup`: copies the state of a running member to a file.

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use quorate_core::{Policy, Position};
use redis_protocol::resp2::types::BytesFrame;

use super::arguments::parse;
use super::client::{Login, fields};
use super::file;
use crate::End;

/// Time limit for an answer. A member answers sooner.
const ANSWER_MAX: Duration = Duration::from_secs(30);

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
    #[command(flatten)]
    login: Login,
    /// New file
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

pub(super) fn run(words: impl Iterator<Item = String>) -> Result<(), End> {
    let Arguments {
        member,
        login,
        file: path,
    } = parse(words);
    let failed = |error| End::new(69, format_args!("{member}: {error}"));
    let mut client = login.open()?.connect(&member, ANSWER_MAX).map_err(failed)?;
    let policy = client.ask(&["QUORATE", "POLICY"]).map_err(failed)?;
    let policy = fields(&policy)
        .remove("policy")
        .and_then(|text| text.parse::<Policy>().ok());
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
    let meta = file::write(&path, position, policy.map(|it| it.protocol), next)?;
    let restored = file::read(&path)?.state;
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
