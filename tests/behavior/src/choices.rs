//! Turns a seed into choices and random numbers.
//!
//! Each is a hash of the seed and a key, so that adding or forcing one doesn't affect the others.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::hash::{Hash, Hasher};
use std::num::ParseIntError;
use std::str::FromStr;
use std::time::Duration;

use parking_lot::Mutex;

use crate::world::{World, ms};

pub(crate) struct Choices {
    pub(crate) seed: u64,
    /// Changes times and faults, but no choice or operation.
    luck: u64,
    /// An empty value forces the plainest word.
    forced: BTreeMap<String, String>,
    /// The choices that the program has made, except for plain ones.
    made: Mutex<BTreeMap<String, &'static str>>,
}

impl Choices {
    pub(crate) fn new(seed: u64, forced: &[&str]) -> Result<Self, ParseIntError> {
        let forced: BTreeMap<_, _> = forced
            .iter()
            .map(|word| word.split_once('=').unwrap_or((word, "")))
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        let luck = forced.get("luck").map_or(Ok(0), |luck| luck.parse())?;

        Ok(Self { seed, luck, forced, made: Mutex::default() })
    }
}

impl Display for Choices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.made.lock().iter().try_for_each(|(name, word)| write!(f, "{name}={word} "))
    }
}

impl World {
    /// Picks one of the words. Repeat a word to make it more likely.
    ///
    /// The first must be the plainest, because `compare` shrinks programs towards it.
    pub(crate) fn choose(&self, name: &str, words: &'static str) -> &'static str {
        let choices = self.choices();
        let words = Vec::from_iter(words.split(' '));
        let word = match choices.forced.get(name).map(String::as_str) {
            None => words[(hash((choices.seed, name)) % words.len() as u64) as usize],
            Some("") => words[0],
            Some(forced) => match words.iter().find(|word| **word == forced) {
                Some(word) => word,
                None => panic!("`{name}` is `{forced}`, expected one of {words:?}"),
            },
        };

        if word != words[0] {
            choices.made.lock().insert(name.to_owned(), word);
        }
        word
    }

    /// A choice that is true in a third of the programs.
    pub(crate) fn flag(&self, name: &str) -> bool {
        self.choose(name, "no no yes") == "yes"
    }

    pub(crate) fn number<T: FromStr>(&self, name: &str, words: &'static str) -> T {
        parse(name, self.choose(name, words))
    }

    /// Picks a number, or `none`.
    pub(crate) fn optional<T: FromStr>(&self, name: &str, words: &'static str) -> Option<T> {
        let word = self.choose(name, words);
        (word != "none").then(|| parse(name, word))
    }

    /// Picks a number of milliseconds, or `none`.
    pub(crate) fn time(&self, name: &str, words: &'static str) -> Option<Duration> {
        self.optional(name, words).map(ms)
    }

    /// Returns random bits for an operation or its key. They are the same with any luck.
    pub(crate) fn pick(&self, key: impl Hash) -> u64 {
        hash((self.choices().seed, 0_u64, key))
    }

    /// Returns random bits for a time or a fault.
    pub(crate) fn draw(&self, key: impl Hash) -> u64 {
        hash((self.choices().seed, self.choices().luck, key))
    }

    /// Returns half to one and a half times the mean.
    ///
    /// Such times rarely tie, and a tie would let the schedule decide what happens first.
    pub(crate) fn about(&self, mean: Duration, key: impl Hash) -> Duration {
        mean.mul_f64(0.5 + (self.draw(key) % 1_000_000) as f64 / 1e6)
    }

    /// Like `about`, but within 5 % of the mean.
    pub(crate) fn nearly(&self, mean: Duration, key: impl Hash) -> Duration {
        mean * 9 / 10 + self.about(mean / 10, key)
    }
}

fn parse<T: FromStr>(name: &str, word: &str) -> T {
    word.parse().unwrap_or_else(|_| panic!("`{name}` is `{word}`, expected a number"))
}

fn hash(key: impl Hash) -> u64 {
    let mut hasher = SplitMix(0);
    key.hash(&mut hasher);
    hasher.finish()
}

/// Applies SplitMix64's step to each word. Declarations name seeds, so this can't be the standard
/// hasher, whose algorithm may change with the compiler.
struct SplitMix(u64);

impl Hasher for SplitMix {
    fn write_u64(&mut self, word: u64) {
        let mut bits = (self.0 ^ word).wrapping_add(0x9e37_79b9_7f4a_7c15);
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        self.0 = bits ^ (bits >> 31);
    }

    fn write(&mut self, mut bytes: &[u8]) {
        while let [byte, rest @ ..] = bytes {
            self.write_u64(*byte as u64);
            bytes = rest;
        }
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
