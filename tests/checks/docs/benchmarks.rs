//! Checks that the figures of the benchmarks agree with each other.

use std::ops::RangeInclusive;

use super::{page, read, root};

/// The row of the job benchmarks that divides the first figure above it by each of the others.
const FIRST_COLUMN_RATIOS: &str = "first column ÷ this, and the range of the rounds";

/// The guide's page, and the further results beside the benchmarks.
fn results() -> String {
    let further = ["bench/README.md", "bench/jobs.md"].map(|path| read(&root().join(path)));
    format!("{}\n{}", page("benchmarks"), further.join("\n"))
}

#[test]
fn the_readme_has_the_ratios_of_benchmarks() {
    let pages = results();
    let mut measured = Vec::new();
    for row in rows(&pages) {
        measured.extend(row.cell("CPU ratio").into_iter().flat_map(numbers));
        if row.cells[0] == FIRST_COLUMN_RATIOS {
            measured.extend(row.cells.iter().filter_map(|cell| numbers(cell).first().copied()));
        }
    }

    let readme = read(&root().join("README.md"));
    let rows = rows(&readme);
    let ratios = rows.iter().filter_map(|row| row.cell("CPU ratio")).flat_map(numbers);
    let ratios: Vec<f64> = ratios.collect();
    assert!(ratios.len() > 3, "found only {ratios:?}");
    for ratio in ratios {
        assert!(measured.contains(&ratio), "README.md: {ratio} is not a CPU ratio");
    }
}

#[test]
fn the_score_counts_the_rows_with_a_bold_alternative() {
    let pages = results();
    let rows = rows(&pages);
    let is_bold = |row: &&Row| row.cell("alternative").is_some_and(|cell| cell.starts_with("**"));
    let ratios = rows.iter().filter(is_bold).filter_map(|row| row.cell("CPU ratio")).map(first);
    let ratios: Vec<f64> = ratios.collect();

    let up_to = |limit: f64| ratios.iter().filter(|ratio| **ratio <= limit).count();
    let wins = ratios.iter().filter(|ratio| **ratio < 0.6).count();
    let score = format!(
        "mtaio wins {wins}, ties {} and loses {}. It loses {} of those by at most 20%.",
        up_to(1.0) - wins,
        ratios.len() - up_to(1.0),
        up_to(1.2) - up_to(1.0),
    );
    assert!(pages.replace('\n', " ").contains(&score), "\"Benchmarks\" should say: {score}");
}

#[test]
fn each_ratio_is_within_its_range_and_near_the_quotient_of_its_figures() {
    let pages = results();
    let rows = rows(&pages);
    let readers = [times, job_results, fleets, consumers, speedups, servers];

    let mut wrong = Vec::new();
    for (reader, read_ratios) in readers.into_iter().enumerate() {
        let mut count = 0;
        for (at, row) in rows.iter().enumerate() {
            for ratio in read_ratios(row, &rows[..at]).unwrap_or_default() {
                count += 1;
                if !ratio.is_plausible() {
                    wrong.push(format!("{}: {ratio:.2?}", row.cells.join(" | ")));
                }
            }
        }
        assert!(count > 0, "reader {reader} should find its table");
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

/// A ratio, and what else its row says about it.
#[derive(Debug)]
struct Ratio {
    value: f64,
    range: Option<RangeInclusive<f64>>,
    quotient: Option<f64>,
}

impl Ratio {
    /// A ratio is the median of the rounds' own ratios, so it differs from the quotient of two
    /// medians. It may do so by 15% and what rounding hides, or as far as the rounds themselves do.
    fn is_plausible(&self) -> bool {
        let is_in_range = |value| self.range.as_ref().map(|range| range.contains(&value));
        let is_near = |quotient: f64| {
            (self.value - quotient).abs() <= 0.15 * quotient + 0.025
                || is_in_range((quotient * 100.0).round() / 100.0) == Some(true)
        };

        is_in_range(self.value) != Some(false) && self.quotient.is_none_or(is_near)
    }

    /// Reads a cell such as `2.03 (1.94 to 2.12)`.
    fn with_range(cell: &str, quotient: Option<f64>) -> Self {
        Self { value: first(cell), range: Some(range(cell)), quotient }
    }
}

// Each reader gets a row and the rows above it, and returns `None` for a row of another table.

fn times(row: &Row, _: &[Row]) -> Option<Vec<Ratio>> {
    let value = first(row.cell("CPU ratio")?);
    let range = Some(range(row.cell("middle half")?));
    let theirs = numbers(row.cell("its time")?);
    let quotient = Some(first(row.cell("mtaio")?) / theirs[0]);

    // The figures are wall times, so they belong to the wall ratio if there is one.
    Some(match theirs.get(1) {
        Some(&wall) => {
            vec![
                Ratio { value, range, quotient: None },
                Ratio { value: wall, range: None, quotient },
            ]
        }
        None => vec![Ratio { value, range, quotient }],
    })
}

/// The range is the result's if there is nothing to compare it with.
fn job_results(row: &Row, _: &[Row]) -> Option<Vec<Ratio>> {
    let result = first(row.cell("result")?);
    let range = Some(range(row.cell("range")?));

    Some(vec![match numbers(row.cell("compared with")?).last() {
        Some(other) => {
            Ratio { value: first(row.cell("ratio")?), range, quotient: Some(result / other) }
        }
        None => Ratio { value: result, range, quotient: None },
    }])
}

fn fleets(row: &Row, above: &[Row]) -> Option<Vec<Ratio>> {
    let figures = &above.last().filter(|_| row.cells[0] == FIRST_COLUMN_RATIOS)?.cells;
    let ratios = row
        .cells
        .iter()
        .zip(figures)
        .skip(2)
        .map(|(cell, figure)| Ratio::with_range(cell, Some(first(figures[1]) / first(figure))));
    Some(ratios.collect())
}

fn consumers(row: &Row, above: &[Row]) -> Option<Vec<Ratio>> {
    let value = first(row.cell("pipeline's CPU ÷ this")?);
    let cpu = |row: &Row| row.cell("CPU per message").map(first);
    let is_pipeline = |row: &&Row| row.cell("consumer") == Some("pipeline");
    let pipeline = above.iter().chain([row]).rfind(is_pipeline)?;

    Some(vec![Ratio { value, range: None, quotient: Some(cpu(pipeline)? / cpu(row)?) }])
}

/// A speedup follows the rates of one thread and of two.
fn speedups(row: &Row, _: &[Row]) -> Option<Vec<Ratio>> {
    let is_speedup = |at: &usize| row.headings[*at] == "speedup" && !row.cells[*at].is_empty();
    let ratios = (0..row.cells.len()).filter(is_speedup).map(|at| {
        let quotient = Some(first(row.cells[at - 1]) / first(row.cells[at - 2]));
        Ratio { value: first(row.cells[at]), range: None, quotient }
    });
    Some(ratios.collect())
}

fn servers(row: &Row, _: &[Row]) -> Option<Vec<Ratio>> {
    let cells = [row.cell("HTTP/1.1")?, row.cell("HTTP/2")?];
    Some(cells.map(|cell| Ratio::with_range(cell, None)).into())
}

/// A row of a Markdown table.
struct Row<'a> {
    headings: Vec<&'a str>,
    cells: Vec<&'a str>,
}

impl<'a> Row<'a> {
    fn cell(&self, heading: &str) -> Option<&'a str> {
        self.headings.iter().position(|one| *one == heading).map(|at| self.cells[at])
    }
}

/// The rows of all tables on a page.
fn rows(page: &str) -> Vec<Row<'_>> {
    fn cells(line: &str) -> Vec<&str> {
        line.split_terminator('|').skip(1).map(str::trim).collect()
    }

    let mut rows = Vec::new();
    for table in page.split("\n\n").filter(|block| block.starts_with("| ")) {
        let headings = cells(table.lines().next().unwrap_or_default());
        let lines = table.lines().skip(2);
        rows.extend(lines.map(|line| Row { headings: headings.clone(), cells: cells(line) }));
    }
    rows
}

/// The numbers in a cell, such as `1,190 ns (wall ratio 0.21)`.
fn numbers(cell: &str) -> Vec<f64> {
    let words = cell.split([' ', '(', ')']);
    words.filter_map(|word| word.replace(',', "").parse().ok()).collect()
}

fn first(cell: &str) -> f64 {
    *numbers(cell).first().unwrap_or_else(|| panic!("expected a number in `{cell}`"))
}

/// The range at the end of a cell.
fn range(cell: &str) -> RangeInclusive<f64> {
    let [.., low, high] = numbers(cell)[..] else { panic!("expected a range in `{cell}`") };
    low..=high
}
