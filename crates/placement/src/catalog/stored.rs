//! Stored form of the catalog.
//!
//! In postcard, version 1 ends with the byte of `is_inherited`, 0 or 1. Later versions have their
//! number there, followed by what they add. So the bytes tell their version wherever they stand, and
//! a catalog that is not upgraded has exactly the bytes, and the digest, that older programs give it.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_core::{Generation, NodeId, Policy, Position};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::versions::NamedVersions;
use super::{Catalog, Change, Drops, Erasures, HostEntry, Log, LogId, ReadCopies, Versions};

/// Fields of the catalog. postcard writes nothing for `()`, which stands for an absent field.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Catalog")]
struct Stored<'a, Inherited, Added> {
    serial: u64,
    hosts: Cow<'a, BTreeMap<NodeId, Arc<HostEntry>>>,
    logs: Cow<'a, BTreeMap<LogId, Arc<Log>>>,
    changes: Cow<'a, BTreeMap<u32, Arc<Change>>>,
    last_log: LogId,
    last_change: u32,
    is_managed: bool,
    voters: u8,
    is_inherited: Inherited,
    version: Added,
}

#[derive(Serialize, Deserialize)]
enum Version {
    First,
    Inherited,
    Second(Box<Additions>),
    /// It adds the logs with their [`Log::former_policies`].
    Third(Box<Additions>, FormerPolicies),
    Fourth(Box<Additions>, FormerPolicies, Box<FourthAdditions>),
}

type FormerPolicies = Vec<(LogId, Vec<Policy>)>;

/// Fields that version 4 adds.
#[derive(Default, Serialize, Deserialize)]
struct FourthAdditions {
    reserved: Arc<BTreeSet<String>>,
    drops: Arc<Drops>,
    /// Logs with their [`Log::begins_behind`].
    beginnings: Vec<(LogId, Position)>,
    erasures: Erasures,
    named_versions: NamedVersions,
    bans: Arc<BTreeMap<LogId, Vec<super::Ban>>>,
}

impl FourthAdditions {
    fn of(catalog: &Catalog) -> Self {
        let beginnings = catalog.all_logs().map(|(id, log)| (id, log.begins_behind));
        let beginnings = beginnings.filter(|(_, position)| *position > Position::ZERO);
        Self {
            reserved: Arc::clone(&catalog.reserved),
            drops: Arc::clone(&catalog.drops),
            beginnings: beginnings.collect(),
            erasures: catalog.erasures.clone(),
            named_versions: NamedVersions::of(catalog),
            bans: Arc::clone(&catalog.bans),
        }
    }

    /// Returns `None` if the catalog lacks one of the logs.
    fn add_to(self, catalog: &mut Catalog) -> Option<()> {
        catalog.drops = self.drops;
        for (id, position) in self.beginnings {
            Arc::make_mut(catalog.logs.get_mut(&id)?).begins_behind = position;
        }
        catalog.erasures = self.erasures;
        catalog.bans = self.bans;
        catalog.is_fourth = true;
        catalog.reserved = self.reserved;
        self.named_versions.add_to(catalog)?;
        Some(())
    }
}

/// Fields that version 2 adds.
#[derive(Default, Serialize, Deserialize)]
struct Additions {
    /// Logs with [`Log::has_default_copies`].
    default_copies: Vec<LogId>,
    /// Logs with their [`Log::replaces`].
    replacements: Vec<(LogId, LogId)>,
    /// Changes with [`Change::evens`].
    evening: Vec<u32>,
    versions: BTreeMap<String, Versions>,
    /// Logs with their [`Log::first_policy`].
    first_policies: Vec<(LogId, Policy)>,
    /// Logs with their [`Log::read_copies`] and [`Log::readers`].
    read_copies: Vec<(LogId, ReadCopies, Vec<NodeId>)>,
    /// Logs with their [`Log::wanted_policy`].
    wanted_policies: Vec<(LogId, Policy)>,
    /// Logs with the policy of their first generation, and their latest generation.
    generations: Vec<(LogId, Policy, Arc<Generation>)>,
    /// Changes with their [`Change::policy`].
    switches: Vec<(u32, Policy)>,
}

impl Additions {
    fn of(catalog: &Catalog) -> Self {
        let mut this = Self {
            versions: catalog.versions.clone(),
            ..Self::default()
        };
        for (id, log) in catalog.all_logs() {
            this.default_copies
                .extend(log.has_default_copies.then_some(id));
            this.replacements
                .extend(log.replaces.map(|former| (id, former)));
            this.first_policies
                .extend(log.first_policy.map(|policy| (id, policy)));
            this.wanted_policies
                .extend(log.wanted_policy.map(|policy| (id, policy)));
            if let Some((first, latest)) = log.founding_policy.zip(log.generation.clone()) {
                this.generations.push((id, first, latest));
            }
            if let Some(wanted) = &log.read_copies {
                this.read_copies
                    .push((id, wanted.clone(), log.readers.clone()));
            }
        }
        for (number, change) in &catalog.changes {
            this.evening.extend(change.evens.then_some(number));
            this.switches
                .extend(change.policy.map(|policy| (*number, policy)));
        }
        this
    }

    /// Returns `None` if the catalog lacks one of the logs or changes.
    fn add_to(self, catalog: &mut Catalog) -> Option<()> {
        catalog.versions = self.versions;
        for id in self.default_copies {
            Arc::make_mut(catalog.logs.get_mut(&id)?).has_default_copies = true;
        }
        for (id, former) in self.replacements {
            Arc::make_mut(catalog.logs.get_mut(&id)?).replaces = Some(former);
        }
        for (id, policy) in self.first_policies {
            Arc::make_mut(catalog.logs.get_mut(&id)?).first_policy = Some(policy);
        }
        for (id, wanted, readers) in self.read_copies {
            let log = Arc::make_mut(catalog.logs.get_mut(&id)?);
            log.read_copies = Some(wanted);
            log.readers = readers;
        }
        for (id, policy) in self.wanted_policies {
            Arc::make_mut(catalog.logs.get_mut(&id)?).wanted_policy = Some(policy);
        }
        for (id, first, latest) in self.generations {
            let log = Arc::make_mut(catalog.logs.get_mut(&id)?);
            log.founding_policy = Some(first);
            log.generation = Some(latest);
        }
        for (number, policy) in self.switches {
            Arc::make_mut(catalog.changes.get_mut(&number)?).policy = Some(policy);
        }
        for number in self.evening {
            Arc::make_mut(catalog.changes.get_mut(&number)?).evens = true;
        }
        Some(())
    }
}

impl<'a, Inherited> Stored<'a, Inherited, Version> {
    fn of(catalog: &'a Catalog, is_inherited: Inherited) -> Self {
        Self {
            serial: catalog.serial,
            hosts: Cow::Borrowed(&catalog.hosts),
            logs: Cow::Borrowed(&catalog.logs),
            changes: Cow::Borrowed(&catalog.changes),
            last_log: catalog.last_log,
            last_change: catalog.last_change,
            is_managed: catalog.is_managed,
            voters: catalog.voters,
            is_inherited,
            version: if catalog.is_inherited {
                Version::Inherited
            } else if catalog.remembers_policies {
                let logs = catalog
                    .all_logs()
                    .filter(|(_, log)| !log.former_policies.is_empty());
                let former = logs.map(|(id, log)| (id, log.former_policies.clone()));
                let additions = Box::new(Additions::of(catalog));
                if catalog.is_fourth {
                    let fourth = Box::new(FourthAdditions::of(catalog));
                    Version::Fourth(additions, former.collect(), fourth)
                } else {
                    Version::Third(additions, former.collect())
                }
            } else if catalog.is_upgraded {
                Version::Second(Box::new(Additions::of(catalog)))
            } else {
                Version::First
            },
        }
    }
}

impl<Inherited, Added: Into<Option<Version>>> Stored<'_, Inherited, Added> {
    fn into_catalog(self, is_inherited: bool) -> Option<Catalog> {
        let version = self.version.into();
        let mut catalog = Catalog {
            serial: self.serial,
            hosts: self.hosts.into_owned(),
            logs: self.logs.into_owned(),
            changes: self.changes.into_owned(),
            last_log: self.last_log,
            last_change: self.last_change,
            is_managed: self.is_managed,
            voters: self.voters,
            is_inherited: is_inherited || matches!(version, Some(Version::Inherited)),
            is_upgraded: false,
            remembers_policies: false,
            is_fourth: false,
            reserved: Arc::default(),
            versions: BTreeMap::new(),
            drops: Arc::default(),
            erasures: Erasures::default(),
            bans: Arc::default(),
        };
        let (second, third, fourth) = match version {
            None | Some(Version::First | Version::Inherited) => return Some(catalog),
            Some(Version::Second(second)) => (second, None, None),
            Some(Version::Third(second, third)) => (second, Some(third), None),
            Some(Version::Fourth(second, third, fourth)) => (second, Some(third), Some(fourth)),
        };
        catalog.is_upgraded = true;
        second.add_to(&mut catalog)?;
        catalog.remembers_policies = third.is_some();
        for (id, policies) in third.into_iter().flatten() {
            Arc::make_mut(catalog.logs.get_mut(&id)?).former_policies = policies;
        }
        if let Some(fourth) = fourth {
            fourth.add_to(&mut catalog)?;
        }
        Some(catalog)
    }
}

impl Serialize for Catalog {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Programs that show the catalog as JSON find each public field under its name.
        if serializer.is_human_readable() {
            return Stored::of(self, self.is_inherited).serialize(serializer);
        }
        Stored::of(self, ()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Catalog {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let catalog = if deserializer.is_human_readable() {
            let stored = Stored::<bool, Option<Version>>::deserialize(deserializer)?;
            let is_inherited = stored.is_inherited;
            stored.into_catalog(is_inherited)
        } else {
            Stored::<(), Version>::deserialize(deserializer)?.into_catalog(false)
        };
        catalog.ok_or_else(|| D::Error::custom("the catalog names a log or a change that it lacks"))
    }
}
