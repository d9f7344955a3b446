// Reloads your own keys together with a policy. The client implements `Reload`, and replaces its
// servers and its policy's settings together. If either is invalid, neither changes. The file is:
//
// { "servers": ["a.example", "b.example"], "policies": { "prices": {} } }
//
// It also needs mtaio's `serde` feature, and the `serde` and `serde_json` crates.

use std::{path::Path, sync::Arc, time::Duration};

use mtaio::policy::{Endpoints, Policy, UnlessPermanent};
use mtaio::settings::{Change, Reload, ServiceSettings, SettingsFile, WithRest};
use mtaio::{ConfigError, Runtime, error::FlattenErr, observable::Observable};

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct Own {
    servers: Vec<String>,
}

struct Client {
    policy: Policy<anyhow::Error>,
    servers: Endpoints<String>,
    parsed: Observable<Vec<String>>,
}

impl Reload for Client {
    fn prepare<'a>(
        &'a self,
        old: &ServiceSettings,
        new: &'a ServiceSettings,
        name: &str,
    ) -> Result<Change<'a>, ConfigError> {
        let change_policy = self.policy.prepare(old, new, name)?;
        // `own.current()` changes only after the components do, so get the list from the parser.
        let servers = self.parsed.get();
        // `replace` also fails if your `configure` does, and by then the policy has changed. So check
        // each server's values here.
        if servers.is_empty() {
            return Err(ConfigError::new("servers", "[]", "1 or more"));
        }

        // Runs only if every component has accepted the file.
        Ok(Box::new(move || {
            change_policy();
            self.servers.replace(servers).unwrap_or_else(|error| eprintln!("{error}"));
        }))
    }
}

fn client(rt: &impl Runtime, path: &Path) -> anyhow::Result<Arc<Client>> {
    let parsed = Observable::new(Vec::new());
    let latest = parsed.clone();
    let (file, own) = SettingsFile::open_with(path, move |text| {
        let new: WithRest<Own> = serde_json::from_str(text)?;
        latest.set(new.rest.servers.clone());
        anyhow::Ok(new)
    })?;

    let policy = Policy::builder(rt).settings(file.current().policy("prices")?, UnlessPermanent)?;
    let servers = Endpoints::in_order(own.current().servers.clone()).build(rt)?;
    let client = Arc::new(Client { policy: policy.build()?, servers, parsed });

    let period = Duration::from_secs(5);
    file.reload_every(rt, period, &[("prices", client.clone())], |error| eprintln!("{error}"))?
        .detach();
    Ok(client)
}

fn main() -> anyhow::Result<()> {
    mtaio_tokio::block_on(async |rt| {
        let client = client(&rt, Path::new("service.json"))?;
        let request = async |_server, _attempt| anyhow::Ok(()); // Your request.
        client.servers.run(&client.policy, request).await.flatten_err()
    })?
}
