//! Runs a whole test as one simulated process.
//!
//! The test starts its hosts on the loopback network, and holds the handles of all. So it can call
//! several hosts at once, and give each any config. Kills and power losses need a `Simulation`.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use quorate::simulation::simulate;

/// One step of virtual time. A loop of local calls has to sleep, or time stands still.
pub(crate) const TICK: Duration = Duration::from_millis(1);

pub(crate) fn run(test: impl AsyncFn() + Copy + 'static) {
    run_boxed(&move || Box::pin(async move { test().await }));
}

// Without a type parameter, this is compiled only once.
fn run_boxed(test: &dyn Fn() -> LocalBoxFuture<'static, ()>) {
    simulate([0], |world| {
        let test = Cell::new(Some(test()));
        let is_done = Rc::new(Cell::new(false));
        let place = Rc::clone(&is_done);
        world.client(async move |_| {
            test.take().expect("the process starts once").await;
            place.set(true);
            Ok(())
        });
        world.wait_until("its process has ended", || is_done.get());
    });
}
