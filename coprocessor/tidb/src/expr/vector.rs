//! Functions of vectors. Distances are summed in order and in single precision, as in TiDB, which
//! sorts the nearest rows of all Regions again and must arrive at the same numbers.
use super::kernel::{Kernel, kernels};
use crate::error::{Error, Result};
use crate::types::Vector;

pub(super) const KERNELS: &[Kernel] = kernels! {
    VecAsTextSig => |a: &Vector| a.to_string(),
    VecDimsSig => |a: &Vector| a.elements().len() as i64,
    VecL2NormSig => |a: &Vector| a.elements().iter().fold(0.0, |sum, x| sum + f64::from(*x).powi(2)).sqrt(),
    VecL1DistanceSig => |a: &Vector, b: &Vector| sums(a, b, |x, y| [(x - y).abs()]).map(|[it]| it),
    VecL2DistanceSig => |a: &Vector, b: &Vector| sums(a, b, |x, y| [(x - y) * (x - y)]).map(|[it]| it.sqrt()),
    VecNegativeInnerProductSig => |a: &Vector, b: &Vector| sums(a, b, |x, y| [x * y]).map(|[it]| -it),
    VecCosineDistanceSig => cosine_distance,
};

/// Sums each of the `terms` over all pairs of elements, in one pass.
fn sums<const N: usize>(
    a: &Vector,
    b: &Vector,
    terms: impl Fn(f32, f32) -> [f32; N],
) -> Result<[f64; N]> {
    let (a, b) = (a.elements(), b.elements());
    if a.len() != b.len() {
        let text = format!("vectors have different dimensions: {} and {}", a.len(), b.len());
        return Err(Error::Sql(1105, text));
    }
    let mut sums = [0.0_f32; N];
    for (x, y) in a.iter().zip(b) {
        sums.iter_mut().zip(terms(*x, *y)).for_each(|(sum, term)| *sum += term);
    }
    Ok(sums.map(f64::from))
}

/// Returns NaN, which becomes NULL, for a vector of zeros.
fn cosine_distance(a: &Vector, b: &Vector) -> Result<f64> {
    let [product, a_squared, b_squared] = sums(a, b, |x, y| [x * y, x * x, y * y])?;
    Ok(1.0 - (product / (a_squared * b_squared).sqrt()).clamp(-1.0, 1.0))
}
