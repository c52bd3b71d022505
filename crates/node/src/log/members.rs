//! Configuration in force, and the links that depend on it.

use std::sync::Arc;

use quorate_core::{Configuration, Instant};

use crate::log::node::Run;
use crate::log::parts::Connections;
use crate::runtime::links::{Held, Links};

/// Keeps the links to other members in line with the configuration in force.
pub(crate) struct Members {
    links: Arc<Links>,
    connections: Arc<dyn Connections>,
    configuration: Arc<Configuration>,
    held: Held,
    /// Set until the links are adjusted to the configuration.
    changed: bool,
    /// Set until [`Self::take_news`] has told of the configuration.
    is_new: bool,
    /// Time at which links to former members are closed.
    sweep_at: Option<Instant>,
}

impl Members {
    pub(crate) fn new(configuration: Configuration, run: &Run) -> Self {
        let mut this = Self {
            links: Arc::clone(&run.links),
            connections: Arc::clone(&run.connections),
            configuration: Arc::new(configuration),
            held: Held::new(),
            changed: true,
            is_new: true,
            sweep_at: None,
        };
        this.follow(Instant::ZERO);
        this
    }

    /// Returns the configuration in force.
    pub(crate) const fn configuration(&self) -> &Arc<Configuration> {
        &self.configuration
    }

    pub(crate) fn on_configured(&mut self, configuration: Configuration) {
        tracing::info!(members = %configuration, "configuration changed");
        self.configuration = Arc::new(configuration);
        (self.changed, self.is_new) = (true, true);
    }

    /// Returns `true` once for each configuration.
    pub(crate) fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.is_new)
    }

    /// Adjusts the links to the configuration, and later closes those to former members.
    ///
    /// Call it after the messages of the iteration are sent: one of them may tell a member that it was removed.
    pub(crate) fn follow(&mut self, now: Instant) {
        if std::mem::take(&mut self.changed) {
            self.links
                .follow(now, &mut self.held, self.configuration.members());
            self.connections.set_members(&mut self.held.keys().copied());
            self.sweep_at = self.links.deadline();
        }
        if self.sweep_at.is_some_and(|at| at <= now) {
            self.links.sweep(now);
            self.sweep_at = self.links.deadline();
        }
    }

    /// Returns the latest time for the next call of [`Self::follow`].
    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.sweep_at
    }
}

impl Drop for Members {
    /// Lets a host close the links that only this log has needed.
    fn drop(&mut self) {
        self.links.follow(Instant::ZERO, &mut self.held, &[]);
    }
}
