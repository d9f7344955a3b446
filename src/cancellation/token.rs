use std::fmt;
use std::mem;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use mtaio_runtime::{Coop, Instant, Runtime, TaskName};
use pin_project_lite::pin_project;

use crate::sync::{Line, Shrink, Wakes, lock, poll_turn};

/// Signals cancellation to its clones, to its child tokens, and to the tasks waiting for it.
///
/// Cancellation is cooperative: code stops only where it checks the token, with
/// [`run_until_cancelled`](Self::run_until_cancelled) or with `token.cancelled().await` in a `select`.
///
/// To cancel a token on Ctrl-C or `SIGTERM`, use [`cancel_on`](Self::cancel_on).
///
/// # Examples
///
/// ```
/// use mtaio::{CancellationToken, RuntimeExt};
///
/// # mtaio_sim::Sim::run(0, |rt| async move {
/// let service = CancellationToken::new();
/// let connection = service.child();
///
/// let task = rt.spawn(async move {
///     connection.run_until_cancelled(std::future::pending::<()>()).await
/// });
/// service.cancel();
/// std::assert_matches!(task.await, Ok(None));
/// # });
/// ```
#[doc(alias = "graceful shutdown")]
#[derive(Clone)]
pub struct CancellationToken {
    owner: Arc<Owner>,
}

/// What the clones of a token share. Dropping it unlinks the node, which ends the reference cycles
/// with its neighbors, and moves its children to its parent. Memory use is therefore proportional
/// to the number of live tokens, however deep the tree has grown.
struct Owner(Arc<Node>);

struct Node {
    /// Set while the tree is locked, so that no child can be added concurrently.
    is_cancelled: AtomicBool,
    /// Whether the node belongs to a [`cancel_on`](CancellationToken::cancel_on) task. Such a trigger
    /// sits above the token that it cancels. It is itself cancelled when no token below it is left
    /// to cancel, which ends the task.
    is_trigger: bool,
    waiters: Mutex<Line>,
    /// Shared by the nodes that descend from one root token. Several `links` are only locked at a
    /// time while this is held, so they may be locked in any order.
    tree: Arc<Mutex<()>>,
    links: Mutex<Links>,
}

#[derive(Default)]
struct Links {
    parent: Option<Arc<Node>>,
    /// The node's position among its parent's children.
    index: usize,
    children: Vec<Arc<Node>>,
    /// When the work that watches the token will be cut off. It is never later than the parent's.
    deadline: Option<Instant>,
}

impl CancellationToken {
    /// Creates a token without a parent.
    pub fn new() -> Self {
        Self::in_tree(Arc::default(), false, false)
    }

    fn in_tree(tree: Arc<Mutex<()>>, is_cancelled: bool, is_trigger: bool) -> Self {
        let node = Node {
            is_cancelled: AtomicBool::new(is_cancelled),
            is_trigger,
            waiters: Mutex::new(Line::new()),
            tree,
            links: Mutex::default(),
        };
        Self { owner: Arc::new(Owner(Arc::new(node))) }
    }

    #[inline]
    fn node(&self) -> &Arc<Node> {
        &self.owner.0
    }

    /// Creates a child token, which is cancelled when this token is cancelled. The child can also
    /// be cancelled on its own.
    ///
    /// A child does not keep its ancestors in memory, so `token = token.child()` in a loop uses constant memory.
    ///
    /// # Examples
    ///
    /// ```
    /// use mtaio::CancellationToken;
    ///
    /// let server = CancellationToken::new();
    /// let upload = server.child();
    /// let download = server.child();
    ///
    /// upload.cancel();
    /// assert!(!server.is_cancelled() && !download.is_cancelled());
    /// server.cancel();
    /// assert!(download.is_cancelled());
    /// ```
    #[must_use]
    #[doc(alias = "child_token")]
    pub fn child(&self) -> Self {
        let node = self.node();
        // This can't race with `cancel`, which holds the tree's lock until it has marked all descendants.
        let _tree = lock(&node.tree);
        let child = Self::in_tree(Arc::clone(&node.tree), self.is_cancelled(), false);
        child.node().attach(Some(node));
        lock(&child.node().links).deadline = self.deadline();
        child
    }

    /// Cancels this token, its clones and its descendants. A second call does nothing.
    ///
    /// All of them are cancelled before the first waiter is woken.
    pub fn cancel(&self) {
        self.node().cancel(None);
    }

    /// Like [`cancel`](Self::cancel), and sets the [`deadline`](Self::deadline) of this token and
    /// its descendants, unless they have an earlier one.
    #[cfg(feature = "scope")]
    pub(crate) fn cancel_with_deadline(&self, deadline: Instant) {
        self.node().cancel(Some(deadline));
    }

    /// Returns the time by which the work that watches this token must have ended.
    ///
    /// A [scope](crate::ResourceScope::add_task) sets it when it cancels a task's token, and cuts the
    /// task off shortly after it. A plain [`cancel`](Self::cancel) or a supervisor sets none.
    /// A child has its parent's deadline, or an earlier one.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio::{ResourceScope, Runtime};
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let scope = ResourceScope::new(&rt);
    /// scope.add_task("uploads", async move |stop| {
    ///     stop.cancelled().await;
    ///     assert_eq!(stop.deadline(), Some(rt.now() + Duration::from_secs(9)));
    /// });
    /// scope.serve_until(async {}, Duration::from_secs(10)).await;
    /// scope.close().await
    /// # }).unwrap();
    /// ```
    pub fn deadline(&self) -> Option<Instant> {
        lock(&self.node().links).deadline
    }

    /// Cancels this token when `future` completes, for example on a shutdown signal.
    ///
    /// A background task polls the future, without the caller's deadline. The task ends early, and
    /// drops the future, once the token is cancelled in another way, or once the token, its clones
    /// and its descendants have all been dropped. It doesn't keep the runtime alive.
    ///
    /// If the future panics or the runtime shuts down, the token is cancelled too, so that nothing
    /// waits forever.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    /// use mtaio::{CancellationToken, RuntimeExt};
    ///
    /// # mtaio_sim::Sim::run(0, |rt| async move {
    /// let stop = CancellationToken::new();
    /// // In a service: `stop.cancel_on(&rt, mtaio_tokio::shutdown_signal()?)`.
    /// stop.cancel_on(&rt, rt.sleep(Duration::from_mins(1)));
    /// stop.cancelled().await;
    /// # });
    /// ```
    #[doc(alias = "ctrl_c")]
    #[doc(alias = "SIGTERM")]
    #[doc(alias = "cancel_after")]
    pub fn cancel_on<R: Runtime, F>(&self, rt: &R, future: F)
    where
        F: Future<Output = ()> + Send + 'static, // Handle an error inside an `async` block.
    {
        let trigger = self.add_trigger();
        let waiting = trigger.run_until_cancelled(future);

        // Created outside the task, so that it also cancels if the task is never polled.
        let guard = trigger.drop_guard();
        rt.spawn_detached(TaskName::from("cancel_on"), async move {
            let _guard = guard;
            waiting.await;
        });
    }

    /// Inserts a trigger between this token and its parent.
    fn add_trigger(&self) -> Self {
        let node = self.node();
        let _tree = lock(&node.tree);
        let trigger = Self::in_tree(Arc::clone(&node.tree), self.is_cancelled(), true);
        trigger.node().attach(node.detach().as_ref());
        node.attach(Some(trigger.node()));
        trigger
    }

    /// Returns whether the token is cancelled.
    #[inline]
    pub fn is_cancelled(&self) -> bool {
        self.node().is_cancelled.load(Ordering::Acquire)
    }

    /// Waits until the token is cancelled.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect on the token.
    pub fn cancelled(&self) -> Cancelled {
        Cancelled { token: self.clone(), place: None, coop: Coop::new() }
    }

    /// Runs `future` to completion, unless the token is cancelled first. In that case it returns `None` and doesn't
    /// poll the future again.
    ///
    /// # Cancel safety
    ///
    /// As cancel safe as `future`.
    pub fn run_until_cancelled<F: Future>(&self, future: F) -> RunUntilCancelled<F> {
        RunUntilCancelled { cancelled: self.cancelled(), future }
    }

    /// Returns a guard that cancels the token when it is dropped.
    pub const fn drop_guard(self) -> DropGuard {
        DropGuard { token: Some(self) }
    }
}

/// Like [`CancellationToken::cancel_on`], and gives `token` the deadline that `future` returns.
#[cfg(feature = "executor")]
pub fn cancel_on_with_deadline<F>(token: &CancellationToken, rt: &impl Runtime, future: F)
where
    F: Future<Output = Option<Instant>> + Send + 'static,
{
    let trigger = token.add_trigger();
    let guard = trigger.clone().drop_guard();
    rt.spawn_detached(TaskName::from("cancel_on"), async move {
        let _guard = guard;
        let deadline = trigger.run_until_cancelled(future).await.flatten();
        trigger.node().cancel(deadline);
    });
}

impl Node {
    fn cancel(self: &Arc<Self>, deadline: Option<Instant>) {
        let tree = lock(&self.tree);
        if deadline.is_none() && self.is_cancelled.load(Ordering::Acquire) {
            return;
        }

        let mut cancelled = vec![self.with_triggers()];
        let mut next = 0;
        while let Some(node) = cancelled.get(next).cloned() {
            // Whoever sees the cancellation must also see the deadline.
            let mut links = lock(&node.links);
            links.deadline = links.deadline.into_iter().chain(deadline).min();
            node.is_cancelled.store(true, Ordering::Release);
            cancelled.extend_from_slice(&links.children);
            next += 1;
        }
        drop(tree);

        let mut wakes = Wakes::default();
        cancelled.into_iter().for_each(|node| lock(&node.waiters).end(&mut wakes));
        wakes.wake();
    }

    /// Returns the root of the subtree that consists of this node and the triggers that serve only it.
    fn with_triggers(self: &Arc<Self>) -> Arc<Self> {
        let mut root = Arc::clone(self);
        loop {
            let parent = lock(&root.links).parent.clone();
            let Some(trigger) = parent.filter(|it| it.is_trigger_of(1)) else { return root };
            root = trigger;
        }
    }

    fn is_trigger_of(&self, children: usize) -> bool {
        self.is_trigger && lock(&self.links).children.len() == children
    }

    fn attach(self: &Arc<Self>, parent: Option<&Arc<Self>>) {
        let mut links = lock(&self.links);
        links.parent = parent.cloned();
        if let Some(parent) = parent {
            let siblings = &mut lock(&parent.links).children;
            links.index = siblings.len();
            siblings.push(Arc::clone(self));
        }
    }

    /// Removes the node from its parent's children, and returns the parent.
    fn detach(&self) -> Option<Arc<Self>> {
        let Links { parent, index, .. } = &mut *lock(&self.links);
        parent.take().inspect(|parent| {
            let siblings = &mut lock(&parent.links).children;
            siblings.swap_remove(*index);
            siblings.shrink_after_peak();
            if let Some(moved) = siblings.get(*index) {
                lock(&moved.links).index = *index;
            }
        })
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        let Self(node) = self;
        let tree = lock(&node.tree);
        let parent = node.detach();
        let children = mem::take(&mut lock(&node.links).children);
        children.iter().for_each(|child| child.attach(parent.as_ref()));

        let unused = parent.filter(|parent| parent.is_trigger_of(0));
        drop(tree);
        if let Some(trigger) = unused {
            trigger.cancel(None);
        }
    }
}

impl Default for CancellationToken {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for CancellationToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CancellationToken").field("is_cancelled", &self.is_cancelled()).finish()
    }
}

/// The future returned by [`CancellationToken::cancelled`].
#[derive(Debug)]
#[must_use = "futures do nothing unless polled"]
pub struct Cancelled {
    token: CancellationToken,
    /// This future's key in the token's wait list.
    place: Option<u64>,
    coop: Coop,
}

impl Future for Cancelled {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        ready!(self.coop.poll_proceed(cx));
        self.poll_now(cx)
    }
}

impl Cancelled {
    /// Polls without a cooperative yield.
    fn poll_now(&mut self, cx: &Context<'_>) -> Poll<()> {
        let Self { token, place, .. } = self;
        let is_cancelled = |_: &mut Line, _: &mut Option<u64>| token.is_cancelled().then_some(());
        poll_turn(&token.node().waiters, place, cx.waker(), |line| line, is_cancelled)
    }
}

impl Drop for Cancelled {
    fn drop(&mut self) {
        if let Some(place) = self.place {
            let waker = lock(&self.token.node().waiters).leave(place);
            drop(waker);
        }
    }
}

pin_project! {
    /// The future returned by [`CancellationToken::run_until_cancelled`].
    #[derive(Debug)]
    #[must_use = "futures do nothing unless polled"]
    pub struct RunUntilCancelled<F> {
        cancelled: Cancelled,
        #[pin]
        future: F,
    }
}

impl<F: Future> Future for RunUntilCancelled<F> {
    type Output = Option<F::Output>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        // Check for cancellation first, so that the future is never polled afterwards, even if this poll yields.
        if this.cancelled.poll_now(cx).is_ready() {
            return this.cancelled.coop.poll_proceed(cx).map(|()| None);
        }
        this.future.poll(cx).map(Some)
    }
}

/// Cancels a token when it is dropped. See [`CancellationToken::drop_guard`].
#[derive(Debug)]
#[must_use = "dropping the guard cancels the token"]
pub struct DropGuard {
    token: Option<CancellationToken>,
}

impl DropGuard {
    /// Returns the token without cancelling it.
    pub fn disarm(mut self) -> Option<CancellationToken> {
        self.token.take()
    }
}

impl Drop for DropGuard {
    fn drop(&mut self) {
        if let Some(token) = &self.token {
            token.cancel();
        }
    }
}
