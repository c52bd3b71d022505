//! Raft for the test kit.

use quorate_core::{Configuration, Position};
use quorate_raft::{Configured, Point, Raft, Record};
use quorate_test_kit::{self as kit, LogModel, Protocol};

pub struct OfRaft;

impl Protocol for OfRaft {
    type Log = Raft;
    type Model = LogModel;

    fn apply(model: &mut LogModel, record: &Record) {
        match record {
            Record::Vote { term, voted_for } => model.promise(term.epoch(), *voted_for),
            Record::Append { prev, runs } => {
                let runs = runs.iter().map(|run| (run.term.epoch(), &run.batch));
                model.append(point(*prev), runs);
            }
            Record::Compacted {
                term,
                voted_for,
                base,
                configured,
            } => {
                model.promise(term.epoch(), *voted_for);
                model.compact(point(*base), configured.clone().map(members));
            }
            Record::Installed {
                term,
                voted_for,
                base,
                configured,
            } => {
                model.promise(term.epoch(), *voted_for);
                model.install(point(*base), configured.clone().map(members));
            }
        }
    }
}

fn point(point: Point) -> kit::Point {
    (point.position, point.term.epoch())
}

pub fn members(configured: Configured) -> (Position, Configuration) {
    (configured.at, *configured.configuration)
}
