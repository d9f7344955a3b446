//! The CPU time of servers, and folders for their data.

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::Outcome;

/// Returns the CPU time of a process and its children, both running and ended. See `man proc_pid_stat`.
pub fn cpu_seconds_with_children(pid: u32) -> Outcome<f64> {
    const TICKS_PER_SECOND: f64 = 100.0;
    let (pid, mut ticks) = (pid.to_string(), 0.0);
    for entry in fs::read_dir("/proc")? {
        let entry = entry?;
        let Ok(stat) = fs::read_to_string(entry.path().join("stat")) else { continue };
        let Some((_name, fields)) = stat.rsplit_once(") ") else { continue };
        let fields: Vec<&str> = fields.split(' ').collect();
        // The parent's id; then the user and system times of the process and of its ended children.
        let (Some(parent), Some(times)) = (fields.get(1), fields.get(11..15)) else { continue };
        if entry.file_name() == *pid || *parent == pid {
            ticks += times.iter().map(|time| time.parse::<f64>()).sum::<Result<f64, _>>()?;
        }
    }
    Ok(ticks / TICKS_PER_SECOND)
}

/// A folder in the temporary directory. Dropping it deletes the folder.
pub struct TempFolder(pub PathBuf);

impl TempFolder {
    pub fn new() -> Outcome<Self> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let path =
            std::env::temp_dir().join(format!("mtaio-bench-{}-{number}", std::process::id()));
        fs::create_dir(&path)?;
        Ok(Self(path))
    }
}

impl Drop for TempFolder {
    fn drop(&mut self) {
        let _left_behind = fs::remove_dir_all(&self.0);
    }
}
