/// Spellings of a missing value. Case and surrounding punctuation are ignored: `#N/A` is missing,
/// and so is `-`.
const MISSING: [&str; 8] = ["", "na", "n/a", "nan", "nat", "null", "none", "\\n"];

/// A cell in a row. Its methods parse it into a clean value.
#[derive(Clone, Copy)]
pub struct Cell<'a> {
    pub(super) column: &'static str,
    pub(super) saved: &'a [u8],
}

impl<'a> Cell<'a> {
    /// The trimmed text, or `None` if the value is missing.
    pub fn text(self) -> Result<Option<&'a str>, String> {
        if self.saved.contains(&b'\0') {
            return Err(format!("`{}` has a NUL byte: save the file as plain CSV", self.column));
        }
        let text = str::from_utf8(self.saved);
        let text = text.map_err(|_| self.refuse("not UTF-8: save the file as UTF-8"))?.trim();
        let word = text.trim_matches(|letter: char| !letter.is_alphanumeric() && letter != '\\');
        let is_missing = MISSING.iter().any(|missing| missing.eq_ignore_ascii_case(word));
        Ok((!is_missing).then_some(text))
    }

    /// An airline, aircraft or airport code, in uppercase.
    pub fn code(self) -> Result<Option<String>, String> {
        Ok(self.text()?.map(str::to_uppercase))
    }

    /// A required code. Here `NA` is not a missing value: it stands for North American Airlines.
    pub fn key(self) -> Result<String, String> {
        let is_na = self.saved.trim_ascii() == b"NA";
        let code = self.code()?.or_else(|| is_na.then(|| "NA".to_owned()));
        code.ok_or_else(|| format!("`{}` is missing", self.column))
    }

    /// An integer. Spreadsheets and data frames also save it as `517.0`, `517,0` or `5.17E+02`.
    pub fn number<T: TryFrom<i64>>(self) -> Result<Option<T>, String> {
        let Some(text) = self.text()? else { return Ok(None) };
        if text.ends_with(".000") || text.ends_with(",000") {
            return Err(self.refuse("which may have decimals or thousands: save it without"));
        }
        let text = text.replace(',', ".").replace('\u{2212}', "-");
        let number = text.parse().ok().filter(|number: &f64| number.fract() == 0.0);
        let number = number.ok_or_else(|| self.refuse("not a whole number such as 1234 or -5"))?;
        T::try_from(number as i64).map(Some).map_err(|_| self.refuse("out of range"))
    }

    /// The reason why a row with this cell is malformed.
    pub fn refuse(self, reason: &str) -> String {
        let saved = String::from_utf8_lossy(self.saved);
        format!("`{}` is `{}`, {reason}", self.column, saved.trim())
    }
}
