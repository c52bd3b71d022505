//! The policies that tools compare, and their names in tables.

use quorate_core::{Policy, Protocol, ReplicationMode};

/// Returns every protocol with every mode, the default first.
pub fn safe_policies() -> Vec<Policy> {
    let with_modes = |protocol| {
        ReplicationMode::ALL.map(|strategy| Policy {
            protocol,
            strategy,
            ..Policy::default()
        })
    };
    Protocol::ALL.into_iter().flat_map(with_modes).collect()
}

/// Returns a policy as `--policy` takes it: protocol, mode, and the parts up to the last one that
/// is not the default.
pub fn short_name(policy: Policy) -> String {
    let (whole, usual) = (policy.to_string(), Policy::default().to_string());
    let (mut parts, usual): (Vec<_>, Vec<_>) = whole.split('/').zip(usual.split('/')).unzip();
    while parts.len() > 2 && parts.last() == usual.get(parts.len() - 1) {
        parts.pop();
    }
    parts.join("/")
}
