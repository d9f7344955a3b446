// Gives each tenant a policy from its own section of the settings file. A tenant without a section
// gets the settings of `policies.others`. The parser rejects a file without that section, because a
// new tenant's policy couldn't be built, and its calls would fail.
//
// It also needs mtaio's `serde` feature and the `serde_json` crate.

use mtaio::keyed::PerKey;
use mtaio::policy::{Policy, PolicySettings, UnlessPermanent};
use mtaio::settings::{ServiceSettings, SettingsFile};
use mtaio::{ConfigError, Runtime};

/// Call it with `tenants.get("ada")?.run(..)`.
type Tenants = PerKey<String, Policy<anyhow::Error>>;

/// Pass it to `SettingsFile::open`.
fn parse(text: &str) -> anyhow::Result<ServiceSettings> {
    let settings: ServiceSettings = serde_json::from_str(text)?;
    settings.policy("others")?;
    Ok(settings)
}

fn section(
    settings: &ServiceSettings,
    tenant: Option<&String>,
) -> Result<PolicySettings, ConfigError> {
    let own = tenant.and_then(|tenant| settings.policies.get(tenant));
    own.map_or_else(|| settings.policy("others"), Ok).cloned()
}

fn tenants(rt: &impl Runtime, file: SettingsFile) -> Result<Tenants, ConfigError> {
    PerKey::builder(rt).build(move |rt, tenant| {
        Policy::builder(rt).settings(&section(&file.current(), tenant)?, UnlessPermanent)?.build()
    })
}

/// Call it every few seconds, in `rt.unblock`.
fn reload(tenants: &Tenants, file: &SettingsFile) -> anyhow::Result<()> {
    if file.reload(&[])? {
        for policy in tenants.all_parts() {
            policy.apply(&section(&file.current(), policy.key())?)?;
        }
    }
    Ok(())
}
