//! Hit ratios of caches for recorded accesses.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use flate2::read::GzDecoder;
use mtaio::cache::{TtlCache, TtlCacheBuilder};
use mtaio_bench::measure::print_header;
use mtaio_tokio::Tokio;

use crate::harness::Outcome;

/// The cache sizes to use without a table, as fractions of the number of distinct keys.
const PARTS: [usize; 4] = [100, 20, 10, 4];

/// The targets in points: for the mean and the largest gap to the best, and for the largest
/// difference between two runs of a row.
const MAX_MEAN_GAP: f64 = 0.8;
const MAX_GAP: f64 = 4.0;
const MAX_SPREAD: f64 = 2.0;

/// How many times each row is run with our cache. Each run has its own random hash seed, which determines the
/// samples that the cache adapts to.
const RUNS: usize = 10;

/// Prints a table for the traces in `folder`: each key is requested, and inserted if it is missing. Returns
/// whether the targets are met.
pub(crate) fn print_hit_ratios(folder: &Path) -> Outcome<bool> {
    let mut files = fs::read_dir(folder)
        .map_err(|error| format!("can't read `{}`: {error}", folder.display()))?
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<Result<Vec<_>, _>>()?;
    files.retain(|file| file.to_string_lossy().ends_with(".u32.gz"));
    files.sort();
    if files.is_empty() {
        return Err(format!("`{}` has no file named *.u32.gz", folder.display()).into());
    }
    let known = known_ratios(&fs::read_to_string(folder.join("README.md")).unwrap_or_default());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let rt = Tokio::new(runtime.handle().clone())?;
    print!("| trace | entries | mtaio | spread | quick_cache | moka | best | distance to it |");
    println!(" with weights | their spread |\n|{}", " --- |".repeat(10));
    let mut weighed = Vec::new();
    let mut gaps = Vec::new();
    let mut spreads = Vec::new();
    for file in files {
        let keys = read(&file)?;
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let name = name.trim_end_matches(".u32.gz");
        let different = keys.iter().max().map_or(0, |last| *last as usize + 1);
        let mut sizes = PARTS.map(|part| (different / part).max(100)).to_vec();
        sizes.dedup();
        let sizes = sizes.into_iter().map(|size| (size, None)).collect();
        for (capacity, best) in known.get(name).cloned().unwrap_or(sizes) {
            let quick = quick_cache::sync::Cache::new(capacity);
            let moka = moka::sync::Cache::new(capacity as u64);
            let quick = ratio(&keys, |key| quick.get(&key).is_some(), |key| quick.insert(key, ()));
            let moka = ratio(&keys, |key| moka.get(&key).is_some(), |key| moka.insert(key, ()));
            let Runs { mean: ours, lowest, spread } =
                runs(&rt, &keys, || TtlCache::builder(capacity).ttl_jitter(0.1))?;
            let by_weight = || {
                TtlCache::builder(capacity * MEAN_WEIGHT)
                    .ttl_jitter(0.1)
                    .weigher(|key, ()| weight(*key))
            };
            let with_weights = runs(&rt, &keys, by_weight)?;
            let distance = best.map(|best: f64| best - ours);
            let shown = |points: Option<f64>| points.map_or(String::new(), |it| format!("{it:.1}"));
            println!(
                "| {name} | {capacity} | {ours:.1} | {spread:.1} | {quick:.1} | {moka:.1} | {} | {} | {:.1} | {:.1} |",
                shown(best),
                shown(distance),
                with_weights.mean,
                with_weights.spread
            );
            weighed.push((with_weights.mean - ours, with_weights.spread));
            gaps.extend(best.map(|best| [ours, quick, moka, lowest].map(|ratio| best - ratio)));
            spreads.push(spread);
        }
    }
    let spread = spreads.into_iter().fold(0.0, f64::max);
    let mut is_met = spread <= MAX_SPREAD;
    println!();
    print_header(&["measure", "mtaio", "quick_cache", "moka"]);
    if !gaps.is_empty() {
        let column = |at: usize| gaps.iter().map(move |row: &[f64; 4]| row[at]);
        let [mean, quick, moka] = [0, 1, 2].map(|at| column(at).sum::<f64>() / gaps.len() as f64);
        println!("| mean gap to the best known policy | {mean:.2} | {quick:.2} | {moka:.2} |");
        let [worst, quick, moka] = [3, 1, 2].map(|at| column(at).fold(f64::MIN, f64::max));
        println!("| largest gap | {worst:.1} | {quick:.1} | {moka:.1} |");
        is_met &= mean <= MAX_MEAN_GAP && worst <= MAX_GAP;
    }
    println!("| largest spread between runs | {spread:.1} | | |");
    let gain = weighed.iter().map(|(gain, _)| gain).sum::<f64>() / weighed.len() as f64;
    let unsteady = weighed.iter().filter(|(_, spread)| *spread > MAX_SPREAD).count();
    println!("| mean gain with entry weights | {gain:.2} | | |");
    println!("| combinations with weights whose spread is above {MAX_SPREAD} | {unsteady} | | |");
    Ok(is_met)
}

/// The hit ratios of [`RUNS`] caches, in percent.
struct Runs {
    mean: f64,
    lowest: f64,
    spread: f64,
}

fn runs(rt: &Tokio, keys: &[u32], builder: impl Fn() -> TtlCacheBuilder<u32, ()>) -> Outcome<Runs> {
    let mut runs = Vec::with_capacity(RUNS);
    for _ in 0..RUNS {
        let ours = builder().default_ttl(None).build(rt)?;
        runs.push(ratio(keys, |key| ours.get(&key).is_some(), |key| ours.insert(key, ())));
    }
    let mean = runs.iter().sum::<f64>() / RUNS as f64;
    let lowest = runs.iter().copied().fold(f64::MAX, f64::min);
    Ok(Runs { mean, lowest, spread: runs.into_iter().fold(f64::MIN, f64::max) - lowest })
}

/// Traces have no sizes, so each key gets one of the powers of two from 512 to 65,536 by its hash.
const fn weight(key: u32) -> u32 {
    512 << ((key as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 61)
}

const MEAN_WEIGHT: usize = 512 * 255 / 8;

/// The sizes of each trace with known hit ratios, from a table in Markdown with the columns `trace`,
/// `entries` and `best`.
fn known_ratios(text: &str) -> BTreeMap<String, Vec<(usize, Option<f64>)>> {
    let mut rows = text.lines().map(|line| line.split('|').map(str::trim).collect::<Vec<_>>());
    let place = |row: &[&str], name| row.iter().position(|cell| *cell == name);
    let header = rows.find_map(|row| {
        Some([place(&row, "trace")?, place(&row, "entries")?, place(&row, "best")?])
    });
    let mut known = BTreeMap::<_, Vec<_>>::new();
    for row in rows {
        let ratio = |column: usize| row.get(column)?.parse().ok();
        if let Some([trace, entries, best]) = header
            && let Some(trace) = row.get(trace)
            && let Some(entries) = row.get(entries).and_then(|cell| cell.parse().ok())
            && let Some(best) = ratio(best)
        {
            known.entry((*trace).to_owned()).or_default().push((entries, Some(best)));
        }
    }
    known
}

/// Little-endian `u32` keys, compressed by gzip.
fn read(file: &Path) -> Outcome<Vec<u32>> {
    let mut bytes = Vec::new();
    GzDecoder::new(File::open(file)?)
        .read_to_end(&mut bytes)
        .map_err(|error| format!("can't read `{}`: {error}", file.display()))?;
    let (keys, rest) = bytes.as_chunks::<4>();
    if !rest.is_empty() {
        return Err(format!("`{}` ends within a key of 4 bytes", file.display()).into());
    }
    Ok(keys.iter().map(|key| u32::from_le_bytes(*key)).collect())
}

/// The hit ratio, in percent.
fn ratio(keys: &[u32], has: impl Fn(u32) -> bool, insert: impl Fn(u32)) -> f64 {
    let hits = keys.iter().filter(|key| {
        let hit = has(**key);
        if !hit {
            insert(**key);
        }
        hit
    });
    hits.count() as f64 * 100.0 / keys.len().max(1) as f64
}
