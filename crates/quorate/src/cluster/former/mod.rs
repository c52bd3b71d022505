//! Former versions of typed machines, which run until their logs switch.
//!
//! A program registers the former type with [`ClusterConfig::after`]. A copy holds a machine of
//! either type, and replaces the former one at the switch (`machine.rs`).
//!
//! - `orders` asks for the switch, and lets the first log of a kind begin in the new version.
//! - `calls` keeps each call on its side of the switch. `remote/versions.rs` has the client's part.
//! - `renewal` replaces the snapshots afterwards, so that the former type can go.

mod calls;
mod orders;
mod renewal;

use std::any::{Any, TypeId, type_name};
use std::sync::Arc;

use quorate_core::{ApplyContext, TypedStateMachine};

pub(super) use self::renewal::Renewal;
use super::factory::Constructors;
use super::kind::Kind;
use super::machine::{Boxed, DynMachine, Erased};
use super::{ClusterConfig, LogContext};
use crate::Queryable;
use crate::remote::former::{Former, Value, completed};

/// Type of machine that a kind had before its present one.
#[derive(Clone)]
pub(super) struct Predecessor {
    pub(super) kind: Kind,
    pub(super) for_clients: Arc<Former>,
    /// Version of the present type.
    pub(super) replaced_in: u16,
    /// Clones a machine of the former type.
    copy: fn(&dyn DynMachine, ApplyContext) -> Value,
    adopt: fn(Value) -> Result<Boxed, String>,
}

impl Predecessor {
    /// Returns `true` if `machine` has the former type.
    pub(super) fn is_type_of(&self, machine: &dyn DynMachine) -> bool {
        machine.version_in_use() < self.replaced_in
    }

    /// Returns a machine of the present type, with the state of a `former` one. That stays as it
    /// is, so a conversion that fails damages nothing.
    pub(super) fn convert(
        &self,
        former: &dyn DynMachine,
        at: ApplyContext,
    ) -> Result<Boxed, String> {
        let state = self.for_clients.convert((self.copy)(former, at));
        let machine = (self.adopt)(state).map_err(|why| {
            format!("{why}. Give new fields `#[serde(default)]`, or convert it with `converted_by`")
        })?;
        if self.is_type_of(&*machine) {
            return Err("the new type must not implement `version_in_force`".into());
        }
        Ok(machine)
    }
}

impl ClusterConfig {
    /// Names the former version `F` of the typed machine that was added last. `F` is the unchanged
    /// source of the last release, and has a lower [`VERSION`](TypedStateMachine::VERSION).
    ///
    /// Each log runs `F` until [its switch](crate::Cluster::switch_version), converts its state
    /// there, and then runs the new type. The program calls only clients of the new type.
    ///
    /// Commands, queries, their results and the state cross between both types by the names of
    /// their fields and variants. A value that does not fit, or would lose a field, fails with the
    /// kind [`Version`](crate::ErrorKind::Version). If the state does not cross like that, add
    /// [`Self::converted_by`].
    ///
    /// Remove `F` in a later release, once the health has the note `former_unneeded`.
    ///
    /// ```no_run
    /// # use quorate::{ClusterConfig, Queryable};
    /// # fn run<Board: Queryable + Default, BoardV1: Queryable + Default>(config: ClusterConfig) {
    /// let config = config.machine("board", Board::default).after::<BoardV1>();
    /// # }
    /// ```
    pub fn after<F: Queryable + Default>(self) -> Self {
        self.after_with(|_| F::default())
    }

    /// Does the same for a former machine whose empty state is not its default. Pass the factory
    /// that the last release has used.
    pub fn after_with<F: Queryable>(
        self,
        empty: impl Fn(&LogContext) -> F + Send + Sync + 'static,
    ) -> Self {
        self.change_last_kind("after", |kind| {
            let name = type_name::<F>();
            if kind.former().is_some() {
                return Err(format!(
                    "it has one former version, and {name} would be a second"
                ));
            } else if kind.constructors.is_on_disk() || (kind.codec)().needs_its_chunks {
                return Err("it is no `TypedStateMachine`".into());
            } else if kind.version <= F::VERSION {
                let former = F::VERSION;
                return Err(format!(
                    "raise its `VERSION` above {former}, which {name} has"
                ));
            }
            Ok(Predecessor {
                kind: Kind::new::<F>(Constructors::in_memory(empty, F::MAY_BE_SLOW)),
                for_clients: Arc::new(Former::of::<F>()),
                replaced_in: kind.version,
                copy: |machine, at| completed(Erased::<F>::within(machine).clone(), at),
                adopt: kind.adopt,
            })
        })
    }

    /// Sets the function that makes the new state from that of the version named by
    /// [`Self::after`]. Like `apply`, it must give the same result on all hosts.
    ///
    /// It is also called to try the switch, and to show a former state.
    pub fn converted_by<F: Queryable, S: TypedStateMachine>(self, convert: fn(F) -> S) -> Self {
        self.change_last_kind("converted_by", |kind| {
            let former = kind.former().ok_or("call `after` first")?;
            let (from, to) = (former.kind.machine, kind.machine);
            if (from.id, to.id) != (TypeId::of::<F>(), TypeId::of::<S>()) {
                return Err(format!("it has to make a {} from a {}", to.name, from.name));
            }
            let mut former = former.clone();
            Arc::make_mut(&mut former.for_clients).conversion = Some(Arc::new(move |state| {
                let state: Box<dyn Any> = state;
                Box::new(convert(*state.downcast().expect("it has the former type")))
            }));
            Ok(former)
        })
    }

    /// Gives the last kind the former version that `make` returns, or notes the program's mistake.
    fn change_last_kind(
        mut self,
        method: &str,
        make: impl FnOnce(&Kind) -> Result<Predecessor, String>,
    ) -> Self {
        let name = self.last_kind.clone();
        let Some(kind) = self.kinds.0.get_mut(&name) else {
            self.mistake = Some(format!("call `machine` before `{method}`"));
            return self;
        };
        match make(kind) {
            Ok(former) => {
                let versions = &mut self.settings.former_versions;
                versions.insert(name, former.kind.version);
                kind.constructors.set_former(former);
            }
            Err(why) => {
                let mistake = || format!("`{method}` does not fit the kind {name:?}: {why}");
                self.mistake.get_or_insert_with(mistake);
            }
        }
        self
    }
}

impl Kind {
    pub(super) fn former(&self) -> Option<&Predecessor> {
        self.constructors.former()
    }

    /// Fails unless the program can run logs whose kind has this `named` version in force, or zero.
    pub(super) fn check_named_version(&self, named: u16) -> Result<(), String> {
        let former = self.former().map(|former| former.kind.version);
        if named > self.version {
            Err(format!("version {named} is in force: install it"))
        } else if named == 0 || named == self.version || Some(named) == former {
            Ok(())
        } else {
            Err(format!(
                "version {named} is in force, and this program has only later ones: register \
                 version {named} with `after`, or go back to the last release"
            ))
        }
    }
}
