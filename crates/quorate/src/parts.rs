//! Parts that Quorate's own state machines share with typed ones. They may change in any release.

pub use quorate_core::parts::{
    Recorded, check_steps, compare_recorded, cross, exact_hash_of, has_hash, hash_of, loose_hash_of,
};
pub use quorate_node::runtime::background::spawn_steady;
pub use quorate_node::runtime::tasks::leave_worker;
pub use quorate_node::runtime::{catch_panic, lock};

pub use crate::remote::nesting::is_too_deep;
pub use crate::unchanged::assert_record;
