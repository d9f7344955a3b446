//! A Redis or Valkey store for [`mtaio_jobs`], so that several instances can share jobs.
//!
//! To switch from a file store, change one line:
//!
//! ```
//! use mtaio::Runtime;
//! use mtaio_jobs::{Job, JobQueue};
//! use mtaio_redis::RedisNode;
//! use mtaio_redis::jobs::RedisJobs;
//!
//! async fn work<R: Runtime>(rt: &R, node: &RedisNode) -> Result<(), Box<dyn std::error::Error>> {
//!     let mails = JobQueue::<String>::builder("mails").build(rt, RedisJobs::new(node))?;
//!     mails.push(&"welcome, ada".to_owned()).key("ada").await?;
//!     mails.run(32, async |mail: Job<String>| send(&mail).await).await.into_result()?;
//!     Ok(())
//! }
//!
//! async fn send(mail: &str) -> std::io::Result<()> {
//!     println!("{mail}"); // Your client.
//!     Ok(())
//! }
//! ```
//!
//! [Job operations: Server settings] lists the required server settings.
//!
//! [Job operations: Server settings]: ../../mtaio/guide/jobs_operations/index.html#server-settings

mod attempts;
mod control;
mod lookup;
mod push;
mod queue;
mod reply;
mod script;
mod store;
mod wakeups;

pub use self::store::RedisJobs;
