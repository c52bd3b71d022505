//! Fails after an edit of a tenant that needs a new version.

use super::tenant::{Command, Tenant};

#[test]
fn recorded_commands_keep_their_results() {
    let to = "globex".to_owned();
    // A job's id is the log index of its `Put`, and the first command has the index 2.
    let commands = [
        Command::Grant(5),
        Command::Put("first".to_owned()),
        Command::Put("second".to_owned()),
        Command::Take { seconds: 30 },
        Command::Expire(3),
        Command::Done(3),
        Command::Cancel(4),
        Command::Transfer { to, credits: 2 },
        Command::Receive(2),
    ];
    quorate_objects::assert_unchanged::<Tenant>("tests/tenant", &commands);
}
