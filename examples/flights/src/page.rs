//! The live page of the run, in a browser and in a file.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mtaio::monitor::{Monitor, Page, Profiler, Registry};
use mtaio::{ConfigError, Runtime};

use super::failure::Failure;

/// A run takes a second or less, so the page needs frequent samples.
const INTERVAL: Duration = Duration::from_millis(10);

/// Records a run for its page.
pub struct Recorder {
    pub page: Page,
    pub profiler: Profiler,
    monitor: Monitor,
}

impl Recorder {
    pub fn start<R: Runtime>(rt: &R, registry: &Registry) -> Result<Self, ConfigError> {
        let monitor =
            Monitor::builder(rt).registry(registry).interval(INTERVAL).keep(10_000, 1_000);
        let (monitor, profiler) = (monitor.build()?, Profiler::new(rt));
        let page = Page::new(rt, "flights", registry).monitor(&monitor).profiler(&profiler);
        monitor.start();
        Ok(Self { page, profiler, monitor })
    }

    /// Ends the recording, and returns the page.
    pub async fn finish(self) -> String {
        self.monitor.shutdown().await;
        self.page.html()
    }
}

/// The file for the page of the finished run.
pub struct PageFile {
    path: PathBuf,
    file: File,
}

impl PageFile {
    /// Checks that the file can be written, and keeps its content until the run is finished.
    pub fn open(path: &Path) -> Result<Self, Failure> {
        let path = path.to_owned();
        match OpenOptions::new().write(true).create(true).truncate(false).open(&path) {
            Ok(file) => Ok(Self { path, file }),
            Err(error) => Err(Failure::Unwritable { path, error }),
        }
    }

    pub fn write(mut self, page: &str) -> Result<(), Failure> {
        let written = self.file.set_len(0).and_then(|()| self.file.write_all(page.as_bytes()));
        written.map_err(|error| Failure::Unwritable { path: self.path, error })
    }
}
