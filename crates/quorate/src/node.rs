//! Further parts for programs that run a [`Host`](crate::Host) or a [`Node`](crate::Node) themselves.

pub use quorate_node::create_from_state;
