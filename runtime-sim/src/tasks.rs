use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Waker;

use mtaio_runtime::TaskName;

use crate::Schedule;
use crate::choice::Choices;
use crate::process::Process;
use crate::schedule::Picker;
use crate::stall::{Held, StallState};
use crate::timers::Owner;
use crate::waker::TaskWaker;

/// The tasks that have not ended, and the queue of those that can run.
pub(crate) struct Tasks {
    slots: Vec<Slot>,
    /// Empty slots.
    free: Vec<usize>,
    /// The slots of runnable tasks, in the order in which they became runnable. Each slot is in it
    /// at most once, and its task is not being polled.
    ready: VecDeque<usize>,
    picker: Picker,
}

/// Identifies a task. The generation distinguishes tasks that used the same slot one after the
/// other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TaskId {
    pub(crate) index: usize,
    generation: u64,
}

#[derive(Default)]
struct Slot {
    generation: u64,
    task: Option<Task>,
}

struct Task {
    name: TaskName,
    /// Whether a [`CancelPlan`](crate::cancel::CancelPlan) applies to this task.
    cancellable: bool,
    /// The process that owns the task, if any.
    process: Option<Arc<Process>>,
    woken: bool,
    /// The serial number of the task's current waker.
    serial: u64,
    /// Whether an outdated waker was woken since the last poll.
    stale_wake: bool,
    /// The sequence number of the task's last poll, counted across all tasks.
    last_poll: u64,
    /// `None` while the task is being polled.
    at_rest: Option<(Arc<TaskWaker>, Work)>,
}

pub(crate) enum Work {
    /// The scenario's own future. The driver owns it, because it may borrow and need not be `Send`.
    Root,
    Detached(Pin<Box<dyn Future<Output = ()> + Send>>),
    /// A task that runs even while its process is stalled.
    Unstalled(Pin<Box<dyn Future<Output = ()> + Send>>),
}

/// A task that was removed from its slot, so that it can be polled and dropped outside the lock.
pub(crate) struct Running {
    pub(crate) id: TaskId,
    pub(crate) waker: Arc<TaskWaker>,
    pub(crate) work: Work,
}

impl Tasks {
    pub(crate) fn new(schedule: Schedule) -> Self {
        let picker = Picker::new(schedule);
        Self { slots: Vec::new(), free: Vec::new(), ready: VecDeque::new(), picker }
    }

    /// Adds a runnable task.
    pub(crate) fn insert(
        &mut self,
        name: TaskName,
        cancellable: bool,
        work: Work,
        process: Option<Arc<Process>>,
        waker: impl FnOnce(TaskId) -> Arc<TaskWaker>,
    ) {
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::default());
            self.slots.len() - 1
        });
        let slot = &mut self.slots[index];
        let waker = waker(TaskId { index, generation: slot.generation });
        slot.task = Some(Task {
            name,
            cancellable,
            process,
            woken: true,
            serial: 0,
            stale_wake: false,
            last_poll: 0,
            at_rest: Some((waker, work)),
        });
        self.ready.push_back(index);
    }

    /// Makes a task runnable. Returns false if the call had no effect: the task is runnable
    /// already, it has ended, or the waker is outdated. A task that is being polled is queued after
    /// that poll.
    pub(crate) fn wake(&mut self, id: TaskId, serial: u64) -> bool {
        let Some(task) = self.task_mut(id) else { return false };
        if serial != task.serial {
            task.stale_wake = true;
            return false;
        }
        if task.woken {
            return false;
        }
        task.woken = true;
        if task.at_rest.is_some() {
            self.ready.push_back(id.index);
        }
        true
    }

    pub(crate) fn any_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// The task that the FIFO schedule runs next.
    pub(crate) fn first_ready(&self) -> Option<TaskId> {
        self.ready.front().map(|&index| self.id(index))
    }

    /// Takes out a runnable task.
    pub(crate) fn take_ready(&mut self, choices: &mut Choices) -> Option<Running> {
        if self.ready.is_empty() {
            return None;
        }
        let Self { ready, picker, .. } = self;
        let pick = choices.pick(ready, |generator| picker.pick(ready, generator));
        // The other tasks keep their order, so that a deviation affects one task only.
        let index = self.ready.remove(pick);
        index.and_then(|index| self.take(self.id(index)))
    }

    /// Takes out a waiting task that was not woken.
    pub(crate) fn take_waiting(&mut self, id: TaskId) -> Option<Running> {
        self.task_mut(id).filter(|task| !task.woken)?;
        self.take(id)
    }

    fn take(&mut self, id: TaskId) -> Option<Running> {
        let task = self.task_mut(id)?;
        let (waker, work) = task.at_rest.take()?;
        task.woken = false;
        Some(Running { id, waker, work })
    }

    /// Returns a task that was taken out, unless its process is stalled. In that case the task is
    /// put back, and woken when the stall ends.
    #[cold]
    pub(crate) fn defer_poll(&mut self, running: Running) -> Option<Running> {
        let Some(stall) = self.stall_of(running.id, Some(&running.work)) else {
            return Some(running);
        };
        stall.keep(Held::Tasks, Arc::clone(&running.waker).into());

        // It was just taken out, so it hasn't been woken since.
        self.task_mut(running.id)?.at_rest = Some((running.waker, running.work));
        None
    }

    /// Returns a waker that the task `owner` has registered, unless its process is stalled. In that
    /// case the waker is called when the stall ends.
    pub(crate) fn defer_waker(&self, owner: &Owner, waker: Waker) -> Option<Waker> {
        let stall = owner.as_ref().and_then(|(id, _)| {
            let work = self.task(*id)?.at_rest.as_ref().map(|(_, work)| work);
            self.stall_of(*id, work)
        });
        let Some(stall) = stall else { return Some(waker) };
        stall.keep(Held::Tasks, waker);
        None
    }

    /// The stall that holds back a task, if any.
    fn stall_of(&self, id: TaskId, work: Option<&Work>) -> Option<&StallState> {
        let stall = &self.task(id)?.process.as_ref()?.stall;
        (stall.holds(Held::Tasks) && !matches!(work, Some(Work::Unstalled(_)))).then_some(stall)
    }

    /// Whether a stall holds back anything in any process. Each stall has a task.
    pub(crate) fn any_stalled(&self) -> bool {
        let mut processes =
            self.slots.iter().filter_map(|slot| slot.task.as_ref()?.process.as_ref());
        processes.any(|process| process.stall.is_active())
    }

    /// Records the start of a poll. If the task's waker was kept somewhere, the task gets a new one
    /// and the old one stops working, unless `keep_old_wakers` is set.
    ///
    /// `number` is `None` for a spurious or diagnostic poll, which doesn't count as progress.
    pub(crate) fn begin_poll(
        &mut self,
        running: &mut Running,
        number: Option<u64>,
        keep_old_wakers: bool,
    ) {
        let Some(task) = self.task_mut(running.id) else { return };
        task.last_poll = number.unwrap_or(task.last_poll);
        task.stale_wake = false;
        if !keep_old_wakers && Arc::strong_count(&running.waker) > 1 {
            task.serial += 1;
            running.waker = running.waker.next(task.serial);
        }
    }

    /// Puts back a task that has not ended.
    pub(crate) fn put_back(&mut self, Running { id, waker, work }: Running) {
        let Some(task) = self.task_mut(id) else { return };
        task.at_rest = Some((waker, work));
        if task.woken {
            self.ready.push_back(id.index);
            self.picker.yielded(id.index);
        }
    }

    /// Frees the slot of a task that was taken out and has ended.
    pub(crate) fn remove(&mut self, id: TaskId) -> Option<TaskName> {
        let slot = &mut self.slots[id.index];
        slot.generation += 1;
        self.free.push(id.index);
        self.picker.ended(id.index);
        slot.task.take().map(|task| task.name)
    }

    /// Whether any task belongs to a process.
    pub(crate) fn any_in_process(&self) -> bool {
        self.slots.iter().filter_map(|slot| slot.task.as_ref()).any(|task| task.process.is_some())
    }

    /// Whether the task's process has ended.
    pub(crate) fn has_crashed(&self, id: TaskId) -> bool {
        let process = self.task(id).and_then(|task| task.process.as_ref());
        process.is_some_and(|process| process.has_ended())
    }

    /// Ends a process, or all processes, and takes out their tasks, to be dropped outside the lock.
    /// The task that is being polled stays.
    pub(crate) fn end_processes(
        &mut self,
        only: Option<&Arc<Process>>,
    ) -> Vec<(TaskName, impl Sized + use<>)> {
        let mut ended = Vec::new();
        for id in self.ids_where(|task| task.process.is_some()) {
            let Some(task) = self.task_mut(id) else { continue };
            let Some(process) = &task.process else { continue };
            if only.is_some_and(|only| !Arc::ptr_eq(only, process)) {
                continue;
            }
            process.end();
            if let Some(work) = task.at_rest.take()
                && let Some(name) = self.remove(id)
            {
                ended.push((name, work));
            }
        }
        let Self { ready, slots, .. } = self;
        ready.retain(|&index| slots[index].task.is_some());
        ended
    }

    pub(crate) fn name(&self, id: TaskId) -> Option<TaskName> {
        self.task(id).map(|task| task.name.clone())
    }

    pub(crate) fn is_cancellable(&self, id: TaskId) -> bool {
        self.task(id).is_some_and(|task| task.cancellable)
    }

    pub(crate) fn had_stale_wake(&self, id: TaskId) -> bool {
        self.task(id).is_some_and(|task| task.stale_wake)
    }

    pub(crate) fn names(&self) -> Vec<TaskName> {
        self.slots.iter().filter_map(|slot| Some(slot.task.as_ref()?.name.clone())).collect()
    }

    /// The number of waiting tasks. Called between two polls.
    pub(crate) fn waiting(&self) -> usize {
        self.slots.len() - self.free.len() - self.ready.len()
    }

    /// The waiting tasks that have not been polled after poll number `poll`.
    pub(crate) fn waiting_since(&self, poll: u64) -> Vec<TaskId> {
        let waits = |task: &Task| !task.woken && task.at_rest.is_some() && task.last_poll <= poll;
        self.ids_where(waits)
    }

    /// The tasks that were polled after poll number `poll`.
    pub(crate) fn polled_after(&self, poll: u64) -> Vec<TaskId> {
        self.ids_where(|task| task.last_poll > poll)
    }

    /// The remaining tasks, to be dropped outside the lock.
    pub(crate) fn into_works(self) -> impl Iterator<Item = (TaskName, impl Sized)> {
        self.slots.into_iter().filter_map(|slot| slot.task).map(|task| (task.name, task.at_rest))
    }

    fn ids_where(&self, holds: impl Fn(&Task) -> bool) -> Vec<TaskId> {
        let holds = |index: &usize| self.slots[*index].task.as_ref().is_some_and(&holds);
        (0..self.slots.len()).filter(holds).map(|index| self.id(index)).collect()
    }

    fn id(&self, index: usize) -> TaskId {
        TaskId { index, generation: self.slots[index].generation }
    }

    fn task(&self, id: TaskId) -> Option<&Task> {
        let slot = self.slots.get(id.index)?;
        slot.task.as_ref().filter(|_| slot.generation == id.generation)
    }

    fn task_mut(&mut self, id: TaskId) -> Option<&mut Task> {
        let slot = self.slots.get_mut(id.index)?;
        slot.task.as_mut().filter(|_| slot.generation == id.generation)
    }
}
