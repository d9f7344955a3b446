//! Each call gets a clone of its callback, so a change to a capture would be lost.

use std::collections::HashSet;
use std::io;

use mtaio::policy::{Endpoints, Policy};
use mtaio_jobs::{Job, JobKind, JobsBuilder};

#[derive(serde::Serialize, serde::Deserialize)]
struct Mail {
    user: u64,
}

impl JobKind for Mail {
    const NAME: &str = "mail";
}

fn async_closure(jobs: JobsBuilder<()>) {
    let mut sent = HashSet::new();
    let _ = jobs.register(async move |job: Job<Mail>, ()| {
        sent.insert(job.user);
        Ok::<_, io::Error>(())
    });
}

fn async_block(jobs: JobsBuilder<()>) {
    let mut sent = HashSet::new();
    let _ = jobs.register(move |job: Job<Mail>, ()| async move {
        sent.insert(job.user);
        Ok::<_, io::Error>(())
    });
}

fn endpoints(hosts: &Endpoints<String>, policy: &Policy<io::Error>) {
    let mut tried = HashSet::new();
    let attempt = async move |host, _| Ok(tried.insert(host));
    let _ = hosts.run(policy, attempt);
}

fn main() {}
