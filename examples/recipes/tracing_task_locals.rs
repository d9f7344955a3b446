// Reads a task-local in a cache's loader.
//
// The cache calls your loader's closure in the caller's task. But a refresh polls the closure's
// future in the background, without task-locals. So an `async` body that reads a task-local can
// cache another tenant's value. Read the task-local outside that body, and set it again for the
// future. If your loader can take the tenant as an argument, pass it that way instead.

use mtaio::TtlCache;
use mtaio::error::FlattenErr;

tokio::task_local! {
    static TENANT: u32;
}

async fn plan(plans: &TtlCache<u32, String>) -> anyhow::Result<String> {
    let tenant = TENANT.get(); // Outside `load_plan`, which may run in the background.
    let load = move || TENANT.scope(tenant, load_plan());
    Ok(plans.get_or_refresh(&tenant, load).await.flatten_err()?)
}

async fn load_plan() -> anyhow::Result<String> {
    Ok(format!("the plan of {}", TENANT.get())) // Your query.
}
