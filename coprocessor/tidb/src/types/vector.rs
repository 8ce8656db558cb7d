//! TiDB's `VECTOR`. It is stored as the number of elements and then the elements, all little-endian.
use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

/// No element is NaN.
#[derive(Clone, Debug)]
pub(crate) struct Vector(Arc<[f32]>);

impl Vector {
    pub(crate) fn elements(&self) -> &[f32] {
        &self.0
    }

    /// Returns the size of the stored form at the start of `input`.
    pub(crate) fn stored_bytes(input: &[u8]) -> Option<usize> {
        Some(4 + 4 * u32::from_le_bytes(*input.first_chunk()?) as usize)
    }

    pub(crate) fn decode(input: &[u8]) -> Option<Self> {
        let (elements, _) = input.get(4..Self::stored_bytes(input)?)?.as_chunks();
        let vector = Self(elements.iter().map(|it| f32::from_le_bytes(*it)).collect());
        vector.0.iter().all(|it| !it.is_nan()).then_some(vector)
    }

    pub(crate) fn encode(&self, output: &mut Vec<u8>) {
        output.extend((self.0.len() as u32).to_le_bytes());
        output.extend(self.0.iter().flat_map(|it| it.to_le_bytes()));
    }

    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        self.0.partial_cmp(&other.0).expect("invariant: no element is NaN")
    }
}

impl fmt::Display for Vector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[")?;
        for (position, element) in self.0.iter().enumerate() {
            write!(f, "{}{element}", if position == 0 { "" } else { "," })?;
        }
        f.write_str("]")
    }
}
