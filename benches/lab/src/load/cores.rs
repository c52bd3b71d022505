//! Separate processors for members and load, so that the load takes no time from the members.

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// The processors of members and load.
#[derive(Clone, Copy)]
pub(crate) struct Cores {
    all: CpuSet,
    /// All but the last.
    members: CpuSet,
    /// The last.
    load: CpuSet,
}

impl Cores {
    /// Divides the processors of this process. Returns `None` if there is only one.
    pub(crate) fn divide() -> Option<Self> {
        let all = sched_getaffinity(None).ok()?;
        let last = (0..CpuSet::MAX_CPU).rev().find(|&core| all.is_set(core))?;
        let (mut members, mut load) = (all, CpuSet::new());
        members.unset(last);
        load.set(last);
        (members.count() > 0).then_some(Self { all, members, load })
    }

    /// Lets this thread start members: its children run on their processors until [`Self::together`].
    pub(crate) fn start_members(self) {
        confine(&self.members);
    }

    /// Lets this thread and its children run anywhere.
    pub(crate) fn together(self) {
        confine(&self.all);
    }

    /// Lets this thread run the load.
    pub(crate) fn run_load(self) {
        confine(&self.load);
    }
}

fn confine(cores: &CpuSet) {
    // Without permission, all share all processors.
    let _ = sched_setaffinity(None, cores);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_load_shares_no_processor_with_the_members() {
        let Some(Cores { all, members, load }) = Cores::divide() else {
            return;
        };
        assert_eq!(load.count(), 1);
        assert_eq!(members.count() + 1, all.count());
        let shared = (0..CpuSet::MAX_CPU).filter(|&core| members.is_set(core) && load.is_set(core));
        assert_eq!(shared.count(), 0);
    }
}
