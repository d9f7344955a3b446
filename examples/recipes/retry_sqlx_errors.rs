// Recognizes the permanent errors of sqlx on PostgreSQL. Pass this function to `give_up_if`.
//
// It also treats a bad query, and a row that can't be decoded, as permanent. Otherwise, one such
// query could open the breaker for all other queries. The codes differ on other databases. On any
// database, an error whose `kind()` isn't `Other` is a violated constraint.

fn is_permanent(error: &sqlx::Error) -> bool {
    use sqlx::Error::*;

    // SQLSTATE classes: too many rows, invalid data, a violated constraint, a bad query, an
    // exceeded size limit, and `RAISE EXCEPTION`.
    let classes = ["21", "22", "23", "42", "54", "P0"];
    match error {
        Database(error) => {
            error.code().is_some_and(|code| classes.iter().any(|class| code.starts_with(class)))
        }
        RowNotFound | ColumnNotFound(_) | ColumnIndexOutOfBounds { .. } => true,
        ColumnDecode { .. } | Decode(_) | Encode(_) | TypeNotFound { .. } => true,
        _ => false,
    }
}
