//! Tables and text that fit into the width of a terminal.

use unicode_width::UnicodeWidthStr as _;

use super::Output;
use crate::exit::Failure;

/// Number of rows that are buffered to find the column widths.
const ROWS_AHEAD: usize = 200;
const GAP: &str = "  ";
/// Minimum width in which the text of a last column is wrapped.
const WRAPPED_MIN: usize = 24;
/// Indentation of the columns that are below their row.
const BELOW: usize = 4;

/// Breaks a line between words. Further lines are indented by `indent` more than the first. A word is never cut.
pub fn wrap(line: &str, width: usize, indent: usize) -> Vec<String> {
    if line.width() <= width {
        return vec![line.to_owned()];
    }
    let margin = line.len() - line.trim_start_matches(' ').len();
    let (mut lines, mut current) = (Vec::new(), " ".repeat(margin));
    for word in line.trim_start_matches(' ').split_inclusive(' ') {
        if !current.trim().is_empty() && current.width() + word.trim_end().width() > width {
            lines.push(current.trim_end().to_owned());
            current = " ".repeat(margin + indent);
        }
        if word != " " || !current.trim().is_empty() {
            current.push_str(word);
        }
    }
    lines.push(current.trim_end().to_owned());
    lines
}

/// Alignment of the cells of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Align {
    /// Text.
    Left,
    /// Numbers.
    Right,
}

/// A table. The first rows determine the column widths.
///
/// Without a limit for the width, as in a pipe, each row is one line. Otherwise a last column of text is wrapped, and
/// other columns that do not fit stand below their row, each with its name.
pub struct TextTable {
    columns: Vec<(&'static str, Align)>,
    /// Rows that are not written yet, because the column widths are unknown.
    waiting: Vec<Vec<String>>,
    layout: Option<Layout>,
}

struct Layout {
    width: Option<usize>,
    /// Widths of the columns that stand side by side.
    widths: Vec<usize>,
}

impl TextTable {
    /// Creates a table with these headings.
    pub fn new(columns: &[(&'static str, Align)]) -> Self {
        Self { columns: columns.to_vec(), waiting: Vec::new(), layout: None }
    }

    /// Adds a row of as many cells as there are columns.
    ///
    /// # Errors
    /// Standard output cannot be written to.
    pub fn row(&mut self, out: &mut Output, cells: Vec<String>) -> Result<(), Failure> {
        debug_assert_eq!(cells.len(), self.columns.len());
        if let Some(layout) = &self.layout {
            return self.render(layout, &cells).iter().try_for_each(|line| out.line(line));
        }
        self.waiting.push(cells);
        if self.waiting.len() >= ROWS_AHEAD { self.write_waiting(out) } else { Ok(()) }
    }

    /// Writes the rows that are still buffered. A table without rows consists of its headings.
    ///
    /// # Errors
    /// Standard output cannot be written to.
    pub fn end(mut self, out: &mut Output) -> Result<(), Failure> {
        if self.layout.is_none() { self.write_waiting(out) } else { Ok(()) }
    }

    /// Returns the lines of a whole table.
    pub fn lines(columns: &[(&'static str, Align)], rows: Vec<Vec<String>>, width: usize) -> Vec<String> {
        Self { waiting: rows, ..Self::new(columns) }.lay_out(Some(width))
    }

    fn write_waiting(&mut self, out: &mut Output) -> Result<(), Failure> {
        self.lay_out(out.width()).iter().try_for_each(|line| out.line(line))
    }

    fn lay_out(&mut self, width: Option<usize>) -> Vec<String> {
        let rows = std::mem::take(&mut self.waiting);
        let mut headings: Vec<String> =
            self.columns.iter().map(|(heading, _)| (*heading).to_owned()).collect();
        let mut widths: Vec<usize> = headings.iter().map(|heading| heading.width()).collect();
        for row in &rows {
            widths.iter_mut().zip(row).for_each(|(width, cell)| *width = cell.width().max(*width));
        }
        if let Some(width) = width {
            self.fit(&mut widths, width);
        }
        headings.truncate(widths.len());
        let layout = Layout { width, widths };
        let lines = [headings].iter().chain(&rows).flat_map(|row| self.render(&layout, row)).collect();
        self.layout = Some(layout);
        lines
    }

    /// Narrows and removes columns until the others fit.
    fn fit(&self, widths: &mut Vec<usize>, width: usize) {
        let start_of_last =
            |widths: &[usize]| widths.iter().rev().skip(1).map(|width| width + GAP.len()).sum::<usize>();
        let fits = |widths: &[usize]| start_of_last(widths) + widths.last().unwrap_or(&0) <= width;
        if fits(widths) {
            return;
        }
        // Longer cells, such as keys, get a line of their own.
        widths.iter_mut().rev().skip(1).for_each(|column| *column = (*column).min(width / 2));
        let room = width.saturating_sub(start_of_last(widths));
        if let Some(last) = widths.last_mut().filter(|_| self.ends_with_text() && room >= WRAPPED_MIN) {
            *last = room.min(*last);
        }
        while widths.len() > 1 && !fits(widths) {
            widths.pop();
        }
    }

    fn ends_with_text(&self) -> bool {
        self.columns.last().is_some_and(|(_, align)| *align == Align::Left)
    }

    fn render(&self, Layout { width, widths }: &Layout, cells: &[String]) -> Vec<String> {
        let (mut lines, mut line, mut start) = (Vec::new(), String::new(), 0);
        for (number, ((cell, column), (_, align))) in cells.iter().zip(widths).zip(&self.columns).enumerate()
        {
            let padding = " ".repeat(column.saturating_sub(cell.width()));
            match (align, width) {
                (Align::Left, Some(width)) if number + 1 == self.columns.len() => {
                    let mut pieces = wrap(cell, width.saturating_sub(line.width()), 0).into_iter();
                    let margin = " ".repeat(line.width());
                    lines.push(line + &pieces.next().unwrap_or_default());
                    lines.extend(pieces.map(|piece| margin.clone() + &piece));
                    line = String::new();
                }
                (Align::Left, Some(_)) if cell.width() > *column => {
                    lines.push(line + cell);
                    line = " ".repeat(start + column);
                }
                (Align::Left, _) => line.extend([cell, padding.as_str()]),
                (Align::Right, _) => line.extend([padding.as_str(), cell]),
            }
            line.push_str(GAP);
            start += column + GAP.len();
        }
        lines.extend((lines.is_empty() || !line.trim().is_empty()).then_some(line));
        let below = cells
            .iter()
            .zip(&self.columns)
            .skip(widths.len())
            .filter(|(cell, _)| !["", "-"].contains(&cell.as_str()));
        let below: Vec<_> =
            below.map(|(cell, (name, _))| format!("{}: {cell}", name.to_lowercase())).collect();
        if !below.is_empty() {
            lines.extend(wrap(&(" ".repeat(BELOW) + &below.join(", ")), width.unwrap_or(usize::MAX), 0));
        }
        lines.iter().map(|line| line.trim_end().to_owned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(rows: &[[&str; 3]], width: Option<usize>) -> Vec<String> {
        let mut table =
            TextTable::new(&[("KEY", Align::Left), ("BYTES", Align::Right), ("WHY", Align::Left)]);
        table.waiting = rows.iter().map(|row| row.map(str::to_owned).to_vec()).collect();
        table.lay_out(width)
    }

    #[test]
    fn columns_line_up() {
        let rows = [["日本", "1", "x"], ["longer", "1234567", ""]];
        for width in [None, Some(20)] {
            assert_eq!(
                lines(&rows, width),
                ["KEY       BYTES  WHY", "日本          1  x", "longer  1234567"]
            );
        }
        assert_eq!(lines(&[], None), ["KEY  BYTES  WHY"]);
    }

    #[test]
    fn last_column_is_wrapped_or_stands_below_its_row() {
        let rows = [["a", "1", "waits until files with more garbage are collected"], ["b", "2", "-"]];
        let wrapped = [
            "KEY  BYTES  WHY",
            "a        1  waits until files with",
            "            more garbage are",
            "            collected",
            "b        2  -",
        ];
        assert_eq!(lines(&rows, Some(36)), wrapped);
        let below = [
            "KEY  BYTES",
            "a        1",
            "    why: waits until files with",
            "    more garbage are collected",
            "b        2",
        ];
        assert_eq!(lines(&rows, Some(35)), below);
    }

    /// Catches: a key that is cut, so that it cannot be copied.
    #[test]
    fn long_key_has_a_line_of_its_own() {
        let key = "k ".repeat(12) + "k";
        let expected =
            ["KEY            BYTES  WHY", &key, "                   1  x", "b                  2  y"];
        assert_eq!(lines(&[[&key, "1", "x"], ["b", "2", "y"]], Some(26)), expected);
    }

    #[test]
    fn text_breaks_between_words() {
        assert_eq!(
            wrap(" one  two three unbreakable x", 9, 2),
            [" one  two", "   three", "   unbreakable", "   x"]
        );
    }
}
