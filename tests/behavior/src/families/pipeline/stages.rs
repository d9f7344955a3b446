//! Stages that call the service.

use std::future::pending;
use std::time::Duration;

use mtaio::RuntimeExt;
use mtaio::pipeline::{Emit, Stage, Transform};

use crate::service::Fault;
use crate::world::{World, ms};

/// Makes one call per item. Its setup and its close can be slow, or fail.
#[derive(Clone)]
pub(super) struct Step {
    w: World,
    name: &'static str,
    time: Option<Duration>,
}

impl Step {
    pub(super) fn new(w: &World, name: &'static str) -> Self {
        Self { w: w.clone(), name, time: None }
    }

    /// Makes each call take nearly this time, unless it hangs. None fails.
    pub(super) fn taking(self, time: Duration) -> Self {
        Self { time: Some(time), ..self }
    }

    async fn call(&self, id: u64) -> Result<u64, Fault> {
        let Self { w, name, .. } = self;
        let Some(time) = self.time else { return w.call(name, id).await };

        let hangs = w.choose("hangs", "none none none first first second") == *name;
        if hangs && w.draw((name, "hang", id)) % 8 == 0 {
            pending::<()>().await;
        }
        w.sleep(w.nearly(time, (name, id))).await;
        w.log("finish", format_args!("{name} {id}"));
        Ok(id)
    }

    async fn hook(&self, hook: &str) -> Result<(), Fault> {
        let Self { w, name, .. } = self;
        w.log(hook, name);
        if self.time.is_some() {
            return Ok(());
        }

        match w.choose(&format!("{name}_{hook}"), "quick quick quick quick quick slow slow fails") {
            "slow" => w.sleep(w.about(ms(200), (name, hook))).await,
            "fails" => return Err(Fault::Outage),
            _ => {}
        }
        Ok(())
    }
}

impl Stage<u64> for Step {
    type Out = u64;
    type Err = Fault;

    async fn process(&self, item: u64) -> Result<u64, Fault> {
        self.call(item).await
    }

    async fn setup(&self) -> Result<(), Fault> {
        self.hook("setup").await
    }

    async fn close(&self) -> Result<(), Fault> {
        self.hook("close").await
    }

    fn name(&self) -> &str {
        self.name
    }
}

/// Makes one call per batch, and returns its first item.
pub(super) struct Bulk(pub(super) Step);

impl Stage<Vec<u64>> for Bulk {
    type Out = u64;
    type Err = Fault;

    async fn process(&self, items: Vec<u64>) -> Result<u64, Fault> {
        let Step { w, name, .. } = &self.0;
        w.log("batch", format_args!("{name} {items:?}"));

        let output = self.0.call(items[0]).await?;
        items.iter().for_each(|_| w.deliver(name));
        Ok(output)
    }

    fn name(&self) -> &str {
        self.0.name
    }
}

/// Holds every other item back until the next one has arrived.
#[derive(Clone)]
pub(super) struct Pairs {
    step: Step,
    held: Option<u64>,
}

impl Pairs {
    pub(super) const fn new(step: Step) -> Self {
        Self { step, held: None }
    }
}

impl Transform<u64> for Pairs {
    type Out = u64;
    type Err = Fault;

    async fn push(&mut self, item: u64, out: &mut Emit<u64>) -> Result<(), Fault> {
        let item = self.step.process(item).await?;
        match self.held.take() {
            Some(held) => out.extend([held, item]),
            None => {
                self.held = Some(item);
                out.hold();
            }
        }
        Ok(())
    }

    async fn finish(&mut self, out: &mut Emit<u64>) -> Result<(), Fault> {
        out.extend(self.held.take());
        Ok(())
    }
}
