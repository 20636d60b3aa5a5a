//! A row as SQL literals. No I/O.

use shardline_replicate::key::Key;

/// One row as `(value,value)`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RowText {
    text: Vec<u8>,
    /// Where each value ends.
    ends: Vec<usize>,
}

impl RowText {
    pub(crate) fn clear(&mut self) {
        self.text.clear();
        self.ends.clear();
    }

    /// Appends the value that `write` writes.
    pub(crate) fn push<T>(&mut self, write: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        match self.text.last_mut() {
            Some(parenthesis) => *parenthesis = b',',
            None => self.text.push(b'('),
        }
        let written = write(&mut self.text);
        self.ends.push(self.text.len());
        self.text.push(b')');
        written
    }

    pub(crate) fn text(&self) -> &[u8] {
        &self.text
    }

    pub(crate) fn value(&self, place: usize) -> &[u8] {
        let start = place.checked_sub(1).map_or(0, |before| self.ends[before]) + 1;
        &self.text[start..self.ends[place]]
    }

    /// Copies the values at `places`, which are UTF-8.
    pub(crate) fn key(&self, places: &[usize]) -> Key {
        places
            .iter()
            .map(|place| String::from_utf8_lossy(self.value(*place)).into_owned())
            .collect()
    }
}

/// Splits a list of rows into the literals of each.
pub(crate) fn split(list: &[u8]) -> Vec<Vec<&[u8]>> {
    let (mut rows, mut row) = (Vec::new(), Vec::new());
    let (mut start, mut depth, mut is_quoted, mut is_escaped) = (0, 0, false, false);
    for (at, byte) in list.iter().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'\'' => is_quoted = !is_quoted,
            _ if is_quoted => {}
            b'(' if depth == 0 => (depth, start) = (1, at + 1),
            b',' | b')' if depth == 1 => {
                row.push(&list[start..at]);
                start = at + 1;
                if *byte == b')' {
                    depth = 0;
                    rows.push(std::mem::take(&mut row));
                }
            }
            b'(' => depth += 1,
            b')' => depth -= 1,
            _ => {}
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_keeps_its_values_apart() {
        let values: [&[u8]; 3] = [br"'a\'),\\'", b"F(1,'(')", b"NULL"];
        let mut row = RowText::default();
        for value in values {
            row.push(|out| out.extend_from_slice(value));
        }
        assert_eq!([0, 1, 2].map(|at| row.value(at)), values);
        assert_eq!(split(&[row.text(), row.text()].join(&b',')), [values, values]);
    }
}
