//! Macro for logs that wrap another log.

/// Implements methods of [`ReplicatedLog`](crate::ReplicatedLog) by calling them on a field.
///
/// `forward_log!(field)` forwards all that have a default or only read, and `forward_log!(field: peers, lease)` these. A
/// wrapper that forgets one would silently get its default.
#[doc(hidden)]
#[macro_export]
macro_rules! forward_log {
    ($log:tt) => {
        $crate::forward_log!($log: deadline, status, configuration, peers, lease, chosen, held, ballot_at, is_sound, links, on_round_trip,
            too_far, describe, on_sender, participate, disproves, disproved_by, write_ack, last_configuration, rewritten_bytes,
            expect_snapshot, keep_offer, on_in_transit, stored_with, largest_quorum, hosts);
    };
    ($log:tt: $($method:ident),+ $(,)?) => {
        $($crate::forward_log!(@$method $log);)+
    };
    (@deadline $log:tt) => {
        fn deadline(&self) -> Option<$crate::Instant> {
            $crate::ReplicatedLog::deadline(&self.$log)
        }
    };
    (@status $log:tt) => {
        fn status(&self) -> $crate::Status {
            $crate::ReplicatedLog::status(&self.$log)
        }
    };
    (@configuration $log:tt) => {
        fn configuration(&self) -> &$crate::Configuration {
            $crate::ReplicatedLog::configuration(&self.$log)
        }
    };
    (@rewritten_bytes $log:tt) => {
        fn rewritten_bytes(&self) -> Option<u64> {
            $crate::ReplicatedLog::rewritten_bytes(&self.$log)
        }
    };
    (@last_configuration $log:tt) => {
        fn last_configuration(&self) -> Option<$crate::Configuration> {
            $crate::ReplicatedLog::last_configuration(&self.$log)
        }
    };
    (@expect_snapshot $log:tt) => {
        fn expect_snapshot(
            &mut self,
            snapshot: $crate::SnapshotMeta,
            configured: Option<($crate::Position, $crate::Configuration)>,
        ) {
            $crate::ReplicatedLog::expect_snapshot(&mut self.$log, snapshot, configured);
        }
    };
    (@keep_offer $log:tt) => {
        fn keep_offer(&mut self, snapshot: $crate::SnapshotMeta) -> bool {
            $crate::ReplicatedLog::keep_offer(&mut self.$log, snapshot)
        }
    };
    (@peers $log:tt) => {
        fn peers(&self) -> Vec<$crate::PeerStatus> {
            $crate::ReplicatedLog::peers(&self.$log)
        }
    };
    (@hosts $log:tt) => {
        fn heartbeat_interval(&self) -> Option<::core::time::Duration> {
            $crate::ReplicatedLog::heartbeat_interval(&self.$log)
        }

        fn on_host_heard(&mut self, peer: $crate::NodeId, at: $crate::Instant) {
            $crate::ReplicatedLog::on_host_heard(&mut self.$log, peer, at);
        }

        fn set_next_heartbeat(&mut self, at: $crate::Instant) {
            $crate::ReplicatedLog::set_next_heartbeat(&mut self.$log, at);
        }

        fn campaign_first(&mut self, now: $crate::Instant) {
            $crate::ReplicatedLog::campaign_first(&mut self.$log, now);
        }
    };
    (@largest_quorum $log:tt) => {
        fn largest_quorum(&self) -> Option<usize> {
            $crate::ReplicatedLog::largest_quorum(&self.$log)
        }
    };
    (@write_ack $log:tt) => {
        fn write_ack(&self) -> $crate::WriteAck {
            $crate::ReplicatedLog::write_ack(&self.$log)
        }
    };
    (@lease $log:tt) => {
        fn lease(&self, now: $crate::Instant) -> Option<$crate::Position> {
            $crate::ReplicatedLog::lease(&self.$log, now)
        }
    };
    (@stored_with $log:tt) => {
        fn stored_with(&self, peer: $crate::NodeId) -> Option<$crate::Position> {
            $crate::ReplicatedLog::stored_with(&self.$log, peer)
        }
    };
    (@chosen $log:tt) => {
        fn chosen(&self, at: $crate::Position, bytes_max: u64) -> Option<$crate::Committed> {
            $crate::ReplicatedLog::chosen(&self.$log, at, bytes_max)
        }
    };
    (@held $log:tt) => {
        fn held(&self, at: $crate::Position, bytes_max: u64) -> Option<($crate::Epoch, $crate::Batch)> {
            $crate::ReplicatedLog::held(&self.$log, at, bytes_max)
        }
    };
    (@ballot_at $log:tt) => {
        fn ballot_at(&self, at: $crate::Position) -> Option<$crate::Epoch> {
            $crate::ReplicatedLog::ballot_at(&self.$log, at)
        }
    };
    (@is_sound $log:tt) => {
        fn is_sound(&self) -> bool {
            $crate::ReplicatedLog::is_sound(&self.$log)
        }
    };
    (@links $log:tt) => {
        fn links(&self) -> Vec<$crate::LinkStatus> {
            $crate::ReplicatedLog::links(&self.$log)
        }
    };
    (@on_round_trip $log:tt) => {
        fn on_round_trip(&mut self, peer: $crate::NodeId, trip: ::core::time::Duration) {
            $crate::ReplicatedLog::on_round_trip(&mut self.$log, peer, trip);
        }
    };
    (@on_in_transit $log:tt) => {
        fn on_in_transit(&mut self, peer: $crate::NodeId, first: Option<$crate::Position>) {
            $crate::ReplicatedLog::on_in_transit(&mut self.$log, peer, first);
        }
    };
    (@too_far $log:tt) => {
        fn too_far(&self) -> Option<::core::time::Duration> {
            $crate::ReplicatedLog::too_far(&self.$log)
        }
    };
    (@describe $log:tt) => {
        fn describe(&self, info: &mut $crate::SenderInfo) {
            $crate::ReplicatedLog::describe(&self.$log, info);
        }
    };
    (@on_sender $log:tt) => {
        fn on_sender(&mut self, now: $crate::Instant, from: $crate::NodeId, info: &$crate::SenderInfo) {
            $crate::ReplicatedLog::on_sender(&mut self.$log, now, from, info);
        }
    };
    (@participate $log:tt) => {
        fn participate(&mut self, now: $crate::Instant, participation: $crate::Participation) {
            $crate::ReplicatedLog::participate(&mut self.$log, now, participation);
        }
    };
    (@disproves $log:tt) => {
        fn disproves(&self, peer: $crate::NodeId) -> bool {
            $crate::ReplicatedLog::disproves(&self.$log, peer)
        }
    };
    (@disproved_by $log:tt) => {
        fn disproved_by(&self) -> Option<$crate::NodeId> {
            $crate::ReplicatedLog::disproved_by(&self.$log)
        }
    };
}
