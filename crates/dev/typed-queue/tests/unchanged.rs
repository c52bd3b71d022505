//! Fails if an edit of the queue would misread the data of a cluster, or give it other results.

#[allow(dead_code, reason = "the test needs only the commands")]
#[path = "../src/queue.rs"]
mod queue;

use queue::Command::{Cancel, Done, Put, Sent, Take};
use queue::Queue;

#[test]
fn recorded_commands_keep_their_results() {
    // The first command has log index 2, and each comes a second after the one before it.
    let commands = [
        Put("send the invoice".into()),
        Put("resize the picture".into()),
        Take(60_000),
        Take(500),
        Take(500),
        Done(2),
        Done(2),
        Sent(7),
        Cancel(3),
    ];
    quorate::assert_unchanged("tests/queue", &Queue::default(), &commands);
}
