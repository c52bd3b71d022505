//! All queues and logs have limits, and requests beyond them are rejected with the reason.
//!
//! These tests hold for Raft and for primary-backup. [`limit_tests!`](crate::limit_tests) runs them.
//! The member under test is 1, and the test plays member 2.

use quorate_core::{
    Batch, Epoch, Input, Limit, Output, Position, Record as _, Rejection, ReplicatedLog, Ticket,
};

use crate::solo::command;
use crate::{Config, Message, Out, Point, Protocol, Solo, rejection, snapshot};

/// Defines all tests of [`limits`](crate::limits) for a protocol and its config.
#[macro_export]
macro_rules! limit_tests {
    ($protocol:ty, $config:expr) => {
        $crate::limit_tests! { $protocol, $config;
            uncommitted_entries_are_bounded_and_a_commit_makes_room
            the_log_is_bounded_and_compaction_makes_room
            a_log_that_would_stay_full_forgets_all_that_its_snapshot_covers
            waiting_reads_are_bounded
            what_is_on_its_way_is_bounded_in_messages_and_in_bytes
            a_full_log_takes_nothing_more_but_learns_what_of_it_is_committed
            a_full_log_that_could_forget_nothing_grows_as_long_as_its_leaders
            a_full_log_replaces_what_its_leader_contradicts_and_grows_no_longer
            without_room_on_disk_nothing_is_written_but_what_agrees_is_known_to
        }
    };
    ($protocol:ty, $config:expr; $($name:ident)*) => {$(
        #[test]
        fn $name() {
            $crate::limits::$name::<$protocol>($config);
        }
    )*};
}

/// Limits within a config, under their names there.
#[allow(missing_docs, reason = "the configs explain them")]
pub struct Limits<'a> {
    pub uncommitted_bytes_max: &'a mut u64,
    pub log_bytes_max: &'a mut u64,
    pub reads_max: &'a mut usize,
    pub window: &'a mut Limit,
}

/// Protocol whose leader appends after an entry that it names, and the messages of member 2.
pub trait Limited: Protocol {
    /// Returns the limits of a config.
    fn limits(config: &mut Config<Self>) -> Limits<'_>;
    /// Returns a leader that has appended its first entry.
    fn leader(config: Config<Self>) -> Solo<Self::Log>;
    /// Returns a member that follows member 2 in [`Self::epoch`] 1 once it hears from it.
    fn follower(config: Config<Self>) -> Solo<Self::Log>;
    /// Returns the `n`th epoch in which member 2 leads, from 1 on.
    fn epoch(n: u64) -> Epoch;
    /// Returns a follower's confirmation of all entries up to `position`.
    fn accepted(epoch: Epoch, position: Position) -> Message<Self>;
    /// Returns a leader's message with entries.
    fn append(epoch: Epoch, prev: Point, commit: Position, runs: Runs) -> Message<Self>;
    /// Returns a heartbeat of a leader that has committed its whole log.
    fn heartbeat(epoch: Epoch, commit: Position) -> Message<Self>;
    /// Returns `true` for a message with entries.
    fn is_append(message: &Message<Self>) -> bool;
    /// Returns `true` if a follower asks for earlier entries.
    fn is_refusal(message: &Message<Self>) -> bool;
}

/// Batches with their epochs.
pub type Runs = Vec<(Epoch, Batch)>;

/// Confirms all entries up to `position` for the follower.
pub fn confirm<P: Limited>(leader: &mut Solo<P::Log>, position: u64) -> Vec<Out<P::Log>> {
    leader.sync();
    let epoch = leader.log.status().epoch;
    leader.receive(2, P::accepted(epoch, Position(position)))
}

/// Returns an append of the leader of `epoch` after `prev`: entries of 1000 bytes with these
/// epochs. All count as in [`Limited::epoch`].
pub fn append<P: Limited>(epoch: u64, prev: (u64, u64), commit: u64, epochs: &[u64]) -> Message<P> {
    let prev = match prev {
        (0, _) => Point::default(),
        (position, epoch) => (Position(position), P::epoch(epoch)),
    };
    let runs = epochs.iter().map(|n| (P::epoch(*n), command(1000)));
    P::append(P::epoch(epoch), prev, Position(commit), runs.collect())
}

/// Returns a follower with a full log: four entries of epoch 1, none of them known to be committed.
pub fn full_follower<P: Limited>(mut config: Config<P>) -> Solo<P::Log> {
    *P::limits(&mut config).uncommitted_bytes_max = 2048;
    *P::limits(&mut config).log_bytes_max = 4096;
    let mut follower = P::follower(config);
    follower.receive(2, append::<P>(1, (0, 0), 0, &[1; 4]));
    follower.sync();
    assert!(follower.log.status().bytes >= 4096);
    follower
}

/// Returns the number of records with entries among the outputs.
pub fn persists<P: Limited>(outputs: &[Out<P::Log>]) -> usize {
    let has_entries = |output: &&Out<P::Log>| match output {
        Output::Persist { record, .. } => record.appended().is_some(),
        _ => false,
    };
    outputs.iter().filter(has_entries).count()
}

/// Returns the number of messages of a kind among the outputs.
fn sends<M, R>(outputs: &[Output<M, R>], is_kind: fn(&M) -> bool) -> usize {
    let counts = |one: &&_| matches!(one, Output::Send { message, .. } if is_kind(message));
    outputs.iter().filter(counts).count()
}

/// Returns a leader whose log is full of committed entries, and the last of them.
fn full_leader<P: Limited>(mut config: Config<P>) -> (Solo<P::Log>, Position) {
    *P::limits(&mut config).uncommitted_bytes_max = 4096;
    *P::limits(&mut config).log_bytes_max = 8192;
    let (mut leader, mut last) = (P::leader(config), 1);
    while leader.try_write(1000).is_none() {
        last += 1;
        confirm::<P>(&mut leader, last);
    }
    assert!(leader.log.status().bytes <= 8192);
    (leader, Position(last))
}

fn last_and_committed(follower: &Solo<impl ReplicatedLog>) -> (u64, u64) {
    let status = follower.log.status();
    (status.last.get(), status.committed.get())
}

/// A command beyond the limit never fits, and the others fit again after a commit.
pub fn uncommitted_entries_are_bounded_and_a_commit_makes_room<P: Limited>(mut config: Config<P>) {
    *P::limits(&mut config).uncommitted_bytes_max = 4096;
    let mut leader = P::leader(config);
    let huge = leader.try_write(5000);
    assert!(matches!(
        huge,
        Some(Rejection::TooLarge { limit: 4096, .. })
    ));
    let taken = (0..9).find(|_| leader.try_write(1000).is_some()).unwrap();
    assert_eq!(taken, 4096 / (1000 + 68));
    let refused = leader.try_write(1000);
    assert!(matches!(refused, Some(Rejection::Overloaded { .. })));
    confirm::<P>(&mut leader, 4);
    assert_eq!(leader.try_write(1000), None);
}

/// Committed entries count towards the limit of the log until they are compacted.
pub fn the_log_is_bounded_and_compaction_makes_room<P: Limited>(config: Config<P>) {
    let (mut leader, upto) = full_leader::<P>(config);
    let snapshot = snapshot(upto.get(), leader.log.status().epoch);
    leader.step(Input::Compact { upto, snapshot });
    assert_eq!(leader.log.status().bytes, 0);
    assert_eq!(leader.try_write(1000), None);
}

/// If a log kept all entries since the snapshot before the last, it could stay full forever.
pub fn a_log_that_would_stay_full_forgets_all_that_its_snapshot_covers<P: Limited>(
    config: Config<P>,
) {
    let (mut leader, last) = full_leader::<P>(config);
    let snapshot = snapshot(last.get(), leader.log.status().epoch);
    let upto = Position::ZERO;
    leader.step(Input::Compact { upto, snapshot });
    assert_eq!(leader.log.status().compacted, last);
    assert_eq!(leader.try_write(1000), None);
}

/// Reads wait for the follower, which does not answer.
pub fn waiting_reads_are_bounded<P: Limited>(mut config: Config<P>) {
    *P::limits(&mut config).reads_max = 3;
    let (mut leader, ticket) = (P::leader(config), Ticket(1));
    for _ in 0..3 {
        assert_eq!(rejection(&leader.step(Input::Read { ticket })), None);
    }
    let refused = rejection(&leader.step(Input::Read { ticket }));
    assert!(matches!(refused, Some(Rejection::Overloaded { .. })));
}

/// Either limit of the window stops the third message.
pub fn what_is_on_its_way_is_bounded_in_messages_and_in_bytes<P: Limited>(config: Config<P>) {
    let fill_window = |config, bytes| {
        let mut leader = P::leader(config);
        confirm::<P>(&mut leader, 1);
        let sent = [bytes; 4].map(|bytes| sends(&leader.write(bytes), P::is_append));
        assert_eq!(sent, [1, 1, 0, 0]);
        leader
    };
    let (mut few_messages, mut few_bytes) = (config.clone(), config);
    P::limits(&mut few_messages).window.messages = 2;
    let mut leader = fill_window(few_messages, 10);
    // An answer opens the window, and all waiting entries leave in one message.
    assert_eq!(sends(&confirm::<P>(&mut leader, 2), P::is_append), 1);
    P::limits(&mut few_bytes).window.bytes = 1000;
    fill_window(few_bytes, 600);
}

/// A full log once dropped appends unread and never learned the commit index, so it could never be
/// compacted.
pub fn a_full_log_takes_nothing_more_but_learns_what_of_it_is_committed<P: Limited>(
    config: Config<P>,
) {
    let mut follower = full_follower::<P>(config);
    let outputs = follower.receive(2, append::<P>(2, (4, 1), 6, &[2, 2]));
    assert_eq!(persists::<P>(&outputs), 0);
    assert_eq!(last_and_committed(&follower), (4, 4));
}

/// After most members had restarted with full logs, none accepted the entry that commits the others.
pub fn a_full_log_that_could_forget_nothing_grows_as_long_as_its_leaders<P: Limited>(
    config: Config<P>,
) {
    let writes =
        |follower: &mut Solo<P::Log>, message| persists::<P>(&follower.receive(2, message));
    // The entry that will commit the others is the third of this message.
    let message = append::<P>(2, (4, 1), 0, &[1, 1, 2]);
    let follower = &mut full_follower::<P>(config.clone());
    assert_eq!(writes(follower, message.clone()), 0, "compared");
    assert_eq!(writes(follower, message.clone()), 1);
    assert_eq!(follower.log.status().last, Position(7));
    // With committed entries, the follower can compact its log instead.
    assert_eq!(writes(follower, append::<P>(2, (7, 2), 7, &[2])), 1);
    assert_eq!(writes(follower, append::<P>(2, (8, 2), 7, &[2])), 0);

    let follower = &mut full_follower::<P>(config);
    follower.step(Input::Room { available: false });
    follower.receive(2, message.clone());
    assert_eq!(writes(follower, message), 0, "the disk is full");
}

/// Replacing entries needs no room, and the follower still says what it lacks.
pub fn a_full_log_replaces_what_its_leader_contradicts_and_grows_no_longer<P: Limited>(
    config: Config<P>,
) {
    let mut follower = full_follower::<P>(config);
    let outputs = follower.receive(2, append::<P>(2, (2, 1), 5, &[2, 2, 2]));
    assert_eq!(persists::<P>(&outputs), 1);
    assert_eq!(last_and_committed(&follower), (4, 4));
    follower.sync();
    let outputs = follower.receive(2, append::<P>(2, (9, 2), 9, &[2]));
    assert!(sends(&outputs, P::is_refusal) > 0, "{outputs:?}");
}

/// The follower commits the entries that it has compared with the leader's, and no others.
pub fn without_room_on_disk_nothing_is_written_but_what_agrees_is_known_to<P: Limited>(
    config: Config<P>,
) {
    let mut follower = full_follower::<P>(config);
    follower.step(Input::Room { available: false });
    follower.receive(2, append::<P>(2, (0, 0), 9, &[1, 1, 2]));
    let outputs = follower.receive(2, P::heartbeat(P::epoch(2), Position(9)));
    assert_eq!(persists::<P>(&outputs), 0);
    assert_eq!(last_and_committed(&follower), (4, 2));
}
