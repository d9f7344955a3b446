//! Settings files as people and editors save them: either parsed, or rejected with the cause and
//! the line.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use mtaio::cache::TtlCache;
use mtaio::policy::PolicySettings;
use mtaio::settings::{Reload, ServiceSettings, SettingsFile, WithRest};
use mtaio_sim::Sim;
use mtaio_test::TempDir;

/// A settings file in a temporary folder.
struct Saved {
    path: PathBuf,
    _folder: TempDir,
}

impl Saved {
    fn new(name: &str, text: impl AsRef<[u8]>) -> Self {
        let folder = TempDir::new();
        let saved = Self { path: folder.join(format!("{name}.json")), _folder: folder };
        saved.save(text);
        saved
    }

    fn save(&self, text: impl AsRef<[u8]>) {
        fs::write(&self.path, text).unwrap();
    }

    fn open(&self) -> Result<SettingsFile, String> {
        let file = SettingsFile::open(&self.path, |text| serde_json::from_str(text));
        file.map_err(|error| error.to_string())
    }
}

const FILE: &str = r#"{
  "policies": {
    "catalog": { "timeout": "2s" },
    "mails": {
      "retry": {
        "max_attempts": 0
      },
      "timeout": "1s"
    }
  }
}"#;

#[test]
fn an_error_names_the_line_of_the_invalid_value() {
    let file = Saved::new("lines", FILE);
    for (text, message) in [
        (
            FILE.to_owned(),
            "invalid `policies.mails.retry.max_attempts`: 0, expected 1 or more at line 6 ",
        ),
        (
            FILE.replace('0', "\"few\""),
            "invalid `policies.mails.retry.max_attempts`: \"few\", expected a whole number at line 6 ",
        ),
        (
            FILE.replace("max_a", "most_a"),
            "unknown `policies.mails.retry.most_attempts`: 0, expected one of",
        ),
        // A default conflicts with a value: the deadline is 30 s.
        (
            FILE.replace('0', "1").replace("1s", "40s"),
            "invalid `policies.mails.timeout`: 40s, expected no more",
        ),
        (
            FILE.replace("mails", "catalog"),
            "invalid `policies.catalog`: set twice, expected once at line 4 ",
        ),
    ] {
        file.save(&text);
        let refused = file.open().unwrap_err();
        assert!(refused.contains(message), "{refused}");
        assert!(refused.contains(" at line "), "{refused}");
    }
    file.save(FILE.replace("max_a", "most_a"));
    let refused = file.open().unwrap_err();
    assert!(refused.contains(" at line 6 "), "{refused}");
    file.save(FILE.replace('0', "1").replace("1s", "40s"));
    let refused = file.open().unwrap_err();
    assert!(refused.contains(" at line 8 "), "{refused}");
}

#[test]
fn a_key_that_comes_twice_is_refused_with_its_path() {
    for (text, path) in [
        (r#"{ "caches": {}, "caches": {} }"#, "caches"),
        (
            r#"{ "policies": { "a": { "retry": { "factor": 2, "factor": 3 } } } }"#,
            "policies.a.retry.factor",
        ),
    ] {
        let refused = serde_json::from_str::<ServiceSettings>(text).unwrap_err().to_string();
        let message = format!("invalid `{path}`: set twice, expected once");
        assert!(refused.starts_with(&message), "{refused}");
    }
}

#[test]
fn names_are_case_sensitive() {
    let text = r#"{ "policies": { "userDb": {}, "userdb": { "timeout": "1s" } } }"#;
    let settings: ServiceSettings = serde_json::from_str(text).unwrap();
    assert_eq!(settings.policy("userDb"), Ok(&PolicySettings::default()));
    assert_eq!(settings.policy("userdb").unwrap().timeout, Some(Duration::from_secs(1)));

    let settings = serde_json::from_str::<ServiceSettings>(r#"{ "policies": { "userdb": {} } }"#);
    let missing = settings.unwrap().policy("userDb").unwrap_err();
    assert_eq!(missing.value(), "no `userDb`, but `userdb`");
}

#[test]
fn text_is_read_in_utf_8_and_utf_16() {
    let text = r#"{ "policies": { "größe": { "timeout": "2s" } } }"#;
    let marked = format!("\u{feff}{text}");
    let utf_16 = |to_bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(to_bytes).collect();
    let file = Saved::new("encodings", text);
    let plain = file.open().unwrap().current();
    for bytes in [marked.clone().into_bytes(), utf_16(u16::to_le_bytes), utf_16(u16::to_be_bytes)] {
        file.save(&bytes);
        assert_eq!(file.open().unwrap().current(), plain);
    }
    file.save(b"{\n\n\"policies\": { \"gr\xf6\xdfe\": {} } }");
    assert!(file.open().unwrap_err().ends_with(": line 3 is not UTF-8: save the file as UTF-8"));
    // UTF-16 with half a code unit, and with a lone surrogate.
    for bytes in [&b"\xff\xfe{"[..], b"\xfe\xff\0{\xd8\0\0}"] {
        file.save(bytes);
        assert!(file.open().unwrap_err().ends_with(": save the file as UTF-8"));
    }
}

/// In YAML, an empty file or section is null.
#[test]
fn an_empty_file_means_the_defaults() {
    assert_eq!(
        serde_json::from_str::<ServiceSettings>("null").unwrap(),
        ServiceSettings::default()
    );
    let text = r#"{ "caches": null, "policies": { "a": null } }"#;
    let settings: ServiceSettings = serde_json::from_str(text).unwrap();
    assert_eq!(settings.policy("a"), Ok(&PolicySettings::default()));
    let none: WithRest<Shop> = serde_json::from_str("null").unwrap();
    assert_eq!(none, WithRest::default());
}

#[test]
fn attempts_can_be_unlimited() {
    let text = r#"{"max_attempts":"unlimited"}"#;
    let settings: PolicySettings =
        serde_json::from_str(&format!(r#"{{ "retry": {text} }}"#)).unwrap();
    assert_eq!(settings.retry.unwrap().max_attempts, u32::MAX);
    let written = serde_json::to_string(&settings).unwrap();
    assert!(written.contains(r#""max_attempts":"unlimited""#), "{written}");
    assert_eq!(serde_json::from_str::<PolicySettings>(&written).unwrap(), settings);
    for name in ["factor", "jitter"] {
        let text = format!(r#"{{ "retry": {{ "{name}": "unlimited" }} }}"#);
        let refused = serde_json::from_str::<PolicySettings>(&text).unwrap_err().to_string();
        assert!(
            refused.starts_with(&format!("invalid `retry.{name}`: \"unlimited\"")),
            "{refused}"
        );
    }
}

/// `64 KiB` doesn't mean 65,536 entries.
#[test]
fn a_size_needs_a_weigher() {
    let caches =
        |capacity: &str| format!(r#"{{ "caches": {{ "prices": {{ "capacity": {capacity} }} }} }}"#);
    let file = Saved::new("sizes", caches("\"64 KiB\""));
    Sim::run(0, |rt| async move {
        let settings = file.open().unwrap();
        let prices = || settings.cache::<String, u32>("prices").unwrap();
        let refused = prices().build(&rt).unwrap_err().to_string();
        let message = "invalid `capacity`: a size in bytes, expected a number of entries, or a";
        assert!(refused.starts_with(message), "{refused}");
        let weighed = prices().weigher(|name, _| 4 + name.len() as u32).build(&rt).unwrap();
        assert_eq!(weighed.capacity(), 65_536);

        // The same when the file changes from a number to a size.
        let counted = TtlCache::<String, u32>::new(&rt, 10).unwrap();
        file.save(caches("30"));
        assert!(settings.reload(&[("prices", &counted)]).unwrap());
        file.save(caches("\"1 KiB\""));
        let refused = settings.reload(&[("prices", &counted as &dyn Reload)]).unwrap_err();
        assert!(refused.to_string().contains("a size in bytes for `prices`"), "{refused}");
        file.save(caches("\"2 KiB\""));
        assert!(settings.reload(&[("prices", &weighed)]).unwrap());
        assert_eq!((weighed.capacity(), counted.capacity()), (2_048, 30));
        file.save(caches("20"));
        assert!(settings.reload(&[("prices", &counted)]).unwrap());
        assert_eq!(counted.capacity(), 20);
    });
}

/// Earlier versions read a size as a number of entries.
#[test]
fn a_file_with_a_size_for_a_cache_without_a_weigher_still_reloads() {
    let text = |capacity: &str, burst: u32| {
        format!(
            r#"{{
                "caches": {{ "prices": {{ "capacity": "{capacity}" }} }},
                "rate_limits": {{ "clients": {{ "rate": "1/s", "burst": {burst} }} }}
            }}"#
        )
    };
    let file = Saved::new("old-sizes", text("64 KiB", 1));
    Sim::run(0, |rt| async move {
        let settings = file.open().unwrap();
        let current = settings.current();
        let prices = current.cache("prices").unwrap().builder::<String, u32>().build(&rt).unwrap();
        let clients = current.rate_limit("clients").unwrap().build(&rt).unwrap();
        for (capacity, entries, burst) in [("64 KiB", 65_536, 2), ("1 KiB", 1_024, 3)] {
            file.save(text(capacity, burst));
            assert!(settings.reload(&[("prices", &prices), ("clients", &clients)]).unwrap());
            assert_eq!((prices.capacity(), clients.burst()), (entries, burst));
        }
    });
    let text = r#"{ "layered_caches": { "users": { "local_capacity": "1 MB" } } }"#;
    let settings: ServiceSettings = serde_json::from_str(text).unwrap();
    assert_eq!(settings.layered_cache("users").unwrap().local_capacity, 1_000_000);
}

/// So a partial write, such as `capacity = 1` for `10_000`, is never applied. Each read of this
/// file returns different contents.
#[test]
#[cfg(target_os = "linux")]
fn a_file_is_applied_when_two_reads_find_the_same_text() {
    // This file changes a hundred times a second.
    const CHANGING: &str = "/proc/uptime";
    let read = |_: &str| Ok::<_, std::fmt::Error>(ServiceSettings::default());
    let refused = SettingsFile::open(CHANGING, read).unwrap_err().to_string();
    assert!(refused.ends_with(": the file changes all the time"), "{refused}");

    let file = Saved::new("changing", "{}");
    let settings = SettingsFile::open(&file.path, read).unwrap();
    fs::remove_file(&file.path).unwrap();
    std::os::unix::fs::symlink(CHANGING, &file.path).unwrap();
    let refused = settings.reload(&[]).unwrap_err().to_string();
    assert!(refused.ends_with(": the file changes all the time"), "{refused}");
}

/// A pipe can't be read twice.
#[test]
#[cfg(target_os = "linux")]
fn settings_can_come_through_a_pipe() {
    use std::os::fd::AsRawFd;
    use std::process;

    let mut echo = process::Command::new("echo");
    echo.arg(r#"{ "policies": { "mails": {} } }"#).stdout(process::Stdio::piped());
    let mut echo = echo.spawn().unwrap();
    let path = format!("/proc/self/fd/{}", echo.stdout.as_ref().unwrap().as_raw_fd());
    let settings = SettingsFile::open(path, |text| serde_json::from_str(text)).unwrap();
    settings.current().policy("mails").unwrap();
    echo.wait().unwrap();
}

#[derive(Debug, Default, PartialEq, serde::Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Shop {
    url: String,
    customers: Vec<Customer>,
}

#[derive(Debug, PartialEq, serde::Deserialize)]
struct Customer {
    name: String,
    limit: Option<f32>,
}

#[test]
fn the_program_has_settings_in_the_same_file() {
    let text = |url: &str, burst: u32| {
        format!(
            r#"{{
                "url": "{url}",
                "rate_limits": {{ "clients": {{ "rate": "1/s", "burst": {burst} }} }},
                "customers": [{{ "name": "ada", "limit": 1.5 }}, {{ "name": "bob" }}]
            }}"#
        )
    };
    let file = Saved::new("rest", text("a.org", 2));
    Sim::run(0, |rt| async move {
        let parse = |text: &str| serde_json::from_str::<WithRest<Shop>>(text);
        let open = || SettingsFile::open_with(&file.path, parse);
        let (settings, shop) = open().unwrap();
        let clients = settings.current().rate_limit("clients").unwrap().build(&rt).unwrap();
        let ada = Customer { name: "ada".to_owned(), limit: Some(1.5) };
        assert_eq!((&*shop.current().url, &shop.current().customers[0]), ("a.org", &ada));

        // Both change together, or neither.
        file.save(text("b.org", 3));
        assert!(settings.reload(&[("clients", &clients)]).unwrap());
        assert_eq!((&*shop.current().url, clients.burst()), ("b.org", 3));
        file.save(text("c.org", 0));
        settings.reload(&[("clients", &clients)]).unwrap_err();
        assert_eq!((&*shop.current().url, clients.burst()), ("b.org", 3));

        // A section with a misspelled name isn't accepted as an application setting either.
        file.save(text("c.org", 4).replace("rate_limits", "rate_limit"));
        let refused = open().unwrap_err().to_string();
        assert!(refused.contains("unknown field `rate_limit`"), "{refused}");
        file.save(text("c.org", 0));
        let refused = open().unwrap_err().to_string();
        assert!(refused.contains("burst`: 0, expected 1 or more at line 3 "), "{refused}");
    });
}
