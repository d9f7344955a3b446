use mtaio_jobs::{Job, JobKind, JobsBuilder};

#[derive(Clone)]
struct App;

#[derive(serde::Serialize, serde::Deserialize)]
struct Mail;

impl JobKind for Mail {
    const NAME: &str = "mail";
}

struct NoError;

async fn bare_payload(_: Mail, _: App) -> Result<(), std::io::Error> {
    Ok(())
}

async fn no_context(_: Job<Mail>) -> Result<(), std::io::Error> {
    Ok(())
}

async fn no_result(_: Job<Mail>, _: App) {}

async fn wrong_error(_: Job<Mail>, _: App) -> Result<(), NoError> {
    Ok(())
}

async fn no_kind(_: Job<u32>, _: App) -> Result<(), std::io::Error> {
    Ok(())
}

fn register(jobs: fn() -> JobsBuilder<App>) {
    let _ = jobs().register(bare_payload);
    let _ = jobs().register(no_context);
    let _ = jobs().register(no_result);
    let _ = jobs().register(wrong_error);
    let _ = jobs().register(no_kind);
}

fn main() {}
