//! Calls work in the destructor of a user's thread-local, where a panic aborts the process.

#![allow(clippy::unwrap_used, reason = "these are tests")]

use std::cell::Cell;
use std::panic::catch_unwind;
use std::sync::mpsc::{Sender, channel};
use std::{fs, io, thread};

use mtaio::__private::delay_shutdown;
use mtaio::keyed::PerKey;
use mtaio::limit::ConcurrencyLimiter;
use mtaio::settings::SettingsFile;
use mtaio::supervisor::Supervisor;
use mtaio::{CancellationToken, Runtime, RuntimeExt};
use mtaio_sim::Sim;
use mtaio_test::{LONG, TempDir, ms};

struct AtExit(fn(), Sender<bool>);

impl Drop for AtExit {
    fn drop(&mut self) {
        self.1.send(catch_unwind(self.0).is_ok()).unwrap();
    }
}

fn works_at_thread_exit(calls: fn()) {
    // Platforms run destructors in different orders, so ours are created between these two.
    thread_local! {
        static BEFORE: Cell<Option<AtExit>> = const { Cell::new(None) };
        static AFTER: Cell<Option<AtExit>> = const { Cell::new(None) };
    }

    let (sender, results) = channel();
    let thread = thread::spawn(move || {
        BEFORE.set(Some(AtExit(calls, sender.clone())));
        calls();
        AFTER.set(Some(AtExit(calls, sender)));
    });
    thread.join().unwrap();
    assert_eq!(Vec::from_iter(results), [true, true], "neither destructor should panic");
}

#[test]
fn per_key_evicts_idle_keys() {
    works_at_thread_exit(|| {
        Sim::run(0, async |rt| {
            let limiters = PerKey::<u32, _>::builder(&rt).idle_after(ms(100));
            let limiters = limiters.build(|rt, _| ConcurrencyLimiter::new(rt, 1)).unwrap();
            drop(limiters.get(&1).unwrap());

            for _ in 0..500 {
                rt.sleep(ms(10)).await;
                drop(limiters.get(&2).unwrap());
            }
            assert_eq!(limiters.len(), 1);
        });
    });
}

#[test]
fn a_supervisor_waits_for_cleanup() {
    works_at_thread_exit(|| {
        Sim::run(0, async |rt| {
            let supervisor = Supervisor::new(&rt, &CancellationToken::new());
            supervisor.try_spawn_until_ok("task", async || {
                delay_shutdown(&CancellationToken::new());
                io::Result::Ok(())
            });
            rt.sleep(ms(1)).await;

            let start = rt.now();
            supervisor.shutdown(LONG).await.unwrap();
            assert_eq!(rt.now() - start, ms(2_000));
        });
    });
}

#[test]
fn a_settings_file_is_read() {
    works_at_thread_exit(|| {
        let folder = TempDir::new();
        let path = folder.join("settings.json");
        fs::write(&path, r#"{ "concurrency_limits": { "a": { "limit": 1 } } }"#).unwrap();

        let file = SettingsFile::open(path, |text| serde_json::from_str(text)).unwrap();
        assert_eq!(file.current().concurrency_limits.len(), 1);
    });
}
