//! Callers that wait for, or are rejected by, a limit on their rate.

use futures_util::future::join_all;
use mtaio::limit::{KeyedRateLimiter, Rate, RateLimiter, Window, WindowLimiter};
use mtaio::time::Deadline;
use mtaio::{Instant, Runtime, RuntimeExt};

use crate::world::{Error, World, ms};

pub(crate) async fn run(w: World) -> Result<(), Error> {
    let limiters = Limiters::new(&w)?;
    let gap = w.number("gap_ms", "100 10");
    join_all((0..40).map(async |id: u64| {
        w.sleep(w.about(ms(gap), id) + ms(gap * id)).await;
        w.outcome("admitted", id, &call(&w, &limiters, id).await);
    }))
    .await;

    w.fields("plain", &limiters.plain.stats());
    w.fields("keyed", &limiters.keyed.stats());
    w.fields("window", &limiters.window.stats());
    Ok(())
}

async fn call(w: &World, limiters: &Limiters, id: u64) -> Result<(), Error> {
    let key = w.pick(("key", id)) % w.number::<u64>("keys", "2 30");
    let weight = 1 + w.pick(("weight", id)) as u32 % w.number::<u32>("weights", "1 2");
    if id == 10 && w.flag("pause") {
        limiters.pause_until(key, w.now() + ms(700));
    }

    let acquire = limiters.acquire(w, key, weight);
    match w.choose("caller", "waits deadline leaves") {
        "waits" => acquire.await,
        "deadline" => Deadline::after(w, ms(900)).run(w, acquire).await.map_err(|_| "cut off")?,
        _ => w.give_up_after(ms(900), acquire).await.ok_or("left")?,
    }
}

/// A program uses one of these.
struct Limiters {
    plain: RateLimiter,
    keyed: KeyedRateLimiter<u64>,
    window: WindowLimiter,
}

impl Limiters {
    fn new(w: &World) -> Result<Self, Error> {
        let period = ms(w.number("period", "1000 20000"));
        let rate = Rate::new(5, period)?;
        let burst = w.number("burst", "2 5");

        let mut plain = RateLimiter::new(w, rate, burst)?;
        let mut keyed =
            KeyedRateLimiter::<u64>::new(w, rate, burst)?.max_keys(w.number("max_keys", "1000 4"));
        let mut window = match w.choose("window", "fixed sliding") {
            "fixed" => WindowLimiter::new(w, Window::Fixed(period), 5)?,
            _ => WindowLimiter::new(w, Window::Sliding(period), 5)?,
        };

        if let Some(limit) = w.time("max_wait", "none 450 2500") {
            plain = plain.max_wait(limit)?;
            keyed = keyed.max_wait(limit)?;
            window = window.max_wait(limit)?;
        }
        Ok(Self { plain, keyed, window })
    }

    fn pause_until(&self, key: u64, until: Instant) {
        self.plain.pause_until(until);
        self.keyed.pause_until(&key, until);
        self.window.pause_until(until);
    }

    async fn acquire(&self, w: &World, key: u64, weight: u32) -> Result<(), Error> {
        let limiter = w.choose("limiter", "plain keyed window");
        if w.flag("try") && w.flag("reserve") {
            let reservation = match limiter {
                "plain" => self.plain.try_reserve(weight)?,
                "keyed" => self.keyed.try_reserve(&key, weight)?,
                _ => self.window.try_reserve(weight)?,
            };
            reservation.settle(w.number("cost", "1 0 3"));
            return Ok(());
        }

        match (limiter, w.flag("try")) {
            ("plain", true) => self.plain.try_acquire_many(weight)?,
            ("plain", false) => self.plain.acquire_many(weight).await?,
            ("keyed", true) => self.keyed.try_acquire_many(&key, weight)?,
            ("keyed", false) => self.keyed.acquire_many(&key, weight).await?,
            (_, true) => drop(self.window.try_acquire_many(weight)?),
            (_, false) => drop(self.window.acquire_many(weight).await?),
        }
        Ok(())
    }
}
