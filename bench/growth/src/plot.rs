//! Draws the guide's plots: a few step lines over three minutes.

use std::error::Error;
use std::fmt::{self, Write};
use std::fs;
use std::path::Path;

const SECONDS: usize = 180;
const PIXELS_PER_SECOND: usize = 4;

pub(crate) const ORANGE: &str = "stroke='#d55e00'";
pub(crate) const BLUE: &str = "stroke='#0072b2'";

pub(crate) struct Line<'a> {
    pub(crate) name: &'a str,
    /// The position of its legend.
    pub(crate) legend: usize,
    /// Attributes of the SVG path.
    pub(crate) style: &'a str,
    /// Samples at equal intervals.
    pub(crate) values: &'a [u32],
}

/// Writes `docs/components/NAME.svg`. rustdoc doesn't copy images, so it also writes the same picture as a data URL,
/// which `src/guide.rs` includes.
pub(crate) fn save(name: &str, unit: &str, lines: &[Line<'_>]) -> Result<(), Box<dyn Error>> {
    let svg = draw(unit, lines)?;

    let mut url = String::from("data:image/svg+xml,");
    for char in svg.chars() {
        if char.is_ascii_alphanumeric() || "-./:='".contains(char) {
            url.push(char);
        } else {
            write!(url, "%{:02X}", u32::from(char))?;
        }
    }

    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/components");
    fs::write(folder.join(format!("{name}.svg")), svg)?;
    fs::write(folder.join(format!("{name}.uri")), url + "\n")?;
    Ok(())
}

fn draw(unit: &str, lines: &[Line<'_>]) -> Result<String, fmt::Error> {
    let top = lines.iter().flat_map(|line| line.values).max().unwrap_or(&1).next_multiple_of(20);
    let x = |sample: usize, samples: usize| 45 + sample * SECONDS * PIXELS_PER_SECOND / samples;
    let y = |calls: u32| 285 - 240 * calls / top;
    let (left, right) = (x(0, 1), x(1, 1));

    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='800' height='320' viewBox='0 0 800 320' \
         font-family='sans-serif' font-size='13' fill='#333'>\n\
         <rect width='800' height='320' fill='#fff'/>\n\
         <text x='12' y='24'>{unit}</text>\n",
    );
    for calls in (0..=top).step_by(20) {
        writeln!(svg, "<path d='M{left} {}H{right}' stroke='#e4e4e4'/>", y(calls))?;
        writeln!(svg, "<text x='37' y='{}' text-anchor='end'>{calls}</text>", y(calls) + 4)?;
    }
    for second in (0..=SECONDS).step_by(30) {
        let x = x(second, SECONDS);
        writeln!(svg, "<text x='{x}' y='306' text-anchor='middle'>{second} s</text>")?;
    }

    for Line { name, legend, style, values } in lines {
        write!(svg, "<path d='M{legend} 20h26M{left} {}", y(values[0]))?;
        for sample in (1..values.len()).filter(|&sample| values[sample] != values[sample - 1]) {
            write!(svg, "H{}V{}", x(sample, values.len()), y(values[sample]))?;
        }
        writeln!(svg, "H{right}' fill='none' stroke-width='2' {style}/>")?;
        writeln!(svg, "<text x='{}' y='24'>{name}</text>", legend + 32)?;
    }
    Ok(svg + "</svg>\n")
}
