//! Division of the memory budget among log and transport.

use quorate_core::ByteBudget;
use quorate_transport::{HEADER_BYTES, LaneLimits, TransportConfig};

use crate::config::NodeConfig;
use crate::runtime::system::random;

/// Records of this size can hold any message that a log sends by default.
const LARGE_RECORD: u64 = 8 << 20;

/// Returns the budget of the log.
///
/// The entries of one message become one journal record, so small segments require small messages.
pub(crate) fn log(config: &NodeConfig) -> ByteBudget {
    let mut budget = config.replica.budget;
    let record = config.journal.record_bytes_max;
    if config.is_persistent() && record < LARGE_RECORD {
        budget.outbound = budget.outbound.min(record);
    }
    budget
}

/// Returns the settings of a transport, apart from its disk id and start number.
pub(crate) fn transport_config(config: &NodeConfig) -> TransportConfig {
    let mut transport = TransportConfig::new(config.cluster, config.id, config.listen.clone());
    transport.network = config.network.clone();
    transport.advertise.clone_from(&config.advertise);
    transport.strangers_max = config.links.strangers_max;
    transport.control = control(&config.replica.budget);
    transport.bulk = bulk(&config.replica.budget);
    transport.timing = config.links.timing;
    transport.seed = random();
    transport
}

/// Returns the limits of the lane for votes, heartbeats and acknowledgements.
pub(crate) fn control(budget: &ByteBudget) -> LaneLimits {
    lane(LaneLimits::CONTROL, budget.control, budget.control)
}

/// Returns the limits of the lane for entries and snapshots.
pub(crate) fn bulk(budget: &ByteBudget) -> LaneLimits {
    lane(LaneLimits::BULK, budget.outbound, budget.inbound)
}

/// Converts a part of the budget to `usize`.
pub(crate) fn bytes(part: u64) -> usize {
    usize::try_from(part).unwrap_or(usize::MAX)
}

/// Applies the budget: `out` bytes to each member, `inbox` bytes from all members.
///
/// The largest frame does not depend on it, because a member with a larger budget may have taken the command.
fn lane(limits: LaneLimits, out: u64, inbox: u64) -> LaneLimits {
    LaneLimits {
        outbox_bytes_max: bytes(out) + HEADER_BYTES,
        inbox_bytes_max: bytes(inbox),
        ..limits
    }
}
