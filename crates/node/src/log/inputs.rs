//! Inputs of the event loop.

use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_core::parts::earlier;
use quorate_core::{Mark, Participation, StateMachine};
use quorate_engine::{Accepting, Notice};
use quorate_handoff::{BatchReceiver, Closed, Ended, Observer};

use crate::error::StopReason;
use crate::log::engine::Wait;
use crate::log::io::LogIo;
use crate::log::parts::Alert;
use crate::log::request::Request;
use crate::runtime::clock::Alarm;

/// Message from a thread of the member to its event loop.
pub(crate) enum News<S> {
    Snapshots(Notice<S>),
    Alert(Alert),
}

impl<S> News<S> {
    /// Returns the memory that it holds while it is queued, in bytes.
    pub(crate) fn weight(&self) -> usize {
        match self {
            // These find room in any queue. The others are repeated, or only wake the task.
            Self::Alert(Alert::Founded | Alert::End(_)) => 0,
            Self::Snapshots(Notice::ChunkRead { data, .. }) => {
                256 + data.as_ref().map_or(0, Bytes::len)
            }
            Self::Snapshots(Notice::EntriesRead { page, .. }) => {
                256 + page.as_ref().map_or(0, |page| page.weight() as usize)
            }
            _ => 256,
        }
    }
}

/// Receiving ends of the queues into the event loop, apart from that of messages.
pub(crate) struct Queues<S: StateMachine> {
    pub(crate) clients: BatchReceiver<Request<S>>,
    pub(crate) stop: StopSignal,
    pub(crate) run: RunQueues<S>,
}

/// Those of them that end with a run. The others pass to the next one.
pub(crate) struct RunQueues<S> {
    pub(crate) news: BatchReceiver<News<S>>,
    /// Empty between iterations.
    pub(crate) taken: Vec<News<S>>,
    /// `None` if the member writes nothing to disk.
    pub(crate) durable: Option<Durable>,
    pub(crate) alarm: Alarm,
}

impl<S: StateMachine> Queues<S> {
    /// Takes what has arrived. Returns the last durable record, if there are new ones.
    ///
    /// # Errors
    /// A thread has failed, or the admission has ended the member.
    pub(crate) fn take(
        &mut self,
        accepting: Accepting,
        notices: &mut Vec<Notice<S>>,
        requests: &mut Vec<Request<S>>,
        io: &mut LogIo,
    ) -> Result<Option<Mark>, StopReason> {
        let durable = self.run.durable.as_mut().map_or(Ok(None), Durable::take);
        // If the journal has failed, nothing more may be acknowledged.
        let durable = durable.map_err(|_| io.journal_failure())?;
        self.run.news.take(&mut self.run.taken);
        for news in self.run.taken.drain(..) {
            notices.push(match news {
                News::Snapshots(notice) => notice,
                // It only wakes this task: the engine asks the journal, which may know more.
                News::Alert(Alert::Room) => continue,
                News::Alert(Alert::FilesDamaged) => Notice::FilesDamaged,
                News::Alert(Alert::RecordsDamaged) => Notice::RecordsDamaged,
                News::Alert(Alert::Founded) => {
                    // A founder has not caught up with anything.
                    io.notes.participation = Participation::Full;
                    Notice::Founded
                }
                News::Alert(Alert::ContactChanged(peer, life)) => {
                    Notice::ContactChanged(peer, life)
                }
                News::Alert(Alert::End(stopped)) => return Err(stopped),
            });
        }
        io.on_taking(accepting);
        if accepting.requests {
            self.clients.take(requests);
        }
        Ok(durable)
    }

    /// Polls the queues up to the first with an input. Without one, each of them can wake the task.
    pub(crate) fn poll(
        &mut self,
        wait: &Wait,
        poll_messages: impl FnOnce(&Context<'_>) -> bool,
        context: &mut Context<'_>,
    ) -> bool {
        // An iteration takes all other inputs, but not the signal. So nothing may hide it here.
        let durable = self.run.durable.as_mut().filter(|_| wait.awaits_sync);
        if self.stop.poll_news(context)
            || durable.is_some_and(|durable| durable.poll_news(context))
            || poll_messages(context)
        {
            return true;
        }
        let is_open = wait.accepting.requests;
        let has_requests =
            (is_open || wait.end_of_hold.is_some()) && has_items(self.clients.poll_ready(context));
        let deadline = earlier(wait.deadline, wait.end_of_hold.filter(|_| has_requests));
        (is_open && has_requests)
            || has_items(self.run.news.poll_ready(context))
            || deadline.is_some_and(|deadline| self.run.alarm.poll(deadline, context))
    }
}

/// Returns `true` if a queue has items. A closed queue is no reason to wake up.
const fn has_items(ready: Poll<Result<(), Closed>>) -> bool {
    matches!(ready, Poll::Ready(Ok(())))
}

/// Progress of the journal.
pub(crate) struct Durable {
    observer: Observer,
    news: Option<Result<Mark, Ended>>,
}

impl Durable {
    pub(crate) const fn new(observer: Observer) -> Self {
        Self {
            observer,
            news: None,
        }
    }

    fn poll_news(&mut self, context: &Context<'_>) -> bool {
        if let Poll::Ready(risen) = self.observer.poll_risen(context) {
            self.news = Some(risen.map(Mark));
        }
        self.news.is_some()
    }

    /// Returns the last durable record, if there are new ones since the last call.
    ///
    /// # Errors
    /// The journal has ended. Nothing more becomes durable.
    fn take(&mut self) -> Result<Option<Mark>, Ended> {
        let known = self.news.take().transpose()?;
        let risen = self.observer.observe()?.map(Mark);
        Ok(risen.or(known))
    }
}

/// Signal to stop the member: on request, or because all handles were dropped.
pub(crate) struct StopSignal {
    observer: Observer,
    raised: bool,
}

impl StopSignal {
    pub(crate) const fn new(observer: Observer) -> Self {
        Self {
            observer,
            raised: false,
        }
    }

    /// Returns `true` once, when the signal is raised.
    pub(crate) fn poll_news(&mut self, context: &Context<'_>) -> bool {
        if self.raised {
            return false;
        }
        self.raised = self.observer.poll_risen(context).is_ready();
        self.raised
    }

    /// Notices the signal without waiting for it.
    pub(crate) fn look(&mut self) {
        self.raised |= !matches!(self.observer.observe(), Ok(None));
    }

    pub(crate) const fn is_raised(&self) -> bool {
        self.raised
    }
}
