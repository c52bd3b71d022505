//! Our checker of histories against that of `stateright`.
//!
//! The test is not in `quorate-sim`, because every build of its examples would compile that crate.

use quorate_core::Rng;
use quorate_sim::linearizability::{Model, Operation, Outcome, Verdict, check};
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Read,
    /// Sets a value that no other action sets.
    Write(u64),
    /// Adds one. A history has additions or writes.
    Add,
}

/// A number. Each action returns its value afterwards.
#[derive(Clone, Copy, Debug)]
struct Cell(u64);

impl SequentialSpec for Cell {
    type Op = Action;
    type Ret = u64;

    fn invoke(&mut self, action: &Action) -> u64 {
        match action {
            Action::Read => {}
            Action::Write(value) => self.0 = *value,
            Action::Add => self.0 += 1,
        }
        self.0
    }
}

/// It gives all hints, so that each shortcut of the search is compared.
impl Model for Cell {
    type State = u64;
    type Input = Action;
    type Output = u64;

    fn initial(&self) -> u64 {
        self.0
    }

    fn step(&self, state: &u64, action: &Action, output: Option<&u64>) -> Option<u64> {
        let next = Self(*state).invoke(action);
        output.is_none_or(|it| *it == next).then_some(next)
    }

    fn mark(&self, action: &Action) -> Option<u64> {
        match action {
            Action::Write(value) => Some(*value),
            Action::Read | Action::Add => None,
        }
    }

    fn shows(&self, action: &Action, output: &u64) -> Vec<u64> {
        self.needs(action, output).into_iter().collect()
    }

    fn top(&self, state: &u64) -> Option<u64> {
        Some(*state)
    }

    fn needs(&self, action: &Action, output: &u64) -> Option<u64> {
        match action {
            Action::Read => Some(*output),
            Action::Write(_) => None,
            Action::Add => output.checked_sub(1),
        }
    }

    fn interchangeable(&self, one: &Action, other: &Action) -> bool {
        one == other
    }
}

/// Returns a linearizable history, in which every second seed then changes one output.
fn draw(seed: u64) -> Vec<Operation<Action, u64>> {
    let (mut rng, mut cell) = (Rng::new(seed), Cell(0));
    let (adds, reach) = (rng.one_in(2), 1 + rng.below(8));
    let mut history = Vec::new();
    for number in 1..=4 + rng.below(6) {
        let change = if adds {
            Action::Add
        } else {
            Action::Write(number)
        };
        let input = if rng.one_in(2) { change } else { Action::Read };
        let (effect, is_unknown) = (8 + 2 * number, rng.one_in(5));
        let happens = !is_unknown || rng.one_in(2);
        let output = if happens { cell.invoke(&input) } else { 0 };
        let (called, at) = (effect - rng.below(reach), effect + rng.below(reach));
        let outcome = if is_unknown {
            Outcome::Unknown
        } else {
            Outcome::Returned { at, output }
        };
        history.push(Operation {
            input,
            called,
            outcome,
        });
    }
    let victim = rng.below(history.len() as u64) as usize;
    if let (1, Outcome::Returned { output, .. }) = (seed % 2, &mut history[victim].outcome) {
        *output = rng.below(cell.0 + 2);
    }
    history
}

fn is_linearizable_for_stateright(history: &[Operation<Action, u64>]) -> Result<bool, String> {
    // At equal times, calls come first: such operations count as concurrent.
    let mut events = Vec::new();
    for (thread, operation) in history.iter().enumerate() {
        events.push((operation.called, None, thread));
        if let Outcome::Returned { at, output } = operation.outcome {
            events.push((at, Some(output), thread));
        }
    }
    events.sort_unstable();
    let mut tester = LinearizabilityTester::new(Cell(0));
    for (_, output, thread) in events {
        match output {
            None => tester.on_invoke(thread, history[thread].input)?,
            Some(output) => tester.on_return(thread, output)?,
        };
    }
    Ok(tester.is_consistent())
}

#[test]
fn an_independent_checker_gives_the_same_verdicts() -> Result<(), String> {
    let mut bad = 0;
    for seed in 0..2_000 {
        let history = draw(seed);
        let (ours, theirs) = (
            check(&Cell(0), &history),
            is_linearizable_for_stateright(&history)?,
        );
        assert_ne!(ours, Verdict::Undecided, "seed {seed}");
        assert_eq!(
            ours == Verdict::Linearizable,
            theirs,
            "seed {seed}: {history:?}"
        );
        bad += u32::from(!theirs);
    }
    assert!((400..1_000).contains(&bad), "{bad} are not linearizable");
    Ok(())
}
