//! Orders for one object, or for all logs of a collection.

use quorate::{Durability, Policy, ReadLevel};

use crate::Result;
use crate::arguments::{Goals, Wait};
use crate::failure::Failure;
use crate::host::looks::{Awaited, Wanted};
use crate::host::session::Session;
use crate::objects::target::Target;
use crate::output::{counted, list};

/// The cluster refuses it, too, but only behind a question that offers the loss of writes.
pub(super) fn check_policy(policy: Policy) -> Result {
    if policy.keeps_acknowledged() && policy.durability != Durability::Memory {
        return Ok(());
    }
    Err(Failure::refused(format_args!(
        "{policy} can lose acknowledged writes, which would lose or repeat messages of objects"
    )))
}

impl Session {
    pub(super) async fn delete(&mut self, target: Target<'_>) -> Result {
        let none = || Failure::refused(format_args!("there is no {target}"));
        // An object that cannot be read can still be deleted.
        let state = (target.calls).state(self.live(target), ReadLevel::Linearizable, true);
        if self.while_connected(state).await? == Ok(None) {
            return Err(none());
        }
        let way_back = match self.cluster().archive().await {
            Ok(_) => "`restore` can bring it back, for as long as the archive keeps it",
            Err(_) => "This host has no archive that could bring it back",
        };
        self.confirm(format!(
            "That deletes {target}, and the timers that it has set for itself. A later command or \
             message begins a new object. {way_back}."
        ))
        .await?;
        // The log output gets no key, which may name a customer.
        let what = format!("delete an object of {:?}", target.calls.name());
        let deleted = target.calls.delete(self.live(target));
        if !self.begin(what, deleted).await? {
            return Err(none());
        }
        self.done(&format!("{target} is deleted")).await
    }

    /// `logs` begins the sentence.
    pub(super) async fn confirm_erasure(&mut self, logs: &str) -> Result {
        self.confirm(format!(
            "{logs} writes its objects again, and takes no calls meanwhile. No message is lost."
        ))
        .await
    }

    pub(super) async fn erase_collection(&mut self, target: Target<'_>) -> Result {
        let calls = target.collection()?;
        self.confirm_erasure(&format!("Each log of {target} in turn"))
            .await?;
        let what = format!("erase the past of {target}");
        self.begin(what, calls.erase(self.cluster())).await?;
        let archive = match self.cluster().archive().await {
            Ok(_) => ". It leaves the archive after the time of archive-keep",
            Err(_) => "",
        };
        self.done(&format!("no host has what {target} has deleted{archive}"))
            .await
    }

    pub(super) async fn set_goal(
        &mut self,
        target: Target<'_>,
        wanted: Wanted<'_>,
        wait: Wait,
    ) -> Result {
        let names = target.collection()?.log_names();
        let (policy, copies, goal) = match wanted {
            Wanted::Policy(policy) => (Some(policy), None, format!("the policy {policy}")),
            Wanted::Copies(copies) => (
                None,
                Some(copies),
                format!("{copies} as their number of copies"),
            ),
            Wanted::Hosts(hosts) => (
                None,
                Some(hosts.len()),
                format!("the hosts {}", list(hosts)),
            ),
        };
        let goals = Goals { policy, copies };
        goals.policy.map_or(Ok(()), check_policy)?;
        let mut warnings = Vec::new();
        for name in &names {
            warnings.extend(goals.warnings(&self.log(name).await?));
        }
        if !warnings.is_empty() {
            self.confirm(warnings.join("\n")).await?;
        }
        let logs = format!("the {} of {target}", counted(names.len(), "log"));
        let cluster = self.cluster();
        let order = async {
            for name in &names {
                match wanted {
                    Wanted::Policy(policy) => cluster.set_policy(name, policy).await?,
                    Wanted::Copies(copies) => cluster.set_copies(name, copies).await?,
                    Wanted::Hosts(hosts) => cluster.move_to(name, hosts).await?,
                }
            }
            Ok::<_, Failure>(())
        };
        self.begin(format!("give {logs} {goal}"), order).await?;
        let goal = format!("{logs} have {goal}");
        if !wait.wait {
            let ordered = format!("ordered: `wait` returns once {goal}");
            return self.done(&ordered).await;
        }
        for name in &names {
            self.wait(None, Awaited::Log(name, wanted)).await?;
        }
        self.done(&goal).await
    }

    /// Converts the objects of a kind on trial, if that is a collection with former ones.
    pub(super) async fn try_conversion(&self, kind: Option<&str>) -> Result {
        let (kind, _) = self.host.machines.choose(kind)?;
        let Some(target) = self.host.machines.target(kind) else {
            return Ok(());
        };
        let version = target.calls.version();
        let counts = self.counts(target).await?;
        if counts.version >= version && counts.unconverted == 0 {
            return Ok(());
        }
        let objects = counted(counts.objects as usize, "object");
        self.note(format!(
            "Converting {objects} to version {version} on trial."
        ))
        .await?;
        let trial = target.calls.try_conversion(self.cluster());
        self.while_connected(trial).await?
    }
}
