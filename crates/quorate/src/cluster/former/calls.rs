//! Calls on their way to a copy whose kind has, or has had, two types of machine.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::parts::{split_version, with_version};
use quorate_placement::LogId;

use crate::cluster::Cluster;
use crate::cluster::kind::MachineType;
use crate::cluster::view::Front;
use crate::remote::former::Former;
use crate::remote::messages::{Call, Target};
use crate::remote::{Members, comparison};
use crate::{Client, ClusterMachine};

/// Version that no type has, for the calls of a client that does not name its own.
const UNKNOWN: u16 = 0;

impl Front {
    /// Gives a command or query the version that its copy has to see.
    ///
    /// Returns `true` if it names a version that is in force, so that it only has to wait for the
    /// switch of its log.
    pub(in crate::cluster) fn name_version(
        &self,
        target: Target,
        call: Call,
        body: &mut Bytes,
    ) -> bool {
        if self.kinds.0.values().all(|kind| kind.version <= 1) {
            return false;
        } else if let Call::Compare { after } = call
            && let Some(mut list) = comparison::read(body)
        {
            for (query, _) in &mut list {
                self.name_version(target, Call::Query { after }, query);
            }
            *body = comparison::write(list.iter().map(|(query, digest)| (query, *digest)));
        }
        let is_command = matches!(call, Call::Apply { .. });
        let is_query = matches!(
            call,
            Call::Read { .. } | Call::Query { .. } | Call::IsRunning
        );
        if !(is_command || is_query) {
            return false;
        }
        let catalog = &self.view.borrow().catalog;
        let Some(log) = catalog.logs.get(&LogId::new(target.log)) else {
            return false;
        };
        let former = self.kinds.0.get(&log.kind).and_then(|kind| kind.former());
        let in_force = catalog.version_of(&log.kind);
        let is_named = catalog.named_version_of(&log.kind) > 0;
        match (split_version(body), former) {
            ((None, _), _) if is_named => *body = with_version(UNKNOWN, body),
            // The copy may be ahead of this catalog.
            ((None, _), Some(former)) if is_query && in_force < former.replaced_in => {
                *body = with_version(former.kind.version, body);
            }
            // Hosts on Quorate 0.1.5 may have this version, too, and could not read its name.
            ((Some(name), value), Some(_))
                if is_command && !catalog.is_fourth && name == in_force =>
            {
                *body = body.slice_ref(value);
            }
            ((name, _), _) => return name.is_some_and(|name| name <= in_force),
        }
        false
    }
}

impl Cluster {
    /// Returns a client that can also call the former version of its log.
    pub(in crate::cluster) fn client<S: ClusterMachine>(&self, members: Arc<Members>) -> Client<S> {
        if S::LATEST_VERSION <= 1 {
            return Client::of(members);
        }
        let former = self.former_for(&members, MachineType::of::<S>());
        Client::with_former(members, former)
    }

    /// Tells `members` the versions of their log, and returns its former type.
    fn former_for(&self, members: &Members, machine: MachineType) -> Option<Arc<Former>> {
        let kinds = &self.0.front.kinds;
        let catalog = self.catalog();
        // This host's catalog may lack a log that it has found through others.
        let kind = match catalog.logs.get(&LogId::new(members.log()?)) {
            Some(log) => log.kind.as_str(),
            None => kinds.names_of(machine).ok()?[0],
        };
        let named = catalog.named_version_of(kind);
        members.versions.learn(catalog.version_of(kind), named);
        Some(Arc::clone(&kinds.0.get(kind)?.former()?.for_clients))
    }
}
