//! Former public names. Programs that use them must still compile.
#![allow(deprecated, reason = "the test uses deprecated names on purpose")]

use quorate_kv::config::{Founding, InitialMembers};
use quorate_kv::store::{
    CommandError, ExpireBase, ExpireCondition, Only, OnlyExpiry, Refusal, SetCondition, Since,
};

#[test]
fn former_names_mean_the_same() {
    let founding = Founding {
        voters: Vec::new(),
        learners: Vec::new(),
    };
    let members: &InitialMembers = &founding;
    assert!(members.voters.is_empty());
    let peers: Vec<quorate_kv::reconciler::Peer> = Vec::<quorate_kv::shards::Peer>::new();
    assert!(peers.is_empty());
    assert_eq!(Only::Absent, SetCondition::Absent);
    assert_eq!(OnlyExpiry::Later, ExpireCondition::Later);
    assert_eq!(Since::Now, ExpireBase::Now);
    assert_eq!(Refusal::Overflow, CommandError::Overflow);
}
