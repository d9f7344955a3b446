//! A task without a name is named after the user's line that starts it.

use std::sync::{Arc, Mutex};

use mtaio::event::{Event, EventEmitter};
use mtaio::time::TimeoutGroup;
use mtaio::{Runtime, RuntimeExt, TaskExecutor, TaskName};
use mtaio_sim::Sim;
use mtaio_test::{Hooked, Hooks, LONG};

#[derive(Clone, Default)]
struct Names(Arc<Mutex<Vec<String>>>);

#[allow(clippy::unwrap_used, reason = "a test may fail")]
impl Names {
    fn add(&self, name: &TaskName) {
        self.0.lock().unwrap().push(name.to_string());
    }

    #[track_caller]
    fn assert_lines_of_this_file(&self, count: usize) {
        let mut names = self.0.lock().unwrap();
        names.dedup();
        assert!(names.iter().all(|name| name.starts_with(file!())), "{names:#?}");
        assert_eq!(names.len(), count, "{names:#?}");
    }
}

impl Hooks for Names {
    fn spawn_detached<F>(&self, rt: &impl Runtime, name: TaskName, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.add(&name);
        rt.spawn_detached(name, future);
    }
}

#[derive(Clone)]
struct Tick;

impl Event for Tick {
    const NAME: &'static str = "tick";
}

#[test]
fn tasks_are_named_after_their_callers() {
    Sim::run(0, async |rt| {
        let rt = Hooked { rt, hooks: Names::default() };
        let work = async |()| Ok::<_, ()>(());
        drop(rt.spawn_isolated(work(())));
        TimeoutGroup::new(&rt, LONG).unwrap().spawn(work(()));

        let emitter = EventEmitter::new();
        drop(emitter.emit_after(&rt, LONG, Tick));
        drop(emitter.emit_every(&rt, LONG, || Tick).unwrap());

        let executor = TaskExecutor::new(&rt);
        drop(executor.spawn(work(())));
        drop(executor.spawn_when_ready(work(())).await.unwrap());
        executor.run(work(())).await.unwrap().unwrap();
        executor.gather([work(())]).await.unwrap();
        executor.map([()], work).await.unwrap();

        rt.hooks.assert_lines_of_this_file(9);
    });
}

#[test]
fn blocking_functions_that_fail_are_named_after_their_callers() {
    Sim::run(0, async |rt| {
        let names = Names::default();
        let failed = names.clone();
        let executor = TaskExecutor::new(&rt).on_failure(move |name, _| failed.add(name));

        executor.run_blocking::<(), _>(|| panic!("first")).await.unwrap_err();
        executor.run_blocking::<(), _>(|| panic!("second")).await.unwrap_err();
        names.assert_lines_of_this_file(2);
    });
}
