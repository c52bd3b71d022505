//! Kinds of state machine that a program has given its host.

use std::any::{Any, TypeId, type_name};
use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::{Durability, Policy};
use quorate_node::log::machines::Machines;

use super::factory::Constructors;
use super::machine::{AnyMachine, AnyReply, Boxed, Erased};
use super::{Cluster, ClusterError, Pending};
use crate::ClusterMachine;
use crate::remote::Members;
use crate::remote::former::Value;
use crate::remote::machine::{Codec, decode_query, short_name};

/// The log for which a factory makes a state machine.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LogContext {
    /// Name by which programs find the log. It is the same on all hosts.
    pub name: String,
    pub(super) settings: Option<Arc<dyn Any + Send + Sync>>,
}

impl LogContext {
    /// Returns the context of the log with this name, for example to test a machine by itself.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            settings: None,
        }
    }

    /// Returns the [settings](crate::ClusterConfig::machine_on_disk_with) of its kind, if they have
    /// this type.
    pub fn settings<T: Any>(&self) -> Option<&T> {
        self.settings.as_deref()?.downcast_ref()
    }
}

/// One kind, without its type.
#[derive(Clone)]
pub(super) struct Kind {
    pub(super) machine: MachineType,
    /// Name of the type, by which clients in other processes check it.
    pub(super) type_name: String,
    pub(super) version: u16,
    pub(super) switches_by_itself: bool,
    pub(super) codec: fn() -> Codec<AnyMachine>,
    pub(super) constructors: Constructors,
    /// Makes a machine from the state of its former version.
    pub(super) adopt: fn(Value) -> Result<Boxed, String>,
    pub(super) vacuum: fn(&Cluster, Arc<Members>) -> Pending<'static, ()>,
}

impl Kind {
    pub(super) fn new<S: ClusterMachine>(constructors: Constructors) -> Self {
        Self {
            machine: MachineType::of::<S>(),
            type_name: short_name::<S>(),
            version: S::LATEST_VERSION,
            switches_by_itself: S::SWITCHES_BY_ITSELF,
            codec: || Codec {
                command: S::accept_command,
                reply: AnyReply::encode,
                query: |query| {
                    decode_query(query, |machine: &AnyMachine| {
                        (machine.downcast::<S>(), machine.factory.may_be_slow())
                    })
                },
                needs_its_chunks: S::NEEDS_ITS_CHUNKS,
                version: S::LATEST_VERSION,
                former: None,
            },
            constructors,
            adopt: |state| Ok(Box::new(Erased(S::adopt(state)?))),
            vacuum: |cluster, members| S::vacuum(cluster.client(members)),
        }
    }

    /// Returns its codec, with that of its former version.
    pub(super) fn codecs(&self) -> Codec<AnyMachine> {
        Codec {
            former: self.former().map(|former| (former.kind.codec)().into()),
            ..(self.codec)()
        }
    }

    /// Fails if a log of this kind cannot have this policy.
    pub(super) fn check(&self, policy: Policy) -> Result<(), String> {
        if self.constructors.is_on_disk() && policy.durability == Durability::Memory {
            return Err(
                "a machine on disk needs its snapshots on disk: choose a policy without `memory`"
                    .into(),
            );
        } else if self.constructors.is_linked() && !policy.keeps_acknowledged() {
            return Err(
                "a lost write would lose or repeat the messages between its logs: choose a policy \
                 that keeps acknowledged writes"
                    .into(),
            );
        }
        Ok(())
    }
}

/// Type of state machine that a call has named.
#[derive(Clone, Copy)]
pub(super) struct MachineType {
    pub(super) id: TypeId,
    pub(super) name: &'static str,
}

impl MachineType {
    pub(super) fn of<S: 'static>() -> Self {
        Self {
            id: TypeId::of::<S>(),
            name: type_name::<S>(),
        }
    }
}

/// All kinds of a host, by their names.
#[derive(Default)]
pub(super) struct Kinds(pub(super) BTreeMap<String, Kind>);

impl Kinds {
    /// Returns the names of the kinds that have this type, at least one.
    pub(super) fn names_of(&self, machine: MachineType) -> Result<Vec<&str>, ClusterError> {
        let kinds = self
            .0
            .iter()
            .filter(|(_, kind)| kind.machine.id == machine.id);
        let names: Vec<_> = kinds.map(|(name, _)| name.as_str()).collect();
        if names.is_empty() {
            let why = format!("add {} with `ClusterConfig::machine`", machine.name);
            return Err(ClusterError::Config(why));
        }
        Ok(names)
    }

    /// Fails unless the `kind` of the log `name` has this type.
    pub(super) fn check(
        &self,
        name: &str,
        kind: &str,
        machine: MachineType,
    ) -> Result<(), ClusterError> {
        if self
            .0
            .get(kind)
            .is_some_and(|kind| kind.machine.id == machine.id)
        {
            return Ok(());
        }
        let why = format!("log {name:?} is a {kind:?}, not a {}", machine.name);
        Err(ClusterError::Refused(why))
    }
}
