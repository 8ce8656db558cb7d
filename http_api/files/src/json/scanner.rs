//! Finds the end of a JSON value without checking it, so that a file of any size can be split into
//! records for serde_json. Each byte is looked at once, however the value arrives.

#[derive(Clone, Copy, Default)]
pub(super) struct Scanner {
    position: usize,
    end: Option<usize>,
    depth: usize,
    is_in_string: bool,
    pub(super) has_line_feed: bool,
    /// Whether the line ended within a string.
    pub(super) is_cut: bool,
}

impl Scanner {
    /// Returns the length of the value that `text` starts with, or `None` if it needs more text. The
    /// text must not start with whitespace, a comma or a closing bracket.
    pub(super) fn find_end(&mut self, text: &[u8]) -> Option<usize> {
        if self.end.is_none() {
            self.end = self.scan(text);
            self.position = self.end.unwrap_or(self.position);
        }
        self.end
    }

    /// Returns the position after the spaces that follow the value, whose end must be known.
    pub(super) fn skip_spaces(&mut self, text: &[u8]) -> usize {
        let is_space = |byte: &&u8| matches!(byte, b' ' | b'\t' | b'\x0c');
        self.position += text[self.position..].iter().take_while(is_space).count();
        self.position
    }

    fn scan(&mut self, text: &[u8]) -> Option<usize> {
        if !matches!(text[0], b'{' | b'[' | b'"') {
            let is_end = |byte: &u8| matches!(byte, b',' | b']' | b'}' | b'\r' | b'\n');
            let from = std::mem::replace(&mut self.position, text.len());
            return text[from..].iter().position(is_end).map(|at| from + at);
        }
        while self.position < text.len() {
            if self.is_in_string {
                let Some(at) = memchr::memchr3(b'"', b'\\', b'\n', &text[self.position..]) else {
                    self.position = text.len();
                    break;
                };
                self.position += at + 1;
                match text[self.position - 1] {
                    b'"' => self.is_in_string = false,
                    b'\\' => self.position += 1,
                    _ => {
                        self.is_cut = true;
                        return Some(text[..self.position].trim_ascii_end().len());
                    }
                }
            } else {
                match text[self.position] {
                    b'"' => self.is_in_string = true,
                    b'{' | b'[' => self.depth += 1,
                    b'}' | b']' => self.depth -= 1,
                    b'\n' => self.has_line_feed = true,
                    _ => {}
                }
                self.position += 1;
            }
            if self.depth == 0 && !self.is_in_string {
                return Some(self.position);
            }
        }
        None
    }
}
