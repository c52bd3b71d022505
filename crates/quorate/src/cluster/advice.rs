//! The library's words for next steps.

use quorate_placement::{Step, Wording};

/// Advice that names the calls of a program without a console.
#[derive(Debug)]
pub(super) struct Calls;

impl Wording for Calls {
    fn step(&self, step: &Step) -> Option<String> {
        let plain = step.plain_words();
        Some(match step {
            Step::Init => format!("{plain} with `Cluster::init`"),
            Step::RestoreAll => format!(
                "{plain} with `Cluster::restore_all`. To begin without them, call \
                 `Cluster::init_new`"
            ),
            Step::Verify => {
                format!("{plain}, and `Archive::verify` names the moments that are left")
            }
            Step::DeclareSlow(kind) => format!("set `MAY_BE_SLOW` in the machine {kind:?}"),
            Step::Retry(_) => "call `Cluster::retry_log` if the command is not to blame".to_owned(),
            Step::SkipFailing { .. } => format!(
                "call `Cluster::skip_command`, which shows this command, and can restore the log \
                 without it. Or {plain}"
            ),
            Step::SkipHanging { hosts, .. } => format!(
                "{plain}. Otherwise call `Cluster::skip_command`, which \
                 shows it, and can restore the log without it. Or correct the state machine, and \
                 kill and restart {hosts} with it, never two at once"
            ),
            Step::Rescue { loss, .. } => format!(
                "{plain}, rescue the log: stop host {best}, save the log there with \
                 `Cluster::backup_stopped`, start host {best}, and call `restore_replacing`. That \
                 discards the writes that only the lost copies had",
                best = loss.best
            ),
            Step::RescueAll(_) => format!(
                "{plain}, rescue the logs into a new cluster: stop all hosts, save them with \
                 `Archive::save_stopped`, start hosts on new directories, and call `restore_all`"
            ),
            Step::SetArchive(hosts) => format!("set `ClusterConfig::archive` on {hosts}"),
            Step::ConfirmBuild { present, .. } => format!(
                "{plain}. Or accept that old writes may have other results, with \
                 `accept_build({present:?})`"
            ),
            _ => return None,
        })
    }
}
