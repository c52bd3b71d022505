//! Looks for acknowledged writes that are lost, and for writes that are applied twice or although they were rejected.
//!
//! After a run, every key is read through every member.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use quorate_load::{Answer, Connection};
use tokio::time::{Instant, sleep};

use super::judge::Finding;
use super::ledger::{Ledger, found};
use super::{Allowance, Check};
use crate::load::client::RESPONSE_TIMEOUT;
use crate::load::redirections::Redirections;
use crate::sync::POLL;

/// Time limit for a running member to answer a read.
const ANSWERED: Duration = Duration::from_secs(15);
/// Number of keys that are read at once.
pub(crate) const KEYS: usize = 128;
/// Number of wrong keys that are printed for each member.
const SHOWN: usize = 5;

/// Result of reading every key through every member.
pub(crate) struct Audit {
    /// Acknowledged writes that at least one member does not show.
    pub(crate) lost: u64,
    /// Writes that at least one member shows twice, or although they were rejected.
    pub(crate) extra: u64,
    /// Writes that were acknowledged to all clients.
    acknowledged: u64,
    details: Vec<String>,
}

/// Reads every key through every member and compares it with the answers that its client got.
pub(crate) async fn audit(members: &[(u16, String)], ledgers: &mut [Ledger]) -> Result<Audit> {
    let mut audit = Audit {
        lost: 0,
        extra: 0,
        acknowledged: ledgers.iter().map(Ledger::acknowledged_writes).sum(),
        details: Vec::new(),
    };
    for (id, address) in members {
        let mut reader = Reader::new(address);
        let mut findings = Vec::new();
        for ledger in &mut *ledgers {
            let read = read(&mut reader, ledger, &mut findings).await;
            read.with_context(|| format!("member {id}"))?;
        }
        audit.add(*id, &findings);
    }
    Ok(audit)
}

async fn read(reader: &mut Reader, ledger: &mut Ledger, findings: &mut Vec<Finding>) -> Result<()> {
    let keys: Vec<String> = ledger.cells().iter().map(|cell| cell.key.clone()).collect();
    for (chunk, names) in keys.chunks(KEYS).enumerate() {
        let values = reader.values(names).await?;
        for (place, value) in values.iter().enumerate() {
            findings.extend(ledger.see(chunk * KEYS + place, found(value).as_deref()));
        }
    }
    Ok(())
}

impl Audit {
    /// Takes in the findings through one member. A write counts once, however many members lack it.
    fn add(&mut self, id: u16, findings: &[Finding]) {
        let lost = findings.iter().map(|finding| finding.lost).sum();
        let extra = findings.iter().map(|finding| finding.extra).sum();
        self.lost = self.lost.max(lost);
        self.extra = self.extra.max(extra);
        let shown = findings.iter().take(SHOWN);
        let shown = shown.map(|finding| format!("through member {id}: {}", finding.text));
        self.details.extend(shown);
        if let Some(more) = findings.len().checked_sub(SHOWN).filter(|more| *more > 0) {
            self.details
                .push(format!("and {more} more through member {id}"));
        }
    }

    /// Checks that no more acknowledged writes are lost than the policy allows, and that no write is applied twice, although
    /// it was rejected, or in the wrong order.
    pub(crate) fn checks(self, allowed: Allowance) -> [Check; 2] {
        let Self {
            lost,
            extra,
            acknowledged,
            details,
        } = self;
        let found = |wrong: bool| if wrong { details.clone() } else { Vec::new() };
        // A value that is wrong in neither way is a disorder: shown with the second check.
        let disorder = lost == 0 && extra == 0 && !details.is_empty();
        let extra_claim = format!("{extra} writes applied twice, or although they were rejected");
        let bound = match allowed.lost {
            Some(0) => String::new(),
            Some(most) => format!("; after these faults, the policy allows {most}"),
            None => {
                "; the policy allows losses, and the members do not know their number".to_owned()
            }
        };
        let holds = allowed.lost.is_none_or(|most| lost <= most);
        [
            Check {
                claim: format!("{lost} acknowledged writes lost (of {acknowledged}){bound}"),
                holds,
                details: found(!holds),
            },
            Check {
                claim: if disorder {
                    "writes in the wrong order".to_owned()
                } else {
                    extra_claim
                },
                holds: extra == 0 && !disorder,
                details: found(lost == 0 && (extra > 0 || disorder)),
            },
        ]
    }
}

/// Reads values through one member, and the hosts to which that redirects.
pub(crate) struct Reader {
    address: String,
    connection: Option<Connection>,
    redirections: Redirections,
}

impl Reader {
    /// Returns a reader through the member at `address`.
    pub(crate) fn new(address: &str) -> Self {
        Self {
            address: address.to_owned(),
            connection: None,
            redirections: Redirections::default(),
        }
    }

    /// Returns the values of these keys, in their order.
    pub(crate) async fn values<K: AsRef<[u8]>>(&mut self, keys: &[K]) -> Result<Vec<Answer>> {
        let end = Instant::now() + ANSWERED;
        let keys = keys.iter().map(AsRef::as_ref);
        let command: Vec<&[u8]> = std::iter::once(&b"MGET"[..]).chain(keys).collect();
        loop {
            match self.ask(&command).await {
                Ok(Answer::Array(values)) if values.len() + 1 == command.len() => {
                    return Ok(values);
                }
                Ok(Answer::Error(_)) if Instant::now() < end => sleep(POLL).await,
                Ok(other) => bail!("MGET answered {other:?}"),
                Err(error) if Instant::now() > end => {
                    return Err(error).context("cannot read the keys");
                }
                Err(_) => {
                    self.connection = None;
                    sleep(POLL).await;
                }
            }
        }
    }

    async fn ask(&mut self, command: &[&[u8]]) -> std::io::Result<Answer> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => none.insert(Connection::open(&self.address, RESPONSE_TIMEOUT).await?),
        };
        let answer = self.redirections.ask(connection, command).await?;
        if !matches!(&answer, Answer::Error(error) if error.starts_with(b"CROSSSLOT")) {
            return Ok(answer);
        }
        let mut values = Vec::new();
        for key in &command[1..] {
            match self
                .redirections
                .ask(connection, &[&b"GET"[..], *key])
                .await?
            {
                error @ Answer::Error(_) => return Ok(error),
                value => values.push(value),
            }
        }
        Ok(Answer::Array(values))
    }
}
