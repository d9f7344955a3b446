//! `Postcard` returns the value that was stored, or rejects it.

use std::collections::BTreeMap;
use std::fmt::{self, Debug};

use mtaio::cache::{Codec, Postcard};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};

use crate::cache::codec::sent;

#[track_caller]
fn returns<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T) {
    assert_eq!(sent(&Postcard, &value), Ok(value));
}

#[track_caller]
fn refuses<T: Serialize + DeserializeOwned + Debug>(value: T, step: &str, names: &str) {
    let error = sent(&Postcard, &value).expect_err("the round trip should fail");
    assert!(error.starts_with(step) && error.contains(names), "{error}");
    assert!(error.contains("`mtaio::cache::Json`"), "{error}");
}

#[derive(Serialize, Deserialize, Debug, PartialEq, Clone, Default)]
struct Person {
    #[serde(skip_serializing_if = "Option::is_none", default)]
    nickname: Option<u8>,
    age: u8,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    tags: Vec<u8>,
}

#[derive(Serialize, Deserialize, Debug, PartialEq)]
enum Event {
    Joined {
        #[serde(skip_serializing_if = "Option::is_none")]
        by: Option<u8>,
        at: u8,
    },
    Left(Person),
}

#[test]
fn a_value_with_all_fields_round_trips() {
    let person = Person { nickname: Some(1), age: 36, tags: vec![7] };
    returns(person.clone());
    returns(vec![Event::Joined { by: Some(1), at: 2 }, Event::Left(person)]);
}

#[test]
fn a_skipped_field_is_refused_wherever_it_is() {
    let whole = || Person { nickname: Some(1), age: 36, tags: vec![7] };
    let nameless = || Person { nickname: None, ..whole() };
    let by_name = "`nickname` (`skip_serializing_if`)";
    refuses(nameless(), "encode", by_name);
    refuses(Person { tags: vec![], ..whole() }, "encode", "`tags`");
    refuses(vec![whole(), nameless()], "encode", by_name);
    refuses([(1, (whole(), Some(nameless())))], "encode", by_name);
    refuses(BTreeMap::from([(1, Box::new(nameless()))]), "encode", by_name);
    refuses(Event::Left(nameless()), "encode", by_name);
    refuses(Event::Joined { by: None, at: 0 }, "encode", "`by`");

    #[derive(Serialize, Deserialize, Debug)]
    struct Newtype(Person);
    #[derive(Serialize, Deserialize, Debug)]
    struct Pair(u8, Person);
    #[derive(Serialize, Deserialize, Debug)]
    enum Wrapped {
        Two(u8, Person),
        Named { person: Person },
    }
    refuses(Newtype(nameless()), "encode", by_name);
    refuses(Pair(1, nameless()), "encode", by_name);
    refuses(Wrapped::Two(1, nameless()), "encode", by_name);
    refuses(Wrapped::Named { person: nameless() }, "encode", by_name);
}

#[test]
fn attributes_that_need_stored_names_or_types_are_refused() {
    #[derive(Serialize, Deserialize, Debug)]
    #[serde(tag = "kind")]
    enum Tagged {
        Age { age: u8 },
    }
    #[derive(Serialize, Deserialize, Debug)]
    #[serde(tag = "kind", content = "value")]
    enum Adjacent {
        Age(u8),
    }
    #[derive(Serialize, Deserialize, Debug)]
    #[serde(untagged)]
    enum Untagged {
        Age { age: u8 },
    }
    #[derive(Serialize, Deserialize, Debug)]
    struct Flat {
        id: u8,
        #[serde(flatten)]
        rest: BTreeMap<String, u8>,
    }
    refuses(Tagged::Age { age: 36 }, "decode", "`tag`");
    refuses(Adjacent::Age(36), "decode", "`tag`");
    refuses(Untagged::Age { age: 36 }, "decode", "`untagged`");
    refuses(serde_json::json!({ "age": 36 }), "decode", "`serde_json::Value`");
    refuses(Flat { id: 1, rest: BTreeMap::new() }, "encode", "`flatten`");
}

/// Checks the table in the documentation of `Postcard`.
#[test]
fn attributes_that_work() {
    #[derive(Serialize, Deserialize, Debug, PartialEq, Clone)]
    #[serde(rename_all = "camelCase", deny_unknown_fields)]
    struct Renamed {
        #[serde(alias = "old", alias = "older")]
        first_name: String,
        #[serde(skip)]
        cached: u8,
        #[serde(default, rename = "n")]
        number: u8,
    }
    #[derive(Serialize, Deserialize, Debug, PartialEq, Clone, Copy)]
    #[serde(from = "u8", into = "u8")]
    struct Converted(u8);
    impl From<u8> for Converted {
        fn from(number: u8) -> Self {
            Self(number)
        }
    }
    impl From<Converted> for u8 {
        fn from(converted: Converted) -> Self {
            converted.0
        }
    }
    #[derive(Serialize, Deserialize, Debug, PartialEq)]
    enum State {
        #[serde(alias = "fresh")]
        New,
        Used,
        #[serde(skip)]
        _Unknown,
    }
    let renamed = Renamed { first_name: "Ada".into(), cached: 0, number: 7 };
    returns(vec![renamed.clone(), renamed]);
    returns([Converted(1), Converted(2)]);
    returns([State::New, State::Used, State::New]);
}

#[test]
fn values_of_all_kinds_round_trip() {
    returns((true, 'ß', "text".to_owned(), (), [1_i8, -1], Some(Some(1_u8)), Some(None::<u8>)));
    returns((i64::MIN, u64::MAX, i128::MIN, u128::MAX, f32::MIN_POSITIVE, f64::INFINITY));
    returns(BTreeMap::from([((1_u8, 'a'), vec![Ok::<u8, String>(1), Err("no".into())])]));
    assert!(sent(&Postcard, &f64::NAN).unwrap().is_nan());
    let address = std::net::IpAddr::from([127, 0, 0, 1]);
    returns((address, std::time::Duration::MAX));
}

#[test]
fn text_that_fails_halfway_is_rejected() {
    #[derive(Deserialize, Debug)]
    struct Date(String);

    impl Serialize for Date {
        fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
            to.collect_str(&fmt::from_fn(|f| f.write_str(&self.0).and(Err(fmt::Error))))
        }
    }

    let error = sent(&Postcard, &Date("2027-01".into())).unwrap_err();
    assert!(error.contains("`Display`"), "{error}");
}

#[test]
fn the_format_matches_the_postcard_crate() {
    let person = Person { nickname: Some(1), age: 36, tags: vec![7, 8] };
    let value = (300_u16, -2_i32, "ada".to_owned(), Some(1.5_f32), vec![Event::Left(person)]);
    let mut bytes = Vec::new();
    Postcard.encode(&value, &mut bytes).unwrap();
    assert_eq!(bytes, b"\xac\x02\x03\x03ada\x01\0\0\xc0\x3f\x01\x01\x01\x01\x24\x02\x07\x08");
}
