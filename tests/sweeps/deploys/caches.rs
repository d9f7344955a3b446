//! The rows about shared caches. Each request reads all prices, and then changes one.

use std::io;
use std::rc::Rc;
use std::sync::{Arc, Mutex};

use anyhow::Result;
use mtaio::cache::{DistributedCache, LayeredCache, MemoryNode};
use mtaio::error::FlattenErr;
use mtaio_sim::net::Host;

use super::app::{Format, Value};
use super::fleet::{Fleet, Release, STAGES, Stage, Sweep, service};
use super::journal::{Fault, Outcome};
use crate::support::MINUTE;

const PRODUCTS: u64 = 6;

/// A release of the shop.
#[derive(Clone, Copy)]
struct Shop {
    namespace: &'static str,
    schema: u32,
    /// Whether its values have the field for a discount.
    has_discounts: bool,
    /// Another schema, in which it removes keys too.
    other_schema: Option<u32>,
    /// Each is followed by the product's number.
    tags: &'static [&'static str],
    /// The tag with which it invalidates a product, instead of removing its key.
    invalidates: Option<&'static str>,
}

const OLD: Shop = Shop {
    namespace: "prices",
    schema: 1,
    has_discounts: true,
    other_schema: None,
    tags: &[],
    invalidates: None,
};

/// The cache node and the database, which all instances share.
#[derive(Clone)]
struct Backend {
    node: MemoryNode,
    database: Arc<Mutex<[u64; PRODUCTS as usize]>>,
}

impl Backend {
    fn new(fleet: &Fleet) -> Result<Self> {
        Ok(Self { node: MemoryNode::new(&fleet.sim, 1 << 20)?, database: Arc::default() })
    }

    fn row(&self, product: u64) -> Value {
        Some(self.database.lock().unwrap()[product as usize])
    }
}

impl Shop {
    fn cache(self, host: &Host, backend: &Backend) -> Result<LayeredCache<u64, Value>> {
        let node = backend.node.client();
        let changes = node.invalidations(10_000)?;
        let format =
            if self.has_discounts { Format::with_field() } else { Format::without_field() };
        let shared = DistributedCache::<u64, Value>::builder()
            .node("cache-1", node)
            .namespace(self.namespace)
            .schema(self.schema)
            .codec(format)
            .default_ttl(60 * MINUTE)
            .tags_of_key(move |key| {
                Vec::from_iter(self.tags.iter().map(|tag| format!("{tag}{key}")))
            })
            .build(host)?;
        Ok(LayeredCache::builder(&shared).invalidations(changes).build()?)
    }

    fn release(self, backend: &Backend) -> Release {
        let backend = backend.clone();
        Rc::new(move |process| {
            let cache = self.cache(&process.host, &backend)?;
            let other = |schema| Self { schema, ..self }.cache(&process.host, &backend);
            let other = self.other_schema.map(other).transpose()?;

            let backend = backend.clone();
            let process = process.clone();
            Ok(service(async move |request| {
                let mut page = "current page";
                for product in 0..PRODUCTS {
                    let row = backend.row(product).filter(|_| self.has_discounts);
                    let load = move || std::future::ready(io::Result::Ok(Some(row)));
                    match cache.get_or_load(&product, load).await.flatten_err()?.flatten() {
                        None if self.has_discounts => page = "page without a discount",
                        cached if self.has_discounts && cached != row => page = "outdated page",
                        _ => {}
                    }
                }
                process.expect(request, "current page");
                process.perform(request, page).await;

                let product = request % PRODUCTS;
                backend.database.lock().unwrap()[product as usize] += 1;
                match self.invalidates {
                    Some(tag) => cache.invalidate_tag(&format!("{tag}{product}")).await?,
                    None => drop(cache.remove(&product).await?),
                }
                if let Some(other) = &other {
                    other.remove(&product).await?;
                }
                Ok(())
            }))
        })
    }

    async fn clear(self, fleet: &Fleet, backend: &Backend) -> Result<()> {
        Ok(self.cache(&fleet.net.host("operator"), backend)?.clear().await?)
    }
}

fn deploy(shops: &[Shop]) -> Outcome {
    Sweep::in_memory().run(async |fleet| {
        let backend = Backend::new(fleet)?;
        fleet.deploy(&Vec::from_iter(shops.iter().map(|shop| shop.release(&backend)))).await
    })
}

/// Looks only at the requests between the stages, and clears the cache after some stages.
fn after_each_stage(old: Shop, new: Shop, clears_after: &[Stage]) -> Outcome {
    Sweep::in_memory().run(async |fleet| {
        let backend = Backend::new(fleet)?;
        let releases = [old.release(&backend), new.release(&backend)];
        fleet.start(&releases[0]).await?;

        for stage in STAGES {
            let meanwhile = fleet.go_through(stage, &releases[0], &releases[1]).await?;
            fleet.journal.ignore(&meanwhile);
            if clears_after.contains(&stage) {
                let running = if stage == Stage::Deploy { new } else { old };
                running.clear(fleet, &backend).await?;
            }
            fleet.serve(PRODUCTS).await?;
        }
        Ok(())
    })
}

#[test]
fn a_new_field_is_read_as_its_default_unless_the_schema_is_raised() {
    let old = Shop { has_discounts: false, ..OLD };
    deploy(&[old, OLD]).assert_has(Fault::Unexpected, "page without a discount");

    let raised = Shop { schema: 2, ..OLD };
    after_each_stage(old, raised, &STAGES).assert_safe();
}

#[test]
fn a_new_schema_needs_clear_after_the_deploy_and_after_its_rollback() {
    let new = Shop { schema: 2, ..OLD };
    after_each_stage(OLD, new, &STAGES).assert_safe();

    for clears_after in [&[Stage::Deploy][..], &[Stage::Canary, Stage::Rollback]] {
        after_each_stage(OLD, new, clears_after).assert_has(Fault::Unexpected, "outdated page");
    }
}

#[test]
fn two_schemas_serve_no_outdated_value_if_both_releases_remove_from_both() {
    let prepared = Shop { other_schema: Some(2), ..OLD };
    let new = Shop { schema: 2, other_schema: Some(1), ..OLD };
    let cleaned_up = Shop { other_schema: None, ..new };
    deploy(&[OLD, prepared, new, cleaned_up]).assert_safe();

    deploy(&[OLD, new]).assert_has(Fault::Unexpected, "outdated page");
    deploy(&[OLD, prepared, cleaned_up]).assert_has(Fault::Unexpected, "outdated page");
}

/// Rolls out `tags`, and then a release that invalidates the new tag. Finally, it invalidates a
/// product that has been cached from the start.
fn change_tags(old: Shop, tags: &'static [&'static str], clears: bool) -> Outcome {
    let tagging = Shop { tags, ..old };
    let invalidating = Shop { invalidates: Some("product-"), ..tagging };
    Sweep::in_memory().run(async |fleet| {
        let backend = Backend::new(fleet)?;
        fleet.start(&old.release(&backend)).await?;
        let operator = fleet.net.host("operator");
        let rare = PRODUCTS; // No request reads or changes this product.
        old.cache(&operator, &backend)?.insert(&rare, &Some(1)).await?;

        fleet.roll_out(&tagging.release(&backend)).await?;
        if clears {
            tagging.clear(fleet, &backend).await?;
        }
        fleet.roll_out(&invalidating.release(&backend)).await?;

        let cache = invalidating.cache(&operator, &backend)?;
        cache.invalidate_tag(&format!("product-{rare}")).await?;
        if cache.get(&rare).await?.is_some() {
            fleet.journal.expect(rare, "invalidation"); // It has not happened, so it is lost.
        }
        Ok(())
    })
}

#[test]
fn a_new_tag_needs_clear_between_two_deploys() {
    change_tags(OLD, &["product-"], true).assert_safe();
    change_tags(OLD, &["product-"], false).assert_has(Fault::Lost, "invalidation");

    let in_one_deploy = Shop { tags: &["product-"], invalidates: Some("product-"), ..OLD };
    deploy(&[OLD, in_one_deploy]).assert_has(Fault::Unexpected, "outdated page");
}

#[test]
fn a_changed_tag_must_stay_beside_the_new_one() {
    let old = Shop { tags: &["item-"], invalidates: Some("item-"), ..OLD };

    change_tags(old, &["item-", "product-"], true).assert_safe();
    change_tags(old, &["product-"], true).assert_has(Fault::Unexpected, "outdated page");
}

#[test]
fn another_namespace_serves_removed_values() {
    deploy(&[OLD, OLD]).assert_safe();
    deploy(&[OLD, Shop { namespace: "shop", ..OLD }])
        .assert_has(Fault::Unexpected, "outdated page");
}
