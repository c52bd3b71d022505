//! The sessions of one client, and the numbers of its commands in them.
//!
//! New commands use the current session. The client *retires* that session if it may expire soon, or
//! if an old command keeps its window full, for example because nobody polls its future. Commands
//! that have a number in a retired session go on there, so they are still applied exactly once.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::{SessionCall, SessionId};
use quorate_replica::SessionLimits;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use crate::runtime::clock::unix_time;
use crate::runtime::knob::Knob;
use crate::runtime::lock;

/// Time for which a full window may stand still while some of its places are not in use.
const STALL_MAX: Duration = Duration::from_millis(50);
/// The same while all its commands are under way, which is usual on a slow log.
const BUSY_STALL_MAX: Duration = Duration::from_millis(500);

/// Sessions of a client that are not known to have ended.
pub(super) struct Sessions {
    /// Time without a command after which a session takes no new one. The other half of its life is
    /// left for the retries of the last.
    idle_max: Duration,
    table: Mutex<Table>,
}

struct Table {
    current: Option<Numbers>,
    retired: Vec<Numbers>,
    /// Id of the session that was the current one last. Zero before the first.
    last_id: SessionId,
    last_serial: u64,
}

/// Command numbers of a session.
struct Numbers {
    session: SessionId,
    /// Counts the sessions that this client has opened. Their ids do not tell them apart, because a
    /// log that has lost entries can give out an id again.
    serial: u64,
    /// Number up to which all outcomes are known.
    settled: u64,
    /// For each later number that was taken, `true` while its outcome is unknown.
    open: VecDeque<bool>,
    /// Number of those that are `true`.
    under_way: usize,
    /// One permit for each further number whose reply the members can keep beside the lowest open one.
    window: Arc<Semaphore>,
    /// Time at which a command has found the window full, unless that has moved since.
    full_since: Option<Instant>,
    /// Time before the last request that is known to have extended the session.
    extended_at: Instant,
    /// Wall time of its answer. Only that clock runs while the machine is suspended.
    answered_at: Duration,
}

/// Number assigned to a command.
pub(super) struct Number<'a> {
    sessions: &'a Sessions,
    /// [`Numbers::serial`] of its session.
    serial: u64,
    /// Session, number, and the number up to which the client needed no more replies before.
    pub(super) place: (SessionId, u64, u64),
    taken_at: Instant,
    pub(super) is_applied: bool,
}

impl Sessions {
    pub(super) fn new(ttl: Duration) -> Self {
        Self {
            idle_max: ttl.min(SessionCall::TTL_MAX) / 2,
            table: Mutex::new(Table {
                current: None,
                retired: Vec::new(),
                last_id: SessionId::ZERO,
                last_serial: 0,
            }),
        }
    }

    pub(super) fn last_id(&self) -> SessionId {
        lock(&self.table).last_id
    }

    pub(super) fn has_current(&self) -> bool {
        lock(&self.table).current.is_some()
    }

    /// Forgets an earlier session with the id of a new one. Returns `true` if there was one.
    pub(super) fn forget_namesake(&self, id: SessionId) -> bool {
        let mut table = lock(&self.table);
        table.remove(|numbers| numbers.session == id) || table.last_id == id
    }

    /// Makes a new session the current one.
    pub(super) fn add(&self, session: SessionId, asked_at: Instant) {
        let mut table = lock(&self.table);
        table.retire(self.idle_max);
        table.last_id = session;
        table.last_serial += 1;
        table.current = Some(Numbers {
            session,
            serial: table.last_serial,
            settled: 0,
            open: VecDeque::new(),
            under_way: 0,
            window: new_window(),
            full_since: None,
            extended_at: asked_at,
            answered_at: unix_time(),
        });
    }

    /// Retires the current session. Forgets and returns all sessions that no command uses.
    pub(super) fn take_unused(&self) -> Vec<SessionId> {
        let mut table = lock(&self.table);
        table.retire(Duration::MAX);
        let unused = table
            .retired
            .extract_if(.., |numbers| numbers.open.is_empty());
        unused.map(|numbers| numbers.session).collect()
    }

    /// Takes a number if one is free in a session that will not expire soon.
    pub(super) fn try_take(&self) -> Option<Number<'_>> {
        let mut table = lock(&self.table);
        let numbers = table.current.as_mut()?;
        if numbers.is_idle_for(self.idle_max) {
            return None;
        }
        numbers.window.try_acquire().ok()?.forget();
        Some(numbers.assign(self))
    }

    /// Waits for a number. Returns `None` if a session has to be opened first.
    pub(super) async fn take(&self, accepts_idle: bool) -> Option<Number<'_>> {
        let idle_max = if accepts_idle {
            Duration::MAX
        } else {
            self.idle_max
        };
        loop {
            let window = Arc::clone(&lock(&self.table).usable(idle_max)?.window);
            let mut acquire = std::pin::pin!(window.acquire());
            let permit = loop {
                lock(&self.table).retire_if_stalled(self.idle_max);
                if let Ok(permit) = timeout(STALL_MAX, &mut acquire).await {
                    break permit;
                }
            };
            let mut table = lock(&self.table);
            let numbers = table.usable(idle_max)?;
            // Otherwise, the session was retired meanwhile.
            if let Some(permit) = permit
                .ok()
                .filter(|_| Arc::ptr_eq(&window, &numbers.window))
            {
                permit.forget();
                return Some(numbers.assign(self));
            }
        }
    }
}

impl Table {
    fn find(&mut self, serial: u64) -> Option<&mut Numbers> {
        let mut all = self.current.iter_mut().chain(&mut self.retired);
        all.find(|numbers| numbers.serial == serial)
    }

    /// Forgets a session. Returns `false` if there is none that `matches`.
    fn remove(&mut self, matches: impl Fn(&Numbers) -> bool) -> bool {
        if let Some(numbers) = self.current.take_if(|numbers| matches(numbers)) {
            numbers.window.close();
            return true;
        }
        self.retired
            .extract_if(.., |numbers| matches(numbers))
            .count()
            > 0
    }

    /// Returns the session for new commands.
    fn usable(&mut self, idle_max: Duration) -> Option<&mut Numbers> {
        if self
            .current
            .as_ref()
            .is_none_or(|numbers| numbers.is_idle_for(idle_max))
        {
            self.retire(idle_max);
            // Without this, a program that often pauses its futures would fill the log's table.
            let unused = self
                .retired
                .iter()
                .position(|numbers| numbers.open.is_empty())?;
            let numbers = self.current.insert(self.retired.swap_remove(unused));
            numbers.window = new_window();
            numbers.full_since = None;
            self.last_id = numbers.session;
        }
        self.current.as_mut()
    }

    /// Retires the current session, and forgets those that are idle and unused.
    fn retire(&mut self, idle_max: Duration) {
        if let Some(numbers) = self.current.take() {
            numbers.window.close();
            self.retired.push(numbers);
        }
        self.retired
            .retain(|numbers| !numbers.open.is_empty() || !numbers.is_idle_for(idle_max));
    }

    fn retire_if_stalled(&mut self, idle_max: Duration) {
        if let Some(numbers) = &mut self.current
            && numbers.window.available_permits() == 0
        {
            let is_busy = numbers.under_way == window_size();
            let limit = if is_busy { BUSY_STALL_MAX } else { STALL_MAX };
            if numbers
                .full_since
                .get_or_insert_with(Instant::now)
                .elapsed()
                >= limit
            {
                self.retire(idle_max);
            }
        }
    }
}

fn new_window() -> Arc<Semaphore> {
    Semaphore::new(window_size()).into()
}

/// Returns the number of the commands of a session that may be under way.
fn window_size() -> usize {
    Knob::new("window of a session", SessionLimits::default().replies, 1).get()
}

impl Numbers {
    fn is_idle_for(&self, time: Duration) -> bool {
        self.extended_at.elapsed() > time || unix_time().saturating_sub(self.answered_at) > time
    }

    /// Returns the next number. The caller has taken its permit.
    fn assign<'a>(&mut self, sessions: &'a Sessions) -> Number<'a> {
        self.open.push_back(true);
        self.under_way += 1;
        Number {
            sessions,
            serial: self.serial,
            place: (
                self.session,
                self.settled + self.open.len() as u64,
                self.settled,
            ),
            taken_at: Instant::now(),
            is_applied: false,
        }
    }
}

impl Number<'_> {
    /// Notes that the log no longer has its session.
    pub(super) fn on_expired(&self) {
        lock(&self.sessions.table).remove(|numbers| numbers.serial == self.serial);
    }

    /// Returns `true` if the command should be sent under this number again.
    pub(super) fn may_repeat(&self, is_in_doubt: bool) -> bool {
        // After the end of its session, a later one may get the same id, and use the same number.
        lock(&self.sessions.table)
            .find(self.serial)
            .is_some_and(|numbers| is_in_doubt || !numbers.is_idle_for(self.sessions.idle_max))
    }
}

impl Drop for Number<'_> {
    /// Releases the number: its outcome is known, or the client no longer waits for it.
    fn drop(&mut self) {
        let mut table = lock(&self.sessions.table);
        let Some(numbers) = table.find(self.serial) else {
            return;
        };
        if self.is_applied && numbers.extended_at <= self.taken_at {
            numbers.extended_at = self.taken_at;
            numbers.answered_at = unix_time();
        }
        let (_, sequence, _) = self.place;
        numbers.open[(sequence - (numbers.settled + 1)) as usize] = false;
        numbers.under_way -= 1;
        let freed = numbers.open.iter().take_while(|is_open| !**is_open).count();
        if freed > 0 {
            numbers.open.drain(..freed);
            numbers.settled += freed as u64;
            numbers.full_since = None;
            numbers.window.add_permits(freed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one_session() -> Sessions {
        let sessions = Sessions::new(Duration::MAX);
        sessions.add(SessionId(1), Instant::now());
        sessions
    }

    #[test]
    fn a_number_waits_until_the_members_could_keep_its_reply() {
        let sessions = one_session();
        let take = || sessions.try_take();
        let first = take();
        assert_eq!(std::iter::from_fn(take).take(5000).count(), 1023);
        drop(first);
        let next: Vec<_> = std::iter::from_fn(take).take(5000).collect();
        assert_eq!((next.len(), next[0].place.1), (1024, 1025));
    }

    #[test]
    fn a_number_frees_none_of_a_later_session_with_the_same_id() {
        let sessions = one_session();
        let take = || sessions.try_take().expect("a free number");
        let former = take();
        assert!(sessions.forget_namesake(SessionId(1)));
        sessions.add(SessionId(1), Instant::now());
        let _open = take();
        assert!(!former.may_repeat(true));
        drop(former);
        assert_eq!(take().place.2, 0);
    }
}
