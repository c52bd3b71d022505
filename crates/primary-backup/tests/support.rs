//! Primary-backup for the test kit.

use quorate_primary_backup::{Configured, Point, PrimaryBackup, Record};
use quorate_test_kit::{LogModel, Protocol};

pub struct OfPrimaryBackup;

impl Protocol for OfPrimaryBackup {
    type Log = PrimaryBackup;
    type Model = LogModel;

    fn apply(model: &mut LogModel, record: &Record) {
        let point = |point: &Point| (point.position, point.epoch);
        let members = |one: &Configured| (one.at, one.configuration.clone());
        match record {
            Record::Epoch(standing) => model.promise(standing.epoch, None),
            Record::Append { prev, runs } => {
                model.append(point(prev), runs.iter().map(|run| (run.epoch, &run.batch)));
            }
            Record::Compacted {
                standing,
                base,
                configured,
            } => {
                model.promise(standing.epoch, None);
                model.compact(point(base), configured.as_ref().map(members));
            }
            Record::Installed {
                standing,
                base,
                configured,
            } => {
                model.promise(standing.epoch, None);
                model.install(point(base), configured.as_ref().map(members));
            }
        }
    }
}
