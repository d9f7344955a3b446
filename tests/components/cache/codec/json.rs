//! `Json` returns the value that was stored, or rejects it.

use std::collections::BTreeMap;
use std::fmt::Debug;

use mtaio::cache::{Codec, Json};
use mtaio_test::Rng;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::cache::codec::sent;

#[track_caller]
fn returns<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T) {
    assert_eq!(sent(&Json, &value), Ok(value));
}

#[track_caller]
fn refuses<T: Serialize + DeserializeOwned + Debug>(value: T, names: &str) {
    let error = sent(&Json, &value).expect_err("the round trip should fail");
    assert!(error.starts_with("encode: ") && error.contains(names), "{error}");
}

#[derive(Serialize, Deserialize, Debug, PartialEq)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum Shape {
    Point,
    Circle { radius: f64 },
    Text(Text),
    Group { shapes: Vec<Self> },
}

#[derive(Serialize, Deserialize, Debug, PartialEq, Default)]
struct Text {
    text: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    size: Option<u8>,
    #[serde(skip_serializing, default)]
    width: u8,
    #[serde(flatten)]
    style: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize, Debug, PartialEq)]
#[serde(untagged)]
enum Id {
    Number(u32),
    Name(String),
}

#[test]
fn attributes_of_all_kinds_work() {
    let plain = Text { text: "hi".into(), ..Text::default() };
    let bold =
        Text { size: Some(7), style: [("weight".into(), "bold".into())].into(), ..Text::default() };
    let shapes =
        vec![Shape::Point, Shape::Circle { radius: 0.1 }, Shape::Text(plain), Shape::Text(bold)];
    returns(Shape::Group { shapes });
    returns([Id::Number(7), Id::Name("seven".into())]);

    #[derive(Serialize, Deserialize, Debug, PartialEq)]
    #[serde(tag = "t", content = "c")]
    enum Adjacent {
        Nothing,
        One(u8),
        Two(u8, Id),
    }
    returns([Adjacent::Nothing, Adjacent::One(1), Adjacent::Two(2, Id::Name("three".into()))]);

    #[derive(Serialize, Deserialize, Debug, PartialEq)]
    enum Skipping {
        First,
        #[serde(skip)]
        _Second,
        Third,
    }
    returns([Skipping::First, Skipping::Third]);
    returns(serde_json::json!({ "a": [1, null, { "b": -0.5 }] }));
}

#[test]
fn a_type_may_gain_and_lose_fields() {
    #[derive(Serialize, Deserialize)]
    struct Old {
        name: String,
        gone: u8,
    }
    #[derive(Serialize, Deserialize, Debug, PartialEq)]
    struct New {
        #[serde(default)]
        age: u8,
        name: String,
    }
    let mut bytes = Vec::new();
    Json.encode(&Old { name: "ada".into(), gone: 1 }, &mut bytes).unwrap();
    let new: New = Json.decode(&bytes).expect("a missing field should get its default");
    assert_eq!(new, New { age: 0, name: "ada".into() });
}

/// `serde_json` writes all of these as `null`.
#[test]
fn values_that_would_not_round_trip_are_rejected() {
    #[derive(Serialize, Deserialize, Debug)]
    struct Unit;
    #[derive(Serialize, Deserialize, Debug)]
    struct Wrapped(Option<u8>);

    refuses(f64::NAN, "NaN");
    refuses(vec![Some(f32::INFINITY)], "inf");
    refuses(
        BTreeMap::from([("a", 1.0), ("b", f64::NEG_INFINITY)]).into_values().collect::<Vec<_>>(),
        "-inf",
    );
    refuses(Some(None::<u8>), "`Some(None)`");
    refuses([(1, Some(()))], "`Some(())`");
    refuses(Some(Unit), "`None`");
    refuses(Some(Wrapped(None)), "`None`");
    returns((Some(vec![None::<u8>, Some(1)]), None::<Option<u8>>, Some((None::<u8>, ()))));
}

#[test]
fn keys_of_maps() {
    #[derive(Serialize, Deserialize, Debug, PartialEq, Eq, PartialOrd, Ord)]
    enum Day {
        Monday,
    }
    returns(BTreeMap::from([("a\"b".to_owned(), 1)]));
    returns(BTreeMap::from([(i128::MIN, 1), (7, 2)]));
    returns((
        BTreeMap::from([(true, 1)]),
        BTreeMap::from([('a', 1)]),
        BTreeMap::from([(Day::Monday, 1)]),
    ));
    refuses(BTreeMap::from([((1, 2), 3)]), "key must be a string");
    refuses(BTreeMap::from([(vec![1], 3)]), "key must be a string");
}

#[test]
fn numbers_round_trip_exactly() {
    returns((u64::MAX, i64::MIN, u128::MAX, i128::MIN, -0.0_f64, f64::MAX, f32::MIN_POSITIVE));
    let mut rng = Rng::new(7);
    for _ in 0..20_000 {
        let bits = rng.next_u64();
        let (double, single) = (f64::from_bits(bits), f32::from_bits((bits >> 32) as u32));
        for value in [(double, 0.0), (0.0, single)] {
            if value.0.is_finite() && value.1.is_finite() {
                returns(value);
            }
        }
    }
}

#[test]
fn invalid_bytes_are_an_error() {
    let mut bytes = Vec::new();
    Json.encode(&[Id::Number(7), Id::Name("seven".into())], &mut bytes).unwrap();
    for end in 0..bytes.len() {
        assert!(Codec::<[Id; 2]>::decode(&Json, &bytes[..end]).is_err());
    }
    bytes.push(b'1');
    assert!(Codec::<[Id; 2]>::decode(&Json, &bytes).is_err(), "trailing bytes should be rejected");
    let deep = "[".repeat(1_000_000);
    assert!(Codec::<serde_json::Value>::decode(&Json, deep.as_bytes()).is_err());
}
