//! The schema's versions, and the scripts that install them.
//!
//! Tests get the newest version from [`latest_version`], so that a new one doesn't change them.

use mtaio_postgres::Schema;

/// Returns the script that installs some version of a schema.
pub(crate) type Migration = fn(&Schema) -> String;

/// The script with which a release installed a version.
pub(crate) struct Installer {
    pub(crate) version: u32,
    pub(crate) script: &'static str,
    /// Detects an edit of the saved script.
    hash: u64,
}

/// Each version after the first, which is saved as a dump.
pub(crate) const INSTALLERS: &[Installer] = &[
    Installer::new(2, include_str!("../data/schema_2.sql"), 0xce0f_a3e1_7b5b_d721),
    Installer::new(3, include_str!("../data/schema_3.sql"), 0x58dd_64fa_2775_93fa),
    Installer::new(4, include_str!("../data/schema_4.sql"), 0xf47c_2241_27d4_ccb5),
    Installer::new(5, include_str!("../data/schema_5.sql"), 0xb105_0a0e_6c52_fcdd),
    Installer::new(6, include_str!("../data/schema_6.sql"), 0x9649_598a_92fb_7d16),
    Installer::new(7, include_str!("../data/schema_7.sql"), 0xa423_20df_9169_7f12),
    Installer::new(8, include_str!("../data/schema_8.sql"), 0x7874_2c2b_93c1_ac74),
    Installer::new(9, include_str!("../data/schema_9.sql"), 0x0404_2b58_e42c_96ba),
];

/// The text in a script that precedes its version.
const BEFORE_VERSION: &str = "schema_version() returns int language sql stable as 'select ";

impl Installer {
    const fn new(version: u32, script: &'static str, hash: u64) -> Self {
        Self { version, script, hash }
    }

    fn of(version: u32) -> Option<&'static Self> {
        INSTALLERS.iter().find(|installer| installer.version == version)
    }
}

/// The version that the library installs.
pub(crate) fn latest_version() -> u32 {
    let script = Schema::default().migration_sql();
    let (_, rest) = script.split_once(BEFORE_VERSION).expect("the script should set its version");
    let (number, _) = rest.split_once('\'').expect("the function's body should end");
    number.parse().expect("the version should be a number")
}

/// The migration of the releases that installed that version.
pub(crate) fn version_sql<const VERSION: u32>(schema: &Schema) -> String {
    let script = Installer::of(VERSION).expect("the version should be in `INSTALLERS`").script;
    let name = schema.name();
    script.replace(r#""mtaio""#, &format!(r#""{name}""#)).replace("mtaio'", &format!("{name}'"))
}

/// The migration of a release that replaces the routines, and serves clients down to
/// `oldest_client`.
pub(crate) fn later_release(schema: &Schema, version: u32, oldest_client: u32) -> String {
    let mut script = schema.migration_sql();
    for (text, today, later) in [
        ("installed >= ", latest_version(), version),
        ("require_version(", 4, version),
        (BEFORE_VERSION, latest_version(), version),
        ("oldest_client constant int := ", 1, oldest_client),
    ] {
        assert_eq!(script.matches(&format!("{text}{today}")).count(), 1, "{text}");
        script = script.replace(&format!("{text}{today}"), &format!("{text}{later}"));
    }
    script
}

/// A database that has a version never gets other SQL under the same number.
#[test]
fn a_change_to_the_sql_raises_the_version() {
    for Installer { version, script, hash } in INSTALLERS {
        assert_eq!(hash_code(script), *hash, "schema_{version}.sql should never change");
    }

    // The next test fails if a new version has no installer.
    if let Some(installer) = Installer::of(latest_version()) {
        let hash = hash_code(&Schema::default().migration_sql());
        assert_eq!(hash, installer.hash, "the SQL has changed: raise `VERSION` in schema.rs");
    }
}

#[test]
fn the_latest_version_has_an_installer() {
    let version = latest_version();
    let hash = hash_code(&Schema::default().migration_sql());
    assert!(
        Installer::of(version).is_some(),
        "save `migration_sql()` as tests/data/schema_{version}.sql, \
         add it to `INSTALLERS` with the hash {hash:#x}, and dump some rows as rows_{version}.sql"
    );
}

fn hash_code(script: &str) -> u64 {
    let code =
        script.lines().flat_map(|line| line.split("--").next()).flat_map(str::split_whitespace);
    let fnv = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    code.flat_map(str::bytes).fold(0xcbf2_9ce4_8422_2325, fnv)
}
