//! Names that wait for the restore of their logs.
//!
//! A cluster that is founded for the logs of an archive lacks them for a while. Without a
//! reservation, a caller would be told that its log does not exist, and could create an empty one.

use std::sync::Arc;

use super::apply::Checked;
use super::{Catalog, LogId};
use crate::view::Cause;

impl Catalog {
    /// Returns `true` if this name waits for a log from an archive: since the cluster was founded for
    /// the logs of that archive, or since a restore of linked logs has begun.
    pub fn is_reserved(&self, name: &str) -> bool {
        self.reserved.contains(name)
    }

    /// Returns `true` if the lack of a log with this name does not show that there is none. A catalog
    /// without hosts may still get its reserved names.
    #[doc(hidden)]
    pub fn withholds(&self, name: &str) -> bool {
        self.hosts.is_empty() || self.is_reserved(name)
    }

    pub(crate) fn unrestored(&self) -> Option<Cause> {
        Some(Cause::Reserved {
            count: self.reserved.len(),
            first: self.reserved.first()?.clone(),
        })
    }

    pub(super) fn reserve(&mut self, names: Vec<String>) -> Checked {
        // This order may be late, and some of the logs restored or dropped by now.
        if !self.hosts.is_empty() {
            return Err("only a new cluster reserves names".into());
        }
        self.reserved = Arc::new(names.into_iter().collect());
        Ok(())
    }

    pub(super) fn reserve_name(&mut self, name: String) -> Checked {
        let has_room = self.reserved.len() < Self::LOGS_MAX || self.is_reserved(&name);
        if !has_room || name.len() > Self::NAME_BYTES_MAX {
            return Err("too many names are reserved, or this one is too long".into());
        }
        Arc::make_mut(&mut self.reserved).insert(name);
        Ok(())
    }

    pub(super) fn unreserve(&mut self, name: &str) -> Checked {
        if !self.is_reserved(name) || self.find(name).is_some() {
            return Err(format!("log {name:?} has changed meanwhile"));
        }
        Arc::make_mut(&mut self.reserved).remove(name);
        Ok(())
    }

    /// Ends the reservation only when the log serves, because a restore that fails drops its log.
    pub(super) fn on_restored(&mut self, id: LogId) {
        let name = &self.logs[&id].name;
        if self.reserved.contains(name) {
            Arc::make_mut(&mut self.reserved).remove(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{NodeId, Timestamp, decode_command, encode_command};

    use super::*;
    use crate::{HostRecord, LogSpec, Order, Outcome};

    fn apply(catalog: &mut Catalog, order: Order) -> Outcome {
        catalog.apply(Timestamp::ZERO, order)
    }

    #[test]
    fn a_name_stays_reserved_until_its_log_is_released_or_given_up() {
        let catalog = &mut Catalog::default();
        assert!(catalog.withholds("c"));
        let reserve = Order::Reserve(vec!["a".into(), "b".into()]);
        for order in [
            Order::Upgrade,
            Order::RememberPolicies,
            Order::UpgradeToFourth,
            reserve.clone(),
            Order::Admit(NodeId(1), HostRecord::at("a")),
        ] {
            apply(catalog, order).expect("a valid order");
        }
        assert!(catalog.withholds("a") && !catalog.withholds("c"));
        let stored = decode_command::<Catalog>(&encode_command(&*catalog));
        assert_eq!(stored.as_ref(), Some(&*catalog));

        let create = |name| Order::create(name, "kind", LogSpec::default());
        let restore = || Order::Create {
            name: "a".into(),
            kind: "kind".into(),
            spec: LogSpec::default(),
            restorer: Some(NodeId(1)),
        };
        assert_eq!(apply(catalog, restore()), Ok(1));
        assert!(apply(catalog, Order::Unreserve("a".into())).is_err());
        assert_eq!(apply(catalog, Order::CancelRestore(LogId::new(1))), Ok(0));
        assert!(apply(catalog, create("a")).is_err());

        assert_eq!(apply(catalog, restore()), Ok(2));
        assert_eq!(apply(catalog, Order::Release(LogId::new(2))), Ok(0));
        assert_eq!(apply(catalog, Order::Unreserve("b".into())), Ok(0));
        assert!(apply(catalog, reserve).is_err());
        assert_eq!(catalog.unrestored(), None);
        assert_eq!(apply(catalog, create("b")), Ok(3));
    }
}
