//! Protocol tests, including comparisons with the redis-rs parser.

#[cfg(feature = "_tests")]
use redis::Value;

use super::*;

const LARGEST: usize = 1_000;
const MOST: usize = 1 << 20;

/// All frames of `bytes`, which arrive in pieces of at most `piece` bytes.
fn decoded(bytes: &[u8], piece: usize) -> Result<Vec<Frame>, Garbage> {
    decoded_by(&mut Decoder::new(LARGEST, MOST), bytes, piece)
}

fn decoded_by(decoder: &mut Decoder, bytes: &[u8], piece: usize) -> Result<Vec<Frame>, Garbage> {
    let mut frames = Vec::new();
    for mut input in bytes.chunks(piece) {
        while let Some(frame) = decoder.decode(&mut input)? {
            frames.push(frame);
        }
        assert!(input.is_empty(), "all input should be consumed");
    }
    Ok(frames)
}

fn bulk(text: &str) -> Frame {
    Frame::Bulk(text.into())
}

#[test]
fn each_kind_in_pieces_of_any_size() {
    let bytes = b"+OK\r\n+PONG\r\n-ERR no\r\n:-7\r\n$0\r\n\r\n$5\r\na\r\nbc\r\n$-1\r\n*-1\r\n_\r\n,1.5\r\n#t\r\n\
        (123\r\n=6\r\ntxt:ab\r\n!5\r\nERR x\r\n*0\r\n*2\r\n*1\r\n:1\r\n~2\r\n+OK\r\n_\r\n\
        |1\r\n+a\r\n:1\r\n%1\r\n$1\r\nk\r\n|1\r\n+x\r\n*1\r\n:3\r\n$1\r\nv\r\n>2\r\n+invalidate\r\n*1\r\n$1\r\nk\r\n";
    let nested = Frame::Array(vec![
        Frame::Array(vec![Frame::Integer(1)]),
        Frame::Array(vec![Frame::Ok, Frame::Null]),
    ]);
    let all = vec![
        Frame::Ok,
        Frame::Line("PONG".into()),
        Frame::Error("ERR no".into()),
        Frame::Integer(-7),
        bulk(""),
        bulk("a\r\nbc"),
        Frame::Null,
        Frame::Null,
        Frame::Null,
        Frame::Line("1.5".into()),
        Frame::Line("t".into()),
        Frame::Line("123".into()),
        bulk("ab"),
        Frame::Error("ERR x".into()),
        Frame::Array(vec![]),
        nested,
        Frame::Map(vec![bulk("k"), bulk("v")]),
        Frame::Push(vec![Frame::Line("invalidate".into()), Frame::Array(vec![bulk("k")])]),
    ];
    for piece in 1..=bytes.len() {
        assert_eq!(decoded(bytes, piece).as_ref(), Ok(&all), "in pieces of {piece}");
    }
}

#[test]
fn large_values_are_skipped_and_the_next_reply_is_read() {
    let large = [b"$1001\r\n".as_slice(), &[b'x'; 1001], b"\r\n:1\r\n"].concat();
    let fits = [b"$1000\r\n".as_slice(), &[b'x'; 1000], b"\r\n:1\r\n"].concat();
    let fitting = Frame::Bulk(vec![b'x'; 1000]);
    for piece in [1, 2, 7, 1000, 4096] {
        let frames = vec![Frame::TooLarge(1001), Frame::Integer(1)];
        assert_eq!(decoded(&large, piece), Ok(frames), "in pieces of {piece}");
        assert_eq!(decoded(&fits, piece), Ok(vec![fitting.clone(), Frame::Integer(1)]));
    }
}

/// A reply's memory use is bounded, whatever its contents.
#[test]
fn a_reply_keeps_a_bounded_number_of_bytes() {
    let value =
        |size: usize| [format!("${size}\r\n").as_bytes(), &vec![b'x'; size], b"\r\n"].concat();
    let reply = [&b"*4\r\n"[..], &value(900), &value(500), &value(100), &value(0)].concat();
    let kept = |size| Frame::Bulk(vec![b'x'; size]);
    let frames = vec![Frame::Array(vec![kept(900), Frame::TooLarge(500), kept(100), kept(0)])];
    for piece in [1, 7, 4096] {
        let mut decoder = Decoder::new(1_000, 1_000);
        for _ in 0..3 {
            assert_eq!(decoded_by(&mut decoder, &reply, piece), Ok(frames.clone()));
        }
    }

    let lines = [&b"*3\r\n"[..], &[b"+", &[b'x'; 400][..], b"\r\n"].concat().repeat(3)].concat();
    let error = decoded_by(&mut Decoder::new(1_000, 1_000), &lines, 4096).unwrap_err();
    assert_eq!(error.0, "a reply has lines of more than 1000 bytes");
    let endless = [&b"*1000000\r\n"[..], &value(900).repeat(10_000)].concat();
    let counted = allocation_counter::measure(|| {
        assert_eq!(decoded_by(&mut Decoder::new(1_000, 20_000), &endless, 4096), Ok(vec![]));
    });
    // Allows for the retained part of the 9 MB reply, plus a slot for each value.
    assert!(counted.bytes_max < 1_000_000, "{counted:?}");
}

/// A 32-bit machine can skip values that are too large for its memory.
#[test]
fn a_bulk_of_more_than_4_gib_is_announced() {
    let mut decoder = Decoder::new(LARGEST, MOST);
    let mut input = &b"$5000000000\r\nxxx"[..];
    assert_eq!(decoder.decode(&mut input), Ok(None));
    assert!(input.is_empty());
}

#[test]
fn announced_and_skipped_data_takes_no_memory() {
    let bytes = b"*1000000\r\n*1\r\n$1000\r\n";
    let counted = allocation_counter::measure(|| assert_eq!(decoded(bytes, 64), Ok(vec![])));
    assert!(counted.bytes_max < 10_000, "{counted:?}");

    let large = [b"$1000000\r\n".as_slice(), &[b'x'; 1_000_000], b"\r\n"].concat();
    let counted = allocation_counter::measure(|| {
        assert_eq!(decoded(&large, 4096), Ok(vec![Frame::TooLarge(1_000_000)]));
    });
    assert!(counted.bytes_max < 10_000, "{counted:?}");
}

#[test]
fn garbage() {
    for (bytes, told) in [
        (&b"HTTP/1.1 400 Bad Request\r\n"[..], "it begins with \"HTTP/1.1 400 Bad Request\\r\\n\""),
        (b"\r\n", "\\r\\n"),
        (b"+OK\n", "+OK\\n"),
        (b":\r\n", ":"),
        (b":1 \r\n", ":1 "),
        (b":9223372036854775808\r\n", ":92233"),
        (b"$-2\r\n", "$-2"),
        (b"$+2\r\n", "$+2"),
        (b"$\r\n", "$"),
        (b"$9999999999999\r\n", "$9999"),
        (b"$1\r\nab\r\n", "1 bytes were announced, and more came"),
        (b"$1\r\na\rb", "and more came"),
        (b"=3\r\ntxt\r\n", "=txt"),
        (b"*?\r\n", "*?"),
        (b"*1048577\r\n", "*1048577"),
        (b"%600000\r\n", "%600000"),
        (b"_x\r\n", "_x"),
        (b"*1\r\n*1\r\n?", "?"),
    ] {
        for piece in [1, 3, 100] {
            // With single bytes, the error appears earlier and shows less of the data.
            let Err(Garbage(seen)) = decoded(bytes, piece) else {
                panic!("{} should be rejected", bytes.escape_ascii())
            };
            assert!(piece != 100 || seen.contains(told), "{seen}");
        }
    }
    // Nested too deeply, and too long.
    assert!(decoded(&b"*1\r\n".repeat(16), 4096).is_ok());
    assert!(decoded(&b"*1\r\n".repeat(17), 4096).is_err());
    assert!(decoded(&[b"+".as_slice(), &[b'x'; 70_000]].concat(), 4096).is_err());
    let many = [b"*2\r\n".as_slice(), b"*1048575\r\n"].concat();
    assert!(decoded(&many, 4096).is_err(), "the total number of items should be limited");
}

#[test]
fn commands() {
    let mut out = Vec::new();
    let long = vec![b'x'; 12_345];
    encode(&mut out, &[b"SET", b"", b"\r\n\0", &long]);
    let begin = b"*4\r\n$3\r\nSET\r\n$0\r\n\r\n$3\r\n\r\n\0\r\n$12345\r\nxx";
    assert_eq!(&out[..begin.len()], begin);
    assert!(out.len() <= encoded_len(&[b"SET", b"", b"\r\n\0", &long]));
    out.clear();
    encode(&mut out, &[&b"x"[..]; 10]);
    assert!(out.starts_with(b"*10\r\n$1\r\nx\r\n"));
}

/// Converts a redis-rs value.
#[cfg(feature = "_tests")]
fn theirs(value: &Value) -> Frame {
    let all = |values: &[Value]| values.iter().map(theirs).collect();
    match value {
        Value::Nil => Frame::Null,
        Value::Int(number) => Frame::Integer(*number),
        Value::BulkString(bytes) if bytes.len() > LARGEST => Frame::TooLarge(bytes.len()),
        Value::BulkString(bytes) => Frame::Bulk(bytes.clone()),
        Value::Array(values) | Value::Set(values) => Frame::Array(all(values)),
        Value::SimpleString(text) => Frame::Line(text.clone().into()),
        Value::Okay => Frame::Ok,
        Value::Map(pairs) => {
            Frame::Map(pairs.iter().flat_map(|(key, value)| [theirs(key), theirs(value)]).collect())
        }
        other => panic!("unexpected value: {other:?}"),
    }
}

/// Appends a random reply.
#[cfg(feature = "_tests")]
fn made(out: &mut Vec<u8>, draw: &mut impl FnMut(u64) -> u64, depth: u32) {
    let count = draw(4);
    match draw(if depth == 0 { 5 } else { 8 }) {
        0 => out.extend_from_slice(b"_\r\n"),
        1 => out.extend_from_slice(format!(":{}\r\n", draw(u64::MAX) as i64).as_bytes()),
        2 => out.extend_from_slice(b"+OK\r\n"),
        3 => out.extend_from_slice(b"+QUEUED\r\n"),
        4 => {
            let bytes: Vec<u8> = (0..draw(1_100)).map(|_| draw(256) as u8).collect();
            out.extend_from_slice(format!("${}\r\n", bytes.len()).as_bytes());
            out.extend_from_slice(&bytes);
            out.extend_from_slice(b"\r\n");
        }
        kind => {
            let (sign, items) = [('*', count), ('~', count), ('%', 2 * count)][kind as usize - 5];
            out.extend_from_slice(format!("{sign}{count}\r\n").as_bytes());
            (0..items).for_each(|_| made(out, draw, depth - 1));
        }
    }
}

#[cfg(feature = "_tests")]
#[test]
fn it_reads_what_redis_rs_reads() {
    let mut state = 7_u64;
    let mut draw = |below: u64| {
        // A linear congruential generator, by Knuth.
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        ((u128::from(state) * u128::from(below)) >> 64) as u64
    };
    let (mut items, mut refused) = (0, 0);
    for _ in 0..5_000 {
        let mut bytes = Vec::new();
        made(&mut bytes, &mut draw, 3);
        let value = redis::parse_redis_value(&bytes).expect("valid RESP");
        let piece = 1 + draw(bytes.len() as u64) as usize;
        assert_eq!(decoded(&bytes, piece), Ok(vec![theirs(&value)]));
        items += bytes.iter().filter(|&&byte| byte == b'\n').count();
        // Malformed data is rejected or incomplete, but causes no panic.
        let at = draw(bytes.len() as u64) as usize;
        bytes[at] = draw(256) as u8;
        if decoded(&bytes, piece).is_err() {
            refused += 1;
        }
    }
    assert!(items > 10_000 && refused > 100, "{items} {refused}");
}
