//! The room that a journal has left, as it tells the replicas that write to it.

/// The last segment whose space a journal has allocated, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct LastSegment {
    /// Its size.
    pub capacity: u64,
    /// The part without records.
    pub free: u64,
    /// Records of all logs that are on their way to the disk.
    pub queued: u64,
    /// `true` if the disk has no room for another.
    pub is_final: bool,
    /// Free space on the disk. `None` if it is unknown.
    pub disk_free: Option<u64>,
}
