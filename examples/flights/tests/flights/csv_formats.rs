//! Table formats that spreadsheets and other programs write: ordinary ones give the same result,
//! and ambiguous ones an error.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};

use crate::harness::Files;

/// The flights, the aircraft and the airlines, as the program's own data is saved.
const CLEAN: [&str; 3] = [
    "carrier,dep_time,dep_delay,tailnum,origin,note
AA,517,2,N1,JFK,
AA,NA,NA,NA,JFK,
AA,1059,60,N2,JFK,first
BB,2400,-5,N2,LGA,
BB,600,0,NA,LGA,
",
    "tailnum,seats,year
N1,100,2004
N2,50,NA
",
    "carrier,name
AA,American Airlines
BB,Blue
",
];

fn summary() -> Value {
    let carrier = |name, flights, cancelled, mean, late, seats, unknown| {
        json!({
            "name": name,
            "flights": flights,
            "cancelled": cancelled,
            "mean_dep_delay": mean,
            "delayed_60": late,
            "seats": seats,
            "unknown_plane": unknown,
        })
    };
    json!({
        "rows": 5,
        "carriers": {
            "AA": carrier("American Airlines", 2, 1, 31.0, 1, 150, 0),
            "BB": carrier("Blue", 2, 0, -2.5, 0, 50, 1),
        },
    })
}

/// How a table is saved.
type Form = fn(&str) -> Vec<u8>;

const FORMS: [(&str, Form); 30] = [
    ("clean", |table| table.into()),
    ("no last line end", |table| table.trim_end().into()),
    ("Windows line ends", |table| table.replace('\n', "\r\n").into()),
    ("old Mac line ends", |table| table.replace('\n', "\r").into()),
    ("CRLF conversion applied twice", |table| table.replace('\n', "\r\r\n").into()),
    ("two kinds of line ends", |table| table.replacen('\n', "\r\n", 2).into()),
    ("UTF-8 with a byte-order mark", |table| format!("\u{feff}{table}").into()),
    ("UTF-16", |table| utf16(&format!("\u{feff}{table}"), u16::to_le_bytes)),
    ("UTF-16, big-endian", |table| utf16(&format!("\u{feff}{table}"), u16::to_be_bytes)),
    ("UTF-16 in Chinese", |table| {
        utf16(&format!("\u{feff}{}", with_column(table, "上海，\u{2c22}")), u16::to_le_bytes)
    }),
    ("semicolons", |table| table.replace(',', ";").into()),
    ("tabs", |table| table.replace(',', "\t").into()),
    ("decimals", |table| decimals(table, ".0").into()),
    ("decimal commas", |table| decimals(&table.replace(',', ";"), ",0").into()),
    ("exponents", |table| decimals(table, "E+00").into()),
    ("the typographic minus sign", |table| table.replace(",-", ",\u{2212}").into()),
    ("quotes", |table| quoted(table, "\",\"").into()),
    ("spaces around quotes", |table| quoted(table, "\" , \"").into()),
    ("spaces around cells", |table| table.replace(',', " ,  ").into()),
    ("no-break spaces around cells", |table| table.replace(',', "\u{a0},\u{a0}").into()),
    ("cells of fixed width", |table| table.replace(',', "      ,").into()),
    ("lowercase codes", |table| table.replace("AA,", "aa,").replace(",N", ",n").into()),
    ("names in capitals", |table| with_header(table, &str::to_uppercase).into()),
    ("names in words", |table| with_header(table, &|names| names.replace('_', " ")).into()),
    ("a title above", |table| format!("Flights, 2013\r\n\r\n,,,,\r\n{table}").into()),
    ("a hint for Excel", |table| format!("sep=;\n{}", table.replace(',', ";")).into()),
    ("empty rows", |table| table.replace('\n', "\n\n  \n,,,,,\n").into()),
    ("trailing separators", |table| table.replace('\n', ",,\n").replacen(",,\n", "\n", 1).into()),
    ("a terminal's colours", |table| with_column(table, "\u{1b}[1mred\u{1b}[0m").into()),
    ("a code page", |table| code_page(&with_column(table, "Orl\u{e9}ans"))),
];

fn utf16(table: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    table.encode_utf16().flat_map(to_bytes).collect()
}

fn code_page(table: &str) -> Vec<u8> {
    table.chars().map(|letter| u8::try_from(letter).unwrap()).collect()
}

/// Adds a first column that the program doesn't know.
fn with_column(table: &str, cell: &str) -> String {
    table.lines().map(|line| format!("{cell},{line}\n")).collect()
}

fn with_header(table: &str, change: &dyn Fn(&str) -> String) -> String {
    let (header, rows) = table.split_once('\n').unwrap();
    format!("{}\n{rows}", change(header))
}

/// Appends `end` to each number.
fn decimals(table: &str, end: &str) -> String {
    let cells = table.split_inclusive([',', ';', '\n']).map(|cell| {
        let (value, delimiter) = cell.split_at(cell.len() - 1);
        let end = if value.parse::<i32>().is_ok() { end } else { "" };
        [value, end, delimiter].concat()
    });
    cells.collect()
}

fn quoted(table: &str, delimiter: &str) -> String {
    table.lines().map(|line| format!("\"{}\"\n", line.replace(',', delimiter))).collect()
}

/// How a missing value is spelled.
const MISSING: [&str; 14] = [
    "", "NA", "N/A", "n/a", "#N/A", "<NA>", "nan", "NaN", "NULL", "(null)", "None", "-", "?", "\\N",
];

/// Runs the program on the tables. Returns the summary, and the flights without their row numbers.
fn read(name: &str, runtime: &str, tables: [Vec<u8>; 3]) -> (Value, BTreeSet<String>) {
    let [flights, planes, airlines] = tables;
    let files = Files::new(&format!("forms-{runtime}"))
        .with_flights(&flights)
        .with("planes.csv", &planes)
        .with("airlines.csv", &airlines);
    let lines = files.path("lines.jsonl");
    let ran = files.run(["--runtime", runtime, "--json", "-", "--jsonl", &lines]);
    assert_eq!((&ran.result, ran.stderr.as_str()), (&Ok(()), ""), "{name}");
    let lines = fs::read_to_string(lines).unwrap();
    let flights = lines.lines().map(|line| line.split_once(',').unwrap().1.to_owned());
    (ran.json(), flights.collect())
}

pub fn reads_ordinary_forms_alike(runtime: &str) {
    let clean = read("clean", runtime, CLEAN.map(Vec::from));
    assert_eq!(clean.0, summary());
    for (name, form) in FORMS {
        assert_eq!(read(name, runtime, CLEAN.map(form)), clean, "{name}");
    }
    for missing in MISSING {
        let tables = CLEAN.map(|table| table.replace("NA", missing).into());
        assert_eq!(read(missing, runtime, tables), clean, "`{missing}`");
    }
}

/// The message has the line and the value.
#[test]
fn says_why_a_row_is_refused() {
    let number = "not a whole number such as 1234 or -5";
    let refused = [
        (
            "AA,517,1.000,N1",
            "`dep_delay` is `1.000`, which may have decimals or thousands: save it without",
        ),
        ("AA,\"1,059\",1,N1", &format!("`dep_time` is `1,059`, {number}")),
        ("AA,517,(5),N1", &format!("`dep_delay` is `(5)`, {number}")),
        ("AA,517,0.5,N1", &format!("`dep_delay` is `0.5`, {number}")),
        ("AA,517,inf,N1", &format!("`dep_delay` is `inf`, {number}")),
        ("AA,517,3e9,N1", "`dep_delay` is `3e9`, out of range"),
        ("AA,2517,1,N1", "`dep_time` is `2517`, not a time from 0 to 2400"),
        ("N/A,517,1,N1", "`carrier` is missing"),
        ("AA,517,1,N\u{e9}", "`tailnum` is `N\u{fffd}`, not UTF-8: save the file as UTF-8"),
        ("AA,517,1,N1,x", "the number of fields is 5, the header's is 4"),
    ];
    let mut rows = String::from("carrier,dep_time,dep_delay,tailnum\n");
    let mut messages = String::new();
    for (line, (row, reason)) in (2..).step_by(2).zip(refused) {
        rows += &format!("{row}\nNA,517,1,N1\n");
        messages += &format!("flights.csv: line {line}: {reason}\n");
    }
    let ran = Files::new("refused-rows").with_flights(&code_page(&rows)).run(["--json", "-"]);
    ran.succeeded();
    // `NA` is missing everywhere but here: it is the code of North American Airlines.
    assert_eq!(ran.json()["carriers"]["NA"]["flights"], refused.len());
    assert_eq!(ran.stderr, messages + "10 malformed rows\n");
}

/// Checks each of the tables. All malformed flights are written before the error.
pub fn refuses_a_table_of_mostly_malformed_rows(runtime: &str) {
    let files = Files::new(&format!("mostly-malformed-{runtime}"));
    let letters = files.path("letters.jsonl");
    let tables = [
        (
            "flights",
            "carrier,dep_time,dep_delay,tailnum\nAA,1,1,N1\n",
            "AA,1,late,N1\n",
            "`dep_delay`",
        ),
        ("planes", "tailnum,seats\nN1,100\n", "N2,many\n", "`seats`"),
        ("airlines", "carrier,name\nAA,American\n", "BB\n", "the number of fields"),
    ];
    for (name, good, bad, reason) in tables {
        let run = |count| {
            let file = files.add("table.csv", [good, &bad.repeat(count)].concat().as_bytes());
            files.add("flights.csv", tables[0].1.as_bytes());
            let last = [format!("--{name}"), file];
            let options = ["--runtime", runtime, "--json", "-", "--dead-letters", &letters];
            files.run(options.into_iter().chain(last.iter().map(String::as_str)))
        };
        run(1).succeeded();
        let ran = run(100);
        ran.refused("100 of 101 rows are malformed, the first is ");
        ran.refused(&format!("table.csv: line 3: {reason}"));
        assert_eq!(ran.stdout, "");
        assert_eq!(ran.stderr.lines().count(), 100);
        if name == "flights" {
            assert_eq!(fs::read_to_string(&letters).unwrap().lines().count(), 100);
        }
    }
}

/// A table longer than the read buffer, with line endings that straddle buffer boundaries.
#[test]
fn numbers_the_lines_of_a_long_table() {
    let mut rows = String::from("carrier,dep_time,dep_delay,tailnum\r\n");
    let mut messages = String::new();
    for line in 2..=6_000 {
        let is_malformed = line % 1_000 == 0;
        rows += if is_malformed { "AA,1,late,N1\r\n" } else { "AA,1,2,N1\r\n" };
        if is_malformed {
            messages += &format!("flights.csv: line {line}: ");
            messages += "`dep_delay` is `late`, not a whole number such as 1234 or -5\n";
        }
    }
    for shift in 0..3 {
        let rows = rows.replacen("carrier", &format!("{}carrier", " ".repeat(shift)), 1);
        for table in [rows.clone().into(), utf16(&format!("\u{feff}{rows}"), u16::to_le_bytes)] {
            let ran = Files::new("long-table").with_flights(&table).run(["--json", "-"]);
            ran.succeeded();
            assert_eq!(ran.json()["rows"], 5_993);
            assert_eq!(ran.stderr, format!("{messages}6 malformed rows\n"));
        }
    }
}

#[test]
fn says_why_a_header_is_refused() {
    let files = Files::new("refused-headers");
    // The beginning of a file that `gzip` has written.
    let packed = b"\x1f\x8b\x08\x08\xbc\x0f\xd5\x65\x00\x03flights.csv\x00\x4b\x4e\x2c";
    let file = files.add("flights.csv.gz", packed);
    files
        .run(["--flights", &file])
        .refused("csv.gz: is compressed: unpack it first, with `gunzip`");
    let twice = "carrier,dep_time,dep_delay,tailnum,Dep Time\n";
    for (header, reason) in [
        (twice, "has several columns `dep_time`, its columns are carrier, dep_time"),
        (
            "January\n\ncarrier;dep_time;tailnum\n",
            "has no column `dep_delay`, its columns are carrier",
        ),
        ("PK\u{3}\u{4}\u{14}\0\u{6}\0", "has NUL bytes, as a binary file"),
        ("\u{1}\u{2}\u{3}\n", "is not text: save it as CSV"),
    ] {
        let file = files.add("flights.csv", header.as_bytes());
        files.run([]).refused(&format!("{file}: {reason}"));
    }
}

#[test]
fn rejects_utf_16_without_a_byte_order_mark() {
    for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
        let files = Files::new("no-mark").with_flights(&utf16(CLEAN[0], to_bytes));
        files.run([]).refused("UTF-16 without a byte-order mark does: save it as CSV in UTF-8");
    }
}

#[test]
fn a_cell_with_nul_is_not_read_as_another_value() {
    let flights = b"carrier,dep_time,dep_delay,tailnum\nAA,517,1\x002,N1\nAA\0,530,1,N1\n";
    Files::new("nul").with_flights(flights).run([]).refused("`dep_delay` has a NUL byte");
}

#[test]
fn says_when_the_aircraft_are_those_of_other_flights() {
    let flights = b"carrier,dep_time,dep_delay,tailnum\nAA,517,2,N-1\nAA,530,1,N-2\nAA,NA,NA,NA\n";
    let ran = Files::new("other-aircraft").with_flights(flights).run(["--json", "-"]);
    ran.succeeded();
    let said = "planes.csv: has no aircraft of the 2 flights: compare the tail numbers\n";
    assert!(ran.stderr.ends_with(said), "{}", ran.stderr);
    let known = b"carrier,dep_time,dep_delay,tailnum\nAA,517,2,N-1\nAA,530,1,N2\n";
    let ran = Files::new("some-aircraft").with_flights(known).run(["--json", "-"]);
    assert_eq!(ran.stderr, "");
}
