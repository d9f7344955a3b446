//! The permissions that the guide asks for.

/// The ACL rules for the commands and categories that the guide lists.
pub(crate) fn documented_permissions() -> String {
    let page = include_str!("../../../../docs/components/redis.md");
    let rows = page.lines().skip_while(|line| !line.starts_with("| Component | Commands"));
    let names = rows
        .take_while(|line| line.starts_with('|'))
        .flat_map(|row| row.split('`').skip(1).step_by(2));
    names.map(|name| format!("+{}", name.replace(' ', "|"))).collect::<Vec<_>>().join(" ")
}
