//! Checks that the figures of the benchmarks agree with each other.

use super::{page, read, root};

/// The row of the job benchmarks that divides the first figure above it by each of the others.
const FIRST_COLUMN_RATIOS: &str = "first column ÷ this, and the range of the rounds";

#[test]
fn the_readme_has_the_ratios_of_benchmarks() {
    let pages = page("benchmarks") + &page("job_benchmarks");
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
