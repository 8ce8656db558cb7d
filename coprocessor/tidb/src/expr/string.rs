//! String functions. A signature that ends in `UTF8` counts characters, and its twin counts bytes.
use super::kernel::{Call, Kernel, Rest, kernels};
use crate::error::{Error, Result};
use crate::types::charset::{self, Chinese, repair, trim_end};
use memchr::memmem;
use std::borrow::Cow;
use std::ops::Range;

/// `SPACE` returns NULL beyond this length.
const MAX_SPACES: usize = 16 << 20;
/// The work for each byte when characters are looked up in a table.
const LOOKUP_WORK: usize = 8;

pub(super) const KERNELS: &[Kernel] = kernels! {
    Length | CharLength => |text: &[u8]| text.len() as i64,
    CharLengthUTF8 => |text: &[u8]| repair(text).chars().count() as i64,
    BitLength => |text: &[u8]| 8 * text.len() as i64,
    ASCII => |text: &[u8]| text.first().copied().map_or(0, i64::from),
    HexStrArg => |text: &[u8]| hex::encode_upper(text),
    HexIntArg => |number: u64| format!("{number:X}"),
    Upper | Lower => unchanged,
    UpperUTF8 => |text: &[u8], call: &mut Call<'_>| {
        change_case(text, <[u8]>::to_ascii_uppercase, charset::to_upper, call)
    },
    LowerUTF8 => |text: &[u8], call: &mut Call<'_>| {
        change_case(text, <[u8]>::to_ascii_lowercase, charset::to_lower, call)
    },
    Reverse => |text: &[u8]| Vec::from_iter(text.iter().rev().copied()),
    ReverseUTF8 => |text: &[u8]| String::from_iter(repair(text).chars().rev()),
    LTrim => trim_start,
    RTrim => trim_end,
    Right => right::<false>,
    RightUTF8 => right::<true>,
    Substring2Args => suffix::<false>,
    Substring2ArgsUTF8 => suffix::<true>,
    Substring3Args => substring::<false>,
    Substring3ArgsUTF8 => substring::<true>,
    Concat => concat,
    ConcatWS => |separator: &[u8], parts: Rest<'_, &[u8]>, call: &mut Call<'_>| {
        join("concat_ws", separator, parts, call)
    },
    Replace => replace,
    Space => spaces,
    Strcmp => compare,
    Elt => element,
    FieldInt => |wanted: Option<i64>, list: Rest<'_, i64>| field(wanted, list.iter()),
    FieldReal => |wanted: Option<f64>, list: Rest<'_, f64>| field(wanted, list.iter()),
    FieldString => field_of_text,
    ToBinary => encode,
    FromBinary => decode,
};

/// Binary strings have no case.
fn unchanged(text: &[u8]) -> &[u8] {
    text
}

fn change_case(
    text: &[u8],
    of_ascii: fn(&[u8]) -> Vec<u8>,
    of_character: fn(char, Option<Chinese>) -> char,
    call: &mut Call<'_>,
) -> Result<Vec<u8>> {
    if text.is_ascii() {
        return Ok(of_ascii(text));
    }
    call.session.spend(LOOKUP_WORK * text.len())?;
    let charset = Chinese::named(call.argument_types[0].charset);
    Ok(String::from_iter(repair(text).chars().map(|it| of_character(it, charset))).into())
}

fn trim_start(text: &[u8]) -> &[u8] {
    &text[text.iter().take_while(|it| **it == b' ').count()..]
}

/// Returns the bytes or characters that `choose` picks, given their number.
/// A range that starts outside the text is empty.
fn slice(text: &[u8], is_utf8: bool, choose: impl Fn(i64) -> Range<i64>) -> Cow<'_, [u8]> {
    let range = |count: usize| {
        let Range { start, end } = choose(count as i64);
        let end = end.min(count as i64);
        if (0..end).contains(&start) { start as usize..end as usize } else { 0..0 }
    };
    if !is_utf8 || text.is_ascii() {
        return text[range(text.len())].into();
    }
    let text = repair(text);
    let range = range(text.chars().count());
    String::from_iter(text.chars().skip(range.start).take(range.len())).into_bytes().into()
}

fn right<const IS_UTF8: bool>(text: &[u8], length: i64) -> Cow<'_, [u8]> {
    slice(text, IS_UTF8, |count| count - length.clamp(0, count)..count)
}

fn suffix<const IS_UTF8: bool>(text: &[u8], position: i64) -> Cow<'_, [u8]> {
    substring::<IS_UTF8>(text, position, text.len() as i64)
}

/// The first position is 1, and the last is -1.
fn substring<const IS_UTF8: bool>(text: &[u8], position: i64, length: i64) -> Cow<'_, [u8]> {
    slice(text, IS_UTF8, |count| {
        let start = if position < 0 { count + position } else { position - 1 };
        // As in TiDB, an end that overflows gives an empty string.
        start..start.wrapping_add(length)
    })
}

/// Charges for a result before it is built. Returns false if it is too long and becomes NULL.
fn reserve(function: &str, length: usize, call: &mut Call<'_>) -> Result<bool> {
    let limit = call.session.max_allowed_packet;
    if length <= limit {
        return call.session.spend(length).map(|()| true);
    }
    let message =
        format!("Result of {function}() was larger than max_allowed_packet ({limit}) - truncated");
    call.session.on_truncation(Error::Sql(1301, message)).map(|()| false)
}

fn concat(parts: Rest<'_, &[u8]>, call: &mut Call<'_>) -> Result<Option<Vec<u8>>> {
    if parts.iter().any(|it| it.is_none()) { Ok(None) } else { join("concat", b"", parts, call) }
}

/// Leaves out the parts that are NULL.
fn join(
    function: &str,
    separator: &[u8],
    parts: Rest<'_, &[u8]>,
    call: &mut Call<'_>,
) -> Result<Option<Vec<u8>>> {
    let pieces = || parts.iter().flatten().flat_map(|it| [separator, it]).skip(1);
    let length = pieces().map(<[u8]>::len).sum();
    Ok(reserve(function, length, call)?.then(|| {
        let mut joined = Vec::with_capacity(length);
        pieces().for_each(|it| joined.extend(it));
        joined
    }))
}

/// Compares bytes, whatever the collation.
fn replace(text: &[u8], from: &[u8], to: &[u8], call: &mut Call<'_>) -> Result<Vec<u8>> {
    if from.is_empty() {
        return Ok(text.to_vec());
    }
    let (mut result, mut copied) = (Vec::with_capacity(text.len()), 0);
    for start in memmem::find_iter(text, from) {
        call.session.spend(LOOKUP_WORK + to.len())?;
        result.extend(&text[copied..start]);
        result.extend(to);
        copied = start + from.len();
    }
    result.extend(&text[copied..]);
    Ok(result)
}

fn spaces(count: i64, call: &mut Call<'_>) -> Result<Option<Vec<u8>>> {
    let count = usize::try_from(count).unwrap_or(0);
    Ok((reserve("space", count, call)? && count <= MAX_SPACES).then(|| vec![b' '; count]))
}

fn compare(a: &[u8], b: &[u8], call: &mut Call<'_>) -> Result<i64> {
    let collation = call.collation()?;
    call.session.spend((a.len() + b.len()) * collation.work_per_byte())?;
    Ok(collation.compare(a, b) as i64)
}

fn element<'a>(position: u64, list: Rest<'a, &'a [u8]>) -> Option<&'a [u8]> {
    list.get(usize::try_from(position).ok()?.checked_sub(1)?)
}

/// Returns the position of `wanted` from 1, or 0 if it is NULL or absent.
fn field<T: PartialEq>(wanted: Option<T>, mut list: impl Iterator<Item = Option<T>>) -> i64 {
    list.position(|it| it.is_some() && it == wanted).map_or(0, |it| it as i64 + 1)
}

fn field_of_text(wanted: Option<&[u8]>, list: Rest<'_, &[u8]>, call: &mut Call<'_>) -> Result<i64> {
    for (item, position) in list.iter().zip(1..) {
        if let (Some(wanted), Some(item)) = (wanted, item)
            && compare(wanted, item, call)? == 0
        {
            return Ok(position);
        }
    }
    Ok(0)
}

/// Returns the first character that is invalid in a character set that needs no conversion.
fn first_invalid<'a>(text: &'a [u8], charset: &str) -> Option<&'a [u8]> {
    match charset {
        "ascii" => charset::sequences(text).find(|it| !it.is_ascii()),
        "utf8" | "utf8mb4" => text.utf8_chunks().next()?.invalid().get(..1),
        _ => None,
    }
}

/// Converts text to the character set of its type.
fn encode<'a>(text: &'a [u8], call: &mut Call<'_>) -> Result<Cow<'a, [u8]>> {
    let name = call.argument_types[0].charset;
    let encoded = match Chinese::named(name) {
        Some(charset) if !text.is_ascii() => {
            call.session.spend(LOOKUP_WORK * text.len())?;
            charset.encode(text).map(Cow::from)
        }
        _ => first_invalid(text, name).map_or(Ok(text.into()), Err),
    };
    encoded.map_err(|it| {
        Error::Sql(1300, format!("Invalid {name} character string: '{}'", hex::encode_upper(it)))
    })
}

/// Reads bytes in the character set of the result.
fn decode<'a>(bytes: &'a [u8], call: &mut Call<'_>) -> Result<Cow<'a, [u8]>> {
    let name = call.ty.charset;
    let text = match Chinese::named(name) {
        Some(charset) if !bytes.is_ascii() => {
            call.session.spend(LOOKUP_WORK * bytes.len())?;
            charset.decode(bytes).map(|it| it.into_bytes().into())
        }
        _ => first_invalid(bytes, name).is_none().then_some(bytes.into()),
    };
    text.ok_or_else(|| cannot_convert(bytes, name))
}

fn cannot_convert(bytes: &[u8], charset: &str) -> Error {
    const SHOWN_BYTES: usize = 6;
    let shown = String::from_iter(bytes.iter().take(SHOWN_BYTES).map(|byte| match byte {
        b' '..=b'~' => char::from(*byte).to_string(),
        0x7f => String::new(),
        _ => format!("\\x{byte:02X}"),
    }));
    let more = if bytes.len() > SHOWN_BYTES { "..." } else { "" };
    Error::Sql(3854, format!("Cannot convert string '{shown}{more}' from binary to {charset}"))
}
