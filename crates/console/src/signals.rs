//! The signals that ask a process to end.

use std::io;

/// Number of SIGHUP.
const HANGUP: i32 = 1;

/// From its creation on, these signals no longer end the process.
pub(crate) struct Signals(Vec<(i32, Receiver)>);

#[cfg(unix)]
type Receiver = tokio::signal::unix::Signal;
#[cfg(not(unix))]
type Receiver = tokio::signal::windows::CtrlC;

impl Signals {
    #[cfg(unix)]
    pub(crate) fn take() -> io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};

        let mut kinds = vec![SignalKind::interrupt(), SignalKind::terminate()];
        kinds.extend((!ignores_hangup()).then(SignalKind::hangup));
        let take = |kind: SignalKind| Ok((kind.as_raw_value(), signal(kind)?));
        kinds
            .into_iter()
            .map(take)
            .collect::<io::Result<_>>()
            .map(Self)
    }

    #[cfg(not(unix))]
    pub(crate) fn take() -> io::Result<Self> {
        Ok(Self(vec![(2, tokio::signal::windows::ctrl_c()?)]))
    }

    /// Returns the number of the next signal.
    pub(crate) async fn next(&mut self) -> i32 {
        std::future::poll_fn(|context| {
            let mut all = self.0.iter_mut();
            let number = all.find_map(|(number, receiver)| {
                receiver.poll_recv(context).is_ready().then_some(*number)
            });
            number.map_or(std::task::Poll::Pending, std::task::Poll::Ready)
        })
        .await
    }

    /// Waits for a signal that stops a host. Tools send SIGHUP after they have rotated a file.
    pub(crate) async fn next_stop(&mut self) {
        while self.next().await == HANGUP {
            tracing::info!("the host goes on after SIGHUP");
        }
    }
}

/// Returns `true` under `nohup`. Only Linux tells that without unsafe code.
#[cfg(unix)]
fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (HANGUP - 1)) != 0)
}
